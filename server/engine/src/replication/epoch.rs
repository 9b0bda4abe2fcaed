//! Leadership epochs and batch outcomes.

use std::fmt;

/// The period during which one engine makes decisions. A leader starts a new epoch within the same
/// term when a batch is not applied, because all decisions that built on the batch are void.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Epoch {
    /// The leader's Raft term.
    pub term: u64,
    /// The number of the epoch within the term, starting at 1.
    pub run: u64,
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {}.{}", self.term, self.run)
    }
}

/// The outcome of a proposed batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BatchOutcome {
    /// A quorum has committed the batch, and this node has applied it.
    Applied,
    /// The batch was not applied and never will be.
    Refused,
    /// The outcome is indeterminate.
    Unknown,
}
