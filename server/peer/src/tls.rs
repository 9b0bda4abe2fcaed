//! TLS between nodes: certificate loading and verification.

use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_platform_verifier::BuilderVerifierExt as _;

use crate::files::{FileError, ReadFile, read_certificates, read_file};
use crate::pair::{CertifiedPair, PairError};

/// The PEM files of a node's TLS configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerTlsFiles {
    /// The node's certificate, followed by any intermediates.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The cluster's CA. Setting it enables mutual TLS.
    pub ca: Option<PathBuf>,
}

/// A node's TLS configuration for both directions. Clones share the same state.
///
/// - With a CA, both sides present a certificate signed by it and verify the other's. Node
///   certificates must be valid for both server and client authentication. Use a CA dedicated to
///   the cluster.
/// - Without a CA, the dialler verifies the listener against the system's trust store, and the
///   listener authenticates the dialler by the secret only.
///
/// In both cases, the listener's certificate must be valid for the host in its peer address. The
/// handshake proofs are bound to the TLS session (RFC 9266), so a man in the middle is detected
/// even if it has a valid certificate. A proxy that terminates TLS between nodes is therefore not
/// supported.
#[derive(Clone, Debug)]
pub struct PeerTls(Arc<RwLock<Ends>>);

/// The configuration used for new connections.
#[derive(Clone, Debug)]
pub(crate) struct Ends {
    pub(crate) listener: Arc<ServerConfig>,
    pub(crate) dialler: Arc<ClientConfig>,
    files: Arc<PeerTlsFiles>,
    certificates: Arc<PeerCertificates>,
    /// Verifies certificates against the cluster's CA, if one is configured.
    verifier: Option<Arc<dyn ClientCertVerifier>>,
}

/// The peer certificates currently in use.
#[derive(Clone, Debug, Default)]
pub struct PeerCertificates {
    /// The node's certificate, followed by any intermediates.
    pub own: Vec<CertificateDer<'static>>,
    /// The cluster's CA certificates. Empty if the system's trust store is used.
    pub ca: Vec<CertificateDer<'static>>,
}

/// The reason why the TLS files are unusable.
#[derive(Debug, thiserror::Error)]
pub enum PeerTlsError {
    /// The certificate or key is unusable.
    #[error(transparent)]
    Pair(#[from] PairError),
    /// The CA file cannot be read or parsed.
    #[error(transparent)]
    CaFile(#[from] FileError),
    /// A CA certificate is invalid.
    #[error("{}: invalid CA certificate: {problem}", path.display())]
    Ca {
        /// The file.
        path: PathBuf,
        /// The cause.
        problem: String,
    },
    /// The node's certificate fails verification against its own CA file, so its peers would reject it.
    #[error(
        "{}: verification against {} failed ({}), so the other nodes would reject this one. To change the CA, add the new CA to \
         that file on every node first, then replace certificates and keys, and remove the old CA last",
        cert.display(), ca.display(), ticketing_inputs::describe_tls_error(problem)
    )]
    Foreign {
        /// The certificate file.
        cert: PathBuf,
        /// The CA file.
        ca: PathBuf,
        /// The verification error.
        problem: rustls::Error,
    },
    /// The system's trust store is unusable.
    #[error("cannot load the system's trust store, and no peer CA is given: {0}")]
    System(rustls::Error),
}

impl PeerTls {
    /// Reads the files.
    ///
    /// # Errors
    /// [`PeerTlsError`] with the path and the cause.
    pub fn load(files: PeerTlsFiles) -> Result<Self, PeerTlsError> {
        Self::load_with(files, &mut read_file)
    }

    /// Like [`PeerTls::load`], but gets the contents from `read`. It requests every file, also if one is unusable.
    ///
    /// # Errors
    /// As for [`PeerTls::load`].
    pub fn load_with(files: PeerTlsFiles, read: ReadFile<'_>) -> Result<Self, PeerTlsError> {
        Ok(Self(Arc::new(RwLock::new(build(files, read)?))))
    }

    /// Checks that a node can switch from `old` to this configuration while its peers still use `old`.
    ///
    /// # Errors
    /// [`PeerTlsError::Foreign`] if its own CA file no longer accepts its certificate.
    pub fn check_change(&self, old: &Self) -> Result<(), PeerTlsError> {
        let PeerTlsFiles { cert, ca, .. } = PeerTlsFiles::clone(&self.current().files);
        match (ca, self.verify_own()) {
            // Some clusters never verify against their own CA file; only a regression is an error.
            (Some(ca), Err(problem)) if old.verify_own().is_ok() => {
                Err(PeerTlsError::Foreign { cert, ca, problem })
            }
            _ => Ok(()),
        }
    }

    /// Reloads the files for new connections. If any file is invalid, the current configuration is kept.
    ///
    /// # Errors
    /// As for [`PeerTls::load`].
    pub fn reload(&self) -> Result<(), PeerTlsError> {
        self.renew(&Self::load(PeerTlsFiles::clone(&self.current().files))?);
        Ok(())
    }

    /// The certificates currently in use.
    #[must_use]
    pub fn certificates(&self) -> Arc<PeerCertificates> {
        self.current().certificates
    }

    /// Verifies the node's certificate against its own CA file. Always succeeds if there is no CA file.
    ///
    /// # Errors
    /// The verification error.
    pub fn verify_own(&self) -> Result<(), rustls::Error> {
        let Ends { certificates, verifier, .. } = self.current();
        match (verifier, certificates.own.as_slice()) {
            (Some(verifier), [own, between @ ..]) => {
                verifier.verify_client_cert(own, between, UnixTime::now()).map(|_| ())
            }
            _ => Ok(()),
        }
    }

    /// Replaces the configuration with that of `newer`, in all clones. Only new connections are affected.
    pub(crate) fn renew(&self, newer: &Self) {
        let ends = newer.current();
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = ends;
    }

    pub(crate) fn current(&self) -> Ends {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The name to verify in the certificate of the peer at `address` (`host:port`).
pub(crate) fn server_name(address: &str) -> Option<ServerName<'static>> {
    let (host, _) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    ServerName::try_from(host.to_owned()).ok()
}

fn build(files: PeerTlsFiles, read: ReadFile<'_>) -> Result<Ends, PeerTlsError> {
    let PeerTlsFiles { cert, key, ca } = files.clone();
    let trusted = ca.as_ref().map(|path| read_certificates(path, "CA certificate (PEM)", read));
    let pair = CertifiedPair::read(&cert, &key, read).map_err(PairError::from)?;
    let unfit = |source| pair.unfit(source);
    let (chain, private) = pair.parts();
    #[allow(deprecated)] // Since rustls 0.23.48. client-core/Cargo.toml explains the choice of `ring`.
    let provider = Arc::new(ring::default_provider());
    let trusted = trusted.transpose()?.unwrap_or_default();
    let roots = ca.as_deref().map(|path| roots(path, &trusted, &provider)).transpose()?;
    let verifier = roots.as_ref().map(|roots| Arc::clone(&roots.clients));
    let certificates = Arc::new(PeerCertificates { own: chain.clone(), ca: trusted });

    let listener = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&TLS13])
        .map_err(unfit)?;
    let listener = match &roots {
        Some(roots) => listener.with_client_cert_verifier(Arc::clone(&roots.clients)),
        None => listener.with_no_client_auth(),
    };
    let mut listener = listener.with_single_cert(chain.clone(), private.clone_key()).map_err(unfit)?;
    // No session resumption: connections are long-lived, and each must present its certificates.
    listener.send_tls13_tickets = 0;

    let dialler =
        ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13]).map_err(unfit)?;
    let mut dialler = match roots {
        Some(roots) => {
            dialler.with_root_certificates(roots.all).with_client_auth_cert(chain, private).map_err(unfit)?
        }
        None => dialler.with_platform_verifier().map_err(PeerTlsError::System)?.with_no_client_auth(),
    };
    dialler.resumption = Resumption::disabled();
    Ok(Ends {
        listener: Arc::new(listener),
        dialler: Arc::new(dialler),
        files: Arc::new(files),
        certificates,
        verifier,
    })
}

struct Roots {
    all: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
}

fn roots(
    path: &Path,
    ca: &[CertificateDer<'static>],
    provider: &Arc<CryptoProvider>,
) -> Result<Roots, PeerTlsError> {
    let bad = |problem| PeerTlsError::Ca { path: path.to_owned(), problem };
    let mut all = RootCertStore::empty();
    for certificate in ca {
        all.add(certificate.clone()).map_err(|error| bad(error.to_string()))?;
    }
    let all = Arc::new(all);
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&all), Arc::clone(provider))
        .build()
        .map_err(|error| bad(error.to_string()))?;
    Ok(Roots { all, clients })
}
