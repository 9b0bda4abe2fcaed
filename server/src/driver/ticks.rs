//! Paces the engine's ticks, so that a mass expiry does not delay renewals.
//!
//! Each tick does a bounded amount of work, but the engine expires leases faster than a log commits them. A renewal
//! would then wait behind all of those batches. So while timers are overdue, a tick waits for room in the log. That
//! only lengthens the leases, which is safe.

use ticketing_engine::{Decider, Nanos, SECOND};

/// Timers fire in order, so the pacing also delays the timeouts of requests. It stops when one of them is this late,
/// because a client waits only 5 s for an overdue response.
const MAX_TIMEOUT_DELAY: Nanos = 2 * SECOND;

#[derive(Debug, Default)]
pub(super) struct TickPacer {
    /// The last tick has left timers overdue.
    is_behind: bool,
}

impl TickPacer {
    /// When the next tick is due, unless the log gets room before that.
    pub(super) fn deadline(&self, decider: &Decider, is_log_full: bool) -> Option<Nanos> {
        // With long keys, one tick fills more than one batch.
        if self.is_behind && (is_log_full || decider.has_full_batch()) {
            decider.next_timeout().map(|timeout| timeout.saturating_add(MAX_TIMEOUT_DELAY))
        } else {
            decider.next_deadline()
        }
    }

    pub(super) fn ticked(&mut self, decider: &Decider, now: Nanos) {
        // The backlog does not count: every input continues it, so pacing would only move that work to the requests.
        self.is_behind = decider.next_timer().is_some_and(|deadline| deadline <= now);
    }
}
