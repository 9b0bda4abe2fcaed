//! Requests, and the ways to run them.

use std::sync::Arc;
use std::{fmt, mem, thread};

use futures_util::future::{self, BoxFuture, FutureExt as _};

use super::args::{CheckedArgs, seconds};
use super::call::{Call, Outcome, Output, Target, claim};
use super::error::{Core, ErrorCode, ErrorInfo};
use super::handle::{Handle, Monitor, Origin};
use super::queue::Queue;
use super::requeue::Requeue;
use crate::config::options::{AcquirePolicy, StartPlan};
use crate::lease::holder::Holder;
use crate::lock::end::PendingEnd;
use crate::lock::locks::Locks;
use crate::lock::ticket::start_error;
use crate::operation::error::Cause;
use crate::operation::input::{check_key, check_limit};
use crate::runtime::{Here, WakePolicy};
use crate::state::lifecycle::Lifecycle;
use crate::system::threads::block_on;
use crate::telemetry::with_context;
use crate::{AcquireOptions, ErrorKind, LossReason, Placement, Ticket, TicketBroker, TicketError, Verdict};

/// An operation that has not started. Invalid arguments are reported as its result, like any other failure.
#[must_use = "a request does nothing until it is run or submitted"]
pub struct Request(Work);

enum Work {
    Pending(Core, Operation),
    /// The outcome is known without the client thread.
    Finished(Outcome),
}

/// The frequent operations are plain data, so that the client thread allocates their futures.
pub(super) enum Operation {
    Acquire(String, CheckedArgs),
    AcquireAll(Vec<String>, CheckedArgs),
    End(PendingEnd<'static>),
    /// The outcome of a block whose locks end separately.
    Outcome(Holder, BoxFuture<'static, Result<(), TicketError>>),
    Close,
    Lost(Monitor),
    /// With a limit, first changes that of the acquire.
    Position(Call, Option<u16>),
    Other(Box<Start>),
    WithContext(Arc<str>, Box<Self>),
    Map(Box<Self>, Box<dyn FnOnce(Outcome) -> Outcome + Send>),
}

type Start = dyn FnOnce(Core, TicketBroker) -> BoxFuture<'static, Outcome> + Send;

impl Operation {
    pub(super) fn other<F>(start: impl FnOnce(Core, TicketBroker) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        Self::Other(Box::new(|core, broker| start(core, broker).boxed()))
    }

    /// Returns the future, and for an acquire with a `call`, its key and queue position handle. The future
    /// includes `finish`, which saves an allocation.
    fn start<T: 'static>(
        self,
        core: &Core,
        broker: &TicketBroker,
        call: Option<&Call>,
        finish: impl FnOnce(Outcome) -> T + Send + 'static,
    ) -> (BoxFuture<'static, T>, Option<(String, Placement)>) {
        let requeue = |options: AcquireOptions, policy: AcquirePolicy, placement: Option<&Placement>| {
            // A try-lock has only just been submitted, so its program is running.
            let sink = call.filter(|_| policy.is_hold && !options.wait.is_zero())?.sink()?;
            let sent_to = placement.map(|placement| Arc::clone(&placement.sent_to));
            Some(Requeue { sink, started_at: broker.0.0.now(), policy, sent_to })
        };
        let future = match self {
            Self::Acquire(key, CheckedArgs { options, limit, policy, plan }) => {
                let acquire = broker.acquire_with(&key, options).limit(limit).with_policy(policy);
                let core = Arc::clone(core);
                let placement = call.map(|_| (key, acquire.placement()));
                let requeue = requeue(options, policy, placement.as_ref().map(|it| &it.1));
                let acquire = acquire.then(|result| Requeue::prepare_grant(requeue, result));
                let outcome = acquire.then(move |result| acquired(result, core, plan));
                return (outcome.map(finish).boxed(), placement);
            }
            Self::AcquireAll(keys, CheckedArgs { options, policy, plan, .. }) => {
                let (core, requeue) = (Arc::clone(core), requeue(options, policy, None));
                let acquire = broker.acquire_all_with(keys, options).with_policy(policy);
                let acquire = acquire.then(|result| Requeue::prepare_grant(requeue, result));
                acquire.then(move |result| acquired(result, core, plan)).map(finish).boxed()
            }
            Self::End(mut end) => {
                // A binding can submit the request long after it was created.
                end.started_at = end.holder.shared.now();
                end.run().map(|result| finish(done(result))).boxed()
            }
            Self::Outcome(_, outcome) => outcome.map(|result| finish(done(result))).boxed(),
            Self::Close => {
                // Started here, so that it continues after a cancellation.
                broker.start_close();
                let broker = broker.clone();
                async move { broker.close().await }.map(|()| finish(Ok(Output::Done))).boxed()
            }
            Self::Lost(monitor) => async move {
                monitor.kept.get().ok_or_else(ErrorInfo::forked)?.lost().await;
                Ok(monitor.loss().map_or(Output::Done, Output::Lost))
            }
            .map(finish)
            .boxed(),
            Self::Position(call, limit) => match call.acquire() {
                Some((key, placement)) => position(broker, &key, placement, limit).map(finish).boxed(),
                None => future::err(no_position()).map(finish).boxed(),
            },
            Self::Other(start) => start(Arc::clone(core), broker.clone()).map(finish).boxed(),
            Self::Map(operation, convert) => {
                operation.start(core, broker, call, convert).0.map(finish).boxed()
            }
            Self::WithContext(context, operation) => {
                let (future, placement) = operation.start(core, broker, call, finish);
                return (with_context(context, future).boxed(), placement);
            }
        };
        (future, None)
    }
}

pub(super) async fn acquired(
    result: Result<impl Into<Locks>, TicketError>,
    core: Core,
    plan: StartPlan,
) -> Outcome {
    let locks = result.map_err(|error| ErrorInfo::of_acquire(error, &core, plan))?.into();
    locks.prepare(plan.min_hold).await?;
    Ok(Output::Acquired(Handle::new(core, locks, Origin::Acquired(plan))))
}

pub(super) fn elected(ticket: Ticket, core: Core) -> Output {
    Output::Acquired(Handle::new(core, ticket.into(), Origin::Elected))
}

pub(super) fn done(result: Result<(), TicketError>) -> Outcome {
    result.map(|()| Output::Done).map_err(Into::into)
}

/// Queries the queue of `key`. Without a handle, the place is 0 and there is no limit to change.
pub(super) fn position(
    broker: &TicketBroker,
    key: &str,
    placement: Option<Placement>,
    limit: Option<u16>,
) -> impl Future<Output = Outcome> + use<> {
    let limit = limit.filter(|_| placement.is_some());
    // An acquire that never starts is not queued.
    let placement =
        placement.unwrap_or_else(|| broker.acquire_with(key, AcquireOptions::default()).placement());
    let checked = check_key(key).map_err(TicketError::from);
    async move {
        checked?;
        Ok(Output::Position(match limit {
            Some(limit) => placement.set_limit(limit).await?,
            None => placement.place().await?,
        }))
    }
}

fn no_position() -> ErrorInfo {
    ErrorInfo::invalid("no queue position: the call is not a started single-key acquire")
}

impl From<ErrorInfo> for Request {
    /// Creates a request that fails, for an argument that a binding cannot convert.
    fn from(error: ErrorInfo) -> Self {
        Self(Work::Finished(Err(error)))
    }
}

impl Request {
    pub(super) fn new(create: impl FnOnce() -> Result<(Core, Operation), ErrorInfo>) -> Self {
        let checked = create().and_then(|request| {
            request.0.get().ok_or_else(ErrorInfo::forked)?.check_thread().map_err(TicketError::from)?;
            Ok(request)
        });
        checked.map_or_else(Self::from, |(core, operation)| Self(Work::Pending(core, operation)))
    }

    /// Creates a request that has nothing to do.
    pub(super) const fn done() -> Self {
        Self(Work::Finished(Ok(Output::Done)))
    }

    /// Converts the outcome, unless the call is cancelled or the client thread exits first.
    pub(super) fn map(self, convert: impl FnOnce(Outcome) -> Outcome + Send + 'static) -> Self {
        Self(match self.0 {
            Work::Pending(core, operation) => {
                Work::Pending(core, Operation::Map(Box::new(operation), Box::new(convert)))
            }
            Work::Finished(outcome) => Work::Finished(convert(outcome)),
        })
    }

    /// Attaches an opaque [context](with_context), such as a W3C `traceparent`, to the telemetry events of an
    /// acquire and its grant. Other requests ignore it.
    pub fn with_context(self, context: &str) -> Self {
        Self(match self.0 {
            Work::Pending(
                core,
                operation @ (Operation::Acquire(..) | Operation::AcquireAll(..) | Operation::Other(_)),
            ) => Work::Pending(core, Operation::WithContext(context.into(), Box::new(operation))),
            other @ (Work::Pending(..) | Work::Finished(_)) => other,
        })
    }

    /// Makes an acquire a try-lock, whose result is [`Output::Skipped`] if the key stays held. Any other failure, such as
    /// an outage, is still an error. Attach a [context](Self::with_context) first.
    pub fn skip_if_held(self) -> Self {
        self.map(|outcome| match outcome {
            Err(error) if error.code() == ErrorCode::Kind(ErrorKind::Timeout) => Ok(Output::Skipped),
            outcome => outcome,
        })
    }

    /// Returns the request, unless it has already failed.
    ///
    /// # Errors
    /// The error that the request would complete with.
    pub fn validate(self) -> Result<Self, ErrorInfo> {
        if let Work::Finished(Err(error)) = self.0 { Err(error) } else { Ok(self) }
    }

    /// Runs the request on the calling thread and [claims](Call::claim) its result. This is the fastest way
    /// to block, but it cannot be interrupted. Calling it on the client thread deadlocks.
    ///
    /// # Errors
    /// The failure of the request.
    pub fn run(self) -> Result<Output, ErrorInfo> {
        thread_local! {
            /// Detects the destruction of this thread's thread-local storage.
            static STORAGE: Box<()> = Box::new(());
        }
        match self.0 {
            // A position's acquire may not have started yet. And C's `exit` destroys that storage, which futures
            // need, before it runs `atexit` handlers, where many programs release their locks.
            Work::Pending(_, ref operation)
                if matches!(operation, Operation::Position(..)) || STORAGE.try_with(|_| ()).is_err() =>
            {
                self.submit().join()
            }
            Work::Pending(core, operation) => {
                let embedded = core.get().ok_or_else(ErrorInfo::forked)?;
                embedded.shared().lender.reclaim();
                claim(block_on(operation.start(&core, embedded.broker(), None, |outcome| outcome).0))
            }
            Work::Finished(outcome) => outcome,
        }
    }

    /// Starts the request. Requests start in the order of submission.
    pub fn submit(self) -> Call {
        self.submit_by(Target::None, |core, job| {
            core.get().inspect(|embedded| embedded.run(|here| job.start(here)));
        })
    }

    /// Starts the request, and reports its completion to `queue` under `tag`.
    pub fn submit_to(self, queue: &Queue, tag: u64) -> Call {
        self.submit_for(queue.target(tag), queue)
    }

    /// Starts the request, unless a batch of `queue` defers it.
    pub(super) fn submit_for(self, target: Target, queue: &Queue) -> Call {
        self.submit_by(target, |core, job| queue.submit(core, 1, Box::new(|here| job.start(here))))
    }

    /// Starts the request, and calls `callback` exactly once on the client thread. It may run before this
    /// returns, so `created` receives the call first. The callback must not block.
    ///
    /// # Errors
    /// The request has already failed, or the client thread has exited. The callback is not called.
    pub fn submit_with(
        self,
        created: impl FnOnce(&Call),
        callback: impl FnOnce(Call) + Send + 'static,
    ) -> Result<(), ErrorInfo> {
        let Work::Pending(core, operation) = self.validate()?.0 else { return Err(ErrorInfo::closed()) };
        let embedded = core.get().ok_or_else(ErrorInfo::forked)?;
        let call = Call::new(Some(Arc::clone(&core)), Target::Callback(Box::new(callback)));
        created(&call);
        embedded.forbid_loans();
        let Some(job) = Job::new(&call, operation).unless_parked(&call) else { return Ok(()) };
        embedded.try_run(Box::new(|here| job.start(here)), WakePolicy::Now).map_err(|rejected| {
            drop(call.take_target());
            drop(rejected);
            let loss = call.claim().err().filter(|error| error.loss_reason().is_some());
            loss.unwrap_or_else(ErrorInfo::closed)
        })
    }

    /// Runs the request as a further step of a call that is pending again.
    pub(super) fn resume(self, call: &Call) {
        match self.0 {
            Work::Pending(core, operation) => {
                let job = Job::new(call, operation);
                core.get().inspect(|embedded| embedded.run(|here| job.start(here)));
            }
            Work::Finished(outcome) => call.clone().complete(outcome),
        }
    }

    fn submit_by(self, target: Target, start: impl FnOnce(&Core, Job)) -> Call {
        let (call, job) = self.into_job(target);
        if let (Some(job), Some(core)) = (job, call.core()) {
            start(core, job);
        }
        call
    }

    fn into_job(self, target: Target) -> (Call, Option<Job>) {
        match self.0 {
            Work::Pending(core, operation) => {
                let call = Call::new(Some(core), target);
                let job = Job::new(&call, operation).unless_parked(&call);
                (call, job)
            }
            Work::Finished(outcome) => {
                let call = Call::new(None, target);
                call.clone().complete(outcome);
                (call, None)
            }
        }
    }
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = if let Work::Finished(outcome) = &self.0 { Some(outcome) } else { None };
        f.debug_struct("Request").field("outcome", &outcome).finish_non_exhaustive()
    }
}

/// Requests that are handed to the client thread together, when the batch is dropped.
///
/// This is cheaper than [`Queue::start_batch`], for a binding that already has its requests in a list.
pub(super) struct Batch<'a>(Vec<Job>, &'a Queue);

impl<'a> Batch<'a> {
    pub(super) fn new(queue: &'a Queue) -> Self {
        // The size of a typical batch.
        Self(Vec::with_capacity(32), queue)
    }

    /// Adds a request, which starts with the rest of the batch.
    pub(super) fn submit(&mut self, request: Request, target: Target) -> Call {
        let (call, job) = request.into_job(target);
        if let Some(job) = job {
            if self
                .0
                .first()
                .is_some_and(|first| first.core().map(Arc::as_ptr) != job.core().map(Arc::as_ptr))
            {
                *self = Self::new(self.1);
            }
            self.0.push(job);
        }
        call
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        let jobs = mem::take(&mut self.0);
        if let Some(core) = jobs.first().and_then(Job::core).cloned() {
            self.1.submit(
                &core,
                jobs.len(),
                Box::new(|here| jobs.into_iter().for_each(|job| job.start(here))),
            );
        }
    }
}

/// A submitted request on its way to the client thread.
struct Job {
    operation: Operation,
    completion: Completion,
}

impl Job {
    fn new(call: &Call, operation: Operation) -> Self {
        let if_closed = IfClosed::of(&operation);
        Self { operation, completion: Completion { call: Some(call.clone()), if_closed } }
    }

    /// Parks the wait of a monitor in its call, until the signal is near.
    fn unless_parked(self, call: &Call) -> Option<Self> {
        let Operation::Lost(monitor) = &self.operation else { return Some(self) };
        // Once the client is closing, the caller handles a thread that has exited.
        let Some(kept) = monitor.kept.get().filter(|kept| !kept.shared().is_closing()).cloned() else {
            return Some(self);
        };
        if call.park(Box::new(|here| self.start(here))) {
            let call = call.clone();
            kept.holder.before_signal(Box::new(move || call.unpark()));
        } else {
            call.unpark();
        }
        None
    }

    fn core(&self) -> Option<&Core> {
        self.completion.call.as_ref()?.core()
    }

    fn start(self, here: &Here) {
        let Self { operation, completion } = self;
        let Some(call) = completion.call.clone() else { return };
        let Some((core, embedded)) = call.core().and_then(|core| Some((core, core.get()?))) else { return };
        let (future, placement) =
            operation.start(core, embedded.broker(), Some(&call), |it| completion.finish(it));
        here.tasks.start(future, move |task| call.started(task, placement));
    }
}

/// Completes a call exactly once, even if its job or task is dropped.
struct Completion {
    call: Option<Call>,
    if_closed: IfClosed,
}

/// The outcome if the client thread exits first.
enum IfClosed {
    Fail,
    Succeed,
    /// A block has outlasted the drain timeout.
    Lose(Holder),
    Report(Monitor),
}

impl IfClosed {
    fn of(operation: &Operation) -> Self {
        match operation {
            Operation::Close => Self::Succeed,
            Operation::Lost(monitor) => Self::Report(monitor.clone()),
            Operation::End(end) if end.is_block_end => Self::Lose((*end.holder).clone()),
            Operation::Outcome(holder, _) => Self::Lose(holder.clone()),
            Operation::Map(operation, _) => Self::of(operation),
            Operation::Acquire(..)
            | Operation::AcquireAll(..)
            | Operation::End(_)
            | Operation::Position(..)
            | Operation::Other(_)
            | Operation::WithContext(..) => Self::Fail,
        }
    }
}

impl Completion {
    fn finish(mut self, outcome: Outcome) {
        if let Some(call) = self.call.take() {
            call.complete(outcome);
        }
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        let Some(call) = self.call.take() else { return };
        // A cancelled call ignores this outcome.
        call.complete(match &self.if_closed {
            _ if thread::panicking() => Err(ErrorInfo::panicked()),
            IfClosed::Fail => Err(ErrorInfo::closed()),
            IfClosed::Succeed => Ok(Output::Done),
            IfClosed::Lose(holder) => {
                let known = holder.report(holder.acquisition.read(Lifecycle::outcome));
                done(known.and(Err(holder.error(Cause::Lost(LossReason::Closed.into()), 0))))
            }
            IfClosed::Report(monitor) => Ok(monitor.loss().map_or(Output::Done, Output::Lost)),
        });
    }
}

impl Handle {
    /// Renews the leases for `lease` seconds from now; see [`Ticket::renew`].
    pub fn renew(&self, lease: f64) -> Request {
        Request::new(|| {
            let lease = seconds("lease", lease)?;
            let renewal = self.owned()?.renew(lease);
            Ok((Arc::clone(self.core()), Operation::other(|_, _| renewal.map(done))))
        })
    }

    /// Returns the renewal that must precede the start of a `hold`, if any; see [`Lifecycle::renew_late_grant`]. Its
    /// result is [`Output::Acquired`] with the same locks, or `InsufficientLease`. Dropping it releases them.
    pub(super) fn renew_late_grant(&self) -> Option<Request> {
        let (renewal, handle) = (self.holder().ok()?.renew_late_grant()?, self.clone());
        Some(self.request(Operation::other(|_, _| async move {
            let Err(error) = renewal.await else { return Ok(Output::Acquired(handle)) };
            Err(start_error(handle.local()?.tickets(), error).into())
        })))
    }

    pub(super) fn request(&self, operation: Operation) -> Request {
        Request::new(|| Ok((Arc::clone(self.core()), operation)))
    }
}

impl Monitor {
    /// Waits for [`Output::Lost`], or for [`Output::Done`] if the locks are released first. The request reaches
    /// the client thread only when one of these is near, and can be [withdrawn](Call::withdraw) until then.
    pub fn lost(&self) -> Request {
        Request::new(|| Ok((Arc::clone(&self.core), Operation::Lost(self.clone()))))
    }
}

impl Call {
    /// Queries the queue position of a single-key acquire; see [`Placement::place`].
    pub fn position(&self) -> Request {
        self.query(None)
    }

    /// Changes the limit of a shared acquire; see [`Placement::set_limit`]. The result is
    /// [`Output::Position`], whose place is 0 if the acquire has completed.
    pub fn set_limit(&self, limit: i64) -> Request {
        match check_limit(limit, 2) {
            Ok(limit) => self.query(Some(limit)),
            Err(invalid) => ErrorInfo::from(TicketError::from(invalid)).into(),
        }
    }

    fn query(&self, limit: Option<u16>) -> Request {
        Request::new(|| {
            Ok((Arc::clone(self.core().ok_or_else(no_position)?), Operation::Position(self.clone(), limit)))
        })
    }
}

impl ErrorInfo {
    /// Resolves an indeterminate acquire within `timeout` seconds, to [`Output::Acquired`] or
    /// [`Output::NotAcquired`]; see [`TicketError::verify`].
    pub fn verify(&self, timeout: f64) -> Request {
        Request::new(|| {
            let timeout = seconds("timeout", timeout)?;
            let invalid = || Self::invalid("only an indeterminate acquire can be verified");
            let core = self.unresolved().ok_or_else(invalid)?.core.upgrade().ok_or_else(Self::closed)?;
            let error = self.clone();
            let verify = move |core, _| async move {
                let unresolved = error.unresolved().ok_or_else(invalid)?;
                let result = match unresolved.error.get().ok_or_else(Self::forked)?.verify(timeout).await {
                    Ok(Verdict::NotAcquired) => return Ok(Output::NotAcquired),
                    Ok(Verdict::Held(ticket)) => Ok(ticket),
                    Err(error) => Err(error),
                };
                acquired(result, core, unresolved.plan).await
            };
            Ok((core, Operation::other(verify)))
        })
    }
}
