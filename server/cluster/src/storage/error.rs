//! Data directory errors and their remedies.

use std::io;
use std::path::{Path, PathBuf};

use ticketing_peer::ClusterId;

use crate::types::raft::NodeId;
use crate::types::tokens::WrongClock;

/// The reason why a data directory is unusable. The directory is left unchanged.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// An I/O operation failed.
    #[error("{}: cannot {what} it: {source}{}", path.display(), advice(source))]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operation that failed.
        what: &'static str,
        /// The OS error.
        source: io::Error,
    },
    /// Another process has locked the directory.
    #[error(
        "{}: another process uses this data directory; stop it, or use a different directory",
        .0.display()
    )]
    InUse(PathBuf),
    /// Data is corrupt or missing.
    #[error(
        "{}: {place} is corrupt: {problem}. The server cannot start without the data that it acknowledged. If the other \
         cluster nodes are healthy, move the data directory away and restart: the node rejoins under a new ID. \
         Otherwise restore the directory as it was when the server last ran. Only if that is impossible (in a cluster: \
         for a majority), discard all locks as docs/operations/recovery.md describes",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The location in the file.
        place: String,
        /// A description of the damage.
        problem: String,
    },
    /// A newer release wrote the file.
    #[error(
        "{}: written by a newer ticketing-server (format {found}; this release supports up to {known}): upgrade this server",
        path.display()
    )]
    Newer {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u32,
        /// The newest format that this release supports.
        known: u32,
    },
    /// The directory belongs to a different member.
    #[error(
        "{}: this data directory belongs to node {theirs}, but this process is configured as node {ours}: check --data-dir and --slot",
        path.display()
    )]
    OtherSlot {
        /// The directory.
        path: PathBuf,
        /// The member name stored in the directory.
        theirs: String,
        /// The configured member name.
        ours: String,
    },
    /// The directory belongs to a standalone server and the process to a cluster, or the reverse.
    #[error(
        "{}: this data directory belongs to {theirs}, but this process is configured for {ours}: check --data-dir and --cluster",
        path.display()
    )]
    OtherSlots {
        /// The directory.
        path: PathBuf,
        /// The members stored in the directory.
        theirs: String,
        /// The configured members.
        ours: String,
    },
    /// The member's addresses have changed.
    #[error(
        "{}: the cluster knows node {node} as {theirs}, but this process is configured as {ours}. Restore the \
         addresses, or stop all members and start them with the new --cluster and --readdress DOMAIN. To move one \
         member without an outage, see docs/operations/membership.md",
        path.display()
    )]
    OtherAddress {
        /// The directory.
        path: PathBuf,
        /// The member name.
        node: String,
        /// The addresses stored in the directory.
        theirs: String,
        /// The configured addresses.
        ours: String,
    },
    /// The node in the directory has been replaced.
    #[error(
        "{}: node {node} of cluster {cluster} has been replaced or removed, and cannot rejoin. This data \
         directory can be deleted; a server that starts with an empty one joins under a new node ID",
        path.display()
    )]
    Superseded {
        /// The directory.
        path: PathBuf,
        /// The cluster ID.
        cluster: ClusterId,
        /// The node ID.
        node: NodeId,
    },
    /// The clock cannot provide the first token of a new directory.
    #[error(transparent)]
    Clock(#[from] WrongClock),
    /// The system's random number generator failed.
    #[error("cannot generate random bytes: {0}")]
    Random(getrandom::Error),
}

impl DataDirError {
    /// Returns a function that wraps an I/O error with its path and operation.
    pub(super) fn io(path: &Path, what: &'static str) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { path, what, source }
    }

    pub(crate) fn damaged(path: &Path, place: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::Damaged { path: path.to_owned(), place: place.into(), problem: problem.into() }
    }

    /// Converts to the error type that openraft expects.
    pub(super) fn into_io(self) -> io::Error {
        let kind = if let Self::Io { source, .. } = &self { source.kind() } else { io::ErrorKind::Other };
        io::Error::new(kind, self)
    }
}

/// The remedy for an I/O error, if one is known.
pub(super) fn advice(source: &io::Error) -> &'static str {
    use io::ErrorKind;
    let is = |kinds: &[ErrorKind]| kinds.contains(&source.kind());
    if is(&[ErrorKind::PermissionDenied]) {
        ". The server's user needs write access to it"
    } else if is(&[ErrorKind::ReadOnlyFilesystem]) {
        ". Check the mount options, the service's sandbox (ReadWritePaths), and the kernel log for disk errors"
    } else if is(&[ErrorKind::StorageFull, ErrorKind::QuotaExceeded, ErrorKind::FileTooLarge]) {
        ". Free disk space, then restart: no acknowledged data is lost"
    } else if is(&[ErrorKind::NotADirectory, ErrorKind::AlreadyExists]) {
        ". The path conflicts with an existing file"
    } else {
        ""
    }
}
