//! Cluster membership. All nodes learn of a change instantly, whereas real ones need a round of
//! messages. It changes only when that makes no difference.

use std::collections::BTreeMap;

use ticketing_cluster::FeatureLevels;

use crate::time::Time;

/// Replacement nodes get IDs above those of the initial members.
const FIRST_LATER_ID: u64 = 1 << 32;

#[derive(Debug)]
pub(crate) struct Members {
    pub(crate) voters: Vec<u64>,
    pub(crate) learners: Vec<u64>,
    /// The slot and incarnation of the process that has, or had, each ID.
    place: BTreeMap<u64, (u8, u32)>,
    /// The feature level that each of them supports.
    reads: BTreeMap<u64, u8>,
    next_id: u64,
    /// The latest term with an elected leader.
    pub(crate) term: u64,
    /// The arrival time of the last message between two slots, which preserves their order.
    pub(crate) last_message: BTreeMap<(u8, u8), Time>,
}

impl Members {
    /// The initial members have IDs from 1.
    pub(crate) fn new(nodes: u8, reads: u8) -> Self {
        Self {
            voters: (1..=u64::from(nodes)).collect(),
            learners: Vec::new(),
            place: (0..nodes).map(|slot| (u64::from(slot) + 1, (slot, 1))).collect(),
            reads: (1..=u64::from(nodes)).map(|id| (id, reads)).collect(),
            next_id: FIRST_LATER_ID,
            term: 0,
            last_message: BTreeMap::new(),
        }
    }

    pub(crate) fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Assigns a new ID to the process in a slot.
    pub(crate) fn admit(&mut self, process: (u8, u32), reads: u8) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.learners.push(id);
        self.restarted(id, process, reads);
        id
    }

    /// Records that the process with this ID has restarted.
    pub(crate) fn restarted(&mut self, id: u64, process: (u8, u32), reads: u8) {
        self.place.insert(id, process);
        self.reads.insert(id, reads);
    }

    /// A member that runs the previous release, if any.
    pub(crate) fn lagging(&self) -> Option<u64> {
        self.all().find(|id| self.reads.get(id).is_none_or(|&reads| reads < FeatureLevels::RENEWALS))
    }

    pub(crate) fn place(&self, id: u64) -> Option<(u8, u32)> {
        self.place.get(&id).copied()
    }

    pub(crate) fn is_voter(&self, id: u64) -> bool {
        self.voters.contains(&id)
    }

    /// The voter that this learner replaces.
    pub(crate) fn predecessor(&self, learner: u64) -> Option<u64> {
        self.voter_of(self.place(learner)?.0)
    }

    /// The voter in a slot.
    pub(crate) fn voter_of(&self, slot: u8) -> Option<u64> {
        self.voters.iter().copied().find(|&voter| self.place(voter).is_some_and(|place| place.0 == slot))
    }

    pub(crate) fn replace(&mut self, old: u64, new: u64) {
        self.learners.retain(|&learner| learner != new);
        for voter in self.voters.iter_mut().filter(|voter| **voter == old) {
            *voter = new;
        }
    }

    /// Voters and learners.
    pub(crate) fn all(&self) -> impl Iterator<Item = u64> {
        self.voters.iter().chain(&self.learners).copied()
    }

    /// All members except this one.
    pub(crate) fn others(&self, id: u64) -> Vec<u64> {
        self.all().filter(|&other| other != id).collect()
    }
}
