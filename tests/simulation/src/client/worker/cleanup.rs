//! A caller whose `hold` has failed as indeterminate.

use std::time::Duration;

use ticketing::{TicketError, Verdict};
use tokio::time::sleep;

use super::{DETECTION_TIME, VERIFY_TIMEOUT, Worker};
use crate::client::with;
use crate::mutant::Mutant;
use crate::time::{SECOND, Time};

impl Worker {
    /// Either verifies the acquire, or checks that the client releases its grant.
    pub(super) async fn after_indeterminate_hold(&self, error: &TicketError, lease: Time) {
        if self.with(|ctx, _| ctx.plan.is(Mutant::HoldSkipsCleanup)) {
            // This cancels the cleanup, and sends nothing.
            drop(error.verify(Duration::ZERO).await);
        } else if self.with(|ctx, _| ctx.random.chance(0.3)) {
            return self.race_with_cleanup(error).await;
        }
        let since = self.with(|ctx, _| ctx.now);
        tokio::spawn(check_cleanup(self.who.0, error.owner().unwrap_or(0), since, lease));
    }

    /// The ledger reports a lost lock if the cleanup releases the verified grant.
    async fn race_with_cleanup(&self, error: &TicketError) {
        // The cleanup sends its own verify as soon as a leader is reachable.
        drop(self.broker.wait_ready(VERIFY_TIMEOUT).await);
        sleep(Duration::from_nanos(self.with(|ctx, _| ctx.random.between(0, 4 * ctx.plan.delay)))).await;
        if let Ok(Verdict::Held(ticket)) = error.verify(VERIFY_TIMEOUT).await {
            self.accept_hidden(&ticket);
            sleep(Duration::from_secs(1)).await;
            self.leaves(ticket.key(), ticket.token(), None);
        }
    }
}

/// The owner holds no grant once the leader has been reachable for long enough within one lease.
async fn check_cleanup(client: u8, owner: u64, since: Time, lease: Time) {
    for _ in 1..lease / SECOND {
        sleep(Duration::from_secs(1)).await;
        with(client, |ctx, _| {
            if ctx.now < since + lease / 100 * 98
                && ctx.availability(client).longest_since(since) >= DETECTION_TIME
                && let Some(token) = ctx.ledger.held_by(owner)
            {
                ctx.ledger.fail("Cleanup", format!("the indeterminate hold {owner:x} still has {token}"));
            }
        });
    }
}
