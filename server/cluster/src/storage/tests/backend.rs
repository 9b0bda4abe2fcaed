//! A simulated disk that can be slow, full or broken, and that enumerates its possible crash states.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::sleep;
use std::time::Duration;

use redb::{BackendError, StorageBackend};

use super::{clock, identity, same};
use crate::storage::checkpoint::{Checkpoint, Problem, builder};
use crate::storage::directory::{Directory, Output};
use crate::storage::error::DataDirError;
use crate::storage::identity::Identity;
use crate::storage::store::{RecoveredState, StorageFiles, Store};
use crate::storage::watermark::Watermark;

const LOG: &str = "log.redb";

/// The unit that the hardware writes atomically.
const SECTOR: usize = 512;

/// The contents of a directory's files, by name.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

/// An in-memory disk with one directory. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(super) struct Disk(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The contents that reads return (the page cache).
    seen: Files,
    /// The contents that survive a power loss. It includes removed files, which a power loss can bring back.
    synced: Files,
    since: Vec<(String, Change)>,
    syncs: Vec<Sync>,
    acknowledged: u64,
    sync_takes: Duration,
    sync_fails: bool,
    is_held: bool,
    capacity: Option<u64>,
}

/// A file on the simulated disk.
#[derive(Debug)]
pub(super) struct DiskFile(Disk, String);

/// A record of one fsync.
#[derive(Clone, Debug)]
pub(super) struct Sync {
    before: Files,
    /// Files that had been removed by then.
    removed: Vec<String>,
    /// The file that was synced.
    name: String,
    changes: Vec<Change>,
    /// The test's count of acknowledged commits at that time.
    pub(super) acknowledged: u64,
}

#[derive(Clone, Debug)]
enum Change {
    Length(u64),
    Write(u64, Vec<u8>),
}

impl Change {
    fn to(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Length(length) => bytes.resize(usize::try_from(*length).unwrap(), 0),
            Self::Write(offset, data) => {
                let offset = usize::try_from(*offset).unwrap();
                bytes.resize(bytes.len().max(offset + data.len()), 0);
                bytes[offset..offset + data.len()].copy_from_slice(data);
            }
        }
    }
}

impl Disk {
    pub(super) fn holding(files: Files) -> Self {
        let state = State { seen: files.clone(), synced: files, ..State::default() };
        Self(Arc::new(Mutex::new(state)))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub(super) fn file(&self, name: &str) -> DiskFile {
        DiskFile(self.clone(), name.to_owned())
    }

    pub(super) fn synced(&self) -> Files {
        self.lock().synced.clone()
    }

    pub(super) fn seen(&self) -> Files {
        self.lock().seen.clone()
    }

    /// Records the count of acknowledged commits.
    pub(super) fn acknowledge(&self, acknowledged: u64) {
        self.lock().acknowledged = acknowledged;
    }

    pub(super) fn syncs(&self) -> Vec<Sync> {
        self.lock().syncs.clone()
    }

    pub(super) fn set_sync(&self, takes: Duration, fails: bool) {
        let mut state = self.lock();
        (state.sync_takes, state.sync_fails) = (takes, fails);
    }

    /// Blocks or unblocks all syncs.
    pub(super) fn hold(&self, is_held: bool) {
        self.lock().is_held = is_held;
    }

    /// Sets the disk's capacity in bytes.
    pub(super) fn set_capacity(&self, capacity: Option<u64>) {
        self.lock().capacity = capacity;
    }
}

impl DiskFile {
    fn change(&self, change: Change, end: u64) -> Result<(), io::Error> {
        let mut state = self.0.lock();
        let others = state.seen.iter().filter(|(name, _)| **name != self.1);
        let taken = others.map(|(_, bytes)| bytes.len() as u64).sum::<u64>();
        if state.capacity.is_some_and(|capacity| taken + end > capacity) || end > 1 << 32 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        change.to(state.seen.entry(self.1.clone()).or_default());
        state.since.push((self.1.clone(), change));
        Ok(())
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> Result<(), io::Error> {
        self.change(Change::Write(offset, data.to_vec()), offset + data.len() as u64)
    }

    fn fsync(&self) -> Result<(), io::Error> {
        let Self(disk, name) = self;
        let (takes, fails, changes) = {
            let mut state = disk.lock();
            let before = state.synced.clone();
            let changes = state.since.extract_if(.., |(file, _)| file == name);
            let changes = changes.map(|(_, change)| change).collect::<Vec<_>>();
            let removed = before.keys().filter(|file| !state.seen.contains_key(*file)).cloned().collect();
            let (name, acknowledged) = (name.clone(), state.acknowledged);
            state.syncs.push(Sync { before, removed, name, changes: changes.clone(), acknowledged });
            (state.sync_takes, state.sync_fails, changes)
        };
        sleep(takes);
        while disk.lock().is_held {
            sleep(Duration::from_millis(1));
        }
        // As on Linux, the changes stay readable, and no later sync writes them.
        if fails {
            return Err(io::Error::other("the disk is broken"));
        }
        let mut state = disk.lock();
        let synced = state.synced.entry(name.clone()).or_default();
        changes.iter().for_each(|change| change.to(synced));
        Ok(())
    }
}

impl StorageBackend for DiskFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().seen.get(&self.1).map_or(0, |bytes| bytes.len() as u64))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let offset = usize::try_from(offset).unwrap();
        let state = self.0.lock();
        let bytes = state.seen.get(&self.1).zip(offset.checked_add(out.len()));
        let bytes = bytes.and_then(|(bytes, end)| bytes.get(offset..end));
        out.copy_from_slice(bytes.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.change(Change::Length(len), len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.fsync()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.write_at(offset, data)?)
    }
}

impl Output for DiskFile {
    fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), io::Error> {
        self.write_at(offset, bytes)
    }

    fn sync(&mut self) -> Result<(), io::Error> {
        self.fsync()
    }
}

impl Directory for Disk {
    fn path(&self, name: &str) -> PathBuf {
        name.into()
    }

    fn names(&self) -> Result<Vec<String>, io::Error> {
        Ok(self.lock().seen.keys().cloned().collect())
    }

    fn read(&self, name: &str) -> Result<Vec<u8>, io::Error> {
        self.lock().seen.get(name).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn create(&self, name: &str) -> Result<Box<dyn Output>, io::Error> {
        let mut state = self.lock();
        state.since.retain(|(file, _)| file != name);
        state.seen.insert(name.to_owned(), Vec::new());
        state.synced.insert(name.to_owned(), Vec::new());
        Ok(Box::new(self.file(name)))
    }

    fn rewrite(&self, name: &str) -> Result<Box<dyn Output>, io::Error> {
        let file = self.file(name);
        file.write_at(0, &Directory::read(self, name)?)?;
        file.fsync()?;
        Ok(Box::new(file))
    }

    fn remove(&self, name: &str) -> Result<(), io::Error> {
        self.lock().seen.remove(name).map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Sync {
    /// Enumerates the states after a crash that interrupts the writes in order: at every changed
    /// byte of the WAL, and at every twentieth changed byte of the database, which has many more.
    pub(super) fn torn_states(&self, mut visit: impl FnMut(&Files)) {
        let mut files = self.before.clone();
        let mut differences = 0;
        visit(&files);
        for change in &self.changes {
            let mut data = &[][..];
            let mut start = 0;
            if let Change::Write(offset, written) = change {
                (start, data) = (usize::try_from(*offset).unwrap(), written);
            }
            let bytes = files.entry(self.name.clone()).or_default();
            let len = bytes.len().max(start + data.len());
            match change {
                Change::Length(_) => change.to(bytes),
                Change::Write(..) => bytes.resize(len, 0),
            }
            visit(&files);
            for (at, &byte) in (start..).zip(data) {
                if files[&self.name][at] != byte {
                    files.get_mut(&self.name).unwrap()[at] = byte;
                    differences += 1;
                    if self.name != LOG || differences % 20 == 0 {
                        visit(&files);
                    }
                }
            }
        }
    }

    /// A state after a crash if the disk writes sectors in arbitrary order.
    pub(super) fn scrambled(&self, mut chance: impl FnMut() -> bool) -> Files {
        let mut files = self.before.clone();
        files.retain(|name, _| !self.removed.contains(name) || chance());
        let bytes = files.entry(self.name.clone()).or_default();
        let lengths = self.changes.iter().filter(|change| matches!(change, Change::Length(_)));
        lengths.for_each(|change| change.to(bytes));
        for change in &self.changes {
            let Change::Write(offset, data) = change else { continue };
            for (index, sector) in data.chunks(SECTOR).enumerate() {
                let offset = offset + (index * SECTOR) as u64;
                if chance() {
                    Change::Write(offset, sector.to_vec()).to(bytes);
                }
            }
        }
        files
    }
}

/// A watermark that is never read.
fn watermark() -> Watermark {
    Watermark(Box::new(Disk::default().file("acknowledged")))
}

/// Creates a node on this disk.
pub(super) fn initialize(disk: &Disk) -> Store {
    let database = builder().create_with_backend(disk.file(LOG)).unwrap();
    Checkpoint::of(database, Path::new(LOG)).initialize(&identity()).unwrap();
    open(disk, None).unwrap().0
}

/// Opens the node on this disk with the given watermark value.
pub(super) fn open(
    disk: &Disk,
    acknowledged: Option<u64>,
) -> Result<(Store, Identity, RecoveredState), DataDirError> {
    open_with(disk, watermark(), acknowledged)
}

/// As [`open`], with the watermark that the store writes to.
pub(super) fn open_with(
    disk: &Disk,
    watermark: Watermark,
    acknowledged: Option<u64>,
) -> Result<(Store, Identity, RecoveredState), DataDirError> {
    let path = Path::new(LOG);
    let database = builder().create_with_backend(disk.file(LOG));
    let database = database.map_err(|error| Problem::from(error).at(path, "open"))?;
    let (checkpoint, directory) = (Checkpoint::of(database, path), Box::new(disk.clone()));
    let files = StorageFiles { checkpoint, directory, watermark, acknowledged };
    Store::open(files, clock, || None)
}

/// Recovers a node from `files` with the given watermark value.
pub(super) fn find(
    files: Files,
    acknowledged: Option<u64>,
) -> Result<(Identity, RecoveredState), DataDirError> {
    let (_, identity, recovered) = open(&Disk::holding(files), acknowledged)?;
    Ok((identity, recovered))
}

pub(super) fn same_state(left: &RecoveredState, right: &RecoveredState) -> bool {
    let rest = |recovered: &RecoveredState| (recovered.purged, recovered.vote, recovered.committed);
    same(&left.entries, &right.entries) && rest(left) == rest(right)
}
