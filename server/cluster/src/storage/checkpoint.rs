//! The checkpoint: a redb database with the complete log state as of the start of the WAL.
//!
//! It is written only when the WAL starts and ends, because a B-tree commit takes several times as
//! long as a WAL append. The WAL ends only if it has become bloated.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use openraft::entry::RaftEntry as _;
use redb::{
    CompactionMode, Database, Durability, ReadOnlyTable, ReadableDatabase as _, ReadableTable as _, Table,
    TableDefinition, TableError, WriteTransaction,
};
use serde::{Serialize, de::DeserializeOwned};
use ticketing_engine::Nanos;

use crate::storage::contents::{Contents, HardState, Timestamped};
use crate::storage::directory::{FileLock, rewrite};
use crate::storage::error::DataDirError;
use crate::storage::format::Format;
use crate::storage::identity::Identity;
use crate::storage::record::{seal, unseal};
use crate::types::raft::{Entry, term};

/// Entries by index.
const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");

/// The proposal time of each batch entry, as the entry's term and the node's lifetime. The term
/// detects an entry that has since been overwritten.
const AGES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("born");

/// Metadata by key.
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

/// The keys of the metadata table.
mod name {
    pub(super) const FORMAT: &str = "format";
    pub(super) const IDENTITY: &str = "identity";
    pub(super) const VOTE: &str = "vote";
    pub(super) const PURGED: &str = "purged";
    pub(super) const COMMITTED: &str = "committed";
    pub(super) const COMMITS: &str = "commits";
    pub(super) const LIVED: &str = "lived";
    pub(super) const SNAPSHOT: &str = "snapshot";
    /// Set if the node has been replaced.
    pub(super) const SUPERSEDED: &str = "superseded";
}

/// The cache can be small: the database is read once at startup, and writes are cached only until
/// they commit.
const CACHE_BYTES: usize = 32 << 20;

/// Only earlier releases leave a larger database: they copy the whole log into it, and redb keeps the space
/// even if that fails.
const SHRINK_ABOVE_BYTES: u64 = 10 << 20;

/// The open database.
pub(super) struct Checkpoint {
    path: PathBuf,
    database: Database,
    /// Holds the whole-file lock that [`Self::open`] tests.
    _lock: Option<FileLock>,
}

/// A builder that verifies the whole database on open. Corruption must be detected before the node
/// participates in Raft.
pub(super) fn builder() -> redb::Builder {
    let mut builder = redb::Builder::new();
    builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
    builder
}

impl Checkpoint {
    /// Opens the database at `path`. All data that is read afterwards is durable.
    pub(super) fn open(path: &Path) -> Result<Self, DataDirError> {
        // redb would build on a commit whose fsync failed, as long as the page cache has it.
        let file = File::options().read(true).write(true).open(path);
        let mut file = file.map_err(DataDirError::io(path, "open"))?;
        // Not while another process writes it, which is possible if the directory's lock file was deleted.
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => DataDirError::InUse(path.to_owned()),
            TryLockError::Error(error) => DataDirError::io(path, "lock")(error),
        })?;
        let rewritten = rewrite(&mut file);
        // Wine reports an error although the file is unlocked. redb fails if it is still locked.
        let _ = file.unlock();
        rewritten.map_err(DataDirError::io(path, "rewrite"))?;
        let database = builder().open(path).map_err(|error| Problem::from(error).at(path, "open"))?;
        // redb opens only an unlocked file, and then takes byte-range locks, which the test above does not see on
        // Linux. Where the two kinds conflict, as on NFS, macOS and Windows, this fails and is not needed.
        Ok(Self { _lock: file.try_lock().is_ok().then(|| FileLock(file)), ..Self::of(database, path) })
    }

    pub(super) fn of(database: Database, path: &Path) -> Self {
        Self { path: path.to_owned(), database, _lock: None }
    }

    /// Creates a database for a new node.
    pub(super) fn create(path: &Path, identity: &Identity) -> Result<(), DataDirError> {
        let database = builder().create(path).map_err(|error| Problem::from(error).at(path, "create"))?;
        Self::of(database, path).initialize(identity)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the initial state: the identity, an empty log and no vote.
    pub(super) fn initialize(&self, identity: &Identity) -> Result<(), DataDirError> {
        self.write(|transaction| {
            transaction.open_table(LOG)?;
            let mut meta = transaction.open_table(META)?;
            put(&mut meta, name::FORMAT, &Format::WITHOUT_WAL.number())?;
            put(&mut meta, name::IDENTITY, identity)?;
            put(&mut meta, name::COMMITS, &0_u64)
        })
    }

    /// Returns the unused space of a large database to the file system.
    pub(super) fn shrink(&mut self) -> Result<(), DataDirError> {
        if self.path.metadata().is_ok_and(|file| file.len() > SHRINK_ABOVE_BYTES) {
            self.database
                .compact(CompactionMode::Balanced)
                .map_err(|error| Problem::from(error).at(&self.path, "compact"))?;
        }
        Ok(())
    }

    /// Whether later commits are in a WAL.
    pub(super) fn has_wal(&self) -> Result<bool, DataDirError> {
        let format = || get::<u32>(&self.database.begin_read()?.open_table(META)?, name::FORMAT);
        let format = format().map_err(|problem| problem.at(&self.path, "read"))?;
        Ok(format.and_then(Format::from_number).is_some_and(Format::has_wal))
    }

    /// Reads the whole database.
    pub(super) fn read(&self) -> Result<Contents, DataDirError> {
        self.contents().map_err(|problem| problem.at(&self.path, "read"))
    }

    fn contents(&self) -> Result<Contents, Problem> {
        let transaction = self.database.begin_read()?;
        let meta = transaction.open_table(META)?;
        let missing = |name| Problem::Damaged(format!("record {name:?}"), "it is missing".to_owned());
        let format = get::<u32>(&meta, name::FORMAT)?.ok_or_else(|| missing(name::FORMAT))?;
        let format = Format::from_number(format).ok_or(Problem::Newer(format))?;
        let mut contents = Contents {
            identity: get(&meta, name::IDENTITY)?.ok_or_else(|| missing(name::IDENTITY))?,
            hard_state: HardState {
                vote: get(&meta, name::VOTE)?,
                purged: get(&meta, name::PURGED)?,
                committed: get(&meta, name::COMMITTED)?,
                snapshot: get(&meta, name::SNAPSHOT)?,
                node_time: get(&meta, name::LIVED)?,
                is_superseded: get(&meta, name::SUPERSEDED)?.unwrap_or(false),
                reserved: true,
            },
            entries: Vec::new(),
            format,
            changed: u64::MAX,
            commits: get(&meta, name::COMMITS)?.ok_or_else(|| missing(name::COMMITS))?,
        };
        let ages = match transaction.open_table(AGES) {
            Ok(ages) => Some(ages),
            Err(TableError::TableDoesNotExist(_)) => None,
            Err(error) => return Err(error.into()),
        };
        for record in transaction.open_table(LOG)?.iter()? {
            let (index, bytes) = record?;
            let index = index.value();
            let at = |problem| Problem::Damaged(format!("entry {index} of the log"), problem);
            let entry = unseal::<Entry>(&index.to_be_bytes(), bytes.value()).map_err(at)?;
            if entry.index() != index {
                return Err(at(format!("it contains entry {}", entry.index())));
            }
            let node_time = ages.as_ref().map_or(Ok(None), |ages| age(ages, &entry))?;
            contents.entries.push(Timestamped { node_time, entry });
        }
        Ok(contents)
    }

    /// Stores the format, the identity, and proposal times for batches that had none.
    pub(super) fn set_metadata(
        &self,
        format: Format,
        identity: &Identity,
        times: &[ProposalTime],
    ) -> Result<(), DataDirError> {
        self.write(|transaction| {
            let mut ages = transaction.open_table(AGES)?;
            times.iter().try_for_each(|time| put_age(&mut ages, time))?;
            let mut meta = transaction.open_table(META)?;
            put(&mut meta, name::IDENTITY, identity)?;
            put(&mut meta, name::FORMAT, &format.number())
        })
    }

    /// Writes `contents` to the database and records that no WAL follows.
    pub(super) fn end_wal(&self, contents: &Contents) -> Result<(), DataDirError> {
        let Contents { hard_state, entries, changed, commits, .. } = contents;
        let first = entries.first().map_or(u64::MAX, |stamped| stamped.entry.index());
        let unchanged = first..*changed;
        self.write(|transaction| {
            let (mut log, mut ages) = (transaction.open_table(LOG)?, transaction.open_table(AGES)?);
            log.retain(|index, _| unchanged.contains(&index))?;
            ages.retain(|index, _| unchanged.contains(&index))?;
            for Timestamped { node_time, entry } in
                entries.iter().filter(|stamped| stamped.entry.index() >= *changed)
            {
                let index = entry.index();
                let sealed = seal(&index.to_be_bytes(), entry).map_err(io::Error::other)?;
                log.insert(index, &sealed[..])?;
                if let Some(node_time) = *node_time {
                    put_age(&mut ages, &ProposalTime { index, term: term(entry), node_time })?;
                }
            }
            let mut meta = transaction.open_table(META)?;
            let HardState { vote, purged, committed, snapshot, node_time, is_superseded, reserved: _ } =
                hard_state;
            // `None` is stored as an absent key.
            vote.map_or(Ok(()), |vote| put(&mut meta, name::VOTE, &vote))?;
            purged.map_or(Ok(()), |purged| put(&mut meta, name::PURGED, &purged))?;
            committed.map_or(Ok(()), |committed| put(&mut meta, name::COMMITTED, &committed))?;
            snapshot.map_or(Ok(()), |snapshot| put(&mut meta, name::SNAPSHOT, &snapshot))?;
            node_time.as_ref().map_or(Ok(()), |node_time| put(&mut meta, name::LIVED, node_time))?;
            put(&mut meta, name::SUPERSEDED, is_superseded)?;
            put(&mut meta, name::COMMITS, commits)?;
            put(&mut meta, name::FORMAT, &Format::WITHOUT_WAL.number())
        })
    }

    /// Runs `fill` in one atomic transaction, which is durable when this returns.
    fn write(&self, fill: impl FnOnce(&WriteTransaction) -> Result<(), Problem>) -> Result<(), DataDirError> {
        let write = || {
            let mut transaction = self.database.begin_write()?;
            transaction.set_durability(Durability::Immediate)?;
            fill(&transaction)?;
            Ok(transaction.commit()?)
        };
        write().map_err(|problem: Problem| problem.at(&self.path, "write"))
    }
}

/// The proposal time of a batch.
pub(super) struct ProposalTime {
    pub(super) index: u64,
    pub(super) term: u64,
    /// The node's lifetime at the proposal.
    pub(super) node_time: Nanos,
}

fn put_age(ages: &mut Table<'_, u64, &'static [u8]>, time: &ProposalTime) -> Result<(), Problem> {
    let ProposalTime { index, term, node_time } = time;
    let age = seal(&index.to_be_bytes(), &(term, node_time)).map_err(io::Error::other)?;
    ages.insert(index, &age[..])?;
    Ok(())
}

/// The node's lifetime when `entry` was proposed, if it was recorded.
fn age(ages: &ReadOnlyTable<u64, &[u8]>, entry: &Entry) -> Result<Option<Nanos>, Problem> {
    let index = entry.index();
    let Some(bytes) = ages.get(index)? else { return Ok(None) };
    // Treat an unreadable record as missing. The leases then expire later, which is safe.
    let recorded = unseal::<(u64, Nanos)>(&index.to_be_bytes(), bytes.value()).ok();
    Ok(recorded.filter(|(of, _)| *of == term(entry)).map(|(_, node_time)| node_time))
}

fn put(meta: &mut Table<'_, &str, &[u8]>, name: &'static str, value: &impl Serialize) -> Result<(), Problem> {
    let bytes = seal(name.as_bytes(), value).map_err(io::Error::other)?;
    meta.insert(name, &bytes[..])?;
    Ok(())
}

fn get<T: DeserializeOwned>(
    meta: &ReadOnlyTable<&str, &[u8]>,
    name: &'static str,
) -> Result<Option<T>, Problem> {
    let Some(bytes) = meta.get(name)? else { return Ok(None) };
    let value = unseal(name.as_bytes(), bytes.value());
    value.map(Some).map_err(|problem| Problem::Damaged(format!("record {name:?}"), problem))
}

/// A database error without its path.
pub(super) enum Problem {
    Database(redb::Error),
    Damaged(String, String),
    Newer(u32),
}

impl<E: Into<redb::Error>> From<E> for Problem {
    fn from(error: E) -> Self {
        Self::Database(error.into())
    }
}

impl Problem {
    pub(super) fn at(self, path: &Path, what: &'static str) -> DataDirError {
        match self {
            Self::Newer(found) => {
                DataDirError::Newer { path: path.to_owned(), found, known: Format::WITH_WAL.number() }
            }
            Self::Damaged(place, problem) => DataDirError::damaged(path, place, problem),
            Self::Database(redb::Error::Io(source)) if source.kind() != io::ErrorKind::InvalidData => {
                DataDirError::io(path, what)(source)
            }
            Self::Database(redb::Error::DatabaseAlreadyOpen) => DataDirError::InUse(path.to_owned()),
            Self::Database(error) => DataDirError::damaged(path, "the database", error.to_string()),
        }
    }
}
