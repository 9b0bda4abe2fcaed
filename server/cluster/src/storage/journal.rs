//! The journal: each commit is one record at the end of a file, with one sync.
//!
//! ```text
//! record  = commit (u64) length (u32) checksum (u32) body, then zeros up to a multiple of 8
//! ```
//!
//! Numbers are little-endian. A file is named after its first commit, and filled with zeros ahead of the
//! records, as a sync takes several times as long where a file has grown. A new one is begun when it is
//! full; an old one is removed when no entry in it is needed any more. Each record tells everything
//! that is no entry, so nothing else in old files is missed.
//!
//! A commit begins only when the one before it is on disk. So what comes after the last whole record is
//! one commit that a crash has cut short, and any other record there proves damage.
//!
//! The tests of this crate use small files, so that they fill many.

use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use openraft::entry::RaftEntry as _;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::storage::contents::{Contents, Dated, Promises};
use crate::storage::error::DataDirError;
use crate::storage::folder::{Folder, Output};
use crate::storage::record::checksum;
use crate::types::calls::decode;
use crate::types::raft::{Entry, weight};

/// With what the names of its files begin.
const NAME: &str = "journal-";

/// A file that is larger gets no more records.
const FILE_BYTES: u64 = if cfg!(test) { 2 << 10 } else { 8 << 20 };

/// So far ahead of the records it is filled with zeros.
const AHEAD: u64 = if cfg!(test) { 1 << 10 } else { 256 << 10 };

/// They are written a page at a time. Linux takes what was written at once for one large page, counts all of it
/// again for each record in it, and holds up a process that seems to write that much.
const ZEROS: [u8; PAGE] = [0; PAGE];

const PAGE: usize = if cfg!(test) { 512 } else { 4 << 10 };

/// Before the body of a record.
const HEAD: usize = 16;

/// Records begin at multiples of this, so that they are found behind damage.
const ALIGNMENT: usize = 8;

/// A larger buffer is given back.
const MOST_BUFFERED: usize = 1 << 20;

/// It may be this large, whatever is in it.
const MOST_WITHOUT_ENTRIES: u64 = if cfg!(test) { 16 << 10 } else { 32 << 20 };

/// What a commit writes.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record<P, E> {
    /// Commits that were in the database when the journal began.
    pub(super) before: u64,
    pub(super) promises: P,
    /// Index of the entry that comes next.
    pub(super) end: u64,
    /// New ones. Each takes the place of what stood there and after it.
    pub(super) entries: Vec<Dated<E>>,
}

/// A journal that is written to.
pub(super) struct Journal {
    folder: Box<dyn Folder>,
    /// Makes its records differ from those of every other node, and from what a client can have written.
    salt: [u8; 16],
    /// From the oldest one that is needed.
    files: VecDeque<File>,
    /// The last of the files, if it takes more records.
    output: Option<Box<dyn Output>>,
    /// Where in it the next record begins.
    offset: u64,
    /// From where on there are no zeros in it yet.
    filled: u64,
    buffer: Vec<u8>,
}

/// What is known of one of the files.
#[derive(Debug)]
pub(super) struct File {
    /// Its first commit.
    first: u64,
    bytes: u64,
    /// The last entry in it.
    last: Option<u64>,
    /// Of its entries.
    weight: u64,
}

impl File {
    fn new(first: u64) -> Self {
        Self { first, bytes: 0, last: None, weight: 0 }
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

impl Journal {
    /// Applies the journal to the contents of the database. No file's content changes, and everything
    /// that was read is on disk.
    pub(super) fn read(folder: Box<dyn Folder>, contents: &mut Contents) -> Result<Self, DataDirError> {
        let salt = contents.identity.incarnation.to_be_bytes();
        let mut journal = Self {
            folder,
            salt,
            files: VecDeque::new(),
            output: None,
            offset: 0,
            filled: 0,
            buffer: Vec::new(),
        };
        // The previous process may have been killed before its last fsync, or that fsync may have failed.
        // Older files were durable before the next one was created.
        if let Some(&first) = journal.names()?.last() {
            let name = File::new(first).name();
            journal
                .folder
                .rewrite(&name)
                .map_err(DataDirError::io(&journal.folder.path(&name), "rewrite"))?;
        }
        journal.files = journal.replay(contents)?;
        Ok(journal)
    }

    /// Tells the files that are needed for it.
    pub(super) fn replay(&self, contents: &mut Contents) -> Result<VecDeque<File>, DataDirError> {
        let mut files = VecDeque::new();
        let mut found = Vec::new();
        for first in self.names()? {
            found.push((File::new(first), self.records(first)?));
        }
        let last = found.iter().rev().find_map(|(_, records)| records.last());
        // The database has all of what a crash has left of a journal that had ended.
        let Some(last) = last.filter(|last| last.commit > contents.commits) else { return Ok(files) };
        let (oldest, mut next) = (last.oldest, last.oldest);
        let damaged = |first: u64, problem: &str| {
            DataDirError::damaged(&self.folder.path(&File::new(first).name()), "the journal", problem)
        };
        if last.record.before != contents.commits {
            return Err(damaged(oldest, "it goes on from another log.redb"));
        }
        if !found.iter().any(|(file, _)| file.first == oldest) {
            return Err(damaged(oldest, "the file is not there"));
        }
        for (mut file, records) in found.into_iter().skip_while(|(file, _)| file.first != oldest) {
            if file.first != next {
                return Err(damaged(
                    file.first,
                    &format!("commit {next}, which came before it, is not there"),
                ));
            }
            for Numbered { commit, bytes, record, .. } in records {
                next = commit + 1;
                file.count(bytes, record.entries.iter().map(|dated| &dated.entry));
                record.entries.into_iter().for_each(|dated| contents.push(dated));
                contents.truncate_from(record.end);
                (contents.promises, contents.commits) = (record.promises, commit);
            }
            files.push_back(file);
        }
        contents.purge();
        Ok(files)
    }

    /// The last file that is there, needed or not.
    pub(super) fn newest(&self) -> Option<PathBuf> {
        let first = *self.names().ok()?.last()?;
        Some(self.folder.path(&File::new(first).name()))
    }

    /// The first commits of the files that are there, in order.
    fn names(&self) -> Result<Vec<u64>, DataDirError> {
        let names = self.folder.names().map_err(DataDirError::io(&self.folder.path(""), "read"))?;
        let first = |name: String| name.strip_prefix(NAME)?.parse::<u64>().ok();
        let mut files = names.into_iter().filter_map(first).collect::<Vec<_>>();
        files.sort_unstable();
        Ok(files)
    }

    fn records(&self, first: u64) -> Result<Vec<Numbered>, DataDirError> {
        let path = self.folder.path(&File::new(first).name());
        let bytes = self.folder.read(&File::new(first).name()).map_err(DataDirError::io(&path, "read"))?;
        let (mut records, mut rest, mut next) = (Vec::new(), &bytes[..], first);
        while let Some((commit, body, after)) = self.split(rest, &(next..=next)) {
            let (oldest, record) = decode(body)
                .map_err(|problem| DataDirError::damaged(&path, format!("commit {commit}"), problem))?;
            records.push(Numbered { commit, oldest, bytes: rest.len() - after.len(), record });
            (rest, next) = (after, commit + 1);
        }
        let later = next..=next + rest.len() as u64;
        let mut behind = (ALIGNMENT..rest.len()).step_by(ALIGNMENT).map(|at| &rest[at..]);
        if let Some((commit, ..)) = behind.find_map(|bytes| self.split(bytes, &later)) {
            let problem = format!("it cannot be read, and commit {commit} is behind it");
            return Err(DataDirError::damaged(&path, format!("commit {next}"), problem));
        }
        Ok(records)
    }

    /// The record at the beginning of some bytes, if it is one of these commits, and what comes after it.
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

    /// Writes a commit. When this returns, it is on disk; if it fails, nothing more may be written.
    /// Tells how long the disk took.
    pub(super) fn append(
        &mut self,
        commit: u64,
        record: &Record<&Promises, &Entry>,
    ) -> Result<Duration, DataDirError> {
        if self.needs_new_file() {
            self.begin_file(commit)?;
        }
        let purged = record.promises.purged.map(|purged| purged.index);
        let closed = self.files.len().saturating_sub(1);
        let gone = self.files.iter().take(closed).take_while(|file| file.last <= purged).count();
        let oldest = self.files.get(gone).map_or(commit, |file| file.first);
        let name = self.files.back().map(File::name).unwrap_or_default();
        let path = self.folder.path(&name);

        let len = self.encode(commit, &(oldest, record)).map_err(DataDirError::io(&path, "write"))?;
        let start = Instant::now();
        self.write().map_err(DataDirError::io(&path, "write"))?;
        let took = start.elapsed();

        self.offset += len as u64;
        self.buffer.clear();
        self.buffer.shrink_to(MOST_BUFFERED);
        if let Some(file) = self.files.back_mut() {
            file.count(len, record.entries.iter().map(|dated| dated.entry));
        }
        self.files.drain(..gone).for_each(|file| remove(&*self.folder, &file.name()));
        Ok(took)
    }

    /// Puts the buffer on disk, and zeros behind it where the file has to grow.
    fn write(&mut self) -> Result<(), io::Error> {
        let Some(output) = &mut self.output else { return Ok(()) };
        output.write(self.offset, &self.buffer)?;
        let end = self.offset + self.buffer.len() as u64;
        if end > self.filled {
            self.filled = end.next_multiple_of(AHEAD);
            for page in (end..self.filled).step_by(ZEROS.len()) {
                output.write(page, &ZEROS)?;
            }
        }
        output.sync()
    }

    fn begin_file(&mut self, first: u64) -> Result<(), DataDirError> {
        let file = File::new(first);
        let output = self.folder.create(&file.name());
        let output = output.map_err(DataDirError::io(&self.folder.path(&file.name()), "make"))?;
        // One that a crash has left without a whole record had the same name.
        self.files.retain(|file| file.first != first);
        self.files.push_back(file);
        (self.output, self.offset, self.filled) = (Some(output), 0, 0);
        Ok(())
    }

    /// Writes a record to the buffer, up to the end of a page where the file has to grow. Tells how long the
    /// record is.
    fn encode(&mut self, commit: u64, value: &impl Serialize) -> Result<usize, io::Error> {
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.resize(HEAD, 0);
        buffer = postcard::to_extend(value, buffer).map_err(io::Error::other)?;
        let (head, body) = buffer.split_at_mut(HEAD);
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

    /// Whether it has grown by commits that no entry of the log needs.
    pub(super) fn is_bloated(&self) -> bool {
        let sum = |of: fn(&File) -> u64| self.files.iter().map(of).sum::<u64>();
        sum(|file| file.bytes) > MOST_WITHOUT_ENTRIES + 4 * sum(|file| file.weight)
    }

    /// Removes all of it: the database has everything. What a crash leaves of it is known by its numbers.
    pub(super) fn clear(&mut self) -> Result<(), DataDirError> {
        self.output = None;
        self.files.clear();
        for first in self.names()? {
            remove(&*self.folder, &File::new(first).name());
        }
        Ok(())
    }
}

/// A record that was read.
struct Numbered {
    commit: u64,
    /// The first commit of the oldest file that was needed then.
    oldest: u64,
    /// How long it is in the file.
    bytes: usize,
    record: Record<Promises, Entry>,
}

/// A file that is still there is no harm, but takes room.
fn remove(folder: &dyn Folder, name: &str) {
    if let Err(problem) = folder.remove(name) {
        warn!(path = %folder.path(name).display(), %problem, "cannot remove a part of the log that is not needed any more");
    }
}
