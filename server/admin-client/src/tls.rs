//! TLS for `https://` addresses.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::{CertificateError, ClientConfig, Error, RootCertStore};
use rustls_platform_verifier::BuilderVerifierExt as _;

/// Trusts the CAs in `ca_file`, or else those of the system.
pub(crate) fn config(ca_file: Option<&Path>) -> Result<Arc<ClientConfig>, String> {
    #[allow(deprecated)] // Since rustls 0.23.48. client-core/Cargo.toml explains the choice of `ring`.
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    let builder = match ca_file {
        Some(path) => builder.with_root_certificates(
            roots(path).map_err(|error| format!("--admin-tls-ca {}: {error}", path.display()))?,
        ),
        None => builder
            .with_platform_verifier()
            .map_err(|error| format!("cannot load the system's CAs ({error}): set --admin-tls-ca"))?,
    };
    Ok(Arc::new(builder.with_no_client_auth()))
}

fn roots(path: &Path) -> Result<RootCertStore, Box<dyn std::error::Error>> {
    let mut roots = RootCertStore::empty();
    for certificate in ticketing_inputs::certificates(&ticketing_inputs::read_credential(path)?)? {
        roots.add(certificate)?;
    }
    Ok(roots)
}

/// Describes a failed handshake, with the fix for the common causes.
pub(crate) fn describe(error: &io::Error) -> String {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        // `BadSignature` occurs when a different CA has the same name as a trusted one.
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            "the certificate is not signed by a trusted CA: pass its CA with --admin-tls-ca".to_owned()
        }
        Some(Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)) => {
            "the server's certificate is not the admin-tls-cert of the config file: if that file was replaced, send \
             the server SIGHUP; for another server, pass its CA with --admin-tls-ca"
                .to_owned()
        }
        Some(Error::InvalidMessage(_)) => {
            "this port does not use TLS: omit https://, or start the server with --admin-tls-cert".to_owned()
        }
        _ => format!("TLS handshake failed: {}", ticketing_inputs::describe_handshake_error(error)),
    }
}
