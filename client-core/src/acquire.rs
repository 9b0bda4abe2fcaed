//! One acquire, from the caller's side.
//!
//! It runs in the caller's own task: choose a session, push the request to its
//! queue, await the answer. A hand-written future, so that it costs one
//! allocation for its answer and none for itself, and so that dropping it at
//! any point leaves nothing behind.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ticketing_protocol::Extensions;
use tokio::sync::oneshot;
use tracing::Span;

use crate::broker::{BrokerRef, NoSession, Phase, Route};
use crate::clock::SECOND;
use crate::connection::{Caller, Command, Response, SessionHandle, Unanswered};
use crate::connection_error::{At, ConnectionError};
use crate::error::{Cause, IndeterminateAcquire, TicketError};
use crate::input::{AcquireParams, Invalid, check_key};
use crate::options::AcquireOptions;
use crate::placement::{Placement, SentTo};
use crate::quota::{Permit, QuotaClass};
use crate::session::{Kind, Request, UnansweredReason};
use crate::ticket::Ticket;
use crate::verify::Verdict;

/// How long an immediate try waits for a session, and how long there is at least to find another one
/// when a session is lost.
const IMMEDIATE_PATIENCE: u64 = SECOND;

/// Before a server is asked again that does not know of the acquire (it may be on its way still), or
/// does not lead.
const PAUSE: Duration = Duration::from_millis(100);

/// An acquire under way: a future of a [`Ticket`].
///
/// It begins when it is first polled, and its wait counts from there. Dropping
/// it is safe at any moment: what was not sent never is; what was sent leaves
/// the server's queue (with protocol extension 1), and if the grant comes
/// anyway, the lock is given back at once, however many are dropped together. Requests beside it are not disturbed.
/// Polled again after its end, it says so with an `InvalidInput`.
///
/// ```
/// # let server = ticketing_test_support::Server::start(&[]);
/// # let address = server.addr().to_string();
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// use std::time::Duration;
/// use ticketing::TicketBroker;
///
/// let broker = TicketBroker::connect([address])?;
/// let (wait, lease) = (Duration::from_secs(60), Duration::from_secs(60));
/// let held = broker.acquire("seat:12", wait, lease).await?;
///
/// let mut acquire = broker.acquire("seat:12", wait, lease);
/// let placement = acquire.placement();
/// let patience = Duration::from_millis(500);
/// assert!(tokio::time::timeout(patience, &mut acquire).await.is_err());
/// assert_eq!(placement.place().await?.place, 1, "the head of the queue");
///
/// held.release().await?;
/// acquire.await?.release().await?;
/// # Ok::<(), ticketing::TicketError>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use = "futures do nothing unless awaited"]
pub struct Acquire {
    broker_ref: Arc<BrokerRef>,
    key: Arc<str>,
    owner: u64,
    params: AcquireParams,
    began_at: u64,
    /// While nothing was sent, or no session was found to go on, it ends here.
    until: u64,
    /// The session on which it was sent is over, and the server may have kept its place.
    lost: Option<Lost>,
    permit: Option<Permit>,
    handle: Option<Arc<SessionHandle>>,
    step: Step,
    /// Who asks for the place in the queue, if anybody does.
    sent_to: OnceLock<Arc<SentTo>>,
    span: Span,
}

enum Step {
    /// Refused before it began.
    Refused(Option<TicketError>),
    Begin,
    Choose,
    Wait(Pin<Box<dyn Future<Output = Result<Arc<SessionHandle>, NoSession>> + Send>>),
    Sent(oneshot::Receiver<Response>),
    /// Its wait has run out, and nobody knows of it: asks for good. The cause is the outcome if nobody can say.
    Verify(Pin<Box<dyn Future<Output = Result<Verdict, Cause>> + Send>>, Option<Cause>),
    Over,
}

/// An acquire that goes on without the session on which it was sent.
struct Lost {
    unanswered: Unanswered,
    /// Whether a server has said that it does not know of it.
    is_unknown: bool,
    /// The server to which it was sent has said that it decides no more about it: whoever leads then
    /// and does not know of it never will.
    is_settled: bool,
}

impl Acquire {
    pub(crate) fn new(broker_ref: Arc<BrokerRef>, key: &str, options: &AcquireOptions) -> Self {
        let checked = check_key(key).and_then(|()| AcquireParams::check(options));
        let (key, params, step) = match checked {
            Ok(params) => (key, params, Step::Begin),
            // An illegal key may be of any size, and nobody will ask for it.
            Err(invalid) => ("", AcquireParams::NONE, Step::Refused(Some(invalid.into()))),
        };
        let owner = broker_ref.0.next_owner();
        Self {
            broker_ref,
            key: key.into(),
            owner,
            params,
            began_at: 0,
            until: 0,
            lost: None,
            permit: None,
            handle: None,
            step,
            sent_to: OnceLock::new(),
            span: Span::none(),
        }
    }

    /// Its number, which no other acquire has. Tickets, errors and events name it too.
    #[must_use]
    pub fn owner(&self) -> u64 {
        self.owner
    }

    /// A handle that tells the place in the queue while this acquire waits,
    /// from any task.
    #[must_use]
    pub fn placement(&self) -> Placement {
        let sent_to = Arc::clone(self.sent_to.get_or_init(Arc::default));
        if let Some(handle) = &self.handle {
            sent_to.take(handle);
        }
        Placement::new(Arc::clone(&self.broker_ref.0), Arc::clone(&self.key), self.owner, sent_to)
    }

    fn begin(&mut self) -> Result<(), Cause> {
        self.span = tracing::debug_span!("acquire", key = &*self.key, owner = self.owner);
        let shared = &self.broker_ref.0;
        let patience = match self.params.wait_secs {
            0 => IMMEDIATE_PATIENCE,
            secs => u64::from(secs) * SECOND,
        };
        self.began_at = shared.now();
        self.until = self.began_at.saturating_add(patience);
        self.permit = shared.quotas.admit(QuotaClass::Acquire);
        if self.permit.is_none() {
            return Err(Cause::ClientCapacity(shared.quotas.max_pending()));
        }
        self.step = Step::Choose;
        Ok(())
    }

    /// Sends the request, or waits for a session.
    fn choose(&mut self) -> Result<(), Cause> {
        if self.lost.is_some() {
            self.wait(Duration::ZERO);
            return Ok(());
        }
        let shared = &self.broker_ref.0;
        let handle = {
            let route = shared.directory.route();
            if route.phase > Phase::Open {
                return Err(Cause::Closed);
            }
            route.pick(shared.next_turn(&route)).cloned()
        };
        match handle {
            Some(handle) => self.submit(handle),
            None => self.wait(Duration::ZERO),
        }
        Ok(())
    }

    fn submit(&mut self, handle: Arc<SessionHandle>) {
        // It is here: every way back to this place brings it.
        let permit =
            self.permit.take().unwrap_or_else(|| self.broker_ref.0.quotas.admit_beyond(QuotaClass::Acquire));
        let (caller, answer) = Caller::new(permit);
        let AcquireParams { wait_secs, lease_secs, .. } = self.params;
        let kind = match self.lost {
            None => Kind::Acquire { owner: self.owner, wait_secs, lease_secs },
            Some(_) => Kind::Attach { owner: self.owner, lease_secs },
        };
        let request = Request { key: Arc::clone(&self.key), kind, until: self.until };
        match handle.send(Command::Submit(request, caller)) {
            Ok(()) => {
                if let Some(sent_to) = self.sent_to.get() {
                    sent_to.take(&handle);
                }
                self.handle = Some(handle);
                self.step = Step::Sent(answer);
            }
            Err(Command::Submit(_, caller)) => {
                // That session has just ended.
                self.permit = caller.into_permit();
                self.wait(Duration::ZERO);
            }
            Err(_) => {}
        }
    }

    fn wait(&mut self, pause: Duration) {
        let (shared, until) = (Arc::clone(&self.broker_ref.0), self.until);
        // Only the server that leads knows the places.
        let any = self.lost.is_none();
        self.step = Step::Wait(Box::pin(async move {
            shared.pause(pause).await;
            let turns = Arc::clone(&shared);
            let choose = move |route: &Route| {
                let handle = route.pick(turns.next_turn(route));
                handle.filter(|_| any || route.leads).cloned()
            };
            shared.session(until, Phase::Open, choose).await
        }));
    }

    fn settle(&mut self, answer: Response) -> Option<Result<Ticket, Cause>> {
        let closing = || self.broker_ref.0.directory.route().phase > Phase::Open;
        Some(match answer {
            // The hold is dropped with the answer, and so given back.
            Response::Granted { .. } if closing() => Err(Cause::Closed),
            Response::Granted { hold, ends_at } => {
                let domain = self.handle.as_ref().and_then(|handle| handle.server_info.domain);
                Ticket::accept(hold, Arc::clone(&self.broker_ref), self.owner, domain, ends_at, self.params)
            }
            Response::TimedOut => Err(Cause::Timeout),
            // The broker may have taken the waiter out itself.
            Response::Busy if closing() => Err(Cause::Closed),
            Response::Busy => Err(Cause::Busy),
            Response::Unsent(permit) => {
                self.permit = Some(permit);
                self.handle = None;
                if self.broker_ref.0.now() < self.until {
                    self.step = Step::Choose;
                    return None;
                }
                let why = self.broker_ref.0.directory.route().error.clone();
                Err(self.nobody(NoSession::Late(why)))
            }
            Response::Unanswered(unanswered) => Err(self.lose(unanswered)?),
            Response::Elsewhere => {
                self.lost.get_or_insert_with(|| Lost {
                    unanswered: Unanswered {
                        sent_at: self.began_at,
                        why: UnansweredReason::Moved,
                        claim: Arc::default(),
                    },
                    is_unknown: false,
                    is_settled: true,
                });
                Err(self.ask_again(false)?)
            }
            Response::Unknown if self.lost.as_ref().is_some_and(|lost| lost.is_settled) => {
                Err(if self.has_waited() { Cause::Timeout } else { Cause::Busy })
            }
            Response::Unknown => Err(self.ask_again(true)?),
            // No answers of an acquire.
            Response::Moved(_)
            | Response::Renewed { .. }
            | Response::NotRenewed
            | Response::Released
            | Response::NotHeld
            | Response::Place { .. } => Err(self.unheard()),
        })
    }

    /// It was sent and has no answer. Gives back the end, if it is one: where the session is over, the
    /// server may have kept the place, or the lock.
    fn lose(&mut self, unanswered: Unanswered) -> Option<Cause> {
        let before = self.lost.take();
        let sent_at = before.as_ref().map_or(unanswered.sent_at, |lost| lost.unanswered.sent_at);
        let unanswered = Unanswered { sent_at, ..unanswered };
        let is_over = match &unanswered.why {
            UnansweredReason::Lost(why) => {
                !matches!(why.what, ConnectionError::Stopped | ConnectionError::RuntimeGone)
            }
            UnansweredReason::Overdue | UnansweredReason::Moved => false,
        };
        if !is_over || !self.handle.as_deref().is_some_and(keeps_places) {
            return Some(self.indeterminate(unanswered));
        }
        let is_unknown = before.is_some_and(|lost| lost.is_unknown);
        self.lost = Some(Lost { unanswered, is_unknown, is_settled: false });
        let shared = &self.broker_ref.0;
        self.permit = Some(shared.quotas.admit_beyond(QuotaClass::Acquire));
        self.until = self.until.max(shared.now().saturating_add(IMMEDIATE_PATIENCE));
        self.wait(Duration::ZERO);
        None
    }

    /// The server that was asked for the place does not have it. Gives back the end, if it is one.
    fn ask_again(&mut self, is_unknown: bool) -> Option<Cause> {
        let Some(lost) = self.lost.take() else { return Some(self.unheard()) };
        if is_unknown && lost.is_unknown {
            let cause = self.indeterminate(lost.unanswered);
            let Cause::Indeterminate { uncertain, .. } = &cause else { return Some(cause) };
            if !self.has_waited() {
                return Some(cause);
            }
            // It may have run out while nobody led.
            let uncertain = uncertain.clone();
            let verdict =
                Box::pin(async move { uncertain.ask(Duration::from_nanos(IMMEDIATE_PATIENCE)).await });
            self.step = Step::Verify(verdict, Some(cause));
            return None;
        }
        self.lost = Some(Lost { is_unknown, ..lost });
        self.permit = Some(self.broker_ref.0.quotas.admit_beyond(QuotaClass::Acquire));
        self.wait(PAUSE);
        None
    }

    /// Whether it has waited for as long as it was to. A try that does not wait never has: that somebody else
    /// holds the key, only a server can say.
    fn has_waited(&self) -> bool {
        let waited = self.broker_ref.0.now().saturating_sub(self.began_at);
        self.params.wait_secs > 0 && waited >= u64::from(self.params.wait_secs) * SECOND
    }

    /// There is no session to ask.
    fn nobody(&mut self, no_session: NoSession) -> Cause {
        match (self.lost.take(), no_session) {
            (Some(lost), _) => self.indeterminate(lost.unanswered),
            (None, NoSession::Closed) => Cause::Closed,
            (None, NoSession::Refused(error)) => Cause::Refused(error),
            (None, NoSession::Late(error)) => Cause::NotConnected(error),
        }
    }

    fn indeterminate(&self, Unanswered { sent_at, why, claim }: Unanswered) -> Cause {
        let asked = match &self.handle {
            Some(handle) if matches!(why, UnansweredReason::Overdue) => Some(Arc::clone(handle)),
            Some(_) | None => None,
        };
        let error = match (why, &self.handle) {
            (UnansweredReason::Lost(error), _) => Some(error),
            (UnansweredReason::Overdue | UnansweredReason::Moved, Some(handle)) => {
                Some(Arc::new(At { address: Arc::clone(&handle.address), what: ConnectionError::Overdue }))
            }
            (UnansweredReason::Overdue | UnansweredReason::Moved, None) => None,
        };
        let broker_ref = Arc::downgrade(&self.broker_ref);
        let key = Arc::clone(&self.key);
        let (owner, params, is_disowned) = (self.owner, self.params, false);
        let uncertain =
            IndeterminateAcquire { broker_ref, key, owner, params, sent_at, claim, asked, is_disowned };
        Cause::Indeterminate { why: error, uncertain: Box::new(uncertain) }
    }

    /// No word at all: the tasks went away with their runtime. Whether a byte
    /// was sent cannot be known then.
    fn unheard(&self) -> Cause {
        let address: Arc<str> =
            self.handle.as_ref().map_or_else(|| "".into(), |handle| Arc::clone(&handle.address));
        let why = UnansweredReason::Lost(Arc::new(At { address, what: ConnectionError::RuntimeGone }));
        self.indeterminate(Unanswered { sent_at: self.began_at, why, claim: Arc::default() })
    }

    fn turn(&mut self, cx: &mut Context<'_>) -> Poll<Result<Ticket, Cause>> {
        loop {
            match &mut self.step {
                Step::Begin => self.begin()?,
                Step::Choose => self.choose()?,
                Step::Wait(handle) => match ready!(handle.as_mut().poll(cx)) {
                    Ok(handle) if self.lost.is_none() || keeps_places(&handle) => self.submit(handle),
                    // A node of an older version leads now.
                    Ok(_) => return Poll::Ready(Err(self.nobody(NoSession::Late(None)))),
                    Err(no_session) => return Poll::Ready(Err(self.nobody(no_session))),
                },
                Step::Sent(answer) => {
                    let answer = ready!(Pin::new(answer).poll(cx));
                    // Nothing is left to be taken back, whatever it says.
                    self.step = Step::Over;
                    let outcome = match answer {
                        Ok(answer) => self.settle(answer),
                        Err(_) => Some(Err(self.unheard())),
                    };
                    if let Some(outcome) = outcome {
                        return Poll::Ready(outcome);
                    }
                }
                Step::Verify(verdict, otherwise) => {
                    let verdict = ready!(verdict.as_mut().poll(cx));
                    return Poll::Ready(match (verdict, otherwise.take()) {
                        (Ok(Verdict::Held(ticket)), _) => Ok(ticket),
                        (Ok(Verdict::NotAcquired), _) => Err(Cause::Timeout),
                        (Err(cause), None) | (Err(_), Some(cause)) => Err(cause),
                    });
                }
                Step::Refused(_) | Step::Over => {
                    return Poll::Ready(Err(Cause::Invalid(Invalid::AlreadyCompleted)));
                }
            }
        }
    }
}

fn keeps_places(handle: &SessionHandle) -> bool {
    handle.server_info.extensions.has(Extensions::PLACES)
}

impl Future for Acquire {
    type Output = Result<Ticket, TicketError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        if let Step::Refused(error) = &mut this.step {
            // It has no key to name.
            return Poll::Ready(Err(error.take().unwrap_or_else(|| Invalid::AlreadyCompleted.into())));
        }
        let span = this.span.clone();
        let _inside = span.enter();
        let outcome = ready!(this.turn(cx));
        this.step = Step::Over;
        this.permit = None;
        Poll::Ready(outcome.map_err(|cause| cause.about_acquire(&this.key, this.owner)))
    }
}

impl Drop for Acquire {
    fn drop(&mut self) {
        let Step::Sent(answer) = &mut self.step else { return };
        // From here on the session cannot answer; what it has answered by now
        // is dropped, and a grant is given back by that.
        answer.close();
        if answer.try_recv().is_err()
            && let Some(handle) = &self.handle
        {
            // The session may be over: then there is nothing to take back.
            let _ = handle.send(Command::Abandon { owner: self.owner, key: Arc::clone(&self.key) });
        }
    }
}

impl fmt::Debug for Acquire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acquire").field("key", &self.key).field("owner", &self.owner).finish_non_exhaustive()
    }
}
