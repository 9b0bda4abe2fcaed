//! TLS, one way: the client verifies the server.

use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_platform_verifier::BuilderVerifierExt as _;
use ticketing_inputs::{BadPem, certificates};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::options::TlsOptions;

/// Room for the CAs of many systems.
const MOST_CA_BYTES: u64 = 16 << 20;

/// Why TLS cannot be set up with these options.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadTls {
    #[error("the CA file {path} cannot be read")]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the CA file {path} cannot be used")]
    FilePem {
        path: PathBuf,
        #[source]
        source: BadPem,
    },
    #[error("the CA certificates cannot be used")]
    Pem(#[source] BadPem),
    #[error("there is no certificate among the CA certificates that were given")]
    NoCertificate,
    #[error("a CA certificate cannot be used, or the system's verifier cannot be set up")]
    Setup(#[source] rustls::Error),
    #[error("{0:?} is neither a host name nor an IP address")]
    ServerName(String),
}

/// Why the TLS of a server was refused, in words, with what to do.
#[derive(Debug)]
pub(crate) struct Unverified(pub(crate) rustls::Error);

impl fmt::Display for Unverified {
    #[allow(clippy::wildcard_enum_match_arm)] // The library has words for all others, tomorrow's too.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rustls::Error::InvalidCertificate(problem) = &self.0 else { return self.0.fmt(f) };
        match problem {
            // The signature is bad where another CA has the name of ours.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => f.write_str(
                "the server's certificate is not signed by a CA that is trusted here: give the CA that signed it",
            ),
            // The library tells it by no other name.
            CertificateError::Other(other) if format!("{other:?}").contains("CaUsedAsEndEntity") => f.write_str(
                "the server shows the certificate of a CA as its own, as `openssl req -x509` makes it: give the \
                 server a certificate that the CA has signed, with basicConstraints CA:FALSE",
            ),
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                write!(f, "the server's certificate has expired, or the clock of this machine is wrong ({problem})")
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                write!(f, "the server's certificate is not valid yet, or the clock of this machine is wrong ({problem})")
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                write!(f, "the server's certificate is for another name than that of the address ({problem})")
            }
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => f.write_str(
                "the server's certificate is signed with a key of a kind that is not supported: take a CA with a key of \
                 P-256, P-384, Ed25519 or RSA (P-521 is not supported)",
            ),
            _ => write!(f, "the server's certificate cannot be verified ({problem})"),
        }
    }
}

impl std::error::Error for Unverified {}

/// Options that were checked.
#[derive(Clone)]
pub(crate) struct Tls {
    connector: TlsConnector,
    server_name: Option<ServerName<'static>>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("server_name", &self.server_name).finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads the certificates and checks the names, those of `hosts` included.
    ///
    /// # Errors
    /// [`BadTls`] says what is wrong.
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
        #[allow(deprecated)] // Since rustls 0.23.48. Cargo.toml explains the choice of `ring`.
        let provider = Arc::new(ring::default_provider());
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(BadTls::Setup)?;
        let builder = if options.accept_any_certificate {
            builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate(provider)))
        } else if options.ca_file.is_some() || options.ca_pem.is_some() {
            builder.with_root_certificates(roots(options)?)
        } else {
            builder.with_platform_verifier().map_err(BadTls::Setup)?
        };
        Ok(Self { connector: Arc::new(builder.with_no_client_auth()).into(), server_name })
    }

    /// The TLS handshake with a server of that host name.
    pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        socket: S,
    ) -> io::Result<TlsStream<S>> {
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => name(host).map_err(io::Error::other)?,
        };
        self.connector.connect(name, socket).await
    }
}

fn name(text: &str) -> Result<ServerName<'static>, BadTls> {
    ServerName::try_from(text.to_owned()).map_err(|_| BadTls::ServerName(text.to_owned()))
}

fn roots(options: &TlsOptions) -> Result<RootCertStore, BadTls> {
    let mut roots = RootCertStore::empty();
    if let Some(path) = &options.ca_file {
        let pem = read(path).map_err(|source| BadTls::File { path: path.clone(), source })?;
        add(&mut roots, &pem, |source| BadTls::FilePem { path: path.clone(), source })?;
    }
    if let Some(pem) = &options.ca_pem {
        add(&mut roots, pem, BadTls::Pem)?;
    }
    if roots.is_empty() { Err(BadTls::NoCertificate) } else { Ok(roots) }
}

/// Reads a file, which may be a pipe, to a generous end.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut pem = Vec::new();
    File::open(path)?.take(MOST_CA_BYTES + 1).read_to_end(&mut pem)?;
    if pem.len() as u64 > MOST_CA_BYTES {
        return Err(io::Error::other(format!("it has more than {} MiB", MOST_CA_BYTES >> 20)));
    }
    Ok(pem)
}

/// Adds the certificates of a text. An empty one adds none.
fn add(roots: &mut RootCertStore, pem: &[u8], bad: impl FnOnce(BadPem) -> BadTls) -> Result<(), BadTls> {
    if pem.trim_ascii().is_empty() {
        return Ok(());
    }
    for certificate in certificates(pem).map_err(bad)? {
        roots.add(certificate).map_err(BadTls::Setup)?;
    }
    Ok(())
}

/// What [`TlsOptions::dangerously_accept_any_certificate`] asks for.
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
    fn what_is_wrong_with_a_ca_is_told_in_words() {
        let told = |options| crate::connection_error::chain(&Tls::new(&options, ["localhost"]).unwrap_err());
        for (pem, expected) in [
            ("-----BEGIN CERTIFICATE-----\nMIIB\n", "truncated PEM data: missing -----END CERTIFICATE-----"),
            ("-----BEGIN PRIVATE KEY-----\nMIIB\n-----END PRIVATE KEY-----\n", "are two files swapped?"),
            ("\n", "no certificate among"),
        ] {
            let told = told(TlsOptions::default().with_ca_pem(pem));
            assert!(told.contains(expected), "{told}");
        }
        let told = told(TlsOptions::default().with_ca_file("/dev/zero"));
        assert!(told.contains("/dev/zero cannot be read: it has more than 16 MiB"), "{told}");
    }
}
