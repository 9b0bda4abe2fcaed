//! Outcome counts, to check that a run exercised enough to be meaningful.

use crate::model::{Call, History, Outcome};

/// The number of requests with each outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Acquires.
    pub acquires: usize,
    /// Granted acquires, including those that a verify found.
    pub granted: usize,
    /// The granted acquires that are shares.
    pub shared: usize,
    /// Observations that returned a result.
    pub observed: usize,
    /// Acquires that timed out.
    pub timed_out: usize,
    /// Acquires that were rejected as busy or unsupported.
    pub busy: usize,
    /// Acquires that the client abandoned.
    pub given_back: usize,
    /// Releases that were confirmed.
    pub released: usize,
    /// Releases that found the lock not held.
    pub not_held: usize,
    /// Verifies that found an acquire without the lock.
    pub not_acquired: usize,
    /// Requests that were never sent.
    pub not_sent: usize,
    /// Acquires whose outcome is unknown.
    pub indeterminate: usize,
    /// Other requests whose outcome is unknown.
    pub unconfirmed: usize,
    /// Requests that never returned.
    pub unreturned: usize,
}

impl History {
    /// Counts the outcomes.
    #[must_use]
    pub fn summary(&self) -> Summary {
        let mut summary = Summary::default();
        for op in &self.ops {
            let acquires = matches!(op.call, Call::Acquire { .. });
            summary.acquires += usize::from(acquires);
            summary.shared += usize::from(matches!(op.outcome(), Some(Outcome::Shared { .. })));
            *match op.outcome() {
                Some(Outcome::Granted { .. } | Outcome::Shared { .. }) => &mut summary.granted,
                Some(Outcome::Observed { .. }) => &mut summary.observed,
                Some(Outcome::TimedOut) => &mut summary.timed_out,
                Some(Outcome::Busy | Outcome::Unsupported) => &mut summary.busy,
                Some(Outcome::Abandoned) => &mut summary.given_back,
                Some(Outcome::Released) => &mut summary.released,
                Some(Outcome::NotHeld { .. }) => &mut summary.not_held,
                Some(Outcome::NotAcquired) => &mut summary.not_acquired,
                Some(Outcome::NotSent) => &mut summary.not_sent,
                Some(Outcome::Indeterminate) if acquires => &mut summary.indeterminate,
                Some(Outcome::Indeterminate) => &mut summary.unconfirmed,
                None => &mut summary.unreturned,
            } += 1;
        }
        summary
    }
}
