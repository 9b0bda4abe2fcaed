//! Detects that a node's files were deleted, moved or replaced while it runs.
//!
//! Writes to an open file still succeed after it is unlinked, so the node would go on acknowledging
//! commits that no restart can recover.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::storage::directory::Directory as _;
use crate::storage::wal::Wal;
use crate::storage::watermark;

/// The minimum time between two checks, which keeps their system calls off most commits.
const INTERVAL: Duration = Duration::from_millis(500);

/// Checks that the files which recovery needs are still in the data directory.
pub(super) struct PresenceCheck {
    node: PathBuf,
    /// The inode numbers of the open files. A closed file has none here: a copy of it is just as good, and
    /// some file systems keep the number stable only while the file is open.
    inodes: BTreeMap<PathBuf, u64>,
    due: Instant,
}

impl PresenceCheck {
    pub(super) fn new(node: PathBuf) -> Self {
        Self { node, inodes: BTreeMap::new(), due: Instant::now() }
    }

    pub(super) fn is_due(&self) -> bool {
        Instant::now() >= self.due
    }

    /// Must follow a commit, so that the newest WAL file is open. Fails only on proof of a loss: other
    /// errors, such as a lack of descriptors, must not stop a healthy node.
    pub(super) fn run(&mut self, wal: &Wal, has_snapshot: bool) -> Result<(), io::Error> {
        self.due = Instant::now() + INTERVAL;
        let mut closed = wal.live_names().map(|name| self.node.join(name)).collect::<Vec<_>>();
        let open = ["log.redb", watermark::FILE].map(|name| self.node.join(name));
        let open = open.into_iter().chain(closed.pop()).collect::<Vec<_>>();
        self.inodes.retain(|path, _| open.contains(path));
        for path in open {
            if let Some(inode) = find(&path)?
                && *self.inodes.entry(path.clone()).or_insert(inode) != inode
            {
                return Err(lost(&path));
            }
        }
        closed.iter().try_for_each(|path| find(path).map(drop))?;
        // Twice, because one listing can miss both snapshots while the new one replaces the old one.
        if has_snapshot && (0..2).all(|_| self.lacks_snapshot()) {
            return Err(lost(&self.node.join("snapshot-*")));
        }
        Ok(())
    }

    fn lacks_snapshot(&self) -> bool {
        self.node.names().is_ok_and(|names| !names.iter().any(|name| name.starts_with("snapshot-")))
    }
}

/// Returns the file's inode number if it is known, or an error if the file is gone.
fn find(path: &Path) -> Result<Option<u64>, io::Error> {
    match fs::metadata(path) {
        #[cfg(unix)]
        Ok(metadata) => Ok(Some(std::os::unix::fs::MetadataExt::ino(&metadata))),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Err(lost(path))
        }
        _ => Ok(None),
    }
}

fn lost(path: &Path) -> io::Error {
    io::Error::other(format!(
        "{}: deleted, moved or replaced while the server was running. If it was moved, move it back. Otherwise \
         start with an empty data directory (a standalone server also needs --restart-grace)",
        path.display()
    ))
}
