//! Which release each process runs, and what it knows of those of the others.

use ticketing_cluster::Readers;

/// What a process knows of the records that others can read.
#[derive(Debug)]
pub(crate) struct Release {
    /// What it can read itself.
    pub(crate) reads: u8,
    /// Nobody wants to go back to the release before.
    pub(crate) is_upgraded: bool,
    pub(crate) readers: Readers,
    /// What every node can read.
    pub(crate) readable: u8,
    /// What may be written.
    pub(crate) records: u8,
}

impl Release {
    pub(crate) fn new(reads: u8, is_upgraded: bool) -> Self {
        let records = Readers::FIRST;
        Self { reads, is_upgraded, readers: Readers::default(), readable: records, records }
    }

    /// What another process in the slot begins with, where a disk remembers, or where nothing does.
    pub(crate) fn next(&self, reads: u8, durable: bool) -> Self {
        Self::new(reads, durable && self.is_upgraded)
    }
}

/// Who decides what runs where.
#[derive(Debug)]
pub(crate) struct Operator {
    /// The release that every node is to run, and those that follow when it does.
    pub(crate) goals: Vec<u8>,
    /// What the next process in each slot will be.
    installed: Vec<u8>,
    /// Somewhere the release before runs again.
    pub(crate) has_gone_back: bool,
}

impl Operator {
    /// With an upgrade, perhaps there and back; without one, the cluster began with this release.
    pub(crate) fn new(nodes: u8, goals: &[u8]) -> Self {
        let first = if goals.is_empty() { Readers::RENEWALS } else { Readers::FIRST };
        Self { goals: goals.to_vec(), installed: vec![first; usize::from(nodes)], has_gone_back: false }
    }

    /// What a founder begins with. A cluster that begins with this release has nothing to go back to.
    pub(crate) fn founds(&self, slot: u8) -> Release {
        Release::new(self.installed(slot), self.goals.is_empty())
    }

    /// What the release can read that is installed in a slot.
    pub(crate) fn installed(&self, slot: u8) -> u8 {
        self.installed.get(usize::from(slot)).copied().unwrap_or(Readers::FIRST)
    }

    pub(crate) fn install(&mut self, slot: u8, release: u8) {
        self.has_gone_back |= release < Readers::RENEWALS;
        if let Some(installed) = self.installed.get_mut(usize::from(slot)) {
            *installed = release;
        }
    }
}
