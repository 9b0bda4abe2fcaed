//! The directory, and how a node begins and ends in it.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ticketing_peer::ClusterId;
use tracing::{info, warn};

use crate::storage::checkpoint::Checkpoint;
use crate::storage::error::DataDirError;
use crate::storage::folder::{make, sync};
use crate::storage::identity::Identity;
use crate::storage::lifetime::Uptime;
use crate::storage::log::Log;
use crate::storage::snapshots::Snapshots;
use crate::storage::state_machine::StateMachine;
use crate::storage::store::{Place, Store};
use crate::storage::watermark::{self, Watermark};
use crate::storage::writer::Writer;
use crate::types::config::Config;

/// The name of a node that is being deleted.
const DROPPED: &str = "node.dropped";

/// The content of the lock file while the directory holds a node. Otherwise the file is empty.
const HOLDS_NODE: &[u8] = b"This data directory holds a Ticketing node.\n";

/// A data directory that is ours alone as long as this value lives.
#[derive(Debug)]
pub(crate) struct DataDir {
    folder: PathBuf,
    /// How long the machine has been up, as a value so that a test can boot it.
    pub(super) uptime: fn() -> Option<Uptime>,
    /// The system gives the lock up with the file, however the process ends.
    lock: File,
}

/// A node that was found in a directory, or made there.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) identity: Identity,
    pub(crate) log: Log,
    pub(crate) state_machine: StateMachine,
    /// No node of its cluster goes back to an earlier release.
    pub(crate) is_upgraded: bool,
}

impl Drop for DataDir {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process that is being spawned holds a copy of the descriptor.
        let _ = self.lock.unlock();
    }
}

impl DataDir {
    /// Takes the folder, made if it is not there.
    pub(crate) fn take(folder: &Path) -> Result<Self, DataDirError> {
        make(folder).map_err(DataDirError::io(folder, "make"))?;
        let lock_path = folder.join("lock");
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(&lock_path);
        let lock = lock.map_err(DataDirError::io(&lock_path, "open"))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => DataDirError::InUse(folder.to_owned()),
            TryLockError::Error(error) => DataDirError::io(&lock_path, "lock")(error),
        })?;
        Ok(Self { folder: folder.to_owned(), uptime: Uptime::now, lock })
    }

    /// The node whose directory this is, if it is one's already.
    pub(crate) fn find(&self, config: &Config) -> Result<Option<Opened>, DataDirError> {
        // What a crash has left of a node that was being made, or given up.
        for leftover in [self.new_node(), self.dropped_node()] {
            remove(&leftover)?;
        }
        if !self.node().try_exists().map_err(DataDirError::io(&self.node(), "read"))? {
            let lock = self.lock.metadata().map_err(DataDirError::io(&self.folder.join("lock"), "read"))?;
            if lock.len() > 0 {
                let problem =
                    "the subdirectory `node` is missing, but the file `lock` records that it existed";
                return Err(DataDirError::damaged(&self.folder, "the data directory", problem));
            }
            return Ok(None);
        }
        let opened = self.open(config)?;
        opened.identity.fits(config, &self.folder)?;
        Ok(Some(opened))
    }

    /// Makes it the directory of this node. What a node of an identity that has ended
    /// has left in it is put aside.
    pub(crate) fn begin(&self, identity: &Identity, config: &Config) -> Result<Opened, DataDirError> {
        let ended = identity.form.as_ref().map_or(0, |form| form.instead_of);
        if ended != 0 && self.node().exists() {
            let aside = self.set_aside(&format!("ended-{}", ClusterId(ended.to_be_bytes())))?;
            info!(path = %aside.display(), "the data of the ended identity is kept there; it can be deleted");
        }
        let new = self.new_node();
        remove(&new)?;
        fs::create_dir(&new).map_err(DataDirError::io(&new, "make"))?;
        Checkpoint::create(&new.join("log.redb"), identity)?;
        sync(&new).map_err(DataDirError::io(&new, "sync"))?;
        self.rename(&new, &self.node())?;
        self.open(config)
    }

    /// Moves the node's files to the subdirectory `name` and returns its path. The data directory then
    /// holds no node. The log must be closed.
    pub(crate) fn set_aside(&self, name: &str) -> Result<PathBuf, DataDirError> {
        let aside = self.folder.join(name);
        // First, so that a crash in between leaves a directory that opens.
        self.write_lock_file(b"")?;
        self.rename(&self.node(), &aside)?;
        Ok(aside)
    }

    /// Forgets a node that has promised nothing to anybody.
    pub(crate) fn forget(&self) -> Result<(), DataDirError> {
        remove(&self.set_aside(DROPPED)?)
    }

    fn open(&self, config: &Config) -> Result<Opened, DataDirError> {
        let (node, path) = (self.node(), self.node().join("log.redb"));
        let checkpoint = Checkpoint::open(&path)?;
        let mark_path = node.join(watermark::FILE);
        if checkpoint.has_journal()?
            && !mark_path.try_exists().map_err(DataDirError::io(&mark_path, "read"))?
        {
            let problem = "the file is missing, so the journal cannot be checked for completeness (if no other \
                           file was lost, create it as an empty file)";
            return Err(DataDirError::damaged(&mark_path, "the commit count", problem));
        }
        let mark = Watermark::open(&mark_path).map_err(DataDirError::io(&mark_path, "open"))?;
        let (watermark, acknowledged) = mark;
        // The previous process may have renamed a snapshot or the node, and not synced that.
        for folder in [&node, &self.folder] {
            sync(folder).map_err(DataDirError::io(folder, "sync"))?;
        }
        let place = Place { checkpoint, folder: Box::new(node.clone()), watermark, acknowledged };
        let (store, identity, kept) = Store::open(place, config.clock, self.uptime)?;
        let writer = Writer::start(store).map_err(DataDirError::io(&path, "start a thread to write"))?;
        let writer = Arc::new(writer);
        let snapshots = Snapshots::new(node, identity.cluster, identity.node, Arc::clone(&writer));
        let state_machine =
            StateMachine::durable(config.hash_seed, config.clock, snapshots.into(), kept.snapshot)?;
        let lacks_snapshot = kept.snapshot.is_some() && state_machine.snapshot_bytes() == 0;
        if lacks_snapshot || kept.purged > state_machine.latest().applied {
            let problem = "the snapshot file that it depends on is missing or too old";
            return Err(DataDirError::damaged(&path, "the log", problem));
        }
        self.write_lock_file(HOLDS_NODE)?;
        let is_upgraded = kept.is_upgraded;
        let log = Log::durable(kept, writer);
        Ok(Opened { identity, log, state_machine, is_upgraded })
    }

    fn write_lock_file(&self, content: &[u8]) -> Result<(), DataDirError> {
        let mut file = &self.lock;
        let mut write = || {
            file.rewind()?;
            file.write_all(content)?;
            file.set_len(content.len() as u64)?;
            file.sync_data()
        };
        write().map_err(DataDirError::io(&self.folder.join("lock"), "write"))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DataDirError> {
        fs::rename(from, to).map_err(DataDirError::io(from, "rename"))?;
        sync(&self.folder).map_err(DataDirError::io(&self.folder, "sync"))
    }

    fn node(&self) -> PathBuf {
        self.folder.join("node")
    }

    fn new_node(&self) -> PathBuf {
        self.folder.join("node.new")
    }

    fn dropped_node(&self) -> PathBuf {
        self.folder.join(DROPPED)
    }
}

fn remove(folder: &Path) -> Result<(), DataDirError> {
    match fs::remove_dir_all(folder) {
        Ok(()) => {
            warn!(path = %folder.display(), "removed what was left of a node that never took part");
            Ok(())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(DataDirError::io(folder, "remove")(error)),
    }
}
