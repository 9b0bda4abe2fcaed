//! A caller that auto-renews one lock for as long as it can.

use std::time::Duration;

use ticketing::Ticket;
use tokio::time::sleep;

use super::Worker;
use crate::client::params::AcquireParams;
use crate::context::Workload;
use crate::time::{MILLISECOND, SECOND, Time};

/// A renewal is guaranteed after one second of availability. The rest covers its round trips and commit.
const RENEWAL_TIME: Time = 1_400 * MILLISECOND;

const UP_TO: Duration = Duration::from_secs(24 * 3600);

impl Worker {
    pub(in crate::client) async fn run_holder(mut self) {
        let key = format!("holder-{}-{}", self.who.0, self.who.1);
        // The shortest recommended lease, and the default of an election.
        let lease_secs = if self.who.0 == 0 { 5 } else { 10 };
        let params =
            AcquireParams { is_permanent: true, ..AcquireParams::exclusive(key.into(), 15, lease_secs) };
        while *self.workload.borrow() != Workload::Quiet {
            self.acquire_and_hold(&params).await;
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Auto-renews until the lock is lost, and checks that the loss was unavoidable.
    pub(super) async fn keep_until_lost(&self, ticket: &Ticket, lease: Time) {
        let Ok(kept) = ticket.keep(UP_TO) else { return };
        let started = self.with(|ctx, _| ctx.now);
        while tokio::time::timeout(Duration::from_secs(1), kept.lost()).await.is_err() {
            self.holds_on(ticket);
        }
        self.with(|ctx, client| {
            // A renewal is due after a third of the lease, and the loss before its last fifth.
            let due = ctx.now.saturating_sub(lease * 2 / 3 - (lease / 5).min(2 * SECOND));
            let available = ctx.availability(client.number).longest_since(due.max(started));
            ctx.ledger.count.lost += 1;
            if available >= RENEWAL_TIME && !ctx.ledger.is_superseded(ticket.token()) {
                let (token, millis) = (ticket.token(), available / MILLISECOND);
                ctx.ledger.fail(
                    "Healthy holder",
                    format!("{token} is lost, but the leader was reachable for {millis} ms"),
                );
            }
        });
    }
}
