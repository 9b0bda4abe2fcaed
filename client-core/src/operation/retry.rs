//! Retries a release, renewal, adoption or declaration on any session until an absolute deadline.
//!
//! These requests are safe to send twice because they carry the token. If a response is slow, the request is
//! also sent on another session with the leader, because its own connection may have stalled.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ticketing_protocol::Extensions;
use tokio::sync::oneshot;

use crate::broker::{NoSession, Phase, Probing, Route, Shared};
use crate::connection::{Caller, Command, Response, SessionHandle, Unanswered};
use crate::operation::error::Cause;
use crate::session::{Kind, Request, UnansweredReason};
use crate::state::quota::{Permit, QuotaClass};
use crate::types::connection_error::{At, ConnectionError};

/// Delay before retrying after a node reports that it is not the leader.
const MOVED_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A future that resolves to the first response. If it fails with `Closed` or `Refused`, nothing was sent.
pub(crate) struct Retry {
    pub(crate) shared: Arc<Shared>,
    pub(crate) key: Arc<str>,
    kind: Kind,
    /// The value of a declaration.
    pub(crate) value: Option<Arc<str>>,
    until: u64,
    permit: Option<Permit>,
    /// A close must not wait for any attempt of a cleanup.
    is_cleanup: bool,
    step: Step,
    /// Why the last sent attempt got no response.
    lost: Option<UnansweredReason>,
    /// Earlier attempts whose responses are slow, at most one per session.
    stalled: Vec<Attempt>,
    probing: Option<Probing>,
    /// Whether one of several concurrent attempts found the lock not held.
    saw_not_held: bool,
}

struct Attempt {
    session: Arc<SessionHandle>,
    response: oneshot::Receiver<Response>,
}

enum Step {
    Choose,
    Wait(Pin<Box<dyn Future<Output = Result<Arc<SessionHandle>, NoSession>> + Send>>),
    Sent(Attempt),
    /// No further attempt is made.
    Settle,
}

impl Retry {
    /// `kind` must name a grant by its token.
    pub(crate) fn new(shared: &Arc<Shared>, key: Arc<str>, kind: Kind, permit: Permit, until: u64) -> Self {
        let shared = Arc::clone(shared);
        Self {
            shared,
            key,
            kind,
            value: None,
            until,
            is_cleanup: permit.class() == QuotaClass::Cleanup,
            permit: Some(permit),
            step: Step::Choose,
            lost: None,
            stalled: Vec::new(),
            probing: None,
            saw_not_held: false,
        }
    }

    /// Whether an earlier attempt was sent and its response lost.
    pub(crate) const fn has_lost_a_response(&self) -> bool {
        self.lost.is_some()
    }

    /// Drops state tied to the caller's task, which may be exiting.
    pub(crate) fn move_to_another_task(&mut self) {
        if matches!(self.step, Step::Wait(_)) {
            // The future may hold a timer from the caller's runtime.
            self.step = Step::Choose;
        }
    }

    /// Returns the last client phase in which the request may be sent, and the extensions that it requires.
    const fn requirements(&self) -> (Phase, Extensions) {
        if let Kind::DeferRelease { .. } = self.kind {
            (Phase::Draining, Extensions::DEFERRALS)
        } else if let Kind::Adopt { .. } = self.kind {
            (Phase::Draining, Extensions::ADOPTIONS)
        } else if self.is_release() {
            (Phase::Draining, Extensions::NONE)
        } else if self.value.is_some() {
            (Phase::Open, Extensions::ELECTIONS)
        } else {
            (Phase::Draining, Extensions::RENEWALS)
        }
    }

    const fn class(&self) -> QuotaClass {
        if self.is_cleanup {
            QuotaClass::Cleanup
        } else if self.is_release() {
            QuotaClass::Release
        } else if let Kind::Adopt { .. } = self.kind {
            QuotaClass::AdoptedKey
        } else {
            QuotaClass::Renewal
        }
    }

    const fn is_release(&self) -> bool {
        matches!(self.kind, Kind::Release { .. } | Kind::DeferRelease { .. })
    }

    /// Sends the request, or waits for a session.
    fn submit(&mut self, handle: Option<Arc<SessionHandle>>) -> Result<(), Cause> {
        if let Some(handle) = handle {
            Cause::require(&handle, self.requirements().1)?;
            // A stalled attempt keeps its permit.
            let permit =
                self.permit.take().unwrap_or_else(|| self.shared.quotas.admit_unbounded(self.class()));
            let (caller, response) = Caller::new(permit);
            let (key, value) = (Arc::clone(&self.key), self.value.clone());
            let request = Request { key, kind: self.kind, until: self.until, value };
            match handle.send(Command::Submit(request, caller)) {
                Ok(()) => {
                    self.step = Step::Sent(Attempt { session: handle, response });
                    return Ok(());
                }
                Err(Command::Submit(_, caller)) => self.permit = caller.into_permit(),
                Err(_) => {}
            }
        }
        self.wait(Duration::ZERO);
        Ok(())
    }

    fn wait(&mut self, pause: Duration) {
        let (shared, until, last_phase) = (Arc::clone(&self.shared), self.until, self.requirements().0);
        let stalled: Vec<_> = self.stalled.iter().map(|attempt| Arc::clone(&attempt.session)).collect();
        self.step = Step::Wait(Box::pin(async move {
            shared.pause(pause).await;
            let is_unused =
                |handle: &Arc<SessionHandle>| !stalled.iter().any(|used| Arc::ptr_eq(used, handle));
            let choose = |route: &Route| {
                let handle = route.pick_where(shared.next_batch(route), is_unused);
                handle.filter(|_| stalled.is_empty() || route.leads).cloned()
            };
            shared.session(until, last_phase, choose).await
        }));
    }

    /// Handles an attempt that was sent and got no response.
    fn unanswered(&mut self, why: UnansweredReason) -> Result<(), Cause> {
        let pause = match &why {
            UnansweredReason::Overdue => None,
            UnansweredReason::Moved => Some(MOVED_RETRY_DELAY),
            UnansweredReason::Lost(_) => Some(Duration::ZERO),
        };
        self.lost = Some(why);
        let Some(pause) = pause.filter(|_| self.shared.now() < self.until) else {
            return Err(self.late(None));
        };
        if pause.is_zero() {
            self.step = Step::Choose;
        } else {
            self.wait(pause);
        }
        Ok(())
    }

    fn no_session(&mut self, no_session: NoSession) -> Cause {
        match no_session {
            NoSession::Closed if self.lost.is_none() => Cause::Closed,
            NoSession::Refused(error) if self.lost.is_none() => Cause::Refused(error),
            NoSession::Closed => self.late(None),
            NoSession::Refused(error) => self.late(Some(error)),
            NoSession::Timeout(error) => self.late(error),
        }
    }

    fn late(&self, error: Option<Arc<At<ConnectionError>>>) -> Cause {
        let why = match &self.lost {
            Some(UnansweredReason::Lost(error)) => Some(Arc::clone(error)),
            Some(UnansweredReason::Overdue | UnansweredReason::Moved) | None => error,
        };
        self.unconfirmed(why, self.lost.is_some())
    }

    /// `sent` says whether a server may have processed the request.
    pub(crate) fn unconfirmed(&self, why: Option<Arc<At<ConnectionError>>>, sent: bool) -> Cause {
        if self.is_release() {
            let is_deferred = matches!(self.kind, Kind::DeferRelease { .. });
            Cause::ReleaseUnconfirmed { is_deferred, why, sent }
        } else if let Kind::Adopt { .. } = self.kind {
            Cause::AdoptionUnconfirmed(why)
        } else if self.value.is_some() {
            Cause::DeclarationUnconfirmed(why)
        } else {
            Cause::RenewalUnconfirmed(why)
        }
    }

    /// Polls the stalled attempts, and returns the response of one that has succeeded.
    fn poll_stalled(&mut self, cx: &mut Context<'_>) -> Option<Response> {
        for mut attempt in std::mem::take(&mut self.stalled) {
            match Pin::new(&mut attempt.response).poll(cx) {
                Poll::Pending => {
                    self.stalled.push(attempt);
                    continue;
                }
                Poll::Ready(Ok(Response::NotHeld)) => self.saw_not_held = true,
                Poll::Ready(Ok(Response::Unanswered(Unanswered { why, permit, .. }))) => {
                    self.permit = self.permit.take().or(permit);
                    self.lost = Some(why);
                }
                Poll::Ready(Err(_)) => self.lost = Some(UnansweredReason::Moved),
                Poll::Ready(Ok(response)) => return Some(response),
            }
            // Shutdown waits only for requests that hold a permit.
            if self.permit.is_none() {
                self.permit = Some(self.shared.quotas.admit_unbounded(self.class()));
            }
            if matches!(self.step, Step::Wait(_)) {
                self.step = if self.saw_not_held { Step::Settle } else { Step::Choose };
            }
        }
        None
    }

    /// Makes attempts until one has a response or no more can be made.
    fn poll_attempts(&mut self, cx: &mut Context<'_>) -> Poll<Result<Response, Cause>> {
        loop {
            match &mut self.step {
                Step::Choose if self.lost.is_some() && self.shared.now() >= self.until => {
                    return Poll::Ready(Err(self.late(None)));
                }
                Step::Choose if self.stalled.is_empty() => self.submit(self.shared.pick())?,
                Step::Choose => self.wait(Duration::ZERO),
                Step::Wait(handle) => match ready!(handle.as_mut().poll(cx)) {
                    Ok(handle) => self.submit(Some(handle))?,
                    Err(no_session) => return Poll::Ready(Err(self.no_session(no_session))),
                },
                Step::Sent(Attempt { session, response }) => match ready!(Pin::new(response).poll(cx)) {
                    Ok(Response::Stalled(response)) => {
                        self.stalled.push(Attempt { session: Arc::clone(session), response });
                        self.probing = Some(Probing::start(&self.shared));
                        self.step = Step::Choose;
                        // The new receiver has not been polled yet.
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                    Ok(Response::Unsent(permit)) => {
                        self.permit = Some(permit);
                        self.step = Step::Choose;
                        if self.shared.now() >= self.until {
                            let error = self.shared.directory.route().error.clone();
                            return Poll::Ready(Err(self.late(error)));
                        }
                    }
                    Ok(Response::Unanswered(Unanswered { why, permit, .. })) => {
                        self.permit = self.permit.take().or(permit);
                        self.unanswered(why)?;
                    }
                    Ok(response) => return Poll::Ready(Ok(response)),
                    // The runtime dropped the session task before it responded.
                    Err(_) => return Poll::Ready(Err(self.unconfirmed(None, true))),
                },
                Step::Settle => return Poll::Ready(Err(self.late(None))),
            }
        }
    }
}

impl Future for Retry {
    type Output = Result<Response, Cause>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if !self.stalled.is_empty()
            && let Some(response) = self.poll_stalled(cx)
        {
            return Poll::Ready(Ok(response));
        }
        let outcome = match ready!(self.poll_attempts(cx)) {
            // A stalled release may be the reason why the lock is not held, so wait for its response.
            Ok(Response::NotHeld) if self.is_release() => {
                self.saw_not_held = true;
                Ok(Response::NotHeld)
            }
            Ok(response) => return Poll::Ready(Ok(response)),
            Err(_) if self.saw_not_held => Ok(Response::NotHeld),
            Err(error) => Err(error),
        };
        self.step = Step::Settle;
        if self.stalled.is_empty() { Poll::Ready(outcome) } else { Poll::Pending }
    }
}
