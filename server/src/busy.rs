//! Counts and logs the reasons for `Busy` responses, which clients cannot see.

use std::sync::{Mutex, PoisonError};

use ticketing_engine::{BusyReason, Nanos, SECOND};
use tracing::{debug, info, warn};

/// The minimum time between two lines for one reason, so that a flood of one does not hide another.
const LOG_INTERVAL: Nanos = 10 * SECOND;

/// The `Busy` responses of one server, by reason.
#[derive(Debug, Default)]
pub(crate) struct BusyResponses([Mutex<Tally>; BusyReason::ALL.len()]);

#[derive(Debug, Default)]
struct Tally {
    total: u64,
    next_line: Nanos,
}

impl BusyResponses {
    /// `key` is that of one of the `count` responses, or empty if it is unknown.
    #[cold]
    pub(crate) fn record(&self, now: Nanos, reason: BusyReason, count: u64, key: &[u8]) {
        let Some(tally) = self.0.get(reason as usize) else { return };
        let mut tally = tally.lock().unwrap_or_else(PoisonError::into_inner);
        tally.total += count;
        if now >= tally.next_line {
            tally.next_line = now.saturating_add(LOG_INTERVAL);
            log(reason, tally.total, key);
        }
    }

    /// The number of responses for each reason since startup.
    pub(crate) fn totals(&self) -> impl Iterator<Item = (BusyReason, u64)> {
        let totals = self.0.iter().map(|tally| tally.lock().unwrap_or_else(PoisonError::into_inner).total);
        BusyReason::ALL.into_iter().zip(totals)
    }
}

fn log(cause: BusyReason, total: u64, key: &[u8]) {
    let (reason, text) = (cause.name(), cause.description());
    let key = (!key.is_empty()).then(|| tracing::field::debug(String::from_utf8_lossy(key)));
    match cause {
        BusyReason::Cancelled => debug!(reason, key, total, "request rejected as busy: {text}"),
        // Expected in every restart or failover.
        BusyReason::NotLeader
        | BusyReason::LeadershipLost
        | BusyReason::ShuttingDown
        | BusyReason::Abandoned => {
            info!(reason, key, total, "request rejected as busy: {text}");
        }
        BusyReason::MaxInFlight
        | BusyReason::MaxHeld
        | BusyReason::MaxWaiters
        | BusyReason::MaxWaitersPerKey
        | BusyReason::MaxObservers
        | BusyReason::TenantQuota
        | BusyReason::Forbidden
        | BusyReason::DuplicateOwner
        | BusyReason::TokensExhausted => warn!(reason, key, total, "request rejected as busy: {text}"),
    }
}
