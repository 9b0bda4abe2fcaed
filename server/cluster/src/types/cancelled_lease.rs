//! Restores a follower's leader lease after a false alarm.
//!
//! Fast failover cancels the lease, and openraft does not renew a cancelled lease for the rest of the term.
//! If the leader was alive after all, this follower would then help any other one to depose it.

use std::time::Duration;

use ticketing_engine::Nanos;

use crate::types::raft::Vote;

/// The lease that this node cancelled last.
#[derive(Debug, Default)]
pub(crate) struct CancelledLease {
    leader: Option<Vote>,
    /// The arrival of that leader's last append, if there was one since the cancellation.
    renewed: Option<Nanos>,
}

impl CancelledLease {
    pub(crate) const fn of(leader: Vote) -> Self {
        Self { leader: Some(leader), renewed: None }
    }

    /// Records that an append from `leader` arrived at `now`.
    pub(crate) fn renew(&mut self, leader: Vote, now: Nanos) {
        if self.leader == Some(leader) {
            self.renewed = Some(now);
        }
    }

    /// Whether the leader has renewed the lease within the last `duration`.
    pub(crate) fn is_valid(&self, now: Nanos, duration: Duration) -> bool {
        self.renewed.is_some_and(|renewed| Duration::from_nanos(now.saturating_sub(renewed)) < duration)
    }
}
