//! A model of the replicated log, with the behaviour that a lock server can observe. Entries are
//! appended in a given term and replicated to a quorum. They can be truncated with a deposed
//! leader's tail, and lagging nodes receive them as a snapshot.
//!
//! Elections exchange no messages but follow Raft's rules: a node is elected by a quorum of
//! reachable voters whose logs are not more up to date than its own. Unreachable nodes do not learn
//! of the election.

mod apply;
pub(crate) mod elect;
pub(crate) mod log;
pub(crate) mod members;
pub(crate) mod raft;
mod replicate;

use std::rc::Rc;

use ticketing_engine::Progress;

use crate::time::Time;
use log::Entry;

/// A message between nodes.
#[derive(Debug)]
pub(crate) enum Message {
    Append {
        from: u64,
        term: u64,
        /// Index and term of the entry before the first one.
        before: (u64, u64),
        entries: Vec<Entry>,
        committed: u64,
        /// Whether a response is required even without entries.
        ask: bool,
    },
    Answer {
        from: u64,
        term: u64,
        /// The last matching index, or `None` if the consistency check failed.
        matched: Option<u64>,
        /// An upper bound on the matching index.
        last: u64,
    },
    Snapshot {
        from: u64,
        term: u64,
        /// Index and term of the last entry in it.
        last: (u64, u64),
        table: Rc<[u8]>,
        progress: Progress,
        /// The ages of its leases, as the ledger counts them.
        ages: Vec<(u64, Time)>,
    },
}
