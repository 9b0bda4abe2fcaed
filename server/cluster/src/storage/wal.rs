//! The write-ahead log (WAL). Each commit appends one record and takes one fsync.
//!
//! ```text
//! record  = commit (u64) length (u32) checksum (u32) body, then zeros up to a multiple of 8
//! ```
//!
//! Integers are little-endian. A file is named `journal-N` after its first commit. It is
//! preallocated with zeros, because an fsync takes several times as long if the file has grown. A
//! new file is started when the current one is full, and an old file is deleted once all its
//! entries are purged. Every record includes the complete hard state, so old files contain nothing
//! else of value. Recovery continues the newest file unless its last commit is torn, so that a
//! crash loop needs no more space than one run.
//!
//! A commit starts only after the previous one is durable. The bytes after the last complete record
//! are therefore at most one torn commit, and a valid record after them proves corruption.
//!
//! This crate's tests use small files to exercise rotation.

use std::collections::VecDeque;
use std::io;
use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use openraft::entry::RaftEntry as _;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::storage::contents::{Contents, HardState, Timestamped};
use crate::storage::directory::{Directory, Output};
use crate::storage::error::DataDirError;
use crate::storage::record::checksum;
use crate::types::calls::decode;
use crate::types::raft::{Entry, weight};

/// The file name prefix.
const NAME: &str = "journal-";

/// The size at which the WAL rotates to a new file.
const FILE_BYTES: u64 = if cfg!(test) { 2 << 10 } else { 8 << 20 };

/// The preallocation step.
const PREALLOCATION_BYTES: u64 = if cfg!(test) { 1 << 10 } else { 256 << 10 };

/// Zeros are written one page at a time. Linux treats a larger write as one large folio, accounts
/// all of it as dirty again for each record in it, and then throttles the process.
const ZEROS: [u8; PAGE] = [0; PAGE];

const PAGE: usize = if cfg!(test) { 512 } else { 4 << 10 };

/// The size of a record header.
const HEADER_BYTES: usize = 16;

/// Records are aligned, so that recovery can find those that follow a corrupt one.
const ALIGNMENT: usize = 8;

/// The write buffer shrinks to this capacity after a commit.
const MAX_BUFFER_BYTES: usize = 1 << 20;

/// The WAL may reach this size regardless of how many live entries it holds.
const MAX_OVERHEAD_BYTES: u64 = if cfg!(test) { 16 << 10 } else { 32 << 20 };

/// The payload of one commit.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record<P, E> {
    /// The commit count of the checkpoint that this WAL follows.
    pub(super) before: u64,
    pub(super) hard_state: P,
    /// The index of the next entry.
    pub(super) end: u64,
    /// New entries. Each replaces any entries at or after its index.
    pub(super) entries: Vec<Timestamped<E>>,
}

/// An open WAL.
pub(super) struct Wal {
    directory: Box<dyn Directory>,
    /// Checksum salt. It prevents another node's records, or bytes chosen by a client, from passing as valid.
    salt: [u8; 16],
    /// The live files, oldest first.
    files: VecDeque<File>,
    /// The newest file, if it is open for appending.
    output: Option<Box<dyn Output>>,
    /// The offset of the next record in that file.
    offset: u64,
    /// The end of the preallocated region.
    filled: u64,
    buffer: Vec<u8>,
}

/// Metadata of one WAL file.
#[derive(Debug)]
pub(super) struct File {
    /// Its first commit.
    first: u64,
    bytes: u64,
    /// The highest entry index in the file.
    last: Option<u64>,
    /// The total weight of its entries.
    weight: u64,
    /// The preallocated region as it was read, if it follows a record and contains only zeros.
    unused: Option<Range<u64>>,
}

impl File {
    fn new(first: u64) -> Self {
        Self { first, bytes: 0, last: None, weight: 0, unused: None }
    }

    fn name(&self) -> String {
        format!("{NAME}{}", self.first)
    }

    fn count<'e>(&mut self, bytes: usize, entries: impl Iterator<Item = &'e Entry>) {
        self.bytes += bytes as u64;
        for entry in entries {
            self.weight += weight(entry) as u64;
            self.last = self.last.max(Some(entry.index()));
        }
    }
}

impl Wal {
    /// Replays the WAL onto the contents of the checkpoint. No file's content changes, and all data
    /// that was read is durable.
    pub(super) fn read(directory: Box<dyn Directory>, contents: &mut Contents) -> Result<Self, DataDirError> {
        let salt = contents.identity.incarnation.to_be_bytes();
        let mut wal = Self {
            directory,
            salt,
            files: VecDeque::new(),
            output: None,
            offset: 0,
            filled: 0,
            buffer: Vec::new(),
        };
        // The previous process may have been killed before its last fsync, or that fsync may have failed.
        // Older files were durable before the next one was created.
        let newest = wal.names()?.last().map(|&first| {
            let name = File::new(first).name();
            wal.directory.rewrite(&name).map_err(DataDirError::io(&wal.directory.path(&name), "rewrite"))
        });
        let newest = newest.transpose()?;
        wal.files = wal.replay(contents)?;
        if let Some(unused) = wal.files.back().and_then(|file| file.unused.clone()) {
            (wal.output, wal.offset, wal.filled) = (newest, unused.start, unused.end);
        }
        Ok(wal)
    }

    /// Applies all records to `contents` and returns the live files.
    pub(super) fn replay(&self, contents: &mut Contents) -> Result<VecDeque<File>, DataDirError> {
        let mut files = VecDeque::new();
        let mut found = Vec::new();
        for first in self.names()? {
            found.push(self.read_file(first)?);
        }
        let last = found.iter().rev().find_map(|(_, records)| records.last());
        // A crash can leave files of a WAL that was already checkpointed. They add nothing.
        let Some(last) = last.filter(|last| last.commit > contents.commits) else { return Ok(files) };
        let (oldest, mut next) = (last.oldest, last.oldest);
        let damaged = |first: u64, problem: &str| {
            DataDirError::damaged(&self.directory.path(&File::new(first).name()), "the WAL", problem)
        };
        if last.record.before != contents.commits {
            return Err(damaged(oldest, "it belongs to a different log.redb"));
        }
        if !found.iter().any(|(file, _)| file.first == oldest) {
            return Err(damaged(oldest, "the file is missing"));
        }
        for (mut file, records) in found.into_iter().skip_while(|(file, _)| file.first != oldest) {
            if file.first != next {
                return Err(damaged(file.first, &format!("the preceding commit {next} is missing")));
            }
            for DecodedRecord { commit, bytes, record, .. } in records {
                next = commit + 1;
                file.count(bytes, record.entries.iter().map(|stamped| &stamped.entry));
                record.entries.into_iter().for_each(|stamped| contents.push(stamped));
                contents.truncate_from(record.end);
                (contents.hard_state, contents.commits) = (record.hard_state, commit);
            }
            files.push_back(file);
        }
        contents.purge();
        Ok(files)
    }

    /// The names of the files that recovery needs, oldest first.
    pub(super) fn live_names(&self) -> impl Iterator<Item = String> {
        self.files.iter().map(File::name)
    }

    /// The newest WAL file on disk, live or not.
    pub(super) fn newest(&self) -> Option<PathBuf> {
        let first = *self.names().ok()?.last()?;
        Some(self.directory.path(&File::new(first).name()))
    }

    /// The first commit of each WAL file on disk, in ascending order.
    fn names(&self) -> Result<Vec<u64>, DataDirError> {
        let names = self.directory.names().map_err(DataDirError::io(&self.directory.path(""), "read"))?;
        let first = |name: String| name.strip_prefix(NAME)?.parse::<u64>().ok();
        let mut files = names.into_iter().filter_map(first).collect::<Vec<_>>();
        files.sort_unstable();
        Ok(files)
    }

    fn read_file(&self, first: u64) -> Result<(File, Vec<DecodedRecord>), DataDirError> {
        let path = self.directory.path(&File::new(first).name());
        let bytes = self.directory.read(&File::new(first).name()).map_err(DataDirError::io(&path, "read"))?;
        let (mut records, mut rest, mut next) = (Vec::new(), &bytes[..], first);
        while let Some((commit, body, after)) = self.split(rest, &(next..=next)) {
            let (oldest, record) = decode(body)
                .map_err(|problem| DataDirError::damaged(&path, format!("commit {commit}"), problem))?;
            records.push(DecodedRecord { commit, oldest, bytes: rest.len() - after.len(), record });
            (rest, next) = (after, commit + 1);
        }
        let later = next..=next + rest.len() as u64;
        let mut behind = (ALIGNMENT..rest.len()).step_by(ALIGNMENT).map(|at| &rest[at..]);
        if let Some((commit, ..)) = behind.find_map(|bytes| self.split(bytes, &later)) {
            let problem = format!("it is unreadable, but the later commit {commit} is intact");
            return Err(DataDirError::damaged(&path, format!("commit {next}"), problem));
        }
        let used = bytes.len() - rest.len();
        // Without a record, the file's directory entry may not be durable.
        let is_clean = used > 0 && used.is_multiple_of(ALIGNMENT) && rest.iter().all(|byte| *byte == 0);
        let unused = is_clean.then_some(used as u64..bytes.len() as u64);
        Ok((File { unused, ..File::new(first) }, records))
    }

    /// Parses a record whose commit number is in `commits`. Returns that number, the body and the
    /// remaining bytes.
    fn split<'b>(&self, bytes: &'b [u8], commits: &RangeInclusive<u64>) -> Option<(u64, &'b [u8], &'b [u8])> {
        let (commit, rest) = bytes.split_first_chunk::<8>()?;
        let number = u64::from_le_bytes(*commit);
        if !commits.contains(&number) {
            return None;
        }
        let (len, rest) = rest.split_first_chunk::<4>()?;
        let (sum, rest) = rest.split_first_chunk::<4>()?;
        let body_len = usize::try_from(u32::from_le_bytes(*len)).ok()?;
        let body = rest.get(..body_len).filter(|body| !body.is_empty())?;
        let is_whole = *sum == self.checksum(*commit, *len, body);
        let padded = body_len.next_multiple_of(ALIGNMENT);
        is_whole.then(|| (number, body, rest.get(padded..).unwrap_or_default()))
    }

    fn checksum(&self, commit: [u8; 8], len: [u8; 4], body: &[u8]) -> [u8; 4] {
        let mut name = [0; 28];
        name[..16].copy_from_slice(&self.salt);
        name[16..24].copy_from_slice(&commit);
        name[24..].copy_from_slice(&len);
        checksum(&name, body)
    }

    /// Whether the next commit starts a file.
    pub(super) fn needs_new_file(&self) -> bool {
        self.output.is_none() || self.offset >= FILE_BYTES
    }

    /// Appends a commit, which is durable when this returns. Returns the duration of the write and
    /// fsync. After an error, the WAL must not be written again.
    pub(super) fn append(
        &mut self,
        commit: u64,
        record: &Record<&HardState, &Entry>,
    ) -> Result<Duration, DataDirError> {
        if self.needs_new_file() {
            self.start_file(commit)?;
        }
        let purged = record.hard_state.purged.map(|purged| purged.index);
        let closed = self.files.len().saturating_sub(1);
        let obsolete = self.files.iter().take(closed).take_while(|file| file.last <= purged).count();
        let oldest = self.files.get(obsolete).map_or(commit, |file| file.first);
        let name = self.files.back().map(File::name).unwrap_or_default();
        let path = self.directory.path(&name);

        let len = self.encode(commit, &(oldest, record)).map_err(DataDirError::io(&path, "write"))?;
        let start = Instant::now();
        self.write().map_err(DataDirError::io(&path, "write"))?;
        let took = start.elapsed();

        self.offset += len as u64;
        self.buffer.clear();
        self.buffer.shrink_to(MAX_BUFFER_BYTES);
        if let Some(file) = self.files.back_mut() {
            file.count(len, record.entries.iter().map(|stamped| stamped.entry));
        }
        self.files.drain(..obsolete).for_each(|file| remove(&*self.directory, &file.name()));
        Ok(took)
    }

    /// Writes the buffer, extends the preallocated region if necessary, and syncs.
    fn write(&mut self) -> Result<(), io::Error> {
        let Some(output) = &mut self.output else { return Ok(()) };
        output.write(self.offset, &self.buffer)?;
        let end = self.offset + self.buffer.len() as u64;
        if end > self.filled {
            self.filled = end.next_multiple_of(PREALLOCATION_BYTES);
            for page in (end..self.filled).step_by(ZEROS.len()) {
                output.write(page, &ZEROS)?;
            }
        }
        if fault!(SkipsWalSync) { Ok(()) } else { output.sync() }
    }

    fn start_file(&mut self, first: u64) -> Result<(), DataDirError> {
        let file = File::new(first);
        let output = self.directory.create(&file.name());
        let output = output.map_err(DataDirError::io(&self.directory.path(&file.name()), "create"))?;
        // A crash can leave a file of the same name without a complete record.
        self.files.retain(|file| file.first != first);
        self.files.push_back(file);
        (self.output, self.offset, self.filled) = (Some(output), 0, 0);
        Ok(())
    }

    /// Encodes a record into the buffer and returns its length. If the file must grow, the buffer
    /// is padded to a page boundary.
    fn encode(&mut self, commit: u64, value: &impl Serialize) -> Result<usize, io::Error> {
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.resize(HEADER_BYTES, 0);
        buffer = postcard::serialize_with_flavor(value, buffer).map_err(io::Error::other)?;
        let (head, body) = buffer.split_at_mut(HEADER_BYTES);
        let (commit, len) =
            (commit.to_le_bytes(), u32::try_from(body.len()).map_err(io::Error::other)?.to_le_bytes());
        let sum = self.checksum(commit, len, body);
        head[..8].copy_from_slice(&commit);
        head[8..12].copy_from_slice(&len);
        head[12..].copy_from_slice(&sum);
        let len = buffer.len().next_multiple_of(ALIGNMENT);
        let end = self.offset + len as u64;
        let rest = if end > self.filled { end.next_multiple_of(ZEROS.len() as u64) - end } else { 0 };
        buffer.resize(len + usize::try_from(rest).map_err(io::Error::other)?, 0);
        self.buffer = buffer;
        Ok(len)
    }

    /// Whether the WAL is much larger than its entries, so that purging them is worthwhile.
    pub(super) fn needs_purge(&self) -> bool {
        self.sum(|file| file.bytes) > MAX_OVERHEAD_BYTES / 2 + self.sum(|file| file.weight)
    }

    /// Whether the WAL consists mostly of commits that carry no log entries. That happens if an entry
    /// cannot be purged.
    pub(super) fn is_bloated(&self) -> bool {
        self.sum(|file| file.bytes) > MAX_OVERHEAD_BYTES + 4 * self.sum(|file| file.weight)
    }

    fn sum(&self, of: fn(&File) -> u64) -> u64 {
        self.files.iter().map(of).sum()
    }

    /// Deletes all files after a checkpoint. If a crash leaves some behind, their commit numbers
    /// identify them as obsolete.
    pub(super) fn clear(&mut self) -> Result<(), DataDirError> {
        self.output = None;
        self.files.clear();
        for first in self.names()? {
            remove(&*self.directory, &File::new(first).name());
        }
        Ok(())
    }
}

/// A decoded record.
struct DecodedRecord {
    commit: u64,
    /// The first commit of the oldest file that was live when the record was written.
    oldest: u64,
    /// The record's size on disk.
    bytes: usize,
    record: Record<HardState, Entry>,
}

/// A failure is only logged: a leftover file is harmless apart from its size.
fn remove(directory: &dyn Directory, name: &str) {
    if let Err(problem) = directory.remove(name) {
        warn!(path = %directory.path(name).display(), %problem, "cannot remove an obsolete WAL file");
    }
}
