//! A request that names a token, tried on any session until an absolute deadline.
//!
//! It may be sent twice: the token makes the second one harmless.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ticketing_protocol::Extensions;
use tokio::sync::oneshot;

use crate::broker::{NoSession, Phase, Shared};
use crate::connection::{Caller, Command, Response, SessionHandle, Unanswered};
use crate::connection_error::{At, ConnectionError};
use crate::held_locks::Lock;
use crate::quota::{Permit, QuotaClass};
use crate::session::{Kind, Request, UnansweredReason};

/// Before a node that said that it does not lead may be asked again.
const MOVED_PAUSE: Duration = Duration::from_millis(100);

/// A future of the first answer.
pub(crate) struct Retry {
    shared: Arc<Shared>,
    key: Arc<str>,
    kind: Kind,
    until: u64,
    permit: Option<Permit>,
    step: Step,
    /// Why the last try that was sent has no answer.
    lost: Option<UnansweredReason>,
}

enum Step {
    Choose,
    Wait(Pin<Box<dyn Future<Output = Result<Arc<SessionHandle>, NoSession>> + Send>>),
    Sent(oneshot::Receiver<Response>),
}

/// Why no server has answered.
pub(crate) enum NoResponse {
    /// The broker is closed. Nothing was sent.
    Closed,
    /// No server accepts this client. Nothing was sent.
    Refused(Arc<At<ConnectionError>>),
    /// The server does not know such a request. Nothing was sent there.
    Unsupported,
    /// None did in time.
    Late {
        why: Option<Arc<At<ConnectionError>>>,
        /// Whether one may have acted on it.
        sent: bool,
    },
}

impl Retry {
    /// Renews the lease of a lock.
    pub(crate) fn renewal(
        shared: &Arc<Shared>,
        lock: Lock,
        lease_secs: u8,
        permit: Permit,
        until: u64,
    ) -> Self {
        let Lock { key, token } = lock;
        Self::new(shared, key, Kind::Renew { token, lease_secs }, permit, until)
    }

    /// Gives a lock back.
    pub(crate) fn release(shared: &Arc<Shared>, lock: Lock, permit: Permit, until: u64) -> Self {
        let Lock { key, token } = lock;
        Self::new(shared, key, Kind::Release { token }, permit, until)
    }

    fn new(shared: &Arc<Shared>, key: Arc<str>, kind: Kind, permit: Permit, until: u64) -> Self {
        let shared = Arc::clone(shared);
        Self { shared, key, kind, until, permit: Some(permit), step: Step::Choose, lost: None }
    }

    /// Whether an earlier try was sent, and its answer lost.
    pub(crate) const fn has_lost_a_response(&self) -> bool {
        self.lost.is_some()
    }

    /// Lets go of what belongs to the caller's task, which may be ending.
    pub(crate) fn move_to_another_task(&mut self) {
        if matches!(self.step, Step::Wait(_)) {
            // It may hold a timer of the caller's runtime.
            self.step = Step::Choose;
        }
    }

    /// The last phase of the broker in which it is sent, and what the server must speak for it.
    const fn terms(&self) -> (Phase, Extensions) {
        if self.is_renewal() {
            (Phase::Open, Extensions::RENEWALS)
        } else {
            (Phase::Draining, Extensions::NONE)
        }
    }

    const fn class(&self) -> QuotaClass {
        if self.is_renewal() { QuotaClass::Renewal } else { QuotaClass::Release }
    }

    const fn is_renewal(&self) -> bool {
        matches!(self.kind, Kind::Renew { .. })
    }

    /// Sends the request, or waits for a session.
    fn submit(&mut self, handle: Option<Arc<SessionHandle>>) -> Result<(), NoResponse> {
        if let Some(handle) = handle {
            if !handle.server_info.extensions.has(self.terms().1) {
                return Err(NoResponse::Unsupported);
            }
            // It is here: every way back to this place brings it.
            let permit = self.permit.take().unwrap_or_else(|| self.shared.quotas.admit_beyond(self.class()));
            let (caller, answer) = Caller::new(permit);
            let request = Request { key: Arc::clone(&self.key), kind: self.kind, until: self.until };
            match handle.send(Command::Submit(request, caller)) {
                Ok(()) => {
                    self.step = Step::Sent(answer);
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
        let (shared, until, last_phase) = (Arc::clone(&self.shared), self.until, self.terms().0);
        self.step = Step::Wait(Box::pin(async move {
            shared.pause(pause).await;
            let chooser = Arc::clone(&shared);
            shared.session(until, last_phase, |route| route.pick(chooser.next_turn(route)).cloned()).await
        }));
    }

    /// A try was sent and has no answer.
    fn unanswered(&mut self, why: UnansweredReason) -> Result<(), NoResponse> {
        let pause = match &why {
            UnansweredReason::Overdue => None,
            UnansweredReason::Moved => Some(MOVED_PAUSE),
            UnansweredReason::Lost(_) => Some(Duration::ZERO),
        };
        self.lost = Some(why);
        let Some(pause) = pause.filter(|_| self.shared.now() < self.until) else {
            return Err(self.late(None));
        };
        // A try that was lost gave its place back. This one is pending too, or the end of the broker
        // would not wait for it.
        if self.permit.is_none() {
            self.permit = Some(self.shared.quotas.admit_beyond(self.class()));
        }
        if pause.is_zero() {
            self.step = Step::Choose;
        } else {
            self.wait(pause);
        }
        Ok(())
    }

    fn no_session(&mut self, no_session: NoSession) -> NoResponse {
        match no_session {
            NoSession::Closed if self.lost.is_none() => NoResponse::Closed,
            NoSession::Refused(error) if self.lost.is_none() => NoResponse::Refused(error),
            NoSession::Closed => self.late(None),
            NoSession::Refused(error) => self.late(Some(error)),
            NoSession::Late(error) => self.late(error),
        }
    }

    fn late(&mut self, error: Option<Arc<At<ConnectionError>>>) -> NoResponse {
        let sent = self.lost.is_some();
        let why = match self.lost.take() {
            Some(UnansweredReason::Lost(error)) => Some(error),
            Some(UnansweredReason::Overdue | UnansweredReason::Moved) | None => error,
        };
        NoResponse::Late { why, sent }
    }
}

impl Future for Retry {
    type Output = Result<Response, NoResponse>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            match &mut self.step {
                Step::Choose => {
                    let handle = self.shared.pick();
                    self.submit(handle)?;
                }
                Step::Wait(handle) => match ready!(handle.as_mut().poll(cx)) {
                    Ok(handle) => self.submit(Some(handle))?,
                    Err(no_session) => return Poll::Ready(Err(self.no_session(no_session))),
                },
                Step::Sent(answer) => match ready!(Pin::new(answer).poll(cx)) {
                    Ok(Response::Unsent(permit)) => {
                        self.permit = Some(permit);
                        self.step = Step::Choose;
                        if self.shared.now() >= self.until {
                            let error = self.shared.directory.route().error.clone();
                            return Poll::Ready(Err(self.late(error)));
                        }
                    }
                    Ok(Response::Moved(permit)) => {
                        self.permit = Some(permit);
                        self.unanswered(UnansweredReason::Moved)?;
                    }
                    Ok(Response::Unanswered(Unanswered { why, .. })) => self.unanswered(why)?,
                    Ok(answer) => return Poll::Ready(Ok(answer)),
                    // The runtime took the task away unheard.
                    Err(_) => return Poll::Ready(Err(NoResponse::Late { why: None, sent: true })),
                },
            }
        }
    }
}
