//! The errors of loading the credentials.

use std::path::PathBuf;

use ticketing_inputs::quote_path;
use ticketing_peer::PairError;

use crate::config::{BadSecret, PeerConfigError};
use crate::files::ReadFailure;

/// The reason why secrets or certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The client secret file is unreadable or invalid.
    #[error("--client-secret-file {}: {problem}", quote_path(path))]
    ClientSecret {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        problem: BadSecret,
    },
    /// The admin secret file is unreadable or invalid.
    #[error("--admin-secret-file {}: {problem}", quote_path(path))]
    Admin {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        problem: BadSecret,
    },
    /// The admin secret is also a client secret.
    #[error(
        "the admin secret is also a client secret, so every client could release any lock: use a separate secret"
    )]
    EveryClientOperates,
    /// The peer secret is also a client secret.
    #[error(
        "the peer secret is also a client secret, so every client could join as a node: use a separate secret"
    )]
    OneSecretForAll,
    /// The admin secret is also a peer secret.
    #[error(
        "the admin secret is also the peer secret, so every user of the admin API could join as a node: use a \
         separate secret"
    )]
    AdminIsPeerSecret,
    /// The peer secret or certificates are unreadable or invalid.
    #[error(transparent)]
    Peer(#[from] PeerConfigError),
    /// The client-facing certificate or key is unreadable or invalid.
    #[error("--tls-cert, --tls-key: {0}")]
    Tls(#[from] PairError),
    /// Reading the files did not complete, or a file without a variant of its own is invalid.
    #[error("{files}: {problem}")]
    Unread {
        /// The paths or settings of the files.
        files: String,
        /// The cause.
        problem: ReadFailure,
    },
}

impl CredentialsError {
    /// An error about the files of `settings` that has no variant of its own.
    pub(super) fn invalid(settings: &str, cause: impl std::fmt::Display) -> Self {
        Self::Unread { files: settings.to_owned(), problem: ReadFailure::Defect(cause.to_string()) }
    }
}
