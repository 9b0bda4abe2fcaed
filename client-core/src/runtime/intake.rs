//! The job queue of the client thread, with immediate or deferred wake-ups.

use std::fmt;
use std::time::Duration;
use std::vec::Drain;

use tokio::sync::Notify;
use tokio::task::coop;
use tokio::time::timeout;

use crate::system::mutex::Mutex;

/// The interval at which the thread polls for deferred jobs.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The number of jobs that justifies a system call.
const MAX_DEFERRED: usize = 32;

/// The number of operations after which Tokio makes a task yield.
const TOKIO_BUDGET: usize = 128;

/// When the thread is woken for a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WakePolicy {
    Now,
    /// On an explicit [wake](Intake::wake), once [`MAX_DEFERRED`] jobs are queued, or at the next poll.
    Soon,
    /// Only on an explicit [wake](Intake::wake), because another thread is about to [take](Intake::try_take) the job.
    Never,
}

/// The jobs for one thread.
pub(super) struct Intake<J> {
    /// `None` once the thread has exited.
    jobs: Mutex<Option<Jobs<J>>>,
    /// The jobs that are running. Its holder is the only thread that runs any, which keeps them in order.
    batch: Mutex<Vec<J>>,
    notify: Notify,
}

struct Jobs<J> {
    list: Vec<J>,
    /// Whether a deferred job has arrived since the last poll.
    has_deferred: bool,
    /// Whether the thread will poll after [`POLL_INTERVAL`] without being woken.
    is_polling: bool,
}

impl<J> Intake<J> {
    pub(super) fn new() -> Self {
        let jobs = Jobs { list: Vec::new(), has_deferred: false, is_polling: false };
        Self { jobs: Mutex::new(Some(jobs)), batch: Mutex::default(), notify: Notify::new() }
    }

    /// Returns the job if the thread has exited.
    pub(super) fn try_push(&self, job: J, policy: WakePolicy) -> Result<(), J> {
        let is_deferred = match &mut *self.jobs.lock() {
            Some(jobs) => {
                jobs.list.push(job);
                jobs.has_deferred |= policy == WakePolicy::Soon;
                match policy {
                    WakePolicy::Now => false,
                    WakePolicy::Soon => jobs.is_polling && jobs.list.len() % MAX_DEFERRED != 0,
                    WakePolicy::Never => true,
                }
            }
            None => return Err(job),
        };
        if !is_deferred {
            self.notify.notify_one();
        }
        Ok(())
    }

    pub(super) fn wake(&self) {
        if self.jobs.lock().as_ref().is_some_and(|jobs| !jobs.list.is_empty()) {
            self.notify.notify_one();
        }
    }

    /// Passes the queued jobs to `run`, and returns whether it did. It does not if another thread is running jobs, after
    /// the close, or if `may_run` returns `false`, which is checked atomically with taking them.
    pub(super) fn try_take(&self, may_run: impl FnOnce() -> bool, run: impl FnOnce(Drain<'_, J>)) -> bool {
        let Some(mut batch) = self.batch.try_lock() else { return false };
        match &mut *self.jobs.lock() {
            Some(jobs) if may_run() => std::mem::swap(&mut jobs.list, &mut batch),
            Some(_) | None => return false,
        }
        run(batch.drain(..));
        true
    }

    /// Runs jobs as they arrive. Never returns.
    pub(super) async fn serve(&self, run: impl Fn(J)) {
        let mut is_polling = false;
        loop {
            if is_polling {
                let _ = timeout(POLL_INTERVAL, self.notify.notified()).await;
            } else {
                self.notify.notified().await;
            }
            let cost = {
                let mut batch = self.batch.lock();
                if let Some(jobs) = &mut *self.jobs.lock() {
                    // A caller that deferred a job is likely to defer another.
                    is_polling = std::mem::take(&mut jobs.has_deferred);
                    jobs.is_polling = is_polling;
                    std::mem::swap(&mut jobs.list, &mut batch);
                }
                let cost = batch.len().min(TOKIO_BUDGET);
                batch.drain(..).for_each(&run);
                cost
            };
            // `Notify` never yields while jobs keep arriving, as from a callback that retries an immediate
            // failure. That would starve the connections and renewals.
            for _ in 0..cost {
                coop::consume_budget().await;
            }
        }
    }

    /// Stops accepting jobs. Queued jobs still run, so that the work they start completes with its own
    /// outcome.
    pub(super) fn close(&self, run: impl Fn(J)) {
        let _running = self.batch.lock();
        let last = self.jobs.lock().take();
        last.into_iter().flat_map(|jobs| jobs.list).for_each(run);
    }
}

impl<J> fmt::Debug for Intake<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Intake").finish_non_exhaustive()
    }
}
