//! The caller side of an acquire.
//!
//! It runs in the caller's task: choose a session, enqueue the request, await the response. The future is
//! written by hand so that only the response channel allocates, and so that it is cancel-safe at every point.

mod chain;
mod deadline;
mod recovery;
mod send;

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ticketing_protocol::Extensions;
use ticketing_protocol::limits::UNLIMITED_HOLDERS;
use tokio::sync::oneshot;
use tracing::Span;

use self::chain::Chain;
use self::deadline::Deadline;
use crate::broker::{BrokerRef, Lane, NoSession, Phase, Recovery};
use crate::config::options::{AcquireOptions, AcquirePolicy};
use crate::connection::{Command, GrantGuard, Response, ServerInfo, SessionHandle, Unanswered};
use crate::lock::cleanup;
use crate::lock::placement::{Placement, SentTo};
use crate::lock::record::record;
use crate::lock::ticket::Ticket;
use crate::lock::verify::Verdict;
use crate::operation::error::{Cause, TicketError};
use crate::operation::input::{AcquireParams, Invalid, check_key, check_limit};
use crate::session::UnansweredReason;
use crate::state::quota::{Permit, QuotaClass};
use crate::system::clock::SECOND;
use crate::system::mutex::Mutex;
use crate::telemetry::{Mode, WaitRecorder};
use crate::types::holder::{Holder, TimeoutDetails};

/// How long a try-lock waits for a session. Also the minimum time allowed to replace a lost session.
const MIN_SESSION_WAIT: u64 = SECOND;

/// How early a server may end a long wait that still counts as a timeout: more than the clock drift over the
/// wait of one frame.
const TIMEOUT_TOLERANCE: u64 = 2 * SECOND;

/// A pending acquire: a future that resolves to a [`Ticket`].
///
/// The request and its wait start on the first poll. Polling after completion returns `InvalidInput`. Unless a
/// connection fails, one client's acquires of one key join its queue in the order in which they were created and
/// first polled.
///
/// The future can be dropped at any time without affecting other requests. An unsent request is never sent. A
/// sent request is removed from the server's queue (with protocol extension 1). If a grant still arrives, the
/// client releases it immediately, however many acquires are dropped at once. If the response is lost, the
/// client verifies the acquire in the background and releases any grant.
///
/// The call can outlast its wait. It gives an unresponsive server another 5 s, or up to 11 s if it also tries to
/// reattach on another connection, and [resolution](Self::resolve) can add 5 s more. A try-lock without a connection
/// waits 1 s for one, or 6 s during the first name lookup.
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
/// let limit = Duration::from_millis(500);
/// assert!(tokio::time::timeout(limit, &mut acquire).await.is_err());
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
    started_at: u64,
    /// Deadline for sending the request, or for finding a session to reattach on.
    until: u64,
    /// Set after the session is lost, when the server may still have the queue entry.
    lost: Option<Reattach>,
    permit: Option<Permit>,
    handle: Option<Arc<SessionHandle>>,
    /// Set while the acquire is pending.
    lane: Option<Lane>,
    step: Step,
    deadline: Option<Box<Deadline>>,
    /// The later keys of a multi-lock acquire.
    chain: Option<Box<Chain>>,
    /// Whether a position query has confirmed that the call was queued.
    was_queued: bool,
    /// For a later key of a set: the wait of the whole call, in seconds.
    set_wait_secs: u32,
    /// Shared with [`Placement`] handles. Allocated only if one is created.
    sent_to: OnceLock<Arc<Mutex<SentTo>>>,
    span: Span,
    /// Whether the next poll starts the recorder.
    starts_recorder: bool,
    recorder: WaitRecorder,
}

type SessionWait = Pin<Box<dyn Future<Output = Result<Arc<SessionHandle>, NoSession>> + Send>>;

enum Step {
    /// Validation failed.
    Invalid(Option<TicketError>),
    Begin,
    Choose,
    /// In the backlog, from which any acquire may send it.
    Backlog(SessionWait, oneshot::Receiver<Response>),
    /// Waiting for a session to reattach on.
    Wait(SessionWait),
    Sent(oneshot::Receiver<Response>),
    /// The outcome is unknown, so a verify settles it. The cause is returned if that fails.
    Verify(Pin<Box<dyn Future<Output = Result<Verdict, Cause>> + Send>>, Option<Cause>),
    /// It has left the queue ahead of its deadline.
    Withdrawn(Pin<Box<dyn Future<Output = Cause> + Send>>),
    Done,
}

/// The state of an acquire that is reattaching after losing its session.
struct Reattach {
    unanswered: Unanswered,
    /// Whether a server has reported the acquire as unknown.
    is_unknown: bool,
    /// The original server has confirmed that it will not decide the acquire. If the next leader does not
    /// know it, it can never be granted.
    is_settled: bool,
    /// The session that the acquire was sent on, if its socket may still deliver it.
    lingering: Option<Arc<SessionHandle>>,
    _recovery: Recovery,
}

impl Acquire {
    pub(crate) fn new(broker_ref: Arc<BrokerRef>, key: &str, options: &AcquireOptions) -> Self {
        let mut acquire = Self::with_params(broker_ref, key, AcquireParams::check(options));
        acquire.starts_recorder = true;
        acquire
    }

    /// Creates a step of a larger operation, which reports to the subscribers itself.
    #[inline]
    pub(crate) fn with_params(
        broker_ref: Arc<BrokerRef>,
        key: &str,
        params: Result<AcquireParams, Invalid>,
    ) -> Self {
        let (key, params, step) = match check_key(key).and(params) {
            Ok(params) => (key, params, Step::Begin),
            // An invalid key can be arbitrarily large and is never sent, so do not copy it.
            Err(invalid) => ("", AcquireParams::NONE, Step::Invalid(Some(invalid.into()))),
        };
        let owner = broker_ref.0.next_owner();
        Self {
            broker_ref,
            key: key.into(),
            owner,
            params,
            started_at: 0,
            until: 0,
            lost: None,
            permit: None,
            handle: None,
            lane: None,
            step,
            deadline: None,
            chain: None,
            was_queued: false,
            set_wait_secs: 0,
            sent_to: OnceLock::new(),
            span: Span::none(),
            starts_recorder: false,
            recorder: WaitRecorder::default(),
        }
    }

    /// Makes the key a semaphore: the acquire is granted together with other holders, up to `limit` including
    /// itself. The default of 1 is an exclusive lock. Call this before the first poll.
    ///
    /// The queue stays FIFO, so a waiter that does not fit blocks those behind it. If holders disagree, the
    /// smallest limit applies. Each holder has its own token and lease, and a [`Share`](crate::Share) for
    /// fencing. Acquiring several permits one after another can deadlock.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let broker = ticketing::TicketBroker::connect([address])?;
    /// let lease = std::time::Duration::from_secs(60);
    /// let first = broker.try_acquire("builds", lease).limit(2).await?;
    /// let second = broker.try_acquire("builds", lease).limit(2).await?;
    /// assert_eq!((first.slot(), second.slot()), (0, 1));
    /// assert!(broker.try_acquire("builds", lease).limit(2).await.unwrap_err().is_timeout());
    /// # Ok::<(), ticketing::TicketError>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// The acquire fails with `InvalidInput` if `limit` is 0 or it has already started. It fails with
    /// `Unsupported` if the server cannot share a key, and never falls back to an exclusive lock.
    pub fn limit(mut self, limit: u16) -> Self {
        match check_limit(limit.into(), 1) {
            _ if matches!(self.step, Step::Invalid(_)) => return self,
            Ok(_) if !matches!(self.step, Step::Begin) => return self.reject(Invalid::AlreadyStarted),
            Ok(limit) => self.params.limit = limit,
            Err(invalid) => return self.reject(invalid),
        }
        if limit > 1 {
            self.params.extensions = self.params.extensions.union(Extensions::SHARES);
        }
        if let Some(sent_to) = self.sent_to.get() {
            sent_to.lock().limit = limit;
        }
        self
    }

    /// Requests a shared (read) lock: the highest [limit](Self::limit), 65,535. Readers exclude only an
    /// exclusive holder (a writer), and a reader that arrives after a waiting writer queues behind it.
    pub fn shared(self) -> Self {
        self.limit(UNLIMITED_HOLDERS)
    }

    /// Resolves an [`Indeterminate`](crate::ErrorKind::Indeterminate) outcome instead of returning it.
    ///
    /// The client [verifies](TicketError::verify) the acquire, and returns a confirmed grant. Once the server has
    /// confirmed that it will never be granted, a new acquire with a new owner joins the back of the queue for
    /// the rest of the wait. No acquire is sent twice, and a `Busy` response is still returned. The outcome stays
    /// `Indeterminate` if no leader responds within the rest of the wait, or 5 s if that is longer.
    ///
    /// A resolved acquire also fails with `NotConnected` instead of `Timeout` if its time ends while its server is
    /// stalled or has no leader, or if no server has confirmed by its [deadline](Self::deadline) that it was queued.
    /// That confirmation takes a round trip, or two after 10 s of idleness.
    ///
    /// The acquire fails with `InvalidInput` if it has already started.
    pub fn resolve(self) -> Self {
        self.configure("resolve", |this| this.params.resolve = true)
    }

    /// Cancels the acquire `after` its first poll, even if the server is unresponsive. Unlike the wait, which
    /// still applies, this is not rounded up to a second.
    ///
    /// The acquire then fails with `Timeout`, or `NotConnected` if no server is responding, and a late grant is
    /// released. With a deadline of 0, nothing is sent. It fails with `InvalidInput` if it has already started.
    ///
    /// It leaves the queue early by a tenth of the deadline, at most 100 ms, so that a grant in flight can be used.
    /// That margin must cover a round trip and a commit, and with several keys two more round trips. Otherwise the grants
    /// of an overloaded key are released unused.
    pub fn deadline(self, after: Duration) -> Self {
        self.configure("deadline", |this| this.deadline = Some(Deadline::new(&this.broker_ref.0, after)))
    }

    /// Selects the rules of a [`hold`](crate::TicketBroker::hold) with this time limit, for the CLI. Not part of the
    /// stable API.
    #[doc(hidden)]
    pub fn for_hold(self, keep: Option<Duration>) -> Self {
        self.with_policy(AcquirePolicy { is_hold: true, keep, ..AcquirePolicy::default() })
    }

    /// Applies [`resolve`](Self::resolve) and [`deadline`](Self::deadline) if they are set.
    #[inline]
    pub(crate) fn with_policy(mut self, policy: AcquirePolicy) -> Self {
        let AcquirePolicy { resolve, deadline, is_hold, keep, max_renewal_secs } = policy;
        let (resolve, lease) = (resolve || is_hold, Duration::from_secs(self.params.lease_secs.into()));
        let needs_renewal = is_hold && keep.is_none_or(|keep| keep > lease);
        self.params = AcquireParams { resolve, is_hold, needs_renewal, max_renewal_secs, ..self.params };
        match deadline {
            Some(after) => self.deadline(after),
            None => self,
        }
    }

    fn configure(mut self, option: &'static str, set: impl FnOnce(&mut Self)) -> Self {
        if !matches!(self.step, Step::Begin | Step::Invalid(_)) {
            return self.reject(Invalid::late_option(option));
        }
        set(&mut self);
        self
    }

    /// Dropping `self` cancels a request that has started.
    fn reject(self, invalid: Invalid) -> Self {
        Self::with_params(Arc::clone(&self.broker_ref), &self.key, Err(invalid))
    }

    /// Returns the unique owner ID of this acquire. It also appears in tickets, errors and tracing events.
    /// [Resolution](Self::resolve) can change it.
    #[must_use]
    pub fn owner(&self) -> u64 {
        self.owner
    }

    /// Returns a handle that any task can use to query the queue position of this acquire, or to change its
    /// limit.
    #[must_use]
    pub fn placement(&self) -> Placement {
        let (shared, key) = (Arc::clone(&self.broker_ref.0), Arc::clone(&self.key));
        Placement { shared, key, sent_to: self.sent_to() }
    }

    /// Takes over the limit and the [`Placement`] handles of a completed acquire.
    pub(crate) fn replacing(mut self, sent_to: &Arc<Mutex<SentTo>>) -> Self {
        let limit = sent_to.lock().limit;
        self.sent_to = Arc::clone(sent_to).into();
        self.limit(limit)
    }

    fn sent_to(&self) -> Arc<Mutex<SentTo>> {
        let current = || SentTo { session: self.handle.clone(), limit: self.params.limit, owner: self.owner };
        Arc::clone(self.sent_to.get_or_init(|| Arc::new(Mutex::new(current()))))
    }

    fn begin(&mut self) -> Result<(), Cause> {
        self.span = tracing::debug_span!("acquire", key = &*self.key, owner = self.owner);
        let shared = &self.broker_ref.0;
        let timeout = match self.params.wait_secs {
            0 => MIN_SESSION_WAIT,
            secs => u64::from(secs) * SECOND,
        };
        self.started_at = shared.now();
        self.until = self.started_at.saturating_add(timeout);
        self.permit = Some(shared.admit(QuotaClass::Acquire)?);
        self.lane = Some(shared.affinity.enter(&self.key));
        self.step = Step::Choose;
        Ok(())
    }

    fn is_closing(&self) -> bool {
        let shared = &self.broker_ref.0;
        shared.is_closing() && shared.directory.route().phase > Phase::Open
    }

    /// Turns a grant that arrived on the session `handle` into a ticket. An error releases the lock.
    #[inline]
    fn accept(
        &self,
        grant: GrantGuard,
        ends_at: u64,
        owner: u64,
        handle: Option<&SessionHandle>,
    ) -> Result<Ticket, Cause> {
        if self.is_closing() {
            return Err(Cause::Closed);
        }
        let unknown = ServerInfo::default();
        let server = handle.map_or(&unknown, |handle| &handle.server_info);
        let ticket = Ticket::accept(grant, Arc::clone(&self.broker_ref), owner, server, ends_at, self.params);
        // The grant came from an in-memory server that has since restarted, or from a fencing domain that the client has
        // since left. Once the ticket exists, either event ends its lease instead.
        if handle.is_some() && self.broker_ref.0.held.is_superseded(server.service()) {
            let wanted = Duration::from_nanos(self.params.min_remaining);
            return Err(Cause::InsufficientLease { left: Duration::ZERO, wanted });
        }
        ticket
    }

    /// The error for a server's timeout.
    fn timeout(&self, holder: Option<Box<Holder>>) -> Cause {
        Cause::Timeout(TimeoutDetails { wait_secs: self.call_wait_secs(), holder })
    }

    /// The wait of the whole call. A later key of a set has only the rest of it.
    fn call_wait_secs(&self) -> u32 {
        self.params.wait_secs.max(self.set_wait_secs)
    }

    /// The error for a `Busy` response on the session `handle`.
    fn busy(&self, handle: Option<&SessionHandle>) -> Cause {
        // Shutdown may have cancelled the waiter.
        if self.is_closing() {
            Cause::Closed
        } else if handle.is_some_and(|handle| handle.server_info.run.is_some()) {
            Cause::StandaloneBusy
        } else {
            Cause::Busy
        }
    }

    fn handle_response(&mut self, response: Response) -> Option<Result<Ticket, Cause>> {
        Some(match response {
            Response::Granted { grant, ends_at } => {
                self.accept(grant, ends_at, self.owner, self.handle.as_deref())
            }
            Response::TimedOut(_) if self.is_withdrawn() => {
                self.await_timeout();
                return None;
            }
            Response::TimedOut(_) if self.is_cut_short() => Err(Cause::WaitNotExtended),
            Response::TimedOut(_) if self.ends_in_outage() => Err(Cause::WaitUnanswered),
            Response::TimedOut(holder) => Err(self.timeout(holder)),
            Response::Rejected(code) => Err(self.rejected(code)),
            Response::Busy => Err(self.busy(self.handle.as_deref())),
            Response::Unsent(permit) => {
                self.permit = Some(permit);
                self.handle = None;
                if self.broker_ref.0.now() < self.until || self.extend_for_lookup() {
                    self.step = Step::Choose;
                    return None;
                }
                let why = self.broker_ref.0.directory.route().error.clone();
                Err(self.no_session_error(NoSession::Timeout(why)))
            }
            Response::Unanswered(unanswered) => Err(self.handle_unanswered(unanswered)?),
            Response::Elsewhere => {
                self.lost.get_or_insert_with(|| Reattach {
                    unanswered: Unanswered {
                        sent_at: self.started_at,
                        why: UnansweredReason::Moved,
                        claim: Arc::default(),
                        permit: None,
                    },
                    is_unknown: false,
                    is_settled: true,
                    lingering: None,
                    _recovery: self.broker_ref.0.recovery.clone(),
                });
                Err(self.retry_attach(false)?)
            }
            Response::Unknown if self.lost.as_ref().is_some_and(|lost| lost.is_settled) => {
                Err(self.not_acquired())
            }
            Response::Unknown => Err(self.retry_attach(true)?),
            // Not valid responses to an acquire.
            Response::Renewed { .. }
            | Response::NotRenewed
            | Response::Released
            | Response::NotHeld
            | Response::Adopted { .. }
            | Response::Declared
            | Response::ReleaseDeferred(_)
            | Response::Observed(_)
            | Response::Stalled(_)
            | Response::Place { .. } => Err(self.runtime_shutdown()),
        })
    }

    /// Whether the full wait has elapsed. Always `false` for a try-lock, whose `Timeout` means that the key
    /// is held, which only a server can report.
    fn wait_elapsed(&self) -> bool {
        self.params.wait_secs > 0 && self.broker_ref.0.now() >= self.wait_ends_at()
    }

    fn wait_ends_at(&self) -> u64 {
        self.started_at.saturating_add(u64::from(self.params.wait_secs) * SECOND)
    }

    /// The error once recovery has shown that the acquire will never be granted. No server has reported the key as
    /// held, so a `try_hold` must not skip.
    fn not_acquired(&self) -> Cause {
        match (self.wait_elapsed(), self.params.is_hold) {
            (false, _) => Cause::PositionLost,
            (true, false) => Cause::timeout(),
            (true, true) => Cause::WaitUnanswered,
        }
    }

    /// Whether a long wait has a significant part left.
    fn is_cut_short(&self) -> bool {
        self.params.is_long() && self.broker_ref.0.now().saturating_add(TIMEOUT_TOLERANCE) < self.until
    }

    fn poll_outcome(&mut self, cx: &mut Context<'_>) -> Poll<Result<Ticket, Cause>> {
        if self.deadline.as_mut().is_some_and(|deadline| deadline.has_passed(cx)) {
            return Poll::Ready(Err(self.cancel_at_deadline()));
        }
        // Matching on the outcome would copy the ticket twice.
        if !self.params.resolve {
            return self.poll_steps(cx);
        }
        loop {
            match ready!(self.poll_steps(cx)) {
                Err(cause) => self.recover(cause)?,
                outcome => return Poll::Ready(outcome),
            }
        }
    }

    /// A nested `hold` cannot be rejected, because a task that the block has started may wait legitimately.
    fn explain(&self, cause: Cause) -> Cause {
        let has_waited = self.params.wait_secs > 0 && matches!(cause, Cause::Timeout(_) | Cause::Deadline);
        if !(has_waited && self.params.is_hold && self.broker_ref.0.held.has_key(&self.key)) {
            cause
        } else if let Cause::Timeout(details) = cause {
            Cause::TimeoutWhileHeld(details)
        } else {
            Cause::TimeoutWhileHeld(TimeoutDetails::default())
        }
    }

    /// Withdraws the request, and releases any grant.
    fn cancel(&mut self) {
        // While reattaching, no session tracks the original request.
        let mut is_orphan =
            matches!(self.step, Step::Verify(..)) || self.lost.is_some() && !matches!(self.step, Step::Done);
        if let Step::Sent(response) = &mut self.step {
            // Closing the channel prevents further responses. One that already arrived is dropped here,
            // which releases its grant.
            response.close();
            match (response.try_recv(), &self.handle) {
                (Ok(Response::Granted { .. } | Response::TimedOut(_) | Response::Busy), _) => {
                    is_orphan = false;
                }
                (Ok(response), _) => is_orphan |= response.is_unresolved(),
                // If the session is closed, there is nothing to cancel.
                (Err(_), Some(handle)) => {
                    _ = handle.send(Command::Abandon { owner: self.owner, key: Arc::clone(&self.key) });
                }
                (Err(_), None) => {}
            }
        }
        if is_orphan {
            self.broker_ref.0.quotas.resolve_orphan(&self.key, self.owner);
        }
    }

    fn poll_steps(&mut self, cx: &mut Context<'_>) -> Poll<Result<Ticket, Cause>> {
        loop {
            match &mut self.step {
                Step::Begin => self.begin()?,
                Step::Choose => self.choose()?,
                Step::Backlog(session, _) => {
                    let session = session.as_mut().poll(cx);
                    if session.is_pending() && self.broker_ref.0.backlog.contains(self.position()) {
                        return Poll::Pending;
                    }
                    if self.leave_backlog()
                        && let Poll::Ready(Err(no_session)) = session
                    {
                        if !(matches!(no_session, NoSession::Timeout(_)) && self.extend_for_lookup()) {
                            return Poll::Ready(Err(no_session.into()));
                        }
                        self.step = Step::Choose;
                    }
                }
                Step::Wait(handle) => match ready!(handle.as_mut().poll(cx)) {
                    Ok(handle) if self.can_reattach(&handle) => self.submit(handle)?,
                    // The new leader does not offer reattachment (--place-grace 0).
                    Ok(_) => return Poll::Ready(Err(self.no_session_error(NoSession::Timeout(None)))),
                    Err(no_session) => return Poll::Ready(Err(self.no_session_error(no_session))),
                },
                Step::Sent(response) => {
                    let response = ready!(Pin::new(response).poll(cx));
                    // Once there is a response, `drop` has nothing to cancel.
                    self.step = Step::Done;
                    let outcome = match response {
                        Ok(response) => self.handle_response(response),
                        Err(_) => Some(Err(self.runtime_shutdown())),
                    };
                    if let Some(outcome) = outcome {
                        return Poll::Ready(outcome);
                    }
                }
                Step::Verify(verdict, fallback) => {
                    let verdict = ready!(verdict.as_mut().poll(cx));
                    let fallback = fallback.take();
                    let not_acquired = self.not_acquired();
                    return Poll::Ready(match (verdict, fallback) {
                        (Ok(Verdict::Held(ticket)), _) => Ok(ticket),
                        (Ok(Verdict::NotAcquired), _) => Err(not_acquired),
                        // The grant is gone, and an owner is never granted a lock twice.
                        (Err(Cause::InsufficientLease { .. } | Cause::RevokedOnArrival), _)
                            if self.params.resolve =>
                        {
                            Err(not_acquired)
                        }
                        (Err(cause), None) | (Err(_), Some(cause)) => Err(cause),
                    });
                }
                Step::Withdrawn(timeout) => {
                    let cause = ready!(timeout.as_mut().poll(cx));
                    return Poll::Ready(Err(self.check_timeout(cause)));
                }
                Step::Invalid(_) | Step::Done => {
                    return Poll::Ready(Err(Cause::Invalid(Invalid::AlreadyCompleted)));
                }
            }
        }
    }
}

impl Future for Acquire {
    type Output = Result<Ticket, TicketError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        if let Step::Invalid(error) = &mut this.step {
            // The error carries no key.
            return Poll::Ready(Err(error.take().unwrap_or_else(|| Invalid::AlreadyCompleted.into())));
        }
        if std::mem::take(&mut this.starts_recorder) {
            let mode = Mode::of_limit(this.params.limit);
            this.recorder = this.broker_ref.0.subscribers.start_wait(mode, [&*this.key]);
        }
        let span = this.span.clone();
        let _inside = span.enter();
        let Poll::Ready(outcome) = this.poll_outcome(cx) else {
            this.prepare_for_deadline(cx);
            return Poll::Pending;
        };
        this.step = Step::Done;
        this.settle_position();
        (this.permit, this.deadline, this.lost) = (None, None, None);
        this.leave_lane();
        if let Err(Cause::Indeterminate { unresolved, .. }) = &outcome
            && this.params.is_hold
        {
            let claim = Arc::clone(&unresolved.claim);
            cleanup::start(&this.broker_ref.0, &this.key, this.owner, this.params.lease_secs, claim);
        }
        let result = outcome.map_err(|cause| this.explain(cause).for_acquire(&this.key, this.owner));
        record(&mut this.recorder, result.as_ref().map(std::slice::from_ref));
        Poll::Ready(result)
    }
}

impl Drop for Acquire {
    fn drop(&mut self) {
        if matches!(self.step, Step::Backlog(..)) {
            self.leave_backlog();
        }
        self.cancel();
        self.abandon_chain();
        self.leave_lane();
    }
}

impl fmt::Debug for Acquire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acquire").field("key", &self.key).field("owner", &self.owner).finish_non_exhaustive()
    }
}
