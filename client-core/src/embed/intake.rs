//! What waits to be run on another thread, which hears of it at once or soon.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

/// After so long the thread looks by itself for what is to be begun soon.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// So many jobs are worth a system call.
const MANY: usize = 32;

/// When the thread hears of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WakePolicy {
    Now,
    /// Once somebody [wakes](Intake::wake) it, there are [`MANY`], or it looks by itself.
    Soon,
}

/// The jobs for one thread.
pub(super) struct Intake<J> {
    /// `None`: the thread has ended.
    jobs: Mutex<Option<Jobs<J>>>,
    bell: Notify,
}

struct Jobs<J> {
    list: Vec<J>,
    /// Whether any has come for soon since the thread looked.
    has_soon: bool,
    /// Whether the thread looks after [`LOOK_AGAIN`] though nobody rings.
    is_watched: bool,
}

impl<J> Intake<J> {
    pub(super) fn new() -> Self {
        let jobs = Jobs { list: Vec::new(), has_soon: false, is_watched: false };
        Self { jobs: Mutex::new(Some(jobs)), bell: Notify::new() }
    }

    /// Drops the job if the thread has ended.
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
        // Not under the lock: whoever is called back by this may push again.
        drop(late);
    }

    pub(super) fn wake(&self) {
        if self.lock().as_ref().is_some_and(|jobs| !jobs.list.is_empty()) {
            self.bell.notify_one();
        }
    }

    /// Runs what comes, for ever.
    pub(super) async fn serve(&self, run: impl Fn(J)) {
        let mut is_watched = false;
        loop {
            if is_watched {
                let _ = timeout(LOOK_AGAIN, self.bell.notified()).await;
            } else {
                self.bell.notified().await;
            }
            let jobs = self.lock().as_mut().map(|jobs| {
                // Whoever has left something for soon will do so again.
                is_watched = std::mem::take(&mut jobs.has_soon);
                jobs.is_watched = is_watched;
                std::mem::take(&mut jobs.list)
            });
            jobs.into_iter().flatten().for_each(&run);
        }
    }

    /// Takes nothing any more. What has come is run all the same: what it begins comes to an
    /// end of its own.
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
