//! Snapshots of the applied state, as files. Only the last one is kept.
//!
//! A snapshot holds how much of each lease had passed when it was written. The time of writing is
//! in the database, together with the checksum of the snapshot.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use ticketing_engine::Nanos;

use crate::storage::error::DataDirError;
use crate::storage::folder::sync;
use crate::storage::store::{Stamp, Write};
use crate::storage::writer::Writer;
use crate::types::calls::{decode, encode};
use crate::types::raft::{NodeId, SnapshotMeta};

/// What a snapshot begins with: what it is, and its version.
const MAGIC: [u8; 8] = *b"tktsnap\x01";

/// It is synced piece by piece: a large sync would hold up those of the log.
const PIECE_BYTES: usize = 4 << 20;

/// A snapshot that is not yet one.
const UNFINISHED: &str = "snapshot.new";

/// What stands before the state.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Head {
    cluster: u128,
    node: NodeId,
    meta: SnapshotMeta,
    bytes: u64,
}

/// A snapshot that was found.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) path: PathBuf,
    pub(crate) meta: SnapshotMeta,
    pub(crate) state: Vec<u8>,
    pub(crate) checksum: u32,
}

/// Where the snapshots of a node are.
#[derive(Debug)]
pub(crate) struct Snapshots {
    folder: PathBuf,
    cluster: u128,
    node: NodeId,
    /// Takes note of when one was written.
    writer: Arc<Writer>,
    /// The index after the last entry of the snapshot that is there.
    saved: Mutex<Option<u64>>,
    bytes: AtomicUsize,
}

impl Snapshots {
    pub(super) fn new(folder: PathBuf, cluster: u128, node: NodeId, writer: Arc<Writer>) -> Self {
        Self { folder, cluster, node, writer, saved: Mutex::new(None), bytes: AtomicUsize::new(0) }
    }

    /// How large the last one is.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// When this returns, the snapshot is on disk and the one before is not. One that
    /// is older than that is not written. The state tells ages as of `now`.
    pub(crate) fn save(&self, now: Nanos, meta: &SnapshotMeta, state: &[u8]) -> Result<(), io::Error> {
        let named = |error: io::Error| {
            let problem = format!("{}: cannot write a snapshot: {error}", self.folder.display());
            io::Error::new(error.kind(), problem)
        };
        // A panic while it was held has left a file that is not yet a snapshot, at most.
        let mut saved = self.saved.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let next = next_index(meta);
        if saved.is_some_and(|saved| next < saved) {
            return Ok(());
        }
        self.write(next, meta, state).map_err(named)?;
        self.writer.note(Write::Snapshot(Stamp { checksum: checksum_of(state), written: now }));
        let before = saved.replace(next).filter(|before| *before != next);
        self.bytes.store(state.len(), Ordering::Relaxed);
        match before {
            Some(before) => fs::remove_file(self.path(before)).map_err(named),
            None => Ok(()),
        }
    }

    /// Returns when the log records the last snapshot that was saved, so that recovery detects its loss.
    pub(crate) async fn wait_until_recorded(&self) -> Result<(), io::Error> {
        // Writes complete in order.
        self.writer.write_and_wait(Write::Append(Vec::new())).await
    }

    fn write(&self, next: u64, meta: &SnapshotMeta, state: &[u8]) -> Result<(), io::Error> {
        let Self { folder, cluster, node, .. } = self;
        let bytes = state.len() as u64;
        let head = encode(&Head { cluster: *cluster, node: *node, meta: meta.clone(), bytes });
        // A handful of members with their addresses.
        let head_len = u32::try_from(head.len()).map_err(io::Error::other)?.to_le_bytes();
        let new = folder.join(UNFINISHED);
        let mut file = File::create(&new)?;
        let mut hasher = crc32fast::Hasher::new();
        for part in [&MAGIC, &head_len[..], &head, state] {
            hasher.update(part);
            for piece in part.chunks(PIECE_BYTES) {
                file.write_all(piece)?;
                if piece.len() == PIECE_BYTES {
                    file.sync_data()?;
                }
            }
        }
        file.write_all(&hasher.finalize().to_le_bytes())?;
        file.sync_all()?;
        fs::rename(&new, self.path(next))?;
        sync(folder)
    }

    /// The last one, if there is any.
    pub(crate) fn load(&self) -> Result<Option<Loaded>, DataDirError> {
        let folder = &self.folder;
        let listed = fs::read_dir(folder).map_err(DataDirError::io(folder, "read"))?;
        let mut found = Vec::new();
        for file in listed {
            let name = file.map_err(DataDirError::io(folder, "read"))?.file_name();
            let index = name.to_str().and_then(|name| name.strip_prefix("snapshot-"));
            found.extend(index.and_then(|index| index.parse::<u64>().ok()));
        }
        found.sort_unstable();
        let Some(last) = found.pop() else { return Ok(None) };
        let path = self.path(last);
        let bytes = fs::read(&path).map_err(DataDirError::io(&path, "read"))?;
        let (meta, state) = self.parse(&path, &bytes)?;
        if next_index(&meta) != last {
            return Err(DataDirError::damaged(&path, "the snapshot", "it was given another name"));
        }
        // A crash came before they were removed.
        for older in found {
            let path = self.path(older);
            fs::remove_file(&path).map_err(DataDirError::io(&path, "remove"))?;
        }
        *self.saved.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(last);
        self.bytes.store(state.len(), Ordering::Relaxed);
        let (checksum, state) = (checksum_of(state), state.to_vec());
        Ok(Some(Loaded { path, meta, state, checksum }))
    }

    fn parse<'a>(&self, path: &Path, bytes: &'a [u8]) -> Result<(SnapshotMeta, &'a [u8]), DataDirError> {
        let damaged = |problem: &str| DataDirError::damaged(path, "the snapshot", problem);
        let short = || damaged("it is cut short");
        let (magic, rest) = bytes.split_first_chunk::<8>().ok_or_else(short)?;
        if *magic != MAGIC {
            return Err(match magic.split_last() {
                Some((&version, kind)) if MAGIC.starts_with(kind) && version > MAGIC[7] => {
                    let (path, found, known) = (path.to_owned(), version.into(), MAGIC[7].into());
                    DataDirError::Newer { path, found, known }
                }
                _ => damaged("it is none"),
            });
        }
        let (checked, sum) = bytes.split_last_chunk::<4>().ok_or_else(short)?;
        if crc32fast::hash(checked).to_le_bytes() != *sum {
            return Err(damaged("its checksum does not match"));
        }
        let (head_len, rest) = rest.split_first_chunk().ok_or_else(short)?;
        let (head, rest) = rest.split_at_checked(u32::from_le_bytes(*head_len) as usize).ok_or_else(short)?;
        let Head { cluster, node, meta, bytes } = decode(head).map_err(|problem| damaged(&problem))?;
        if (cluster, node) != (self.cluster, self.node) {
            return Err(damaged("it is another node's"));
        }
        match rest.split_last_chunk::<4>() {
            Some((state, _)) if state.len() as u64 == bytes => Ok((meta, state)),
            _ => Err(short()),
        }
    }

    fn path(&self, next: u64) -> PathBuf {
        self.folder.join(format!("snapshot-{next}"))
    }
}

/// What a state ends with: a checksum of the rest. (One over all of it would be the same for
/// every state of its length.)
fn checksum_of(state: &[u8]) -> u32 {
    state.last_chunk().copied().map_or(0, u32::from_le_bytes)
}

/// The index after the last entry that a snapshot holds.
fn next_index(meta: &SnapshotMeta) -> u64 {
    meta.last_log_id.map_or(0, |last| last.index + 1)
}
