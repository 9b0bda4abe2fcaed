//! The data directory: locking it, and creating, recovering and removing the node in it.

use std::fs::{self, OpenOptions, TryLockError};
use std::io::{self, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ticketing_peer::ClusterId;
use tracing::{info, warn};

use crate::storage::checkpoint::Checkpoint;
use crate::storage::directory::{FileLock, create_durable, sync};
use crate::storage::error::DataDirError;
use crate::storage::identity::Identity;
use crate::storage::lifetime::Uptime;
use crate::storage::log::Log;
use crate::storage::opened_node::{OpenedNode, newest_members};
use crate::storage::presence::PresenceCheck;
use crate::storage::snapshots::Snapshots;
use crate::storage::state_machine::StateMachine;
use crate::storage::store::{StorageFiles, Store};
use crate::storage::token_floor::TokenFloor;
use crate::storage::watermark::{self, Watermark};
use crate::storage::writer::Writer;
use crate::types::config::{Config, StartMode};

/// The name of a node that is being deleted.
const DROPPED: &str = "node.dropped";

/// The content of the lock file while the directory holds a node. Otherwise the file is empty.
const HOLDS_NODE: &[u8] = b"This data directory holds a Ticketing node.\n";

/// A data directory, locked exclusively for the lifetime of this value.
#[derive(Debug)]
pub(crate) struct DataDir {
    directory: PathBuf,
    /// The source of the system uptime. Tests replace it to simulate reboots.
    pub(super) uptime: fn() -> Option<Uptime>,
    /// The OS releases the lock when the file is closed, even if the process is killed.
    lock: FileLock,
    pub(crate) token_floor: TokenFloor,
}

impl DataDir {
    /// Locks the directory, creating it if necessary.
    pub(crate) fn take(directory: &Path) -> Result<Self, DataDirError> {
        create_durable(directory).map_err(DataDirError::io(directory, "create"))?;
        let lock_path = directory.join("lock");
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(&lock_path);
        let lock = lock.map_err(DataDirError::io(&lock_path, "open"))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => DataDirError::InUse(directory.to_owned()),
            TryLockError::Error(error) => DataDirError::io(&lock_path, "lock")(error),
        })?;
        let token_floor = TokenFloor::read(directory)?;
        Ok(Self { directory: directory.to_owned(), uptime: Uptime::now, lock: FileLock(lock), token_floor })
    }

    /// Recovers the node in this directory, if there is one.
    pub(crate) fn find(&self, config: &Config) -> Result<Option<OpenedNode>, DataDirError> {
        self.find_with(config, StartMode::Normal)
    }

    /// Like [`Self::find`], but accepts the differences from `config` that `mode` allows.
    pub(crate) fn find_with(
        &self,
        config: &Config,
        mode: StartMode,
    ) -> Result<Option<OpenedNode>, DataDirError> {
        // A crash can leave a partially created or partially deleted node.
        for leftover in [self.new_node(), self.dropped_node()] {
            remove(&leftover)?;
        }
        if !self.node().try_exists().map_err(DataDirError::io(&self.node(), "read"))? {
            let lock =
                self.lock.0.metadata().map_err(DataDirError::io(&self.directory.join("lock"), "read"))?;
            if lock.len() > 0 {
                let problem =
                    "the subdirectory `node` is missing, but the file `lock` records that it existed";
                return Err(DataDirError::damaged(&self.directory, "the data directory", problem));
            }
            return Ok(None);
        }
        let opened = self.open(config)?;
        opened.check_config(config, mode, &self.directory)?;
        Ok(Some(opened))
    }

    /// Creates a node in this directory. The files of a node from the lost predecessor cluster are set aside.
    pub(crate) fn create_node(
        &self,
        identity: &Identity,
        config: &Config,
    ) -> Result<OpenedNode, DataDirError> {
        let ended = identity.form.as_ref().map_or(0, |form| form.predecessor);
        if ended != 0 && self.node().exists() {
            let aside = self.set_aside(&format!("ended-{}", ClusterId(ended.to_be_bytes())))?;
            info!(path = %aside.display(), "moved the previous cluster's data aside; it can be deleted");
        }
        let new = self.new_node();
        remove(&new)?;
        fs::create_dir(&new).map_err(DataDirError::io(&new, "create"))?;
        Checkpoint::create(&new.join("log.redb"), identity)?;
        sync(&new).map_err(DataDirError::io(&new, "sync"))?;
        self.rename(&new, &self.node())?;
        self.open(config)
    }

    /// Moves the node's files to the subdirectory `name` and returns its path. The data directory then
    /// holds no node. The log must be closed.
    pub(crate) fn set_aside(&self, name: &str) -> Result<PathBuf, DataDirError> {
        let aside = self.directory.join(name);
        // First, so that a crash in between leaves a directory that opens.
        self.write_lock_file(b"")?;
        self.rename(&self.node(), &aside)?;
        Ok(aside)
    }

    /// Deletes a node that has never voted or stored an entry.
    pub(crate) fn discard(&self) -> Result<(), DataDirError> {
        remove(&self.set_aside(DROPPED)?)
    }

    fn open(&self, config: &Config) -> Result<OpenedNode, DataDirError> {
        let (node, path) = (self.node(), self.node().join("log.redb"));
        if !path.try_exists().map_err(DataDirError::io(&path, "read"))? {
            return Err(DataDirError::damaged(&path, "the database", "the file is missing"));
        }
        let checkpoint = Checkpoint::open(&path)?;
        let mark_path = node.join(watermark::FILE);
        let has_wal = checkpoint.has_wal()?;
        if has_wal && !mark_path.try_exists().map_err(DataDirError::io(&mark_path, "read"))? {
            let problem = "the file is missing, so the WAL cannot be checked for completeness (if no other \
                           file was lost, create it as an empty file)";
            return Err(DataDirError::damaged(&mark_path, "the commit count", problem));
        }
        let mark = Watermark::open(&mark_path).map_err(DataDirError::io(&mark_path, "open"))?;
        let (watermark, acknowledged) = mark;
        // Not an error, because a power loss can tear the file.
        if has_wal && acknowledged.is_none() {
            let path = mark_path.display();
            warn!(%path, "commit count is empty or corrupt, so lost commits in the WAL cannot be detected");
        }
        // The previous process may have renamed a snapshot or the node, and not synced that.
        for directory in [&node, &self.directory] {
            sync(directory).map_err(DataDirError::io(directory, "sync"))?;
        }
        let files = StorageFiles { checkpoint, directory: Box::new(node.clone()), watermark, acknowledged };
        let (mut store, identity, recovered) = Store::open(files, config.clock, self.uptime)?;
        // Absolute, because a program that embeds the server may change its working directory.
        let absolute = std::path::absolute(&node).map_err(DataDirError::io(&node, "resolve"))?;
        store.presence = Some(PresenceCheck::new(absolute));
        let writer = Writer::start(store).map_err(DataDirError::io(&path, "start the writer thread for"))?;
        let writer = Arc::new(writer);
        let snapshots = Snapshots::new(node, identity.cluster, identity.node, Arc::clone(&writer));
        let state_machine =
            StateMachine::durable(config.hash_seed, config.clock, snapshots.into(), recovered.snapshot)?;
        let lacks_snapshot = recovered.snapshot.is_some() && state_machine.snapshot_bytes() == 0;
        if lacks_snapshot || recovered.purged > state_machine.latest().applied {
            let problem = if state_machine.snapshot_bytes() == 0 {
                "the snapshot file that it depends on is missing"
            } else {
                "the snapshot file is older than its first entry"
            };
            return Err(DataDirError::damaged(&path, "the log", problem));
        }
        self.write_lock_file(HOLDS_NODE)?;
        let (membership, roster) = newest_members(&identity, &state_machine, &recovered.entries);
        let log = Log::durable(recovered, writer);
        Ok(OpenedNode { identity, log, state_machine, membership, roster })
    }

    fn write_lock_file(&self, content: &[u8]) -> Result<(), DataDirError> {
        let mut file = &self.lock.0;
        let mut write = || {
            file.rewind()?;
            file.write_all(content)?;
            file.set_len(content.len() as u64)?;
            file.sync_data()
        };
        write().map_err(DataDirError::io(&self.directory.join("lock"), "write"))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DataDirError> {
        fs::rename(from, to).map_err(DataDirError::io(from, "rename"))?;
        sync(&self.directory).map_err(DataDirError::io(&self.directory, "sync"))
    }

    fn node(&self) -> PathBuf {
        self.directory.join("node")
    }

    fn new_node(&self) -> PathBuf {
        self.directory.join("node.new")
    }

    fn dropped_node(&self) -> PathBuf {
        self.directory.join(DROPPED)
    }
}

fn remove(directory: &Path) -> Result<(), DataDirError> {
    match fs::remove_dir_all(directory) {
        Ok(()) => {
            warn!(path = %directory.display(), "removed the files of a node that never joined a cluster");
            Ok(())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(DataDirError::io(directory, "remove")(error)),
    }
}
