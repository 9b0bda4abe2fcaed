//! A caller that auto-renews one lock for as long as it can.

use std::time::Duration;

use ticketing::{LossReason, Ticket};
use tokio::time::sleep;

use super::Worker;
use crate::client::Client;
use crate::client::params::AcquireParams;
use crate::context::{Context, Workload};
use crate::time::{MILLISECOND, SECOND, Time};

/// A renewal is guaranteed after one second of availability. The rest covers its round trips and commit.
pub(super) const RENEWAL_TIME: Time = 1_400 * MILLISECOND;

/// The shortest lease that is recommended for auto-renewal.
const MIN_LEASE: Time = 5 * SECOND;

const UP_TO: Duration = Duration::from_secs(24 * 3600);

impl Worker {
    pub(in crate::client) async fn run_holder(mut self) {
        let key = self.key(&format!("holder-{}-{}", self.who.0, self.who.1));
        // The shortest recommended lease, and the default of an election.
        let lease_secs = if self.who.0 == 0 { 5 } else { 10 };
        let params = AcquireParams { is_permanent: true, ..AcquireParams::exclusive(key, 15, lease_secs) };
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
        let reason = kept.expected_loss_reason();
        self.with(|ctx, client| {
            ctx.ledger.count.lost += 1;
            check_loss(ctx, client, &[ticket.token()], (started, lease), reason);
        });
    }
}

/// Checks that the loss of one of these locks, which were auto-renewed since `started`, was unavoidable.
pub(super) fn check_loss(
    ctx: &mut Context,
    client: &Client,
    tokens: &[u64],
    (started, lease): (Time, Time),
    reason: LossReason,
) {
    let ledger = &mut ctx.ledger;
    if tokens.iter().any(|&token| ledger.is_superseded(token) || ledger.is_forced(token)) {
        return;
    }
    if matches!(reason, LossReason::NotHeld | LossReason::Revoked)
        && tokens.iter().all(|&token| ledger.is_held(token))
    {
        return ledger.fail("Answer", format!("{tokens:?} are held, but their holder learns: {reason}"));
    }
    if tokens.iter().any(|&token| ledger.is_at_max_hold(ctx.now, token)) {
        ledger.count.max_holds += u64::from(reason == LossReason::RenewalRejected);
        return;
    }
    // A renewal is due after a third of the lease, and the loss before its last fifth.
    let due = ctx.now.saturating_sub(lease * 2 / 3 - (lease / 5).min(2 * SECOND));
    let available = ctx.availability(client.number).longest_since(due.max(started));
    if available >= RENEWAL_TIME && lease >= MIN_LEASE {
        let millis = available / MILLISECOND;
        ctx.ledger.fail(
            "Healthy holder",
            format!("{tokens:?}: {reason}, but the leader was reachable for {millis} ms"),
        );
    }
}
