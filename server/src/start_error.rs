//! Startup errors.

use std::io;
use std::net::SocketAddr;

use crate::config::PeerConfigError;
use crate::credentials::CredentialsError;

/// The reason kind a server failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A certificate or secret is unreadable or invalid.
    #[error(transparent)]
    Credentials(CredentialsError),
    /// The storage or the replicated log failed to start.
    #[cfg(feature = "full")]
    #[error(transparent)]
    Cluster(#[from] ticketing_cluster::StartError),
    /// An address cannot be bound.
    #[error("--{setting} {address}: cannot listen: {source}{}", advice(source.kind()))]
    Listen {
        /// The setting with the address.
        setting: &'static str,
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The log was read, but the server did not become ready.
    #[error("--data-dir: the log was read, but recovery did not complete; see the log lines above")]
    NoRecovery,
    /// The peer secret or certificates are unreadable or invalid.
    #[error(transparent)]
    Peer(#[from] PeerConfigError),
    /// The clock cannot provide the first token of an in-memory server.
    #[error(transparent)]
    Clock(#[from] ticketing_cluster::WrongClock),
    /// The system's random number generator failed.
    #[error("cannot obtain random bytes from the system: {0}")]
    Random(getrandom::Error),
}

impl From<CredentialsError> for StartError {
    fn from(error: CredentialsError) -> Self {
        if let CredentialsError::Peer(error) = error { Self::Peer(error) } else { Self::Credentials(error) }
    }
}

/// The suggested fix for a bind error.
fn advice(kind: io::ErrorKind) -> &'static str {
    if kind == io::ErrorKind::AddrInUse {
        ". Stop the process that uses this port, or choose another port"
    } else if kind == io::ErrorKind::AddrNotAvailable {
        ". Use a local address, or 0.0.0.0 for all interfaces"
    } else {
        ""
    }
}
