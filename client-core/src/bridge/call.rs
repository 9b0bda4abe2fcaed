//! A submitted request: its completion, its cancellation, and the hand-over of its result.

use std::fmt;
use std::sync::{Arc, Condvar, MutexGuard, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use super::error::{Core, ErrorInfo};
use super::handle::Handle;
use super::reader::{Reader, Unclaimed};
use super::watch::Step;
use crate::runtime::{Job, TaskId, WakePolicy};
use crate::system::fork::ForkGuard;
use crate::system::mutex::Mutex;
use crate::{KeyStatus, Place, Placement};

/// The result of a successful request.
#[derive(Debug)]
#[non_exhaustive]
pub enum Output {
    /// The request has no value. For a monitor: the locks were released.
    Done,
    /// The locks of an acquire, a campaign, an adoption or a verify.
    Acquired(Handle),
    /// The program has stalled since the grant of a `hold` arrived, so the call is pending again while the client renews
    /// that grant. It completes once more, in the same queue and under the same tag.
    Pending,
    /// The key of a [try-lock](super::Request::skip_if_held) is held, so its block is skipped.
    Skipped,
    /// The verified acquire was not granted and never will be.
    NotAcquired,
    /// A queue position.
    Position(Place),
    /// The state of a key.
    Status(KeyStatus),
    /// The locks of a monitor are lost. See [`Monitor::loss`](super::Monitor::loss).
    Lost(ErrorInfo),
    /// Never returned: the claim converts it to `Status`.
    #[doc(hidden)]
    Watched(Box<(Step, KeyStatus)>),
}

pub(super) type Outcome = Result<Output, ErrorInfo>;

/// Advances a watch, or starts a grant. Its lease is rechecked, because the host language may have been busy.
pub(super) fn claim(outcome: Outcome) -> Outcome {
    if let Ok(Output::Acquired(handle)) = &outcome {
        handle.deliver()?;
    }
    if let Ok(Output::Watched(result)) = outcome {
        let (step, status) = *result;
        step.commit(&status);
        return Ok(Output::Status(status));
    }
    outcome
}

/// Cleans up after an outcome that no caller receives.
fn abandon(outcome: Option<Outcome>) {
    match outcome {
        Some(Ok(Output::Acquired(handle))) => handle.abandon(),
        Some(Err(error)) => {
            if let Some(acquire) = error.unresolved().and_then(|it| it.error.get()?.unresolved()) {
                acquire.abandon();
            }
        }
        Some(Ok(_)) | None => {}
    }
}

/// Receives completed calls.
pub(super) trait Sink: Send + Sync {
    fn completed(self: Arc<Self>, tag: u64, call: Call);

    fn reader(&self) -> &Arc<Reader>;

    fn is_stalled(&self) -> bool;

    /// Wakes the reader.
    fn notify(&self);
}

/// Who is notified of the completion, in addition to any waiters.
#[derive(Default)]
pub(super) enum Target {
    #[default]
    None,
    Sink(Arc<dyn Sink>, u64),
    Callback(Box<dyn FnOnce(Call) + Send>),
}

/// A submitted request. It completes exactly once, even after a cancellation or a close, and once more after
/// [`Output::Pending`].
///
/// Cheap to clone. Dropping it does not cancel the request, but an unclaimed grant is then released.
#[derive(Clone)]
pub struct Call(Arc<OutcomeSlot>);

struct OutcomeSlot {
    /// `None` if the request failed before it had a client.
    core: Option<Core>,
    state: ForkGuard<Mutex<State>>,
    completed: Condvar,
}

#[derive(Default)]
struct State {
    is_complete: bool,
    is_cancelled: bool,
    outcome: Option<Outcome>,
    /// Set while the outcome is a grant for the reader of a queue.
    unclaimed: Option<Unclaimed>,
    /// The queue and tag under which the grant of a `hold` was reported. The queue may still own this call.
    reported_to: Option<(Weak<dyn Sink>, u64)>,
    task: Option<TaskId>,
    /// A job that the client thread has not received yet.
    parked: Option<Job>,
    /// For a single-key acquire: its key and, while it is pending, its queue position handle.
    acquire: Option<(String, Option<Placement>)>,
    target: Target,
    /// A callback runs once, immediately after the client thread has renewed any late grant.
    has_callback: bool,
    wakers: Vec<Waker>,
    /// Notifying a condition variable is a system call even without waiters.
    has_blocked_thread: bool,
}

impl Drop for State {
    fn drop(&mut self) {
        abandon(self.outcome.take());
    }
}

impl Call {
    /// Takes the result. A grant is returned only if its lease still has the time that the acquire required, and a
    /// `hold` has then started.
    ///
    /// # Errors
    /// The failure of the request. Also `InsufficientLease`, `Cancelled`, `Forked`, and `InvalidInput` if the
    /// call is pending or was already claimed.
    pub fn claim(&self) -> Result<Output, ErrorInfo> {
        let mut state = self.state().ok_or_else(ErrorInfo::forked)?;
        let Some(outcome) = state.outcome.take() else {
            return Err(match (state.is_cancelled, state.is_complete) {
                (true, _) => ErrorInfo::cancelled(),
                (false, true) => ErrorInfo::invalid("the result of this call was already taken"),
                (false, false) => ErrorInfo::invalid("the call is still pending"),
            });
        };
        state.unclaimed = None;
        // Under the mutex, so that a concurrent cancellation finds the call pending.
        if let Ok(Output::Acquired(handle)) = &outcome
            && !state.has_callback
            && let Some(renewal) = handle.renew_late_grant()
        {
            let sink =
                state.reported_to.take().and_then(|(sink, tag)| Some(Target::Sink(sink.upgrade()?, tag)));
            (state.is_complete, state.target) = (false, sink.unwrap_or_default());
            drop(state);
            renewal.resume(self);
            return Ok(Output::Pending);
        }
        drop(state);
        claim(outcome)
    }

    /// Blocks until the call completes, and [claims](Self::claim) it. The result is never [`Output::Pending`].
    ///
    /// # Errors
    /// Those of `claim`.
    pub fn join(&self) -> Result<Output, ErrorInfo> {
        loop {
            let _ = self.wait(None);
            match self.claim() {
                Ok(Output::Pending) => {}
                outcome => return outcome,
            }
        }
    }

    /// Cancels the call, from any thread, unless its result was claimed. It completes promptly, and
    /// [`claim`](Self::claim) then returns `Cancelled`.
    ///
    /// An unsent acquire is never sent, a waiter leaves its queue, and a grant is released even if it has
    /// already arrived. A release or a close continues, and a renewal may still take effect. The cancellation
    /// is ordered before later submissions.
    pub fn cancel(&self) {
        let Some(mut state) = self.state() else { return };
        if state.is_cancelled || state.is_complete && state.outcome.is_none() {
            return;
        }
        (state.is_cancelled, state.unclaimed) = (true, None);
        let (outcome, task) = (state.outcome.take(), state.task.take());
        drop(state);
        abandon(outcome);
        self.unpark();
        if let (Some(task), Some(embedded)) = (task, self.core().and_then(|core| core.get())) {
            embedded.run(move |here| here.tasks.cancel(task));
        }
    }

    /// Withdraws the wait of a [monitor](super::Monitor::lost) whose signal is not near, and returns whether it did.
    /// Its queue or callback then receives no completion, which saves a wake-up at the end of a short block.
    #[must_use]
    pub fn withdraw(&self) -> bool {
        let Some(mut state) = self.state().filter(|state| state.parked.is_some()) else { return false };
        state.is_cancelled = true;
        let unused = (state.parked.take(), std::mem::take(&mut state.target));
        drop(state);
        drop(unused);
        true
    }

    /// Stores the job, and returns whether it may stay parked. An earlier cancellation has found no job to start.
    pub(super) fn park(&self, job: Job) -> bool {
        let Some(mut state) = self.state() else { return false };
        state.parked = Some(job);
        !state.is_cancelled
    }

    pub(super) fn unpark(&self) {
        let job = self.state().and_then(|mut state| state.parked.take());
        if let (Some(job), Some(embedded)) = (job, self.core().and_then(|core| core.get())) {
            // Dropping a rejected job completes its call.
            drop(embedded.try_run(job, WakePolicy::Now));
        }
    }

    /// Whether [`claim`](Self::claim) has a result. Always `true` in a forked child.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.state().is_none_or(|state| state.is_complete)
    }

    /// Blocks until the call completes or the timeout elapses, and returns whether it has completed.
    ///
    /// Calling this on the client thread deadlocks.
    #[must_use]
    pub fn wait(&self, timeout: Option<Duration>) -> bool {
        let Some(mut state) = self.state() else { return true };
        state.has_blocked_thread = true;
        let is_pending = |state: &mut State| !state.is_complete;
        match timeout {
            None => drop(self.0.completed.wait_while(state, is_pending)),
            Some(timeout) => drop(self.0.completed.wait_timeout_while(state, timeout, is_pending)),
        }
        self.is_complete()
    }

    /// Waits for the completion, on any executor.
    pub async fn completed(&self) {
        std::future::poll_fn(|cx| {
            let Some(mut state) = self.state().filter(|state| !state.is_complete) else {
                return Poll::Ready(());
            };
            if !state.wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
                state.wakers.push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    pub(super) fn new(core: Option<Core>, target: Target) -> Self {
        let mut state = State::default();
        (state.has_callback, state.target) = (matches!(target, Target::Callback(_)), target);
        Self(Arc::new(OutcomeSlot {
            core,
            state: ForkGuard::new(Mutex::new(state)),
            completed: Condvar::new(),
        }))
    }

    /// Whether the unclaimed result is a success.
    pub(super) fn has_succeeded(&self) -> bool {
        self.state().is_some_and(|state| matches!(state.outcome, Some(Ok(_))))
    }

    pub(super) fn core(&self) -> Option<&Core> {
        self.0.core.as_ref()
    }

    /// Records the task of the call before its first poll. Returns `false` if the call is cancelled.
    pub(super) fn started(&self, task: TaskId, acquire: Option<(String, Placement)>) -> bool {
        let Some(mut state) = self.state() else { return false };
        state.acquire = acquire.map(|(key, placement)| (key, Some(placement))).or(state.acquire.take());
        state.task = Some(task);
        !state.is_cancelled
    }

    pub(super) fn acquire(&self) -> Option<(String, Option<Placement>)> {
        self.state()?.acquire.clone()
    }

    pub(super) fn sink(&self) -> Option<Arc<dyn Sink>> {
        if let Target::Sink(sink, _) = &self.state()?.target { Some(Arc::clone(sink)) } else { None }
    }

    pub(super) fn take_target(&self) -> Target {
        self.state().map(|mut state| std::mem::take(&mut state.target)).unwrap_or_default()
    }

    /// Stores the outcome and notifies the waiters and the target.
    pub(super) fn complete(self, outcome: Outcome) {
        let Some(mut state) = self.state() else { return };
        let mut outcome = Some(outcome);
        if !state.is_cancelled {
            state.outcome = outcome.take();
        }
        if let (Some(Ok(Output::Acquired(handle))), Target::Sink(sink, tag)) = (&state.outcome, &state.target)
        {
            let unclaimed = handle.expiry().map(|(clock, expiry)| sink.reader().granted(clock, expiry));
            let reported_to = handle.is_hold().then(|| (Arc::downgrade(sink), *tag));
            (state.unclaimed, state.reported_to) = (unclaimed, reported_to);
        }
        (state.is_complete, state.task) = (true, None);
        let (target, wakers) = (std::mem::take(&mut state.target), std::mem::take(&mut state.wakers));
        // Dropped here, on the thread that allocated it and uses its reference counts.
        let _placement = state.acquire.as_mut().and_then(|(_, placement)| placement.take());
        let has_blocked_thread = state.has_blocked_thread;
        drop(state);
        abandon(outcome);
        if has_blocked_thread {
            self.0.completed.notify_all();
        }
        wakers.into_iter().for_each(Waker::wake);
        match target {
            Target::None => {}
            Target::Sink(sink, tag) => sink.completed(tag, self),
            Target::Callback(callback) => callback(self),
        }
    }

    fn state(&self) -> Option<MutexGuard<'_, State>> {
        Some(self.0.state.get()?.lock())
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").field("is_complete", &self.is_complete()).finish_non_exhaustive()
    }
}
