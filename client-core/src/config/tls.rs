//! The TLS configuration, and verification of the server.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_platform_verifier::BuilderVerifierExt as _;
use ticketing_inputs::{BadPem, certificates, read_credential};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::config::identity::{BadIdentity, Identity};
use crate::config::options::TlsOptions;
use crate::system::environment::crypto_provider;

/// An invalid TLS configuration.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadTls {
    #[error("cannot read CA file {path}")]
    File { path: PathBuf, source: io::Error },
    #[error("invalid CA file {path}")]
    FilePem { path: PathBuf, source: BadPem },
    #[error("invalid CA certificates")]
    Pem(#[source] BadPem),
    #[error("no certificate found in the CA data")]
    NoCertificate,
    #[error("invalid CA certificate")]
    Certificate(#[source] rustls::Error),
    #[error("cannot initialize the system certificate verifier")]
    Verifier(#[source] rustls::Error),
    #[error("cannot select the TLS versions")]
    Setup(#[source] rustls::Error),
    #[error("{0:?} is neither a host name nor an IP address")]
    ServerName(String),
    #[error(transparent)]
    Identity(BadIdentity),
}

/// A TLS handshake error, displayed with advice on how to fix it.
#[derive(Debug)]
pub(crate) struct Unverified(pub(crate) rustls::Error);

impl fmt::Display for Unverified {
    #[allow(clippy::wildcard_enum_match_arm)] // rustls describes all other variants, including future ones.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let problem = match &self.0 {
            rustls::Error::InvalidCertificate(problem) => problem,
            rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType) => {
                return f.write_str("the server does not use TLS on this port");
            }
            other => return other.fmt(f),
        };
        match problem {
            // `BadSignature` occurs when a different CA has the same name as a trusted one.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => f.write_str(
                "server certificate is not signed by a trusted CA: configure the CA that signed it",
            ),
            // rustls has no dedicated variant for this error.
            CertificateError::Other(other) if other.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity) => f.write_str(
                "server certificate is a CA certificate, as created by `openssl req -x509`: give the server \
                 a CA-signed certificate with basicConstraints CA:FALSE",
            ),
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                write!(f, "server certificate has expired, or the local clock is wrong ({problem})")
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                write!(f, "server certificate is not valid yet, or the local clock is wrong ({problem})")
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                write!(f, "server certificate does not match the host name ({problem})")
            }
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => f.write_str(
                "server certificate is signed with an unsupported key type or hash: use a CA with a P-256, P-384, \
                 Ed25519 or RSA key (P-521 is not supported, nor is SHA-1, or ECDSA with SHA-512); if the CA has \
                 such a key, the client trusts a different CA with the same name",
            ),
            _ => match ticketing_inputs::unsupported_certificate(&self.0) {
                Some(cause) => write!(f, "server certificate cannot be verified: {cause}"),
                // Such as an error of the system's verifier, which rustls prints in debug format.
                None if let CertificateError::Other(other) = problem => {
                    write!(f, "server certificate cannot be verified ({other})")
                }
                None => write!(f, "server certificate cannot be verified ({problem})"),
            },
        }
    }
}

impl std::error::Error for Unverified {}

/// A validated TLS configuration.
#[derive(Clone, Debug)]
pub(crate) struct Tls {
    config: Arc<ClientConfig>,
    server_name: Option<ServerName<'static>>,
    /// The configured CA certificates, which are all that a reload can change.
    roots: Option<Arc<RootCertStore>>,
}

impl PartialEq for Tls {
    fn eq(&self, other: &Self) -> bool {
        self.roots.as_ref().map(|store| &store.roots) == other.roots.as_ref().map(|store| &store.roots)
    }
}

impl Tls {
    /// Loads the CA certificates and validates the server name, or `hosts` if none is set.
    ///
    /// # Errors
    /// [`BadTls`] if a certificate or name is invalid.
    pub(crate) fn new<'a>(
        options: &TlsOptions,
        hosts: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, BadTls> {
        let server_name = options.server_name.as_deref().map(name).transpose()?;
        if server_name.is_none() {
            for host in hosts {
                name(host)?;
            }
        }
        let provider = crypto_provider().ok_or(BadIdentity::NoProvider).map_err(BadTls::Identity)?;
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(BadTls::Setup)?;
        let mut store = None;
        let builder = if options.accept_any_certificate {
            builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate(provider)))
        } else if options.ca_file.is_some() || options.ca_pem.is_some() {
            builder.with_root_certificates(Arc::clone(store.insert(Arc::new(roots(options)?))))
        } else {
            builder.with_platform_verifier().map_err(BadTls::Verifier)?
        };
        Ok(Self { config: Arc::new(builder.with_no_client_auth()), server_name, roots: store })
    }

    /// Performs the TLS handshake with `host`.
    pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        identity: Option<&Identity>,
        socket: S,
    ) -> io::Result<TlsStream<S>> {
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => name(host).map_err(io::Error::other)?,
        };
        let mut config = Arc::clone(&self.config);
        if let Some(Identity(pair)) = identity {
            let config = Arc::make_mut(&mut config);
            config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(Arc::clone(pair)));
            // A resumed session would keep the certificate from before a rotation.
            config.resumption = Resumption::disabled();
        }
        TlsConnector::from(config).connect(name, socket).await
    }
}

fn name(text: &str) -> Result<ServerName<'static>, BadTls> {
    ServerName::try_from(text.to_owned()).map_err(|_| BadTls::ServerName(text.to_owned()))
}

fn roots(options: &TlsOptions) -> Result<RootCertStore, BadTls> {
    let mut roots = RootCertStore::empty();
    if let Some(path) = &options.ca_file {
        let pem = read_credential(path).map_err(|source| BadTls::File { path: path.clone(), source })?;
        add(&mut roots, &pem, |source| BadTls::FilePem { path: path.clone(), source })?;
    }
    if let Some(pem) = &options.ca_pem {
        add(&mut roots, pem, BadTls::Pem)?;
    }
    if roots.is_empty() { Err(BadTls::NoCertificate) } else { Ok(roots) }
}

/// Adds the certificates in `pem`. Empty input adds none.
fn add(roots: &mut RootCertStore, pem: &[u8], bad: impl FnOnce(BadPem) -> BadTls) -> Result<(), BadTls> {
    if pem.trim_ascii().is_empty() {
        return Ok(());
    }
    for certificate in certificates(pem).map_err(bad)? {
        roots.add(certificate).map_err(BadTls::Certificate)?;
    }
    Ok(())
}

/// The verifier for [`TlsOptions::dangerously_accept_any_certificate`].
#[derive(Debug)]
struct AnyCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_ca_errors_are_descriptive() {
        let message =
            |options| crate::types::connection_error::chain(&Tls::new(&options, ["localhost"]).unwrap_err());
        for (pem, expected) in [
            ("-----BEGIN CERTIFICATE-----\nMIIB\n", "truncated PEM data: section 1 has no END line"),
            ("-----BEGIN PRIVATE KEY-----\nMIIB\n-----END PRIVATE KEY-----\n", "are two files swapped?"),
            ("\n", "no certificate found"),
        ] {
            let message = message(TlsOptions::default().with_ca_pem(pem));
            assert!(message.contains(expected), "{message}");
        }
        let message = message(TlsOptions::default().with_ca_file("/dev/zero"));
        assert!(
            message.contains("cannot read CA file /dev/zero: file is larger than 16384 KiB"),
            "{message}"
        );
    }
}
