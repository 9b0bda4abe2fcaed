//! Leader election: an exclusive lock that is auto-renewed, and a value that its holder declares.

use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::Extensions;

use crate::acquire::Acquire;
use crate::broker::BrokerRef;
use crate::clock::nanos;
use crate::connection::Response;
use crate::error::{Cause, TicketError};
use crate::held_locks::Lock;
use crate::input::{AcquireParams, check_value, whole_secs};
use crate::lease::{Lease, loss_notice};
use crate::loss_reason::LossReason;
use crate::monitor::Kept;
use crate::options::{AcquireOptions, CampaignOptions};
use crate::quota::{QuotaClass, RELEASE_TIMEOUT};
use crate::retry::{NoResponse, Retry};
use crate::ticket::Ticket;

/// Delay before a candidate queues again. It doubles each time.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_millis(1600);

/// The leadership of an election. Created by [`TicketBroker::campaign`](crate::TicketBroker::campaign).
///
/// It is a [running section](Ticket::enter) under an auto-renewed lease. Do the leader's work until
/// [`lost`](Leadership::lost) returns, and fence its writes with the [`token`](Leadership::token). Dropping it
/// resigns in the background.
#[derive(Debug)]
#[must_use = "dropping the leadership resigns immediately"]
pub struct Leadership {
    ticket: Ticket,
    kept: Kept,
}

impl Leadership {
    pub(crate) fn enter((ticket, kept): (Ticket, Kept)) -> Result<Self, TicketError> {
        ticket.start_section().map(|()| Self { ticket, kept })
    }

    /// The fencing token. It is greater than that of every earlier leader.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.ticket.token()
    }

    /// The underlying lock.
    pub const fn ticket(&self) -> &Ticket {
        &self.ticket
    }

    /// Returns a handle with which other tasks can wait for the loss.
    #[must_use]
    pub fn monitor(&self) -> Kept {
        self.kept.clone()
    }

    /// Waits until the leadership is lost, and returns why. Unless it was revoked, this is before a successor
    /// can be elected; see [`Kept::lost`].
    pub async fn lost(&self) -> LossReason {
        self.kept.lost().await;
        self.kept.expected_loss_reason()
    }

    /// Resigns, so that the next candidate is elected. After a loss, the lease is left to expire instead.
    ///
    /// # Errors
    /// See [`Ticket::exit`].
    pub async fn resign(self) -> Result<(), TicketError> {
        self.ticket.exit().await
    }

    /// Returns the underlying lock, which is still auto-renewed.
    pub fn into_ticket(self) -> Ticket {
        self.ticket
    }
}

/// Returns the lock and its auto-renewal once the value is committed.
pub(crate) async fn campaign(
    broker_ref: &Arc<BrokerRef>,
    name: &str,
    value: &str,
    CampaignOptions { wait, lease }: CampaignOptions,
) -> Result<(Ticket, Kept), TicketError> {
    check_value(name, value)?;
    let params =
        AcquireParams::check(&AcquireOptions { wait: wait.unwrap_or_default(), lease, min_remaining: None })?;
    // With less, the leadership would be lost from the start.
    let min_remaining = nanos(loss_notice(params.lease_secs));
    let shared = &broker_ref.0;
    let until = wait.map_or(u64::MAX, |wait| shared.now().saturating_add(nanos(wait)));
    let mut backoff = MIN_BACKOFF;
    loop {
        let wait_secs = whole_secs(shared.left(until)).unwrap_or(u32::MAX);
        let params = AcquireParams { wait_secs, extensions: Extensions::ELECTIONS, min_remaining, ..params };
        let result = match Acquire::with_params(Arc::clone(broker_ref), name, Ok(params)).await {
            Ok(ticket) => start_leading(ticket, value).await,
            Err(error) => Err(error),
        };
        let mut error = match result {
            Ok(elected) => return Ok(elected),
            Err(error) => error,
        };
        // The next attempt has a new owner, so a grant for this one is released.
        if let Some(unresolved) = error.disown() {
            unresolved.abandon();
        }
        // `B` is the server's backpressure, so only the caller may retry it.
        let is_interrupted = (error.is_transient() || error.is_not_held()) && !error.is_busy_response();
        if !is_interrupted || shared.left(until) <= backoff {
            return Err(error);
        }
        tracing::debug!(%error, "campaign interrupted; queueing again");
        shared.pause(backoff).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

/// Starts auto-renewal and declares the value. Releases the lock if that fails.
async fn start_leading(ticket: Ticket, value: &str) -> Result<(Ticket, Kept), TicketError> {
    let kept = ticket.keep_indefinitely()?;
    let lease = ticket.lease();
    let cause = match (declare(&lease, value).await, kept.loss_reason()) {
        (Ok(()), None) => return Ok((ticket, kept)),
        (_, Some(LossReason::Closed)) => Cause::Closed,
        (Ok(()), Some(reason)) => Cause::Lost(reason),
        (Err(cause), _) => cause,
    };
    // If this fails too, the lease expires.
    let _ = ticket.release().await;
    Err(cause.for_token(&lease.key, lease.token))
}

/// A value is write-once for each token, so the request can be retried in any order.
async fn declare(Lease { shared, key, token, .. }: &Lease, value: &str) -> Result<(), Cause> {
    // The number of tickets bounds these requests.
    let permit = shared.quotas.admit_unbounded(QuotaClass::Renewal);
    let until = shared.now().saturating_add(RELEASE_TIMEOUT);
    let lock = Lock { key: Arc::clone(key), token: *token };
    match Retry::declaration(shared, lock, value.into(), permit, until).await {
        Ok(Response::Declared) => Ok(()),
        Ok(Response::NotHeld) => Err(Cause::NotHeld),
        Ok(Response::Rejected(code)) => Err(code.into()),
        // No other response is valid for a declaration.
        Ok(_) => Err(Cause::DeclarationUnconfirmed(None)),
        Err(NoResponse::Closed) => Err(Cause::Closed),
        Err(NoResponse::Refused(error)) => Err(Cause::Refused(error)),
        Err(NoResponse::Unsupported) => Err(Cause::ElectionsUnsupported),
        Err(NoResponse::Timeout { why, .. }) => Err(Cause::DeclarationUnconfirmed(why)),
    }
}
