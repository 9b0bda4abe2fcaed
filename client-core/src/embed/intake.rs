//! The job queue of the client thread, with immediate or deferred wake-ups.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

/// The interval at which the thread polls for deferred jobs.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// The number of jobs that justifies a system call.
const MANY: usize = 32;

/// When the thread is woken for a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WakePolicy {
    Now,
    /// On an explicit [wake](Intake::wake), once [`MANY`] jobs are queued, or at the next poll.
    Soon,
}

/// The jobs for one thread.
pub(super) struct Intake<J> {
    /// `None` once the thread has exited.
    jobs: Mutex<Option<Jobs<J>>>,
    bell: Notify,
}

struct Jobs<J> {
    list: Vec<J>,
    /// Whether a deferred job has arrived since the last poll.
    has_soon: bool,
    /// Whether the thread will poll after [`LOOK_AGAIN`] without being woken.
    is_watched: bool,
}

impl<J> Intake<J> {
    pub(super) fn new() -> Self {
        let jobs = Jobs { list: Vec::new(), has_soon: false, is_watched: false };
        Self { jobs: Mutex::new(Some(jobs)), bell: Notify::new() }
    }

    /// Drops the job if the thread has exited.
    pub(super) fn push(&self, job: J, ring: WakePolicy) {
        let (late, is_quiet) = match &mut *self.lock() {
            Some(jobs) => {
                jobs.list.push(job);
                jobs.has_soon |= ring == WakePolicy::Soon;
                (None, ring == WakePolicy::Soon && jobs.is_watched && jobs.list.len() % MANY != 0)
            }
            None => (Some(job), true),
        };
        if !is_quiet {
            self.bell.notify_one();
        }
        // Dropped outside the mutex, because this may invoke a callback that pushes again.
        drop(late);
    }

    pub(super) fn wake(&self) {
        if self.lock().as_ref().is_some_and(|jobs| !jobs.list.is_empty()) {
            self.bell.notify_one();
        }
    }

    /// Runs jobs as they arrive. Never returns.
    pub(super) async fn serve(&self, run: impl Fn(J)) {
        let mut is_watched = false;
        loop {
            if is_watched {
                let _ = timeout(LOOK_AGAIN, self.bell.notified()).await;
            } else {
                self.bell.notified().await;
            }
            let jobs = self.lock().as_mut().map(|jobs| {
                // A caller that deferred a job is likely to defer another.
                is_watched = std::mem::take(&mut jobs.has_soon);
                jobs.is_watched = is_watched;
                std::mem::take(&mut jobs.list)
            });
            jobs.into_iter().flatten().for_each(&run);
        }
    }

    /// Stops accepting jobs. Queued jobs still run, so that the work they start completes with its own
    /// outcome.
    pub(super) fn close(&self, run: impl Fn(J)) {
        let last = self.lock().take();
        last.into_iter().flat_map(|jobs| jobs.list).for_each(run);
    }

    fn lock(&self) -> MutexGuard<'_, Option<Jobs<J>>> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<J> fmt::Debug for Intake<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Intake").finish_non_exhaustive()
    }
}
