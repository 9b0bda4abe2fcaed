//! Lets an event loop run the jobs and tasks of the client thread, while it has a [loan](LoopLoan).

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use super::{Embedded, Here, Job, WakePolicy};
use crate::broker::{LoopLoan, MAX_BATCH};
use crate::system::poller::Poller;

impl Embedded {
    /// Starts a loan to the event loop that watches `poller`, unless the client is closing or has callbacks.
    pub(crate) fn lend(&self, poller: &Arc<Poller>) -> Option<Arc<LoopLoan>> {
        let shared = self.shared();
        if shared.is_closing() || self.thread.has_callbacks.load(SeqCst) {
            return None;
        }
        let tasks = self.thread.tasks.clone();
        let spawn = move |task| _ = tasks.upgrade().map(|tasks| tasks.start(task, |_| true));
        let loan = Arc::new(LoopLoan::new(Arc::downgrade(poller), Box::new(spawn)));
        shared.lender.start(&loan);
        let (supervised, intake) = (Arc::clone(&loan).supervise(), Arc::clone(&self.thread.intake));
        shared.spawn(async move {
            supervised.await;
            intake.wake();
        });
        Some(loan)
    }

    /// Keeps all jobs on the client thread from now on. A user's callback must never run inside a turn.
    pub(crate) fn forbid_loans(&self) {
        self.thread.has_callbacks.store(true, SeqCst);
    }

    /// Queues a job for the next turn, or for the client thread if the loan ends first. Drops the job if that thread has
    /// exited.
    ///
    /// Returns whether the queued calls fill a write. The server can then process it while the loop builds the next.
    pub(crate) fn run_in_turn(&self, job: Job, calls: usize, loan: &LoopLoan) -> bool {
        let queued = loan.submitted(calls);
        drop(self.thread.intake.try_push(job, WakePolicy::Never));
        // After the push, so that either this or the end of the loan finds the job.
        if loan.has_ended() {
            self.wake();
        }
        queued >= MAX_BATCH
    }

    /// Runs the queued jobs and the tasks that they wake. With `readable`, the sessions also read their input.
    ///
    /// It never waits for the network, and leaves to the client thread whatever it cannot finish.
    pub(crate) fn turn(&self, loan: &LoopLoan, readable: Option<&[u64]>) {
        let Some(tasks) = self.thread.tasks.upgrade() else { return };
        let here = Here { tasks };
        loan.start_turn();
        let may_run = || !self.thread.has_callbacks.load(SeqCst);
        let has_run = self.thread.intake.try_take(may_run, |jobs| {
            here.tasks.run_here(|| {
                jobs.for_each(|job| here.run(job));
                readable.inspect(|readable| loan.polled(readable));
            });
        });
        if !has_run {
            self.wake();
            readable.inspect(|readable| loan.polled(readable));
        }
    }
}
