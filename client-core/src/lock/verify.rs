//! Resolution of indeterminate acquires.

use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::{Extensions, RejectCode};
use tracing::Instrument as _;

use crate::broker::{NoSession, Phase, Route, Shared};
use crate::connection::{Caller, Command, GrantGuard, Response};
use crate::lease::holder::{Holder, Lease};
use crate::lock::ticket::Ticket;
use crate::operation::error::{Cause, IndeterminateAcquire, TicketError};
use crate::operation::input::{AcquireParams, Invalid};
use crate::session::{Kind, Request, UnansweredReason};
use crate::state::quota::QuotaClass;
use crate::system::clock::nanos;
use crate::telemetry::Mode;
use crate::types::connection_error::{At, ConnectionError};

/// Delay between verify attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Delay after a server had no capacity for the tombstone. Tombstones last for minutes.
const QUOTA_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The resolved outcome of an indeterminate acquire.
#[derive(Debug)]
pub enum Verdict {
    /// The lock was granted and is held.
    Held(Ticket),
    /// The lock was not acquired, and this request can no longer be granted.
    NotAcquired,
}

impl TicketError {
    /// Resolves an [`Indeterminate`](crate::ErrorKind::Indeterminate) acquire: either the lock is held, or
    /// the request was not granted and never will be.
    ///
    /// Queries the leader for up to `timeout`. Requires protocol extension 1. A returned ticket has the lease
    /// of the original acquire. After a shared acquire or a long wait, that lease is first renewed, which can
    /// take another 5 s.
    ///
    /// After a [`hold`](crate::TicketBroker::hold), the client looks for the grant in the background and releases it.
    /// This call cancels that cleanup, or returns `NotAcquired` if the cleanup has already found the grant.
    ///
    /// # Errors
    /// - [`Indeterminate`](crate::ErrorKind::Indeterminate): the outcome is still unknown. The call can be
    ///   retried.
    /// - `InvalidInput`: there is nothing to verify.
    /// - `InsufficientLease`, `Unsupported`, `ClientCapacity`, `Closed`.
    pub async fn verify(&self, timeout: Duration) -> Result<Verdict, Self> {
        let unresolved = self.unresolved().ok_or_else(|| Invalid::NotIndeterminate(self.kind()))?;
        let verdict = unresolved.verify(timeout).await?;
        // The wait was already reported, as indeterminate.
        if let Verdict::Held(ticket) = &verdict {
            let Holder { shared, acquisition } = ticket.holder();
            let mut wait =
                shared.subscribers.start_wait(Mode::of_limit(unresolved.params.limit), [ticket.key()]);
            drop(wait.start_hold(ticket.token()).map(|recorder| acquisition.recorder.set(recorder)));
        }
        Ok(verdict)
    }
}

impl IndeterminateAcquire {
    pub(crate) async fn verify(&self, timeout: Duration) -> Result<Verdict, TicketError> {
        if !self.is_disowned {
            self.claim.cancel_cleanup();
        }
        let span = tracing::debug_span!("verify", key = &*self.key, owner = self.owner);
        match self.query(timeout, false).instrument(span).await {
            // The lock is released, by this call or an earlier one.
            Ok(_)
            | Err(Cause::InsufficientLease { .. } | Cause::RevokedOnArrival)
            | Err(Cause::Invalid(Invalid::AlreadyVerified))
                if self.is_disowned =>
            {
                Ok(Verdict::NotAcquired)
            }
            verdict => verdict.map_err(|cause| cause.for_acquire(&self.key, self.owner)),
        }
    }

    /// With `is_admitted`, the verify takes the place of a pending acquire in the quota, so no limit applies.
    pub(crate) async fn query(&self, timeout: Duration, is_admitted: bool) -> Result<Verdict, Cause> {
        let broker_ref = self.broker_ref.upgrade().ok_or(Cause::Closed)?;
        let shared = &broker_ref.0;
        let until = shared.now().saturating_add(nanos(timeout));
        let mut why = None;
        while shared.now() < until {
            let choose = |route: &Route| {
                let handle = route.pick_where(shared.next_batch(route), |handle| {
                    !self.pending_on.as_ref().is_some_and(|pending_on| Arc::ptr_eq(pending_on, handle))
                });
                handle.filter(|_| route.leads).cloned()
            };
            let handle = match shared.session(until, Phase::Open, choose).await {
                Ok(handle) => handle,
                Err(NoSession::Closed) => return Err(Cause::Closed),
                Err(NoSession::Refused(error)) => return Err(self.still_unknown(Some(error))),
                Err(NoSession::Timeout(error)) => return Err(self.still_unknown(error)),
            };
            Cause::require(&handle, Extensions::FIRST)?;
            // Otherwise a share would be reported as an exclusive grant.
            Cause::require(&handle, self.params.extensions)?;
            if self.claim.is_verified() {
                return Err(Cause::Invalid(Invalid::AlreadyVerified));
            }
            let permit = if is_admitted {
                shared.quotas.admit_unbounded(QuotaClass::Acquire)
            } else {
                shared.admit(QuotaClass::Acquire)?
            };
            let (caller, response) = Caller::verifying(permit, Arc::clone(&self.claim));
            let AcquireParams { lease_secs, .. } = self.params;
            let kind = Kind::Verify { owner: self.owner, lease_secs, sent_at: self.sent_at };
            let request = Request::new(Arc::clone(&self.key), kind, until);
            if handle.send(Command::Submit(request, caller)).is_err() {
                continue;
            }
            match response.await {
                Ok(Response::Granted { grant, ends_at }) => {
                    let ends_at = self.refresh(shared, &grant, ends_at).await;
                    let server = &handle.server_info;
                    let broker_ref = Arc::clone(&broker_ref);
                    let ticket = Ticket::accept(grant, broker_ref, self.owner, server, ends_at, self.params)?;
                    return Ok(Verdict::Held(ticket));
                }
                Ok(Response::Busy) if self.claim.is_verified() => {
                    return Err(Cause::Invalid(Invalid::AlreadyVerified));
                }
                Ok(Response::Busy) => return Ok(Verdict::NotAcquired),
                Ok(Response::Unanswered(unanswered))
                    if matches!(unanswered.why, UnansweredReason::Overdue) =>
                {
                    return Err(self.still_unknown(None));
                }
                // A denial reveals nothing about the acquire.
                Ok(response) if response.is_denial() => {
                    let why = At { address: Arc::clone(&handle.address), what: ConnectionError::Forbidden };
                    return Err(self.still_unknown(Some(Arc::new(why))));
                }
                Ok(Response::Rejected(RejectCode::QUOTA_EXCEEDED)) => {
                    let what = ConnectionError::TombstoneQuota;
                    why = Some(Arc::new(At { address: Arc::clone(&handle.address), what }));
                    shared.pause(QUOTA_RETRY_DELAY.min(shared.left(until))).await;
                }
                // This session gave no verdict, or a response that is not valid for a verify.
                Ok(Response::Unanswered(_) | Response::Unsent(_))
                | Ok(
                    Response::TimedOut(_) | Response::Place { .. } | Response::Released | Response::NotHeld,
                )
                | Ok(Response::Renewed { .. } | Response::NotRenewed)
                | Ok(Response::Elsewhere | Response::Unknown | Response::Stalled(_))
                | Ok(
                    Response::Adopted { .. }
                    | Response::Declared
                    | Response::ReleaseDeferred(_)
                    | Response::Observed(_)
                    | Response::Rejected(_),
                )
                | Err(_) => shared.pause(RETRY_DELAY).await,
            }
        }
        Err(self.still_unknown(why))
    }

    /// Returns the expiry of a verified grant. A deposed leader may have acknowledged a wait extension after
    /// its successor made the grant, so `ends_at` is measured from the original acquire. After a long wait that
    /// is in the past, and only a renewal shows how much of the lease remains.
    async fn refresh(&self, shared: &Arc<Shared>, grant: &GrantGuard, ends_at: u64) -> u64 {
        let is_aged = shared.left(ends_at) < Duration::from_secs(self.params.lease_secs.into()) / 3 * 2
            || nanos(shared.left(ends_at)) < self.params.min_remaining;
        if !(self.params.is_extended() || self.params.resolve && is_aged) {
            return ends_at;
        }
        let lease = Lease::new(shared, grant.lock.clone(), self.params.rules(), 0, ends_at);
        // After an error the previous expiry stands, and the lease check decides.
        let _ = lease.renew_unbounded(self.params.lease_secs).await;
        lease.expiry()
    }

    fn still_unknown(&self, why: Option<Arc<At<ConnectionError>>>) -> Cause {
        Cause::Indeterminate { why, unresolved: Box::new(self.clone()) }
    }
}
