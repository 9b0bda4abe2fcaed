//! The marker file in the state directory. It lets an in-memory member remember its last cluster ID
//! and an upper bound of the fencing tokens issued there.
//!
//! ```text
//! ticketing-marker 1
//! identity 8d2f…
//! token_floor 1876543210123456789
//! check 5e884898
//! ```
//!
//! After all nodes have restarted, the marker prevents `ticketing-server init` from creating a
//! second cluster by accident. If one is created deliberately, its tokens exceed those of its
//! predecessor even if the wall clock has gone backwards.

pub(crate) mod quarantine;

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ticketing_peer::ClusterId;

use crate::storage::directory::{FileLock, create_durable, sync};
use crate::types::calls::Form;

const VERSION: u32 = 1;

/// The stored floor is this far ahead of the last token, so that it is rarely written, and falls behind
/// only briefly when an epoch starts. It covers an hour at a million grants per second, or four seconds of the wall
/// clock from which tokens start.
const TOKEN_MARGIN: u64 = 1 << 32;

/// The reason why the state directory is unusable.
#[derive(Debug, thiserror::Error)]
pub enum StateDirError {
    /// An I/O operation failed.
    #[error("{}: cannot {what} it: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operation that failed.
        what: &'static str,
        /// The OS error.
        source: io::Error,
    },
    /// Another process has locked the directory.
    #[error("{}: another process uses this state directory; each node needs its own", .0.display())]
    InUse(PathBuf),
    /// The marker file is corrupt.
    #[error(
        "{}: the marker is corrupt: delete it. If this member has ever been in a cluster, initialize the next one with \
         --new-identity and a --token-floor of at least the highest token issued",
        .0.display()
    )]
    Damaged(PathBuf),
    /// A newer release wrote the file.
    #[error(
        "{}: written by a newer ticketing-server (format {found}; this release supports format {VERSION}): upgrade this server",
        path.display()
    )]
    Newer {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u32,
    },
}

/// The contents of the marker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MarkerState {
    /// The cluster ID, or zero.
    pub(crate) identity: u128,
    /// An upper bound of all tokens issued so far.
    pub(crate) token_floor: u64,
}

/// The marker of one member.
#[derive(Debug)]
pub(crate) struct Marker {
    directory: PathBuf,
    recorded: Mutex<MarkerState>,
    /// Held during a write. `recorded` is not, because async tasks read it and a disk can hang.
    writing: Mutex<()>,
    /// The OS releases the lock when the file is closed, even if the process is killed.
    _lock_file: FileLock,
}

impl Marker {
    /// Locks the state directory, creating it if necessary, and reads the marker.
    pub(crate) fn open(directory: &Path) -> Result<Self, StateDirError> {
        create_durable(directory).map_err(failed(directory, "create"))?;
        let lock_path = directory.join("marker.lock");
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(&lock_path);
        let lock = lock.map_err(failed(&lock_path, "open"))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => StateDirError::InUse(directory.to_owned()),
            TryLockError::Error(error) => failed(&lock_path, "lock")(error),
        })?;
        let path = directory.join("marker");
        let recorded = match fs::read(&path) {
            Ok(bytes) => MarkerState::parse(&bytes).map_err(|bad| match bad {
                ParseError::Damaged => StateDirError::Damaged(path),
                ParseError::Newer(found) => StateDirError::Newer { path, found },
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => MarkerState::default(),
            Err(error) => return Err(failed(&path, "read")(error)),
        };
        Ok(Self {
            directory: directory.to_owned(),
            recorded: Mutex::new(recorded),
            writing: Mutex::new(()),
            _lock_file: FileLock(lock),
        })
    }

    pub(crate) fn recorded(&self) -> MarkerState {
        *self.lock()
    }

    /// Records the cluster ID and its first token. They are durable when this returns.
    pub(crate) fn enter(&self, identity: u128, first_token: u64) -> Result<(), StateDirError> {
        self.change(|recorded| MarkerState {
            identity,
            token_floor: recorded.token_floor.max(first_token.saturating_add(TOKEN_MARGIN)),
        })
    }

    /// Records that `token` has been issued.
    pub(crate) fn record_token(&self, token: u64) -> Result<(), StateDirError> {
        self.change(|recorded| {
            let is_far = recorded.token_floor >= token.saturating_add(TOKEN_MARGIN / 2);
            let token_floor = if is_far { recorded.token_floor } else { token.saturating_add(TOKEN_MARGIN) };
            MarkerState { token_floor, ..recorded }
        })
    }

    fn change(&self, change: impl FnOnce(MarkerState) -> MarkerState) -> Result<(), StateDirError> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let recorded = self.recorded();
        let next = change(recorded);
        if next != recorded {
            self.write(next).map_err(failed(&self.directory.join("marker"), "write"))?;
            *self.lock() = next;
        }
        Ok(())
    }

    fn write(&self, recorded: MarkerState) -> Result<(), io::Error> {
        let new = self.directory.join("marker.new");
        let mut file = File::create(&new)?;
        file.write_all(recorded.text().as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, self.directory.join("marker"))?;
        sync(&self.directory)
    }

    fn lock(&self) -> MutexGuard<'_, MarkerState> {
        // The value is only replaced as a whole.
        self.recorded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn failed(path: &Path, what: &'static str) -> impl FnOnce(io::Error) -> StateDirError {
    let path = path.to_owned();
    move |source| StateDirError::Io { path, what, source }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ParseError {
    Damaged,
    Newer(u32),
}

impl MarkerState {
    /// The reason why this member must not found the cluster `form`, if any.
    pub(crate) fn rejection_reason(&self, form: &Form) -> Option<String> {
        if self.identity != 0 && self.identity != form.cluster && !form.new_identity {
            let previous_cluster = ClusterId(self.identity.to_be_bytes());
            return Some(format!(
                "it was in cluster {previous_cluster}; use --new-identity to replace that cluster"
            ));
        }
        if form.first_token <= self.token_floor {
            let floor = self.token_floor;
            return Some(format!(
                "tokens up to {floor} may have been issued here: a new cluster must start above that"
            ));
        }
        None
    }

    fn text(self) -> String {
        let Self { identity, token_floor } = self;
        let body =
            format!("ticketing-marker {VERSION}\nidentity {identity:032x}\ntoken_floor {token_floor}\n");
        let check = crc32fast::hash(body.as_bytes());
        format!("{body}check {check:08x}\n")
    }

    fn parse(bytes: &[u8]) -> Result<Self, ParseError> {
        let text = std::str::from_utf8(bytes).map_err(|_| ParseError::Damaged)?;
        let mut lines = text.lines();
        let mut value = |name| lines.next()?.strip_prefix(name)?.strip_prefix(' ');
        match value("ticketing-marker").and_then(|version| version.parse().ok()) {
            Some(VERSION) => {}
            Some(newer) if newer > VERSION => return Err(ParseError::Newer(newer)),
            _ => return Err(ParseError::Damaged),
        }
        let identity = value("identity").and_then(|text| u128::from_str_radix(text, 16).ok());
        let token_floor = value("token_floor").and_then(|text| text.parse().ok());
        let (Some(identity), Some(token_floor)) = (identity, token_floor) else {
            return Err(ParseError::Damaged);
        };
        // The encoding is canonical, so this also verifies the checksum line.
        let recorded = Self { identity, token_floor };
        if recorded.text() == text { Ok(recorded) } else { Err(ParseError::Damaged) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORDED: MarkerState =
        MarkerState { identity: 0xa5 << 120 | 7, token_floor: 1_876_543_210_123_456_789 };

    #[test]
    fn the_marker_survives_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let marker = Marker::open(directory.path()).unwrap();
        assert_eq!(marker.recorded(), MarkerState::default());
        marker.enter(7, 1000).unwrap();
        // A torn temporary file from a crash is ignored.
        fs::write(directory.path().join("marker.new"), "tick").unwrap();
        assert!(matches!(Marker::open(directory.path()), Err(StateDirError::InUse(_))));
        drop(marker);
        let marker = Marker::open(directory.path()).unwrap();
        assert_eq!(marker.recorded(), MarkerState { identity: 7, token_floor: 1000 + TOKEN_MARGIN });
        marker.enter(8, 5).unwrap();
        assert_eq!(
            marker.recorded(),
            MarkerState { identity: 8, token_floor: 1000 + TOKEN_MARGIN },
            "the floor never falls"
        );
    }

    #[test]
    fn the_floor_is_above_every_token_and_rarely_written() {
        let directory = tempfile::tempdir().unwrap();
        let marker = Marker::open(directory.path()).unwrap();
        marker.enter(7, 1).unwrap();
        let mut floors = std::collections::BTreeSet::new();
        for token in (0..10 * TOKEN_MARGIN).step_by(1 << 25) {
            marker.record_token(token).unwrap();
            let floor = marker.recorded().token_floor;
            assert!(floor >= token + TOKEN_MARGIN / 2);
            floors.insert(floor);
        }
        assert!(floors.len() < 25, "{}", floors.len());
        marker.record_token(u64::MAX).unwrap();
        assert_eq!(marker.recorded().token_floor, u64::MAX);
    }

    #[test]
    fn corruption_is_rejected_and_distinguished_from_a_newer_format() {
        let text = RECORDED.text();
        assert_eq!(MarkerState::parse(text.as_bytes()), Ok(RECORDED));
        for at in 0..text.len() {
            assert!(MarkerState::parse(&text.as_bytes()[..at]).is_err(), "cut at {at}");
            for bit in 0..8 {
                let mut damaged = text.clone().into_bytes();
                damaged[at] ^= 1 << bit;
                assert!(MarkerState::parse(&damaged).is_err(), "bit {bit} of byte {at}");
            }
        }
        let newer = text.replace("marker 1", "marker 2") + "whatever it holds\n";
        assert_eq!(MarkerState::parse(newer.as_bytes()), Err(ParseError::Newer(2)));
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("marker"), "ticketing-marker 1\n").unwrap();
        let error = Marker::open(directory.path()).unwrap_err().to_string();
        assert!(error.contains("marker is corrupt") && error.contains("--token-floor"), "{error}");
    }

    #[test]
    fn a_new_cluster_needs_new_identity_and_higher_tokens() {
        let objection = |recorded: MarkerState, cluster, first_token, new_identity| {
            recorded.rejection_reason(&Form { cluster, first_token, new_identity, ..Form::default() })
        };
        let above = RECORDED.token_floor + 1;
        assert!(objection(RECORDED, 9, above, false).unwrap().contains("--new-identity"));
        assert!(objection(RECORDED, 9, above - 1, true).unwrap().contains("must start above"));
        assert_eq!(objection(RECORDED, 9, above, true), None);
        assert_eq!(objection(RECORDED, RECORDED.identity, above, false), None);
        assert_eq!(objection(MarkerState::default(), 9, 1, false), None);
    }

    #[test]
    fn a_failed_write_leaves_the_marker_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let marker = Marker::open(directory.path()).unwrap();
        fs::create_dir(directory.path().join("marker.new")).unwrap();
        assert!(marker.enter(7, 1).unwrap_err().to_string().contains("cannot write"));
        assert_eq!(marker.recorded(), MarkerState::default());
    }
}
