//! The invariants, one kind per file, and the parameters of the liveness checks.

mod contention;
pub(crate) mod form;
pub(crate) mod gaps;
pub(crate) mod generations;
pub(crate) mod holds;
pub(crate) mod observations;
pub(crate) mod queue;
pub(crate) mod releases;
pub(crate) mod responses;
pub(crate) mod stuck;
pub(crate) mod tokens;
pub(crate) mod verdicts;

use crate::model::{Nanos, SECOND};

/// The liveness guarantees of a run. Safety is always checked.
///
/// The default suits a service without faults on a loaded machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The maximum delay of a request and its response together, not counting its wait. With
    /// faults, this must exceed the longest fault. `None` disables the check.
    pub late_answer: Option<Nanos>,
    /// How long a lock may remain held after its lease has expired. With faults, this must exceed
    /// the longest time without a quorum or with an isolated leader. `None` disables the check.
    pub late_expiry: Option<Nanos>,
    /// Whether an acquire may get `Busy` without a cancel, because of a limit, a leader change or a shutdown.
    pub busy: bool,
    /// Whether the history includes all clients, so that it must explain every gap in the tokens.
    pub dense: bool,
    /// The number of grants that the service counted as lost with their connection. A client that
    /// reconnects may be granted the key again, and then no client observes the first token. Add
    /// the grants that campaigns gave up before they queued again.
    pub lost_grants: u64,
    /// The number of leases that the service counted as expired. One may belong to a grant that its
    /// client never received, and whose acquire therefore failed.
    pub expirations: u64,
    /// The maximum drift between client and server clocks, in parts per million.
    pub drift_ppm: u32,
}

impl Default for Rules {
    fn default() -> Self {
        let late = Some(15 * SECOND);
        Self {
            late_answer: late,
            late_expiry: late,
            busy: false,
            dense: true,
            lost_grants: 0,
            expirations: 0,
            drift_ppm: 0,
        }
    }
}
