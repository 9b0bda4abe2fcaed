//! The log writer thread. It commits all pending writes with one fsync (group commit), and then
//! acknowledges them in order.
//!
//! Every commit records the node's lifetime. While a lease may be running, an idle writer commits
//! that every second, so that leases resume from there after a power loss. Otherwise it commits
//! every few seconds, so that a stalled disk is detected without traffic.

pub(super) mod pending_io;

use std::fmt;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use openraft::storage::IOFlushed;
use tokio::sync::{Notify, oneshot};
use tracing::{error, warn};

use crate::storage::store::{Store, Write};
use crate::storage::writer::pending_io::{PendingIo, STALL_TIMEOUT};
use crate::types::histogram::{Histogram, HistogramSnapshot};
use crate::types::raft::{LogId, Types, weight};

/// Callers are blocked while more than this many bytes are pending.
const MAX_PENDING_BYTES: usize = 64 << 20;

/// Interval between idle commits while a lease may be running.
const CLOCK_INTERVAL: Duration = Duration::from_secs(1);

/// Time between two writes that only probe the disk, when no lease can be running.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);

/// Time between two checks whether the thread has exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The longest time for which a lease can run after the last entry.
const MAX_LEASE: Duration = Duration::from_secs(250);

/// The name of a commit among the [pending operations](PendingIo).
pub(super) const LOG_WRITE: &str = "log write";

/// The recipient of a write's result.
pub(crate) enum Completion {
    Flushed(IOFlushed<Types>),
    Caller(oneshot::Sender<io::Result<()>>),
    Ignored,
}

impl Completion {
    fn complete(self, result: io::Result<()>) {
        match self {
            Self::Flushed(callback) => callback.io_completed(result),
            // The caller may have been cancelled.
            Self::Caller(caller) => drop(caller.send(result)),
            Self::Ignored => {}
        }
    }
}

/// A handle to the writer thread.
pub(crate) struct Writer {
    queue: Arc<Queue>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    /// Wakes the writer thread.
    wake: Condvar,
    /// Notified when the queue has been drained, or the writer has failed.
    drained: Notify,
    /// Notified when the writer has failed.
    stopped: Notify,
    /// The duration of each commit.
    syncs: Histogram,
    needs_purge: AtomicBool,
    io: PendingIo,
}

#[derive(Default)]
struct Waiting {
    writes: Vec<Write>,
    /// The recipient for each of `writes`, in the same order.
    completions: Vec<Completion>,
    bytes: usize,
    committed: Option<LogId>,
    /// No more writes are accepted.
    is_closed: bool,
    /// The error that has permanently stopped the writer.
    failed: Option<String>,
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Writer")
    }
}

impl Writer {
    /// Starts the writer thread.
    pub(super) fn start(store: Store) -> Result<Self, io::Error> {
        let queue = Arc::new(Queue::default());
        let name = thread::Builder::new().name("log-writer".to_owned());
        let thread = name.spawn({
            let queue = Arc::clone(&queue);
            move || queue.serve(store)
        })?;
        Ok(Self { queue, thread: Mutex::new(Some(thread)) })
    }

    /// Enqueues a write behind all earlier ones. Waits only if the queue is full.
    pub(crate) async fn write(&self, write: Write, done: Completion) {
        self.queue.push(write, done);
        loop {
            let drained = self.queue.drained.notified();
            if !self.queue.is_full() {
                return;
            }
            drained.await;
        }
    }

    /// Enqueues a write without backpressure or a result. Only for rare, small writes.
    pub(super) fn note(&self, write: Write) {
        self.queue.push(write, Completion::Ignored);
    }

    /// Enqueues a write and waits until it is durable.
    pub(crate) async fn write_and_wait(&self, write: Write) -> Result<(), io::Error> {
        let (done, result) = oneshot::channel();
        self.write(write, Completion::Caller(done)).await;
        result.await.unwrap_or_else(|_| Err(io::Error::other("the log writer thread has exited")))
    }

    /// Waits until the writer has failed, and returns the error.
    pub(crate) async fn failed(&self) -> String {
        loop {
            let stopped = self.queue.stopped.notified();
            if let Some(problem) = &self.queue.lock().failed {
                return problem.clone();
            }
            stopped.await;
        }
    }

    /// The histogram of commit (write and fsync) durations.
    pub(crate) fn sync_times(&self) -> HistogramSnapshot {
        self.queue.syncs.snapshot()
    }

    /// The result of [`Store::needs_purge`] after the last commit.
    pub(super) fn needs_purge(&self) -> bool {
        self.queue.needs_purge.load(Ordering::Relaxed)
    }

    /// The disk operations in flight.
    pub(super) fn io(&self) -> PendingIo {
        self.queue.io.clone()
    }

    /// Sets the commit index, which is persisted with the next write.
    pub(crate) fn set_committed(&self, committed: LogId) {
        self.queue.lock().committed = Some(committed);
    }

    /// Returns when all pending writes are durable and the database is closed, even if another
    /// caller started the close.
    pub(crate) fn close(&self) {
        self.queue.close();
        let mut thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        if thread.take().is_some_and(|thread| thread.join().is_err()) {
            error!("the log writer thread panicked");
        }
    }
}

impl Drop for Writer {
    /// Closes the log, but abandons a thread that hangs on the disk: this can run on the thread that exits
    /// the process. Everything that was acknowledged is already durable.
    fn drop(&mut self) {
        self.queue.close();
        let thread = self.thread.get_mut().unwrap_or_else(PoisonError::into_inner);
        while thread.as_ref().is_some_and(|thread| !thread.is_finished()) {
            if self.queue.io.overdue().is_some() {
                return warn!("the log was not closed because the disk is stalled");
            }
            thread::sleep(EXIT_POLL_INTERVAL);
        }
        self.close();
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        // No update can leave the queue inconsistent.
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn close(&self) {
        self.lock().is_closed = true;
        self.wake.notify_one();
    }

    fn is_full(&self) -> bool {
        let waiting = self.lock();
        waiting.bytes > MAX_PENDING_BYTES && waiting.failed.is_none()
    }

    fn push(&self, write: Write, done: Completion) {
        let mut waiting = self.lock();
        let rejection = match &waiting.failed {
            None if waiting.is_closed => Some("the log is closed"),
            failed => failed.as_deref(),
        };
        if let Some(rejection) = rejection {
            return done.complete(Err(io::Error::other(rejection.to_owned())));
        }
        waiting.bytes += bytes(&write);
        waiting.writes.push(write);
        waiting.completions.push(done);
        drop(waiting);
        self.wake.notify_one();
    }

    /// Takes all pending writes. The batch is empty if an idle commit is due. Returns `None` once
    /// the queue is closed and drained.
    fn take(&self, leases_run_until: Instant) -> Option<Waiting> {
        let mut waiting = self.lock();
        while waiting.writes.is_empty() && !waiting.is_closed {
            let interval = if Instant::now() < leases_run_until { CLOCK_INTERVAL } else { PROBE_INTERVAL };
            let woken = self.wake.wait_timeout(waiting, interval);
            let (guard, time) = woken.unwrap_or_else(PoisonError::into_inner);
            waiting = guard;
            if time.timed_out() {
                break;
            }
        }
        if waiting.writes.is_empty() && waiting.committed.is_none() && waiting.is_closed {
            return None;
        }
        let is_closed = waiting.is_closed;
        let taken = std::mem::replace(&mut *waiting, Waiting { is_closed, ..Waiting::default() });
        drop(waiting);
        self.drained.notify_waiters();
        Some(taken)
    }

    fn serve(&self, mut store: Store) {
        // Recovered leases may still be running.
        let mut leases_run_until = Instant::now() + MAX_LEASE;
        while let Some(Waiting { writes, completions, committed, .. }) = self.take(leases_run_until) {
            if writes.iter().any(|write| matches!(write, Write::Append(_))) {
                leases_run_until = Instant::now() + MAX_LEASE;
            }
            // Catch panics: a write that never completes would hang the node.
            let commit = || {
                let _pending = self.io.track(LOG_WRITE, STALL_TIMEOUT);
                store.commit(&writes, committed)
            };
            let result = panic::catch_unwind(AssertUnwindSafe(commit));
            match result.unwrap_or_else(|_| Err(io::Error::other("the storage layer panicked"))) {
                Ok(took) => {
                    self.syncs.observe(took);
                    self.needs_purge.store(store.needs_purge(), Ordering::Relaxed);
                    completions.into_iter().for_each(|done| done.complete(Ok(())));
                }
                Err(problem) => return self.fail(&problem, completions),
            }
        }
        let _pending = self.io.track("log close", STALL_TIMEOUT);
        store.close();
    }

    /// Fails all pending and future writes, which stops the node. After a failed fsync the data on
    /// disk is unknown, and a retry cannot establish it.
    fn fail(&self, problem: &io::Error, completions: Vec<Completion>) {
        error!(%problem, "cannot write the Raft log; stopping this node");
        let later = {
            let mut waiting = self.lock();
            waiting.failed = Some(problem.to_string());
            std::mem::take(&mut waiting.completions)
        };
        self.drained.notify_waiters();
        for done in completions.into_iter().chain(later) {
            done.complete(Err(io::Error::new(problem.kind(), problem.to_string())));
        }
        self.stopped.notify_waiters();
    }
}

fn bytes(write: &Write) -> usize {
    if let Write::Append(entries) = write { entries.iter().map(weight).sum() } else { size_of::<Write>() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_are_blocked_only_above_the_limit_and_until_the_writer_fails() {
        let queue = Queue::default();
        for (bytes, failed, is_full) in [
            (MAX_PENDING_BYTES, None, false),
            (MAX_PENDING_BYTES + 1, None, true),
            (MAX_PENDING_BYTES + 1, Some("the disk is broken".to_owned()), false),
        ] {
            *queue.lock() = Waiting { bytes, failed, ..Waiting::default() };
            assert_eq!(queue.is_full(), is_full);
        }
    }
}
