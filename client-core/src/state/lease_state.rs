//! The client's view of one lease.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::telemetry::HoldRecorder;
use crate::types::loss_reason::LossReason;

/// A renewal, a stop signal and a loss signal. A holder that waits repeatedly must not grow the list.
const MAX_DEFERRED: usize = 3;

/// Work that is not needed while a lease is long and undisturbed.
pub(crate) type DeferredJob = Box<dyn FnOnce() + Send>;

/// The state that a ticket shares with its renewals and monitors.
#[derive(Debug)]
pub(crate) struct LeaseState {
    /// The holder's estimate of the expiry, in nanoseconds on the client's clock. Renewals only extend it.
    /// 0 means not held and is final, so a delayed response cannot revive the lock.
    expiry: AtomicU64,
    /// No loss is predicted before this time, so that a late auto-renewal gets its attempt.
    grace_until: AtomicU64,
    is_entered: AtomicBool,
    is_stop_requested: AtomicBool,
    /// Whether `keep` was called, which supersedes the renewal of a `hold`.
    is_kept: AtomicBool,
    changed: Notify,
    /// The earliest time at which a deferred job is needed, or `u64::MAX`.
    due: AtomicU64,
    deferred: Mutex<Deferred>,
    reasons: Mutex<Reasons>,
    /// Set if the client had a subscriber when the acquire started.
    recorder: OnceLock<Arc<HoldRecorder>>,
}

#[derive(Debug)]
struct Reasons {
    /// What currently prevents an extension. Final once the lock is not held.
    obstacle: LossReason,
    /// The loss that the holder was notified of, other than a close.
    declared: Option<LossReason>,
}

#[derive(Default)]
struct Deferred {
    jobs: [Option<DeferredJob>; MAX_DEFERRED],
    /// The jobs have started, and no other is deferred.
    has_started: bool,
}

impl fmt::Debug for Deferred {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Deferred").finish_non_exhaustive()
    }
}

impl LeaseState {
    pub(crate) fn new(expiry: u64) -> Arc<Self> {
        let reasons = Mutex::new(Reasons { obstacle: LossReason::LeaseExpiring, declared: None });
        let (is_entered, is_stop_requested, changed, recorder) = Default::default();
        Arc::new(Self {
            expiry: AtomicU64::new(expiry),
            grace_until: AtomicU64::new(0),
            is_entered,
            is_stop_requested,
            is_kept: AtomicBool::new(false),
            changed,
            due: AtomicU64::new(u64::MAX),
            deferred: Mutex::default(),
            reasons,
            recorder,
        })
    }

    pub(crate) fn set_recorder(&self, recorder: &Arc<HoldRecorder>) {
        let _ = self.recorder.set(Arc::clone(recorder));
    }

    pub(crate) fn record(&self, report: impl FnOnce(&HoldRecorder)) {
        if let Some(recorder) = self.recorder.get() {
            report(recorder);
        }
    }

    /// Reports the end of the hold. Without a monitor, an expiry is first noticed here.
    #[inline]
    pub(crate) fn record_release(&self) {
        self.record(|hold| {
            if self.expiry() <= hold.now() {
                hold.lost(self.obstacle());
            }
            hold.end();
        });
    }

    /// Records the start of the critical section.
    pub(crate) fn enter(&self) {
        self.is_entered.store(true, Ordering::Release);
    }

    pub(crate) fn is_entered(&self) -> bool {
        self.is_entered.load(Ordering::Acquire)
    }

    /// Signals the holder to finish its work. The lease is unaffected.
    pub(crate) fn request_stop(&self) {
        self.is_stop_requested.store(true, Ordering::Release);
        self.changed.notify_waiters();
        self.start_deferred();
    }

    pub(crate) fn set_kept(&self) {
        self.is_kept.store(true, Ordering::Release);
    }

    pub(crate) fn is_kept(&self) -> bool {
        self.is_kept.load(Ordering::Acquire)
    }

    /// Stores a job that is needed at `due`, or returns it if it must start now.
    pub(crate) fn defer(&self, due: u64, job: DeferredJob) -> Result<(), DeferredJob> {
        let Deferred { jobs, has_started } = &mut *self.deferred();
        let Some(free) = jobs.iter_mut().find(|job| job.is_none() && !*has_started) else { return Err(job) };
        *free = Some(job);
        self.due.fetch_min(due, Ordering::SeqCst);
        Ok(())
    }

    /// The earliest time at which a deferred job is needed.
    pub(crate) fn due(&self) -> Option<u64> {
        Some(self.due.load(Ordering::SeqCst)).filter(|&due| due != u64::MAX)
    }

    /// Starts the deferred jobs. Every event that a monitor reports calls this, so deferral delays no signal.
    pub(crate) fn start_deferred(&self) {
        let started = Deferred { has_started: true, ..Deferred::default() };
        let Deferred { jobs, .. } = std::mem::replace(&mut *self.deferred(), started);
        self.due.store(u64::MAX, Ordering::Release);
        jobs.into_iter().flatten().for_each(|job| job());
    }

    fn deferred(&self) -> MutexGuard<'_, Deferred> {
        self.deferred.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_stop_requested(&self) -> bool {
        self.is_stop_requested.load(Ordering::Acquire)
    }

    pub(crate) fn expiry(&self) -> u64 {
        self.expiry.load(Ordering::Acquire)
    }

    /// When the loss is reported: `notice` nanoseconds before the expiry, or at the end of a grace period.
    pub(crate) fn loss_time(&self, notice: u64) -> u64 {
        let expiry = self.expiry();
        expiry.saturating_sub(notice).max(self.grace_until.load(Ordering::Acquire)).min(expiry)
    }

    pub(crate) fn set_grace(&self, until: u64) {
        self.grace_until.store(until, Ordering::Release);
    }

    /// Why the lease will be lost unless it is extended again.
    pub(crate) fn obstacle(&self) -> LossReason {
        self.reasons().obstacle
    }

    pub(crate) fn set_obstacle(&self, obstacle: LossReason) {
        let mut reasons = self.reasons();
        if self.expiry() != 0 {
            reasons.obstacle = obstacle;
        }
    }

    pub(crate) fn declared_loss(&self) -> Option<LossReason> {
        self.reasons().declared
    }

    pub(crate) fn declare_loss(&self, reason: LossReason) {
        self.reasons().declared = Some(reason);
        self.record(|hold| hold.lost(reason));
    }

    pub(crate) fn extend_to(&self, to: u64) {
        let later = |at: u64| (at != 0).then_some(at.max(to));
        // Fails only if the lock is no longer held.
        let _ = self.expiry.fetch_update(Ordering::AcqRel, Ordering::Acquire, later);
    }

    /// Records that the server no longer has the grant. The first reason stands.
    pub(crate) fn end(&self, reason: LossReason) {
        let mut reasons = self.reasons();
        if self.expiry.swap(0, Ordering::AcqRel) != 0 {
            reasons.obstacle = reason;
        }
        drop(reasons);
        self.record(|hold| hold.lost(reason));
        self.changed.notify_waiters();
        self.start_deferred();
    }

    /// Completes on the next [`end`](Self::end) or stop request, even if that precedes the first poll.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    fn reasons(&self) -> MutexGuard<'_, Reasons> {
        self.reasons.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
