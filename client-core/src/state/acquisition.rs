//! The locks of one acquire, shared between threads. It applies events to their [`Lifecycle`], and wakes the waiters.

use std::fmt;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};

use smallvec::SmallVec;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::state::lifecycle::{Lifecycle, Loss, Moment, PerLock, Rules};
use crate::system::mutex::Mutex;
use crate::telemetry::HoldRecorder;
use crate::types::connection_error::{At, ConnectionError, chain};
use crate::types::loss_reason::{LossCause, LossReason};

/// A renewal, a stop signal and a loss signal. A holder that waits repeatedly must not grow the list.
const MAX_DEFERRED: usize = 3;

/// Work that is not needed while a lease is long and undisturbed.
pub(crate) type DeferredJob = Box<dyn FnOnce() + Send>;

/// The key and token needed to release a lock.
#[derive(Clone, Debug)]
pub(crate) struct Lock {
    pub(crate) key: Arc<str>,
    pub(crate) token: u64,
}

pub(crate) struct Acquisition {
    /// In key order. There is at least one.
    pub(crate) locks: PerLock<Lock>,
    pub(crate) rules: Rules,
    /// The shard and the index of its entry in the client's registry. They are out of range until it is registered.
    pub(super) entry: [AtomicUsize; 2],
    /// Set if the client had a subscriber when the acquire started.
    pub(crate) recorder: OnceLock<Box<HoldRecorder>>,
    state: Mutex<State>,
    /// Created by the first waiter. Most locks never have one, and a notification takes another mutex.
    changed: OnceLock<Notify>,
    /// Set when the locks are lost for lack of a renewal. The client can reconnect or close before the loss is reported.
    connection_error: OnceLock<Option<Arc<At<ConnectionError>>>>,
}

struct State {
    lifecycle: Lifecycle,
    /// `None` once the jobs have started. No other is deferred after that.
    deferred: Option<SmallVec<DeferredJob, MAX_DEFERRED>>,
    /// The earliest time at which one of them is needed.
    due: u64,
    is_loss_logged: bool,
}

impl Acquisition {
    pub(crate) fn new(
        locks: PerLock<Lock>,
        rules: Rules,
        granted_at: u64,
        expiries: impl IntoIterator<Item = u64>,
    ) -> Arc<Self> {
        let lifecycle = Lifecycle::new(rules, granted_at, expiries);
        let state = Mutex::new(State {
            lifecycle,
            deferred: Some(SmallVec::new()),
            due: u64::MAX,
            is_loss_logged: false,
        });
        let entry = [usize::MAX; 2].map(AtomicUsize::new);
        Arc::new(Self {
            locks,
            rules,
            entry,
            recorder: OnceLock::new(),
            state,
            changed: OnceLock::new(),
            connection_error: OnceLock::new(),
        })
    }

    pub(crate) fn read<T>(&self, query: impl FnOnce(&Lifecycle) -> T) -> T {
        query(&self.state.lock().lifecycle)
    }

    /// Applies an event. Any progress starts the deferred jobs, so deferral delays no signal.
    pub(crate) fn update<T>(&self, event: impl FnOnce(&mut Lifecycle) -> T) -> T {
        self.update_with(event, || None)
    }

    /// Like [`update`](Self::update), for an event that can find a renewal overdue; see [`explain`](Self::explain).
    pub(crate) fn update_with<T>(
        &self,
        event: impl FnOnce(&mut Lifecycle) -> T,
        connection_error: impl FnOnce() -> Option<Arc<At<ConnectionError>>>,
    ) -> T {
        let mut state = self.state.lock();
        let (before, had_block) = (state.lifecycle.progress(), state.lifecycle.has_block());
        let result = event(&mut state.lifecycle);
        if state.lifecycle.progress() != before {
            // A loss without a lock is the decision of the holder or of a close, which report it themselves.
            let loss = state.lifecycle.loss().filter(|loss| loss.lock.is_some());
            // A block that has failed, or whose release runs in the background, does not report what its end reveals.
            let to_log = loss.filter(|_| had_block).or_else(|| state.lifecycle.not_held_at_end());
            let to_log = to_log.filter(|_| !std::mem::replace(&mut state.is_loss_logged, true));
            let deferred = state.deferred.take();
            drop(state);
            if let Some(loss) = loss {
                // Records the cause before any waiter can report the loss.
                self.explain(loss.reason, connection_error);
                self.recorder.get().inspect(|recorder| recorder.lost(loss.reason));
            }
            self.changed.get().inspect(|changed| changed.notify_waiters());
            if let Some(jobs) = deferred.filter(|jobs| !jobs.is_empty()) {
                jobs.into_iter().for_each(|job| job());
            }
            if let Some(loss) = to_log {
                self.log_loss(loss);
            }
        }
        result
    }

    /// The cause of a loss. Only the first call for an unconfirmed renewal queries the client's `connection_error`, so
    /// that all reports of the loss agree.
    pub(crate) fn explain(
        &self,
        reason: LossReason,
        connection_error: impl FnOnce() -> Option<Arc<At<ConnectionError>>>,
    ) -> LossCause {
        if !reason.is_unconfirmed_renewal() {
            return reason.into();
        }
        LossCause { reason, connection_error: self.connection_error.get_or_init(connection_error).clone() }
    }

    /// The end of a block also reports its loss, but the process may be killed before then. This writes a single line
    /// for all keys, because a set can have hundreds.
    ///
    /// A lease without auto-renewal is watched only once its block has read its signal, so such a block may log nothing
    /// before its end.
    #[cold]
    fn log_loss(&self, loss: Loss) {
        let cause = self.explain(loss.reason, || None);
        let affected = self.affected(loss);
        let mut locks = affected.iter().filter_map(|&lock| self.locks.get(lock));
        let Some(Lock { key, token }) = locks.next() else { return };
        let others = locks.map(|lock| &*lock.key).collect::<Vec<_>>().join(" ");
        tracing::warn!(
            key = &**key,
            token,
            reason = loss.reason.as_str(),
            other_keys = (!others.is_empty()).then_some(others.as_str()),
            connection_error = cause.connection_error.as_deref().map(|error| chain(error)),
            "lock was lost while its block was running"
        );
    }

    /// The indices of the locks that the report of a loss names. There is at least one.
    pub(crate) fn affected(&self, loss: Loss) -> Vec<usize> {
        self.read(|lifecycle| {
            (0..self.locks.len()).filter(|&lock| lifecycle.is_affected(loss, lock)).collect()
        })
    }

    /// Completes on the next progress, even if that precedes the first poll.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.get_or_init(Notify::new).notified()
    }

    /// Stores a job that is needed at `due`, or returns it if it must start now.
    pub(crate) fn defer(&self, due: u64, job: DeferredJob) -> Result<(), DeferredJob> {
        let mut state = self.state.lock();
        let Some(jobs) = state.deferred.as_mut().filter(|it| it.len() < MAX_DEFERRED) else {
            return Err(job);
        };
        jobs.push(job);
        state.due = state.due.min(due);
        Ok(())
    }

    /// Starts the deferred jobs if one is needed by `until`. Returns whether any remain.
    pub(crate) fn start_due(&self, until: u64) -> bool {
        let mut state = self.state.lock();
        let (has_jobs, is_due) =
            (state.deferred.as_ref().is_some_and(|it| !it.is_empty()), state.due <= until);
        let deferred = state.deferred.take_if(|_| has_jobs && is_due);
        drop(state);
        deferred.into_iter().flatten().for_each(|job| job());
        has_jobs && !is_due
    }

    /// Reports the end of the hold to telemetry. Without a signal, an expiry is first noticed here.
    #[inline]
    pub(crate) fn record_release(&self, now: Moment) {
        if let Some(recorder) = self.recorder.get() {
            let expired =
                |it: &Lifecycle| (it.earliest().1 <= now.time).then(|| it.expected_loss_reason(now));
            self.read(expired).into_iter().for_each(|reason| recorder.lost(reason));
            recorder.end();
        }
    }
}

/// The release of one lock, which no caller may be awaiting. The outcome of the locks is not final until it is dropped.
pub(crate) struct BackgroundEnd(Arc<Acquisition>);

impl BackgroundEnd {
    pub(crate) fn new(acquisition: &Arc<Acquisition>) -> Self {
        acquisition.update(Lifecycle::start_background_release);
        Self(Arc::clone(acquisition))
    }

    /// The release has found the lock with this token not held.
    pub(crate) fn reveal_loss(&self, token: u64) {
        if let Some(lock) = self.0.locks.iter().position(|lock| lock.token == token) {
            self.0.update(|lifecycle| lifecycle.reveal_loss(lock));
        }
    }
}

impl Drop for BackgroundEnd {
    fn drop(&mut self) {
        self.0.update(Lifecycle::finish);
    }
}

impl fmt::Debug for Acquisition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acquisition").field("locks", &self.locks).finish_non_exhaustive()
    }
}
