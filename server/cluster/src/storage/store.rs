//! What is on disk: the database as it was when the server was last stopped, and a journal of what
//! came after.

use std::io;
use std::time::Duration;

use openraft::entry::RaftEntry as _;
use ticketing_engine::Nanos;
use tracing::warn;

use crate::storage::checkpoint::{Checkpoint, Date};
use crate::storage::contents::{Contents, Dated, Promises};
use crate::storage::error::DataDirError;
use crate::storage::folder::Folder;
use crate::storage::identity::Identity;
use crate::storage::journal::{Journal, Record};
use crate::storage::lifetime::{Lifetime, Uptime};
use crate::storage::watermark::{self, Watermark};
use crate::types::lease_age::ProposedAt;
use crate::types::raft::{Entry, LogId, Vote, proposed_at, proposed_at_mut, term};

/// What is to be on disk.
#[derive(Debug)]
pub(crate) enum Write {
    Append(Vec<Entry>),
    /// Entries from this index on are no more.
    TruncateFrom(u64),
    /// Entries up to this one are no more.
    PurgeUpTo(LogId),
    Vote(Vote),
    Snapshot(Stamp),
    /// The node has been replaced.
    Superseded,
    /// No node goes back to an earlier release.
    Upgraded,
}

/// When a snapshot was written, which tells the ages of leases as they were then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// Of the state in it.
    pub(crate) checksum: u32,
    /// On the clock of this process.
    pub(crate) written: Nanos,
}

/// What was on disk.
#[derive(Debug, Default)]
pub(crate) struct Kept {
    pub(crate) purged: Option<LogId>,
    /// Everything after it, without a gap.
    pub(crate) entries: Vec<Entry>,
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) snapshot: Option<Stamp>,
    /// No node goes back to an earlier release.
    pub(crate) is_upgraded: bool,
}

/// Where a node is on disk.
pub(super) struct Place {
    pub(super) checkpoint: Checkpoint,
    pub(super) folder: Box<dyn Folder>,
    pub(super) watermark: Watermark,
    /// What that says.
    pub(super) acknowledged: Option<u64>,
}

/// The same, open for writing.
pub(super) struct Store {
    checkpoint: Checkpoint,
    journal: Journal,
    watermark: Watermark,
    lifetime: Lifetime,
    promises: Promises,
    /// Index of the entry that comes next.
    end: u64,
    commits: u64,
    /// How many of them are in the database.
    checkpointed: u64,
    /// The database says that there is a journal.
    is_begun: bool,
    /// Batches that count from the opening, as nobody had noted when they were proposed; until that
    /// is noted.
    undated: Vec<Date>,
}

impl Store {
    /// Reads all that is there.
    pub(super) fn open(
        place: Place,
        clock: fn() -> Nanos,
        uptime: fn() -> Option<Uptime>,
    ) -> Result<(Self, Identity, Kept), DataDirError> {
        let Place { checkpoint, folder, watermark, acknowledged } = place;
        let mut contents = checkpoint.read()?;
        let checkpointed = contents.commits;
        let journal = Journal::read(folder, &mut contents)?;
        let is_journal_empty = contents.has_journal && contents.commits == checkpointed;
        if is_journal_empty && acknowledged.is_none_or(|acknowledged| acknowledged > checkpointed) {
            let problem =
                "the server was not shut down gracefully, and its journal files are missing or empty";
            let path = journal.newest().unwrap_or_else(|| checkpoint.path().to_owned());
            return Err(DataDirError::damaged(&path, "the journal", problem));
        }
        if acknowledged.is_some_and(|acknowledged| acknowledged > contents.commits) {
            let problem = "one that was acknowledged is not there any more: it is damaged, the disk has lost what it \
                           was told to keep, or the file was replaced by an older one";
            let path = journal.newest().unwrap_or_else(|| checkpoint.path().to_owned());
            return Err(DataDirError::damaged(&path, "its last commit", problem));
        }
        if contents.promises.is_superseded {
            let (cluster, node) = (contents.identity.cluster_id(), contents.identity.node);
            return Err(DataDirError::Superseded { path: checkpoint.path().to_owned(), cluster, node });
        }
        let damaged = |(place, problem)| DataDirError::damaged(checkpoint.path(), place, problem);
        contents.check().map_err(damaged)?;

        let (end, is_begun) = (contents.end(), contents.has_journal);
        let Contents { identity, promises, entries, commits, .. } = contents;
        let lifetime = Lifetime::after(promises.lived.clone(), clock, uptime);
        let mut undated = Vec::new();
        // A crash can leave dates without the reading that relates them to a clock.
        let has_reading = promises.lived.is_some();
        let entries = entries.into_iter().map(|Dated { lived, entry }| {
            date(Dated { lived: lived.filter(|_| has_reading), entry }, &lifetime, &mut undated)
        });
        let entries = entries.collect();
        let Promises { vote, purged, committed, snapshot, is_upgraded, .. } = promises;
        let snapshot =
            snapshot.map(|(checksum, lived)| Stamp { checksum, written: lifetime.shown_at(lived) });
        let kept = Kept { purged, entries, vote, committed, snapshot, is_upgraded };
        let mut store = Self {
            checkpoint,
            journal,
            watermark,
            lifetime,
            promises,
            end,
            commits,
            checkpointed,
            is_begun,
            undated,
        };
        // A recovered commit may be acknowledged now although it never was before.
        store.set_watermark(true)?;
        Ok((store, identity, kept))
    }

    /// When this returns, all of it is on disk; if it fails, none of it can be relied
    /// upon, and nothing more may be written. Tells how long the disk took.
    pub(super) fn commit(
        &mut self,
        writes: &[Write],
        committed: Option<LogId>,
    ) -> Result<Duration, io::Error> {
        let starts_file = self.journal.needs_new_file();
        let took = self.write(writes, committed).map_err(DataDirError::into_io)?;
        self.set_watermark(starts_file).map_err(DataDirError::into_io)?;
        if self.journal.is_bloated() {
            self.end_journal().map_err(DataDirError::into_io)?;
        }
        Ok(took)
    }

    fn set_watermark(&mut self, sync: bool) -> Result<(), DataDirError> {
        let set = self.watermark.set(self.commits);
        set.and_then(|()| if sync { self.watermark.sync() } else { Ok(()) }).map_err(|source| {
            DataDirError::io(&self.checkpoint.path().with_file_name(watermark::FILE), "write")(source)
        })
    }

    fn write(&mut self, writes: &[Write], committed: Option<LogId>) -> Result<Duration, DataDirError> {
        if !self.is_begun || !self.undated.is_empty() {
            self.checkpoint.begin_journal(&self.undated)?;
            (self.is_begun, self.undated) = (true, Vec::new());
        }
        let entries = self.take(writes);
        self.promises.committed = committed.or(self.promises.committed);
        self.promises.lived = Some(self.lifetime.reading());
        self.commits += 1;
        let (before, promises, end) = (self.checkpointed, &self.promises, self.end);
        self.journal.append(self.commits, &Record { before, promises, end, entries })
    }

    /// Notes what is to be written; the entries are left.
    fn take<'w>(&mut self, writes: &'w [Write]) -> Vec<Dated<&'w Entry>> {
        let now = self.lifetime.now();
        let mut entries = Vec::new();
        let Self { promises, lifetime, end, .. } = self;
        for write in writes {
            match write {
                Write::Append(new) => {
                    entries.extend(new.iter().map(|entry| {
                        let lived = proposed_at(entry).map(|proposed| lifetime.lived_at(proposed.since(now)));
                        Dated { lived, entry }
                    }));
                    *end = new.last().map_or(*end, |entry| entry.index() + 1);
                }
                Write::TruncateFrom(index) => *end = (*end).min(*index),
                Write::PurgeUpTo(upto) => {
                    promises.purged = promises.purged.max(Some(*upto));
                    *end = (*end).max(upto.index + 1);
                }
                Write::Vote(vote) => promises.vote = Some(*vote),
                Write::Snapshot(Stamp { checksum, written }) => {
                    promises.snapshot = Some((*checksum, lifetime.lived_at(*written)));
                }
                Write::Superseded => promises.is_superseded = true,
                Write::Upgraded => promises.is_upgraded = true,
            }
        }
        entries
    }

    /// Has the database hold all of it, so that an earlier release can open it. What cannot be
    /// written there is found in the journal.
    pub(super) fn close(mut self) {
        if self.is_begun
            && let Err(problem) = self.end_journal()
        {
            warn!(%problem, "the journal of the log stays: only this release, or a later one, can start from it");
        }
    }

    fn end_journal(&mut self) -> Result<(), DataDirError> {
        let mut contents = self.checkpoint.read()?;
        self.journal.replay(&mut contents)?;
        if contents.commits != self.commits {
            let problem = format!("it ends at commit {} of {}", contents.commits, self.commits);
            return Err(DataDirError::damaged(self.checkpoint.path(), "the journal", problem));
        }
        contents.promises.lived = Some(self.lifetime.reading());
        self.checkpoint.end_journal(&contents)?;
        (self.is_begun, self.checkpointed) = (false, self.commits);
        self.journal.clear()
    }
}

/// An entry as the log has it: with the time since which its leases count.
fn date(dated: Dated<Entry>, lifetime: &Lifetime, undated: &mut Vec<Date>) -> Entry {
    let Dated { lived, mut entry } = dated;
    let (index, term) = (entry.index(), term(&entry));
    if let Some(proposed_at) = proposed_at_mut(&mut entry) {
        let lived = lived.unwrap_or_else(|| {
            let lived = lifetime.lived_before();
            undated.push(Date { index, term, lived });
            lived
        });
        *proposed_at = ProposedAt::at(lifetime.shown_at(lived));
    }
    entry
}
