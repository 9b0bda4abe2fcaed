//! The release that each process runs, and what it knows about its peers' releases.

use ticketing_cluster::FeatureLevels;

/// A process's view of the feature levels in the cluster.
#[derive(Debug)]
pub(crate) struct Release {
    /// Its own level.
    pub(crate) reads: u8,
    /// The upgrade is finished, so rollback is no longer possible.
    pub(crate) is_upgraded: bool,
    pub(crate) levels: FeatureLevels,
    /// The level that every node supports.
    pub(crate) readable: u8,
    /// The level that may be written.
    pub(crate) records: u8,
}

impl Release {
    pub(crate) fn new(reads: u8, is_upgraded: bool) -> Self {
        let records = FeatureLevels::FIRST;
        Self { reads, is_upgraded, levels: FeatureLevels::default(), readable: records, records }
    }

    /// The initial state of the next process in the slot.
    pub(crate) fn next(&self, reads: u8, durable: bool) -> Self {
        Self::new(reads, durable && self.is_upgraded)
    }
}

/// The operator who performs upgrades.
#[derive(Debug)]
pub(crate) struct Operator {
    /// The current target release, followed by the later ones.
    pub(crate) goals: Vec<u8>,
    /// The release that the next process in each slot will run.
    installed: Vec<u8>,
    /// A node has been rolled back.
    pub(crate) has_gone_back: bool,
}

impl Operator {
    /// `goals` may include a rollback. If it is empty, the cluster starts with the latest release.
    pub(crate) fn new(nodes: u8, goals: &[u8]) -> Self {
        let first = if goals.is_empty() { FeatureLevels::RENEWALS } else { FeatureLevels::FIRST };
        Self { goals: goals.to_vec(), installed: vec![first; usize::from(nodes)], has_gone_back: false }
    }

    /// The state of an initial member. A cluster that starts with the latest release needs no rollback.
    pub(crate) fn initial_release(&self, slot: u8) -> Release {
        Release::new(self.installed(slot), self.goals.is_empty())
    }

    /// The feature level of the release that is installed in a slot.
    pub(crate) fn installed(&self, slot: u8) -> u8 {
        self.installed.get(usize::from(slot)).copied().unwrap_or(FeatureLevels::FIRST)
    }

    pub(crate) fn install(&mut self, slot: u8, release: u8) {
        self.has_gone_back |= release < FeatureLevels::RENEWALS;
        if let Some(installed) = self.installed.get_mut(usize::from(slot)) {
            *installed = release;
        }
    }
}
