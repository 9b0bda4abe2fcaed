//! Recovery of an acquire that got no response: reattach, verify and resolution.

use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::RejectCode;

use super::{Acquire, MIN_SESSION_WAIT, Reattach, Step};
use crate::broker::{NoSession, Phase};
use crate::connection::{SessionHandle, Unanswered};
use crate::operation::error::{Cause, IndeterminateAcquire};
use crate::session::{Outcome, UnansweredReason};
use crate::state::quota::QuotaClass;
use crate::system::clock::{SECOND, nanos};
use crate::types::connection_error::{At, ConnectionError};

/// Delay before retrying a server that is not the leader or does not know the acquire, which may still be in
/// flight.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The minimum time that resolution has for a verify, which must outlast a failover.
pub(super) const MIN_RESOLUTION_TIME: Duration = Duration::from_secs(5);

/// How long after the end of its wait an acquire may still be awaited on a lingering socket. A verify follows, and
/// both together take no longer than a session waits for a response.
const MAX_LATENESS: u64 = 4 * SECOND;

impl Acquire {
    /// Handles a sent request that got no response. If the session was lost, the server may still have the
    /// queue entry or the lock, so this starts to reattach and returns `None`. Otherwise returns the final
    /// error.
    pub(super) fn handle_unanswered(&mut self, unanswered: Unanswered) -> Option<Cause> {
        let before = self.lost.take();
        let sent_at = before.as_ref().map_or(unanswered.sent_at, |lost| lost.unanswered.sent_at);
        let unanswered = Unanswered { sent_at, ..unanswered };
        let is_session_lost = match &unanswered.why {
            UnansweredReason::Lost(why) => {
                !matches!(why.what, ConnectionError::Stopped | ConnectionError::RuntimeShutdown)
            }
            UnansweredReason::Overdue | UnansweredReason::Moved => false,
        };
        if !is_session_lost || !self.handle.as_deref().is_some_and(|handle| self.can_reattach(handle)) {
            return Some(self.indeterminate(unanswered));
        }
        let is_unknown = before.as_ref().is_some_and(|lost| lost.is_unknown);
        // Resolution need not wait: its verify rejects an acquire that arrives later. So does that of a closing session.
        let lingers = |handle: &Arc<SessionHandle>| {
            !self.params.resolve
                && self.broker_ref.0.directory.route().phase == Phase::Open
                && matches!(&unanswered.why, UnansweredReason::Lost(why) if handle.lingers_after(&why.what))
        };
        let lingering = before.map_or_else(|| self.handle.clone().filter(lingers), |lost| lost.lingering);
        self.lost = Some(Reattach {
            unanswered,
            is_unknown,
            is_settled: false,
            lingering,
            _recovery: self.broker_ref.0.recovery.clone(),
        });
        let shared = &self.broker_ref.0;
        self.permit = Some(shared.quotas.admit_unbounded(QuotaClass::Acquire));
        self.until = self.until.max(shared.now().saturating_add(MIN_SESSION_WAIT));
        self.wait(Duration::ZERO);
        None
    }

    /// Handles a server that does not have the queue entry. Returns the final error, or `None` to continue.
    pub(super) fn retry_attach(&mut self, is_unknown: bool) -> Option<Cause> {
        let Some(lost) = self.lost.take() else { return Some(self.runtime_shutdown()) };
        let (now, wait_ends) = (self.broker_ref.0.now(), self.wait_ends_at());
        let lingering = lost.lingering.as_ref().filter(|_| is_unknown);
        let is_in_transit = lingering.zip(self.handle.as_ref()).is_some_and(|(old, new)| {
            // Another leader cannot receive it.
            !old.late.is_closed() && old.server_info == new.server_info && now < wait_ends + MAX_LATENESS
        });
        if let Some(outcome) = lingering.and_then(|old| old.late.take(self.owner)) {
            return Some(self.late_rejection(&outcome));
        }
        if is_unknown && lost.is_unknown && !is_in_transit {
            let cause = self.indeterminate(lost.unanswered);
            if self.params.resolve || !self.wait_elapsed() {
                return Some(cause);
            }
            // The wait may have timed out while there was no leader.
            return self.verify(cause, Duration::from_nanos(MIN_SESSION_WAIT)).err();
        }
        self.lost = Some(Reattach { is_unknown, ..lost });
        self.permit = Some(self.broker_ref.0.quotas.admit_unbounded(QuotaClass::Acquire));
        // A wait that is about to expire still needs the response of the next leader.
        let since = if is_in_transit { now } else { now.min(wait_ends) };
        self.until = self.until.max(since.saturating_add(MIN_SESSION_WAIT));
        self.wait(RETRY_DELAY);
        None
    }

    /// Returns the error for a rejection that arrived on the lingering socket.
    fn late_rejection(&self, outcome: &Outcome) -> Cause {
        if let Outcome::Rejected(code) = outcome {
            (*code).into()
        } else if matches!(outcome, Outcome::Busy) && !self.wait_elapsed() {
            Cause::Busy
        } else if self.is_cut_short() {
            Cause::WaitNotExtended
        } else if let Outcome::TimedOut(holder) = outcome {
            self.timeout(holder.clone())
        } else {
            Cause::timeout()
        }
    }

    /// Starts to verify an indeterminate outcome. Returns any other cause.
    fn verify(&mut self, cause: Cause, timeout: Duration) -> Result<(), Cause> {
        let Cause::Indeterminate { unresolved, .. } = &cause else { return Err(cause) };
        let unresolved = unresolved.clone();
        // The verify takes its own permit.
        self.permit = None;
        let recovery = self.broker_ref.0.recovery.clone();
        let verdict = async move {
            let _recovery = recovery;
            unresolved.query(timeout, true).await
        };
        self.step = Step::Verify(Box::pin(verdict), Some(cause));
        Ok(())
    }

    /// Takes the next step of [resolution](Self::resolve), or returns the final error.
    pub(super) fn recover(&mut self, cause: Cause) -> Result<(), Cause> {
        let shared = &self.broker_ref.0;
        let is_try_lock = self.params.wait_secs == 0;
        let wait =
            if is_try_lock { nanos(MIN_RESOLUTION_TIME) } else { u64::from(self.params.wait_secs) * SECOND };
        let until = self.started_at.saturating_add(wait);
        // A server has confirmed that this owner will never be granted the lock.
        if matches!(cause, Cause::PositionLost) && shared.now() < until {
            self.owner = shared.next_owner();
            tracing::debug!(new_owner = self.owner, "acquire was not granted; starting a new one");
            (self.until, self.lost, self.handle, self.step) = (until, None, None, Step::Choose);
            Ok(())
        } else if matches!(self.step, Step::Verify(..)) {
            Err(cause)
        } else {
            self.verify(cause, shared.left(until).max(MIN_RESOLUTION_TIME))
        }
    }

    /// Returns the error for a rejection. A rejected attach leaves the original request unresolved.
    pub(super) fn rejected(&mut self, code: RejectCode) -> Cause {
        let Some(Reattach { mut unanswered, .. }) = self.lost.take() else { return code.into() };
        if let (RejectCode::FORBIDDEN, Some(handle)) = (code, &self.handle) {
            let why = At { address: Arc::clone(&handle.address), what: ConnectionError::Forbidden };
            unanswered.why = UnansweredReason::Lost(Arc::new(why));
        }
        self.indeterminate(unanswered)
    }

    /// Returns the error for when no session is available.
    pub(super) fn no_session_error(&mut self, no_session: NoSession) -> Cause {
        match (self.lost.take(), no_session) {
            (Some(lost), no_session) => {
                // TCP may still deliver the acquire, and the caller cannot verify it on a closed client.
                if matches!(no_session, NoSession::Closed) && lost.lingering.is_some() {
                    self.broker_ref.0.quotas.resolve_orphan(&self.key, self.owner);
                }
                self.indeterminate(lost.unanswered)
            }
            (None, no_session) => no_session.into(),
        }
    }

    fn indeterminate(&self, unanswered: Unanswered) -> Cause {
        self.indeterminate_of(&self.key, self.owner, self.handle.as_ref(), unanswered)
    }

    /// Returns the error for a request of this call that got no response on the session `handle`.
    pub(super) fn indeterminate_of(
        &self,
        key: &Arc<str>,
        owner: u64,
        handle: Option<&Arc<SessionHandle>>,
        Unanswered { sent_at, why, claim, .. }: Unanswered,
    ) -> Cause {
        let pending_on = match handle {
            Some(handle) if matches!(why, UnansweredReason::Overdue) => Some(Arc::clone(handle)),
            Some(_) | None => None,
        };
        let error = match (why, handle) {
            (UnansweredReason::Lost(error), _) => Some(error),
            (UnansweredReason::Overdue | UnansweredReason::Moved, Some(handle)) => {
                Some(Arc::new(At { address: Arc::clone(&handle.address), what: ConnectionError::Overdue }))
            }
            (UnansweredReason::Overdue | UnansweredReason::Moved, None) => None,
        };
        let broker_ref = Arc::downgrade(&self.broker_ref);
        let (key, params, is_disowned) = (Arc::clone(key), self.params, false);
        let unresolved =
            IndeterminateAcquire { broker_ref, key, owner, params, sent_at, claim, pending_on, is_disowned };
        Cause::Indeterminate { why: error, unresolved: Box::new(unresolved) }
    }

    /// Returns the error for when runtime shutdown dropped the tasks. Whether anything was sent is unknown.
    pub(super) fn runtime_shutdown(&self) -> Cause {
        let address: Arc<str> =
            self.handle.as_ref().map_or_else(|| "".into(), |handle| Arc::clone(&handle.address));
        let why = UnansweredReason::Lost(Arc::new(At { address, what: ConnectionError::RuntimeShutdown }));
        self.indeterminate(Unanswered { sent_at: self.started_at, why, claim: Arc::default(), permit: None })
    }
}
