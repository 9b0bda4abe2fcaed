//! The accepted contents of the credential files, and the rules for accepting new contents.
//!
//! Credentials are built only from this store, never from the disk. The replacement of one file therefore cannot pick
//! up a half-finished edit of another. SIGHUP accepts every file. A poll accepts only a file that was replaced and then
//! stayed unchanged, because most truncations of a tenants file or of a list of secrets are valid.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use std::{fmt, fs, io};

use ticketing_peer::read_file;

use crate::credentials::reader::{Reader, TIMEOUT};
use crate::credentials::writes::{DirectoryEntry, Event, WriteMonitor};

/// A file has settled when this many further polls have found it unchanged.
const SETTLE_POLLS: u32 = 2;

/// A settled file waits this many polls for the others to settle, so that a certificate and its key change together.
const MAX_DEFERRED_POLLS: u32 = 5;

const EDITED: &str = "was edited in place, and needs SIGHUP or a replacement by a rename";
const DETACHED: &str = "was replaced outside its mount, and needs a restart: mount its directory instead";

/// A file whose change is not in effect, and the rest of a sentence that starts with its path.
pub(crate) type IgnoredChange = (PathBuf, &'static str);

/// The credential files, by path.
pub(crate) struct FileStore {
    files: BTreeMap<PathBuf, TrackedFile>,
    reader: Reader<Observation>,
    is_polled: bool,
    monitor: Option<Arc<WriteMonitor>>,
}

/// Changes when a path starts to refer to another file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct FileId {
    /// The path without symbolic links.
    target: PathBuf,
    inode: u64,
    /// Distinguishes a reused inode number, where the file system records it.
    created: Option<SystemTime>,
}

/// The result of one read.
struct Observation {
    contents: Result<Vec<u8>, String>,
    id: Option<FileId>,
    entry: Option<DirectoryEntry>,
    /// The file was replaced during the read, so the contents may belong to another ID.
    is_torn: bool,
    /// The number of its hard links, if that is known.
    links: Option<u64>,
}

#[derive(Default)]
struct TrackedFile {
    max_bytes: u64,
    /// Whether it was requested since the last [`FileStore::forget_unused`].
    is_used: bool,
    accepted: Option<Vec<u8>>,
    /// The accepted reason why the file is unreadable. It hides `accepted`.
    failure: Option<String>,
    /// The error of the latest read.
    error: Option<String>,
    /// The last known ID. A failed read leaves it, so that an edit cannot pass as a replacement after an outage.
    id: Option<FileId>,
    /// The last known contents of the file with that ID.
    contents: Option<Vec<u8>>,
    /// Whether those contents have changed under that ID.
    is_modified: bool,
    entry: Option<DirectoryEntry>,
    /// Whether `entry` was written since a file was last renamed to it.
    is_written: bool,
    unchanged_polls: u32,
    /// The last known number of hard links, if it has ever had one. A mount of a single file outlives the last link.
    links: Option<u64>,
}

impl FileStore {
    /// `is_polled` enables the bookkeeping that [`poll`](Self::poll) needs.
    pub(crate) fn new(is_polled: bool) -> Self {
        let monitor = is_polled.then(WriteMonitor::new).flatten().map(Arc::new);
        Self { files: BTreeMap::new(), reader: Reader::new(TIMEOUT), is_polled, monitor }
    }

    /// The accepted contents of a file. A file that is new to the store is accepted as it is.
    pub(crate) fn read(&mut self, path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
        if !self.files.contains_key(path) {
            let mut file = TrackedFile { max_bytes, ..TrackedFile::default() };
            file.update(self.observe(path, max_bytes));
            file.accept();
            self.files.insert(path.to_owned(), file);
        }
        let file = self.files.entry(path.to_owned()).or_default();
        file.is_used = true;
        file.failure.clone().map_or_else(
            || Ok(file.accepted.clone().unwrap_or_default()),
            |failure| Err(io::Error::other(failure)),
        )
    }

    /// Stops tracking the files that were not read since the last call.
    pub(super) fn forget_unused(&mut self) {
        self.files.retain(|_, file| std::mem::take(&mut file.is_used));
        self.reader.release_thread();
    }

    /// Accepts every file as it is now.
    pub(super) fn accept_all(&mut self) {
        self.scan();
        self.files.values_mut().for_each(TrackedFile::accept);
    }

    /// Accepts the files that were replaced, or became unreadable, and have settled. Returns whether there were any.
    pub(super) fn poll(&mut self) -> bool {
        self.scan();
        let ages = || self.files.values().filter(|file| file.is_pending()).map(|file| file.unchanged_polls);
        let is_due =
            ages().min() >= Some(SETTLE_POLLS) || ages().max() >= Some(SETTLE_POLLS + MAX_DEFERRED_POLLS);
        for file in self.files.values_mut().filter(|file| is_due && file.is_pending() && file.is_settled()) {
            if file.is_edited() {
                file.failure.clone_from(&file.error);
            } else {
                file.accept();
            }
        }
        is_due
    }

    /// The changes that no poll will accept.
    pub(super) fn ignored(&self) -> Vec<IgnoredChange> {
        let cause = |file: &TrackedFile| match file.links {
            _ if file.error.is_some() => None,
            Some(0) => Some(DETACHED),
            _ => (file.is_edited() && file.is_settled() && file.contents != file.accepted).then_some(EDITED),
        };
        self.files.iter().filter_map(|(path, file)| Some((path.clone(), cause(file)?))).collect()
    }

    fn scan(&mut self) {
        let paths: Vec<_> = self.files.iter().map(|(path, file)| (path.clone(), file.max_bytes)).collect();
        let observations: Vec<_> =
            paths.iter().map(|(path, max_bytes)| self.observe(path, *max_bytes)).collect();
        self.reader.release_thread();
        // After the reads, so that every write that they saw is known. Before the update, because the new target of a
        // symbolic link was written before it became the target.
        if let Some(monitor) = &self.monitor {
            monitor.drain(|event| self.files.values_mut().for_each(|file| file.notice(&event)));
        }
        self.files.values_mut().zip(observations).for_each(|(file, observation)| file.update(observation));
        if let Some(monitor) = &self.monitor {
            monitor.retain(self.files.values().filter_map(|file| file.entry.as_ref()));
        }
    }

    fn observe(&mut self, path: &Path, max_bytes: u64) -> Observation {
        let (file, is_polled, monitor) = (path.to_owned(), self.is_polled, self.monitor.clone());
        let read = move || {
            let identify = || is_polled.then(|| FileId::of(&file)).flatten();
            let id = identify();
            let target = id.as_ref().map(|id| id.target.clone()).or_else(|| std::path::absolute(&file).ok());
            let entry = monitor.zip(target).and_then(|(monitor, target)| monitor.watch(&target));
            let contents = read_file(&file, max_bytes).map_err(|error| error.to_string());
            Observation { contents, is_torn: identify() != id, id, entry, links: links(&file) }
        };
        let failed =
            |error| Observation { contents: Err(error), id: None, entry: None, is_torn: false, links: None };
        self.reader.run(path, read).unwrap_or_else(failed)
    }
}

/// Hides the contents, which are secrets.
impl fmt::Debug for FileStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.files.keys()).finish()
    }
}

impl FileId {
    fn of(path: &Path) -> Option<Self> {
        let target = path.canonicalize().ok()?;
        let metadata = fs::metadata(&target).ok()?;
        #[cfg(unix)]
        let inode = std::os::unix::fs::MetadataExt::ino(&metadata);
        #[cfg(not(unix))]
        let inode = 0;
        Some(Self { target, inode, created: metadata.created().ok() })
    }
}

#[cfg(unix)]
fn links(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|metadata| std::os::unix::fs::MetadataExt::nlink(&metadata))
}

#[cfg(not(unix))]
const fn links(_: &Path) -> Option<u64> {
    None
}

impl TrackedFile {
    fn notice(&mut self, event: &Event) {
        match event {
            Event::Written(entry) | Event::RenamedTo(entry) if self.entry.as_ref() != Some(entry) => return,
            Event::Written(_) | Event::Overflow => self.is_written = true,
            Event::RenamedTo(_) => (self.is_written, self.id) = (false, None),
        }
        self.unchanged_polls = 0;
    }

    fn update(&mut self, Observation { contents, id, entry, is_torn, links }: Observation) {
        self.links = links.filter(|links| *links > 0 || self.links.is_some()).or(self.links);
        let mut has_changed = is_torn || contents.as_ref().err() != self.error.as_ref();
        if entry != self.entry && (id.is_some() || self.entry.is_none()) {
            (self.entry, self.is_written) = (entry, false);
        }
        if id.is_some() && id != self.id {
            (self.id, self.contents, self.is_modified, has_changed) = (id, None, false, true);
        }
        self.error = contents.as_ref().err().cloned();
        if let Ok(contents) = contents
            && self.contents.as_ref() != Some(&contents)
        {
            self.is_modified |= self.contents.is_some() && !is_torn;
            (self.contents, has_changed) = (Some(contents), true);
        }
        self.unchanged_polls = if has_changed { 0 } else { self.unchanged_polls.saturating_add(1) };
    }

    fn accept(&mut self) {
        self.failure.clone_from(&self.error);
        if self.error.is_none() {
            self.accepted.clone_from(&self.contents);
        }
    }

    const fn is_edited(&self) -> bool {
        self.is_modified || self.is_written
    }

    const fn is_settled(&self) -> bool {
        self.unchanged_polls >= SETTLE_POLLS
    }

    /// Whether a poll has something to accept, once the file has settled.
    fn is_pending(&self) -> bool {
        match (&self.error, self.is_edited()) {
            (Some(_), _) => self.failure != self.error,
            // It is readable again, so its accepted contents apply again.
            (None, true) => self.failure.is_some() && self.accepted.is_some(),
            (None, false) => self.failure.is_some() || self.contents != self.accepted,
        }
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests;
