//! TLS between nodes: certificates, and who verifies whom.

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

use crate::files::{FileError, read_certificates};
use crate::pair::{CertifiedPair, PairError};

/// The files that a node's TLS is made of, all of them PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerTlsFiles {
    /// The node's certificate and those between it and the CA.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The CA of all nodes. With it TLS is mutual.
    pub ca: Option<PathBuf>,
}

/// TLS of a node, as a listener and as a dialler. Clones share one state.
///
/// - With a CA, both ends show a certificate of that CA and verify the other's;
///   the certificate of a node must be good for servers and for clients. Take a
///   CA of the cluster's own.
/// - Without one, the dialler verifies the listener's certificate against the
///   CAs that the system trusts, and the listener knows the dialler by the
///   secret alone.
///
/// Either way the dialler asks for a certificate for the host that it dials, as
/// it stands in the peer's address. The proofs of the handshake cover the keys
/// of the TLS connection (RFC 9266), so that whoever stands between two nodes,
/// even with a good certificate, is found out. A proxy that ends TLS between
/// two nodes is thus not possible.
#[derive(Clone, Debug)]
pub struct PeerTls(Arc<RwLock<Ends>>);

/// What a new connection takes.
#[derive(Clone, Debug)]
pub(crate) struct Ends {
    pub(crate) listener: Arc<ServerConfig>,
    pub(crate) dialler: Arc<ClientConfig>,
    files: Arc<PeerTlsFiles>,
    certificates: Arc<PeerCertificates>,
    /// Goes by the CA of all nodes, where one is given.
    verifier: Option<Arc<dyn ClientCertVerifier>>,
}

/// The certificates that are in force between nodes.
#[derive(Clone, Debug, Default)]
pub struct PeerCertificates {
    /// The node's own, with those between it and the CA.
    pub own: Vec<CertificateDer<'static>>,
    /// Those of the CA of all nodes; none where the system's own CAs decide.
    pub ca: Vec<CertificateDer<'static>>,
}

/// Why the files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PeerTlsError {
    /// Certificate or key.
    #[error(transparent)]
    Pair(#[from] PairError),
    /// The file of the CA cannot be read as what it should be.
    #[error(transparent)]
    CaFile(#[from] FileError),
    /// A CA certificate that cannot be used.
    #[error("{}: it cannot be used as a CA: {problem}", path.display())]
    Ca {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        problem: String,
    },
    /// The other nodes would refuse the node's certificate, as it does itself.
    #[error(
        "{}: {} does not vouch for it ({problem}), and the other nodes would shut this one out: add the new CA to \
         that file on every node first, then replace certificates and keys, and remove the old CA last",
        cert.display(), ca.display()
    )]
    Foreign {
        /// The file of the certificate.
        cert: PathBuf,
        /// That of the CA.
        ca: PathBuf,
        /// What the verifier says.
        problem: rustls::Error,
    },
    /// The CAs of the system cannot be used.
    #[error("the system's own CAs cannot be used, and no peer CA is given: {0}")]
    System(rustls::Error),
}

impl PeerTls {
    /// Reads the files.
    ///
    /// # Errors
    /// [`PeerTlsError`] names the file and says what is wrong with it.
    pub fn load(files: PeerTlsFiles) -> Result<Self, PeerTlsError> {
        Ok(Self(Arc::new(RwLock::new(read(files)?))))
    }

    /// Reads the files again, for the connections that come. If one of them is bad, all stay as they are.
    ///
    /// # Errors
    /// As of [`PeerTls::load`].
    pub fn reload(&self) -> Result<(), PeerTlsError> {
        self.renew(&Self::load(PeerTlsFiles::clone(&self.current().files))?);
        Ok(())
    }

    /// Which certificates are in force.
    #[must_use]
    pub fn certificates(&self) -> Arc<PeerCertificates> {
        self.current().certificates
    }

    /// Whether a node with these files would let itself in. Without a CA in them nothing tells.
    ///
    /// # Errors
    /// What the verifier says.
    pub fn verify_own(&self) -> Result<(), rustls::Error> {
        let Ends { certificates, verifier, .. } = self.current();
        match (verifier, certificates.own.as_slice()) {
            (Some(verifier), [own, between @ ..]) => {
                verifier.verify_client_cert(own, between, UnixTime::now()).map(|_| ())
            }
            _ => Ok(()),
        }
    }

    /// Becomes what `newer` is, with all its clones, for the connections that come.
    pub(crate) fn renew(&self, newer: &Self) {
        let ends = newer.current();
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = ends;
    }

    pub(crate) fn current(&self) -> Ends {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The name in the certificate of the peer with this address, `host:port`.
pub(crate) fn server_name(address: &str) -> Option<ServerName<'static>> {
    let (host, _) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    ServerName::try_from(host.to_owned()).ok()
}

fn read(files: PeerTlsFiles) -> Result<Ends, PeerTlsError> {
    let PeerTlsFiles { cert, key, ca } = files.clone();
    let pair = CertifiedPair::read(&cert, &key).map_err(PairError::from)?;
    let unfit = |source| pair.unfit(source);
    let (chain, private) = pair.parts();
    let provider = Arc::new(ring::default_provider());
    let trusted = match &ca {
        Some(path) => read_certificates(path, "CA certificate (PEM)")?,
        None => Vec::new(),
    };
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
    // Every connection shows its certificates anew; they last long anyway.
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
