//! The database: everything as it was when the server was last stopped.
//!
//! It is written when the journal begins, and when it ends: a commit to a B-tree takes several times
//! as long as one to a journal. Earlier releases have nothing else, and find all of it here.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use openraft::entry::RaftEntry as _;
use redb::{
    Database, Durability, ReadOnlyTable, ReadableDatabase as _, ReadableTable as _, Table, TableDefinition,
    TableError, WriteTransaction,
};
use serde::{Serialize, de::DeserializeOwned};
use ticketing_engine::Nanos;

use crate::storage::contents::{Contents, Dated, Promises};
use crate::storage::error::DataDirError;
use crate::storage::folder::rewrite;
use crate::storage::identity::Identity;
use crate::storage::record::{seal, unseal};
use crate::types::raft::{Entry, term};

/// Everything is in the tables, as in the first release.
const WHOLE: u32 = 1;

/// What came after is in the journal. The first release refuses this one, as it would miss that.
const WITH_JOURNAL: u32 = 2;

/// Entries by index.
const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");

/// When the batches among the entries were proposed: term of the entry, and how long the
/// node had lived. Another entry that has taken the place of one is of another term.
const AGES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("born");

/// Everything else by name.
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

/// The names in it.
mod name {
    pub(super) const FORMAT: &str = "format";
    pub(super) const IDENTITY: &str = "identity";
    pub(super) const VOTE: &str = "vote";
    pub(super) const PURGED: &str = "purged";
    pub(super) const COMMITTED: &str = "committed";
    pub(super) const COMMITS: &str = "commits";
    pub(super) const LIVED: &str = "lived";
    pub(super) const SNAPSHOT: &str = "snapshot";
    /// There if the node has been replaced.
    pub(super) const SUPERSEDED: &str = "superseded";
    /// There if no node goes back to an earlier release.
    pub(super) const UPGRADED: &str = "upgraded";
}

/// It is read once, at the start; what is written is cached until its commit.
const CACHE_BYTES: usize = 32 << 20;

/// The open database.
pub(super) struct Checkpoint {
    path: PathBuf,
    database: Database,
}

/// How a database is opened: all of it is read and checked, as damage that is found
/// in the midst of work is found too late.
pub(super) fn builder() -> redb::Builder {
    let mut builder = redb::Builder::new();
    builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
    builder
}

impl Checkpoint {
    /// Opens the database in this file. Everything that it then reads is on disk.
    pub(super) fn open(path: &Path) -> Result<Self, DataDirError> {
        // redb would build on a commit whose fsync failed, as long as the page cache has it.
        let file = File::options().read(true).write(true).open(path);
        let mut file = file.map_err(DataDirError::io(path, "open"))?;
        // Not while another process writes it, which is possible if the directory's lock file was deleted.
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => DataDirError::InUse(path.to_owned()),
            TryLockError::Error(error) => DataDirError::io(path, "lock")(error),
        })?;
        rewrite(&mut file).and(file.unlock()).map_err(DataDirError::io(path, "rewrite"))?;
        let database = builder().open(path).map_err(|error| Problem::from(error).at(path, "open"))?;
        Ok(Self::of(database, path))
    }

    pub(super) fn of(database: Database, path: &Path) -> Self {
        Self { path: path.to_owned(), database }
    }

    /// Makes a new one.
    pub(super) fn create(path: &Path, identity: &Identity) -> Result<(), DataDirError> {
        let database = builder().create(path).map_err(|error| Problem::from(error).at(path, "make"))?;
        Self::of(database, path).begin(identity)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Makes it that of a node which has promised nothing yet.
    pub(super) fn begin(&self, identity: &Identity) -> Result<(), DataDirError> {
        self.write(|transaction| {
            transaction.open_table(LOG)?;
            let mut meta = transaction.open_table(META)?;
            put(&mut meta, name::FORMAT, &WHOLE)?;
            put(&mut meta, name::IDENTITY, identity)?;
            put(&mut meta, name::COMMITS, &0_u64)?;
            put(&mut meta, name::UPGRADED, &identity.form.is_some())
        })
    }

    /// Whether later commits are in a journal.
    pub(super) fn has_journal(&self) -> Result<bool, DataDirError> {
        let format = || get::<u32>(&self.database.begin_read()?.open_table(META)?, name::FORMAT);
        Ok(format().map_err(|problem| problem.at(&self.path, "read"))? == Some(WITH_JOURNAL))
    }

    /// All that is in it.
    pub(super) fn read(&self) -> Result<Contents, DataDirError> {
        self.contents().map_err(|problem| problem.at(&self.path, "read"))
    }

    fn contents(&self) -> Result<Contents, Problem> {
        let transaction = self.database.begin_read()?;
        let meta = transaction.open_table(META)?;
        let missing = |name| Problem::Damaged(format!("record {name:?}"), "it is not there".to_owned());
        let format = get::<u32>(&meta, name::FORMAT)?.ok_or_else(|| missing(name::FORMAT))?;
        if format > WITH_JOURNAL {
            return Err(Problem::Newer(format));
        }
        let mut contents = Contents {
            identity: get(&meta, name::IDENTITY)?.ok_or_else(|| missing(name::IDENTITY))?,
            promises: Promises {
                vote: get(&meta, name::VOTE)?,
                purged: get(&meta, name::PURGED)?,
                committed: get(&meta, name::COMMITTED)?,
                snapshot: get(&meta, name::SNAPSHOT)?,
                lived: get(&meta, name::LIVED)?,
                is_superseded: get(&meta, name::SUPERSEDED)?.unwrap_or(false),
                is_upgraded: get(&meta, name::UPGRADED)?.unwrap_or(false),
            },
            entries: Vec::new(),
            has_journal: format == WITH_JOURNAL,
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
                return Err(at(format!("it says that it is entry {}", entry.index())));
            }
            let lived = ages.as_ref().map_or(Ok(None), |ages| age(ages, &entry))?;
            contents.entries.push(Dated { lived, entry });
        }
        Ok(contents)
    }

    /// Takes note that a journal begins; and of how old the batches are that nobody had dated.
    pub(super) fn begin_journal(&self, dates: &[Date]) -> Result<(), DataDirError> {
        self.write(|transaction| {
            let mut ages = transaction.open_table(AGES)?;
            dates.iter().try_for_each(|date| note_age(&mut ages, date))?;
            put(&mut transaction.open_table(META)?, name::FORMAT, &WITH_JOURNAL)
        })
    }

    /// Has all of this in it, after which there is no journal.
    pub(super) fn end_journal(&self, contents: &Contents) -> Result<(), DataDirError> {
        let Contents { promises, entries, changed, commits, .. } = contents;
        let first = entries.first().map_or(u64::MAX, |dated| dated.entry.index());
        let unchanged = first..*changed;
        self.write(|transaction| {
            let (mut log, mut ages) = (transaction.open_table(LOG)?, transaction.open_table(AGES)?);
            log.retain(|index, _| unchanged.contains(&index))?;
            ages.retain(|index, _| unchanged.contains(&index))?;
            for Dated { lived, entry } in entries.iter().filter(|dated| dated.entry.index() >= *changed) {
                let index = entry.index();
                let sealed = seal(&index.to_be_bytes(), entry).map_err(io::Error::other)?;
                log.insert(index, &sealed[..])?;
                if let Some(lived) = *lived {
                    note_age(&mut ages, &Date { index, term: term(entry), lived })?;
                }
            }
            let mut meta = transaction.open_table(META)?;
            let Promises { vote, purged, committed, snapshot, lived, is_superseded, is_upgraded } = promises;
            // What is not there is no record.
            vote.map_or(Ok(()), |vote| put(&mut meta, name::VOTE, &vote))?;
            purged.map_or(Ok(()), |purged| put(&mut meta, name::PURGED, &purged))?;
            committed.map_or(Ok(()), |committed| put(&mut meta, name::COMMITTED, &committed))?;
            snapshot.map_or(Ok(()), |snapshot| put(&mut meta, name::SNAPSHOT, &snapshot))?;
            lived.as_ref().map_or(Ok(()), |lived| put(&mut meta, name::LIVED, lived))?;
            put(&mut meta, name::SUPERSEDED, is_superseded)?;
            put(&mut meta, name::UPGRADED, is_upgraded)?;
            put(&mut meta, name::COMMITS, commits)?;
            put(&mut meta, name::FORMAT, &WHOLE)
        })
    }

    /// When this returns, all that `fill` has done is on disk, or none of it.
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

/// When a batch was proposed.
pub(super) struct Date {
    pub(super) index: u64,
    pub(super) term: u64,
    /// How long the node had lived.
    pub(super) lived: Nanos,
}

fn note_age(ages: &mut Table<'_, u64, &'static [u8]>, date: &Date) -> Result<(), Problem> {
    let Date { index, term, lived } = date;
    let age = seal(&index.to_be_bytes(), &(term, lived)).map_err(io::Error::other)?;
    ages.insert(index, &age[..])?;
    Ok(())
}

/// How long the node had lived when an entry was proposed, if that was noted.
fn age(ages: &ReadOnlyTable<u64, &[u8]>, entry: &Entry) -> Result<Option<Nanos>, Problem> {
    let index = entry.index();
    let Some(bytes) = ages.get(index)? else { return Ok(None) };
    // One that cannot be read is none: the leases end later then, which is no broken promise.
    let noted = unseal::<(u64, Nanos)>(&index.to_be_bytes(), bytes.value()).ok();
    Ok(noted.filter(|(of, _)| *of == term(entry)).map(|(_, lived)| lived))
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

/// What can go wrong with a database.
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
            Self::Newer(found) => DataDirError::Newer { path: path.to_owned(), found, known: WITH_JOURNAL },
            Self::Damaged(place, problem) => DataDirError::damaged(path, place, problem),
            Self::Database(redb::Error::Io(source)) if source.kind() != io::ErrorKind::InvalidData => {
                DataDirError::io(path, what)(source)
            }
            Self::Database(redb::Error::DatabaseAlreadyOpen) => DataDirError::InUse(path.to_owned()),
            Self::Database(error) => DataDirError::damaged(path, "the database", error.to_string()),
        }
    }
}
