//! The log of one node.

use std::collections::VecDeque;
use std::rc::Rc;

use ticketing_engine::{Epoch, Seq};

/// The payload of a log entry.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// Starts a leader's epoch.
    Epoch { epoch: Epoch, first_token: u64 },
    /// Effects of an engine.
    Batch { epoch: Epoch, seq: Seq, record: Box<[u8]> },
}

impl Command {
    /// The term in which it may be appended.
    pub(crate) const fn term(&self) -> u64 {
        match self {
            Self::Epoch { epoch, .. } | Self::Batch { epoch, .. } => epoch.term,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The term in which it was appended.
    pub(crate) term: u64,
    pub(crate) command: Rc<Command>,
}

/// The entries after `base`. Indices start at 1.
#[derive(Debug, Default)]
pub(crate) struct Log {
    base: u64,
    base_term: u64,
    entries: VecDeque<Entry>,
}

impl Log {
    pub(crate) const fn base(&self) -> u64 {
        self.base
    }

    pub(crate) fn last(&self) -> u64 {
        self.base + self.entries.len() as u64
    }

    /// The term and index of the last entry. The greater of two logs is more up to date.
    pub(crate) fn last_id(&self) -> (u64, u64) {
        (self.term(self.last()).unwrap_or(0), self.last())
    }

    fn offset(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.base + 1)?).ok()
    }

    pub(crate) fn get(&self, index: u64) -> Option<&Entry> {
        self.entries.get(self.offset(index)?)
    }

    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        if index == self.base { Some(self.base_term) } else { self.get(index).map(|entry| entry.term) }
    }

    pub(crate) fn push(&mut self, entry: Entry) -> u64 {
        self.entries.push_back(entry);
        self.last()
    }

    /// Entries from an index on.
    pub(crate) fn from(&self, index: u64) -> Vec<Entry> {
        self.offset(index).map_or_else(Vec::new, |offset| self.entries.iter().skip(offset).cloned().collect())
    }

    /// Drops the entries from an index on.
    pub(crate) fn truncate(&mut self, index: u64) {
        if let Some(offset) = self.offset(index) {
            self.entries.truncate(offset);
        }
    }

    /// Compacts the entries up to an index, which a snapshot covers.
    pub(crate) fn purge(&mut self, index: u64) {
        while self.base < index
            && let Some(entry) = self.entries.pop_front()
        {
            self.base += 1;
            self.base_term = entry.term;
        }
    }

    /// Restarts the log after a snapshot, keeping the entries that are known to follow it.
    pub(crate) fn begin_at(&mut self, (index, term): (u64, u64)) {
        if self.term(index) == Some(term) {
            self.purge(index);
        } else {
            *self = Self { base: index, base_term: term, entries: VecDeque::new() };
        }
    }
}
