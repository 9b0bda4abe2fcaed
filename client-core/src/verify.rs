//! Clearing up an acquire whose answer was lost.

use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::Extensions;
use tracing::Instrument as _;

use crate::broker::{NoSession, Phase, Route};
use crate::clock::nanos;
use crate::connection::{Caller, Command, Response};
use crate::connection_error::{At, ConnectionError};
use crate::error::{Cause, IndeterminateAcquire, TicketError};
use crate::input::{AcquireParams, Invalid};
use crate::quota::QuotaClass;
use crate::session::{Kind, Request, UnansweredReason};
use crate::ticket::Ticket;

/// Before the same question is asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// How an acquire that was cleared up stands.
#[derive(Debug)]
pub enum Verdict {
    /// The lock is held after all.
    Held(Ticket),
    /// It was not acquired, and never will be.
    NotAcquired,
}

impl TicketError {
    /// Clears an [`Indeterminate`](crate::ErrorKind::Indeterminate) acquire up: the
    /// lock is held after all, or it was not acquired and never will be.
    ///
    /// Asks the leading server for up to `timeout`; protocol extension 1. A
    /// ticket that comes of it ends by the lease of the original acquire.
    ///
    /// # Errors
    /// [`Indeterminate`](crate::ErrorKind::Indeterminate) again, while nobody could
    /// say; this error can still be asked again. Otherwise `InsufficientLease`,
    /// `Unsupported`, `ClientCapacity`, `Closed`, and `InvalidInput` where
    /// there is nothing to clear up.
    pub async fn verify(&self, timeout: Duration) -> Result<Verdict, Self> {
        let uncertain = self.uncertain().ok_or_else(|| Invalid::NotIndeterminate(self.kind()))?;
        uncertain.verify(timeout).await
    }
}

impl IndeterminateAcquire {
    pub(crate) async fn verify(&self, timeout: Duration) -> Result<Verdict, TicketError> {
        let span = tracing::debug_span!("verify", key = &*self.key, owner = self.owner);
        match self.ask(timeout).instrument(span).await {
            // It is given back, by this or by whoever asked before.
            Ok(_) | Err(Cause::InsufficientLease { .. } | Cause::Invalid(Invalid::AlreadyVerified))
                if self.is_disowned =>
            {
                Ok(Verdict::NotAcquired)
            }
            verdict => verdict.map_err(|cause| cause.about_acquire(&self.key, self.owner)),
        }
    }

    pub(crate) async fn ask(&self, timeout: Duration) -> Result<Verdict, Cause> {
        let broker_ref = self.broker_ref.upgrade().ok_or(Cause::Closed)?;
        let shared = &broker_ref.0;
        let until = shared.now().saturating_add(nanos(timeout));
        while shared.now() < until {
            let choose = |route: &Route| {
                let handle = route.pick_except(shared.next_turn(route), self.asked.as_ref());
                handle.filter(|_| route.leads).cloned()
            };
            let handle = match Arc::clone(shared).session(until, Phase::Open, choose).await {
                Ok(handle) => handle,
                Err(NoSession::Closed) => return Err(Cause::Closed),
                Err(NoSession::Refused(error)) => return Err(self.still_unknown(Some(error))),
                Err(NoSession::Late(error)) => return Err(self.still_unknown(error)),
            };
            if !handle.server_info.extensions.has(Extensions::FIRST) {
                return Err(Cause::Unsupported);
            }
            if self.claim.is_verified() {
                return Err(Cause::Invalid(Invalid::AlreadyVerified));
            }
            let full = || Cause::ClientCapacity(shared.quotas.max_pending());
            let permit = shared.quotas.admit(QuotaClass::Acquire).ok_or_else(full)?;
            let (caller, answer) = Caller::verifying(permit, Arc::clone(&self.claim));
            let AcquireParams { lease_secs, .. } = self.params;
            let kind = Kind::Verify { owner: self.owner, lease_secs, sent_at: self.sent_at };
            let request = Request { key: Arc::clone(&self.key), kind, until };
            if handle.send(Command::Submit(request, caller)).is_err() {
                continue;
            }
            match answer.await {
                Ok(Response::Granted { hold, ends_at }) => {
                    let domain = handle.server_info.domain;
                    let broker_ref = Arc::clone(&broker_ref);
                    let ticket = Ticket::accept(hold, broker_ref, self.owner, domain, ends_at, self.params)?;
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
                // That session could not say. The others are no answers of a verify.
                Ok(Response::Unanswered(_) | Response::Unsent(_))
                | Ok(Response::TimedOut | Response::Place { .. } | Response::Released | Response::NotHeld)
                | Ok(Response::Moved(_) | Response::Renewed { .. } | Response::NotRenewed)
                | Ok(Response::Elsewhere | Response::Unknown)
                | Err(_) => shared.pause(PAUSE).await,
            }
        }
        Err(self.still_unknown(None))
    }

    fn still_unknown(&self, why: Option<Arc<At<ConnectionError>>>) -> Cause {
        Cause::Indeterminate { why, uncertain: Box::new(self.clone()) }
    }
}
