//! What can stand in the way of a start.

use std::io;
use std::net::SocketAddr;

use crate::config::PeerConfigError;
use crate::credentials::CredentialsError;

/// Why a server does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Certificate or client secrets.
    #[error(transparent)]
    Credentials(CredentialsError),
    /// What is kept on disk.
    #[cfg(feature = "full")]
    #[error(transparent)]
    Cluster(#[from] ticketing_cluster::StartError),
    /// An address that cannot be listened on.
    #[error("--{setting} {address}: cannot listen there: {source}{}", advice(source.kind()))]
    Listen {
        /// The setting with the address.
        setting: &'static str,
        /// The address.
        address: SocketAddr,
        /// What the system said.
        source: io::Error,
    },
    /// The log is there and cannot be gone on with.
    #[error("--data-dir: the log was read, but recovery did not complete; see the log lines above")]
    NoRecovery,
    /// The secret or the certificates of the peers.
    #[error(transparent)]
    Peer(#[from] PeerConfigError),
    /// No random bytes.
    #[error("the system gives no random bytes: {0}")]
    Random(getrandom::Error),
}

impl From<CredentialsError> for StartError {
    fn from(error: CredentialsError) -> Self {
        if let CredentialsError::Peer(error) = error { Self::Peer(error) } else { Self::Credentials(error) }
    }
}

/// What to do about an address that cannot be listened on.
fn advice(why: io::ErrorKind) -> &'static str {
    if why == io::ErrorKind::AddrInUse {
        ". Another program does, perhaps another server: end it, or choose another port"
    } else if why == io::ErrorKind::AddrNotAvailable {
        ". Choose an address of this machine, or 0.0.0.0 for all"
    } else {
        ""
    }
}
