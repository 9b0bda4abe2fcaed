//! A node's Raft state.

use std::collections::BTreeMap;

use ticketing_engine::{Epoch, Seq};

use super::log::Log;
use crate::time::Time;

/// A node's log, and its view of the leader.
#[derive(Debug, Default)]
pub(crate) struct Raft {
    pub(crate) term: u64,
    pub(crate) log: Log,
    /// Entries up to here will never change.
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    /// Present while the node believes that it is the leader.
    pub(crate) leading: Option<Leading>,
    /// When it learned that it was deposed.
    pub(crate) deposed_at: Time,
    /// The slot of the leader, as far as this node knows.
    pub(crate) leader: Option<u8>,
    /// Proposals of this node that are in its log, by index.
    pub(crate) waiting: BTreeMap<u64, Waiting>,
    /// The time of the last proposal, which keeps proposals in order.
    pub(crate) proposal_at: Time,
}

/// A proposal that waits for its entry to be applied.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Waiting {
    Epoch(Epoch),
    Batch(Epoch, Seq),
}

/// A leader's replication state.
#[derive(Debug, Default)]
pub(crate) struct Leading {
    pub(crate) peers: BTreeMap<u64, Progress>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    /// The next entry to be sent.
    pub(super) next: u64,
    /// The highest index that is known to match.
    pub(crate) matched: u64,
    /// A snapshot is in flight.
    pub(super) in_transfer: bool,
}

impl Progress {
    pub(crate) const fn unknown(last: u64) -> Self {
        Self { next: last + 1, matched: 0, in_transfer: false }
    }
}
