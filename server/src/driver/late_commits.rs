//! Settles batches so that a stalled commit does not cost a waiter its grant.
//!
//! A lease runs from the decision, so a quorum outage or a stalled disk uses up the grants that are pending.
//!
//! * If the epoch survives, those grants are renewed, and sent once the renewal has committed.
//! * Otherwise their clients reattach, and the next epoch prolongs the grants for them.

use std::time::Duration;

use ticketing_engine::{BatchOutcome, Decider, Engine, Epoch, Nanos, Seq, Table};

/// A commit has stalled if it takes this much longer than twice the usual time. The threshold is relative
/// because a renewal gains nothing if every commit is slow.
const STALL: Duration = Duration::from_millis(500);

/// The limit of consecutive renewals. Without one, a log that keeps stalling would never deliver a grant.
const MAX_RENEWALS: u8 = 3;

/// The result of a proposal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settlement {
    pub(crate) epoch: Epoch,
    pub(crate) seq: Seq,
    pub(crate) outcome: BatchOutcome,
    pub(crate) latency: Duration,
}

/// A renewal of the pending grants that has not committed yet.
#[derive(Clone, Copy, Debug)]
struct Renewal {
    epoch: Epoch,
    seq: Seq,
    at: Nanos,
    /// The number of consecutive renewals, including this one.
    count: u8,
}

/// Sits between the log's outcomes and the [`Decider`].
#[derive(Debug, Default)]
pub(crate) struct LateCommits {
    /// The latest commit latencies: one more than a single stall can affect.
    latencies: [Duration; 3],
    renewal: Option<Renewal>,
    /// Committed batches that wait for the renewal. The engine holds each of them anyway.
    deferred: Vec<Seq>,
    /// The last token that had committed when this node saw service stop, or when it restarted.
    last_token: Option<u64>,
    /// The first grant that was still unsent when this node's epoch ended. It may already have committed.
    first_unsent: Option<u64>,
}

impl LateCommits {
    /// Reports an outcome to `decider`, now or after a renewal.
    pub(crate) fn settle(&mut self, decider: &mut Decider, now: Nanos, settlement: Settlement) {
        let Settlement { epoch, seq, outcome, latency } = settlement;
        if outcome != BatchOutcome::Applied || is_disabled() {
            if outcome != BatchOutcome::Applied && decider.epoch() == Some(epoch) {
                self.end_epoch(decider, now);
            }
            return decider.settle(now, epoch, seq, outcome);
        }
        if decider.epoch() != Some(epoch) {
            return settle_retired(decider, now, epoch, seq);
        }

        let has_stalled = self.latencies.iter().any(|&usual| latency > STALL + 2 * usual);
        self.latencies.rotate_right(1);
        self.latencies[0] = latency;
        self.deferred.push(seq);
        let mut count = 1;
        if let Some(renewal) = self.renewal.take_if(|renewal| renewal.seq <= seq) {
            decider.confirm_renewed_grants(renewal.at);
            count += renewal.count;
        }
        if has_stalled
            && self.renewal.is_none()
            && (count == 1 || count <= MAX_RENEWALS && decider.has_stale_grants(now, epoch))
        {
            self.renewal =
                decider.renew_pending_grants(now).map(|seq| Renewal { epoch, seq, at: now, count });
        }
        if self.renewal.is_some() {
            // A holder has already waited out the stall, and may be about to lose its lock.
            decider.acknowledge_holders(seq);
        } else {
            self.deferred.drain(..).for_each(|seq| decider.settle(now, epoch, seq, outcome));
        }
    }

    /// Whether responses wait for a renewal.
    pub(crate) const fn is_renewing(&self) -> bool {
        self.renewal.is_some()
    }

    /// Ends the current epoch, and stops waiting for a renewal, which a retired engine may never have proposed.
    pub(crate) fn end_epoch(&mut self, decider: &mut Decider, now: Nanos) {
        if decider.epoch().is_some() {
            self.first_unsent = decider.first_pending_token();
        }
        decider.end_epoch(now);
        if let Some(Renewal { epoch, .. }) = self.renewal.take() {
            self.deferred.drain(..).for_each(|seq| settle_retired(decider, now, epoch, seq));
        }
    }

    /// Records whether this node has an epoch or follows a leader.
    pub(crate) fn observe(&mut self, is_served: bool, last_token: impl FnOnce() -> Option<u64>) {
        self.last_token = if is_served { None } else { self.last_token.or_else(last_token) };
        self.first_unsent.take_if(|_| is_served);
    }

    /// Prolongs the grants that were unsent or uncommitted when service stopped, in an engine restored from `table`.
    pub(crate) fn prolong(&self, engine: &mut Engine, now: Nanos, table: &Table) {
        let last_sent = self.first_unsent.map(|token| token.saturating_sub(1));
        if let Some(last_token) =
            last_sent.into_iter().chain(self.last_token).min().filter(|_| !is_disabled())
        {
            engine.prolong_late_grants(now, table, last_token);
        }
    }
}

/// Settles a committed batch of an epoch that can no longer renew. An unknown outcome makes the clients
/// reattach, which gets them a full lease.
fn settle_retired(decider: &mut Decider, now: Nanos, epoch: Epoch, seq: Seq) {
    let outcome =
        if decider.has_stale_grants(now, epoch) { BatchOutcome::Unknown } else { BatchOutcome::Applied };
    decider.settle(now, epoch, seq, outcome);
}

#[cfg(feature = "seeded-faults")]
use ticketing_cluster::fault::sends_late_grants as is_disabled;

#[cfg(not(feature = "seeded-faults"))]
const fn is_disabled() -> bool {
    false
}
