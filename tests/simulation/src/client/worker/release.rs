//! The ways in which a caller ends its hold.

use std::sync::Arc;
use std::time::Duration;

use ticketing::{Kept, LossReason, Ticket, TicketError};
use ticketing_history::{Call, Outcome};
use tokio::time::sleep;

use super::Worker;
use super::holder::RENEWAL_TIME;
use crate::client::{Client, with};
use crate::context::Context;
use crate::mutant::Mutant;
use crate::time::{MILLISECOND, SECOND, Time};
use crate::trace::note;

/// The time for which a client certainly retries a release.
const RETRY_TIME: Time = 4_500 * MILLISECOND;

impl Worker {
    pub(super) async fn release(&self, ticket: Ticket) {
        let token = ticket.token();
        let begins = |ctx: &mut Context, client: &mut Client| {
            if !ctx.plan.is(Mutant::ActsAfterRelease) {
                ctx.ledger.releases(ctx.now, token);
            }
            note(format_args!("releases {token}"));
            ctx.record.begins(
                ctx.now,
                client.who(),
                ticket.key(),
                Call::Release { token: ctx.ledger.acquired_as(token) },
                None,
            )
        };
        let op = self.with(begins);
        let outcome = ticket.release().await;
        self.with(|ctx, client| {
            let (outcome, how) = match outcome {
                Ok(()) => {
                    ctx.ledger.released(token);
                    (Outcome::Released, "released")
                }
                Err(error) if is_not_held_by_server(&error) => {
                    ctx.ledger.not_held(ctx.now, token, true);
                    // As with a resent release, one of the client's own requests ended the grant.
                    (Outcome::NotHeld { retried: ctx.ledger.is_superseded(token) }, "was not held")
                }
                Err(error) => {
                    if ctx.fair {
                        ctx.ledger.fail(
                            "Liveness",
                            format!("without any fault, the release of {token} failed: {}", error.kind()),
                        );
                    }
                    check_release(ctx, client.number, token, ctx.record.invoked(op));
                    (Outcome::Indeterminate, "release unconfirmed")
                }
            };
            ctx.record.ends(ctx.now, op, outcome);
            note(format_args!("{token} {how}"));
        });
    }

    /// Releases the lock, with effect from the end of a minimum hold.
    pub(super) async fn release_after_minimum(&self, ticket: Ticket) {
        let secs = self.with(|ctx, _| ctx.random.between(1, 6));
        if ticket.hold_at_least(Duration::from_secs(secs)).await.is_err() {
            return self.release(ticket).await;
        }
        self.holds_on(&ticket);
        self.with(|ctx, client| {
            ctx.ledger.holds_at_least(&[ticket.token()], client.machine.true_duration(secs * SECOND));
        });
        self.leaves(ticket.key(), ticket.token(), None);
        drop(ticket.release().await);
    }

    /// The caller stops acting on a lock, without learning the outcome of its release. The client must release
    /// it or defer its release, unless `monitor` reports a loss.
    pub(super) fn leaves(&self, key: &str, token: u64, monitor: Option<Kept>) {
        let (since, number) = self.with(|ctx, client| {
            ctx.ledger.releases(ctx.now, token);
            ctx.record.begins(
                ctx.now,
                client.who(),
                key,
                Call::Release { token: ctx.ledger.acquired_as(token) },
                None,
            );
            (ctx.now, client.number)
        });
        tokio::spawn(async move {
            sleep(Duration::from_nanos(RETRY_TIME)).await;
            if !monitor.is_some_and(|monitor| monitor.is_lost()) {
                with(number, |ctx, _| check_release(ctx, number, token, since));
            }
        });
    }

    /// Releases token 0, or the ticket's token under another key. Neither is ever held.
    pub(super) async fn release_foreign_token(&self, ticket: &Ticket) {
        let choice = self.with(|ctx, _| {
            let other = ctx
                .plan
                .keys
                .get(ctx.random.index(ctx.plan.keys.len()))
                .filter(|other| ***other != *ticket.key());
            other.map_or_else(|| (ticket.key().into(), 0), |other| (Arc::clone(other), ticket.token()))
        });
        let (key, token) = choice;
        if self.broker.release(&key, token).await.is_ok() {
            self.with(|ctx, _| {
                ctx.ledger.fail("Answer", format!("{token} was released, but never held {key}"));
            });
        }
    }
}

/// Whether a server has reported the lock as not held. An unconfirmed release also fails with `NotHeld` if the lease had
/// expired by the client's clock, but the servers may still have that grant.
pub(super) fn is_not_held_by_server(error: &TicketError) -> bool {
    error.is_not_held()
        && matches!(error.loss_reason(), None | Some(LossReason::NotHeld | LossReason::Revoked))
}

/// A release that started at `since` has taken effect or is deferred, if the leader was reachable.
fn check_release(ctx: &mut Context, client: u8, token: u64, since: Time) {
    let available = ctx.availability(client).longest_since(since);
    if available >= RENEWAL_TIME && ctx.ledger.is_held(token) && !ctx.ledger.is_deferred(token) {
        let millis = available / MILLISECOND;
        ctx.ledger.fail(
            "Healthy holder",
            format!("{token} is not released, but the leader was reachable for {millis} ms"),
        );
    }
}
