//! The Raft log. Reads are served from memory. With a data directory, writes also go to disk.

use std::fmt::Debug;
use std::future::poll_fn;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};

use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::storage::entries::Entries;
use crate::storage::store::{RecoveredState, Write};
pub(crate) use crate::storage::writer::pending_io::{PendingIo, STALL_TIMEOUT};
use crate::storage::writer::{Completion, LOG_WRITE, Writer};
use crate::types::failure_detector::FailureDetector;
use crate::types::histogram::HistogramSnapshot;
use crate::types::raft::{Entry, LogId, Types, Vote};

/// Time between two checks whether a stalled write has completed.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The name of a snapshot among the [pending operations](PendingIo).
pub(crate) const SNAPSHOT_WRITE: &str = "snapshot";

/// The Raft log. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    state: Arc<Mutex<State>>,
    /// `None` if the log is in memory only.
    disk: Option<Arc<Writer>>,
    io: PendingIo,
    /// Held by the one task that polls a stalled write. Every heartbeat adds a task until the disk recovers.
    stall_poller: Arc<tokio::sync::Mutex<()>>,
    first_retained: watch::Sender<u64>,
    detector: Option<Arc<FailureDetector>>,
}

#[derive(Debug, Default)]
struct State {
    entries: Entries,
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// The term of the last vote that was passed to `save_vote`, durable or not.
    latest_term: u64,
}

impl Log {
    /// Creates a durable log from recovered state.
    pub(crate) fn durable(recovered: RecoveredState, disk: Arc<Writer>) -> Self {
        let RecoveredState { purged, mut entries, vote, mut committed, snapshot: _ } = recovered;
        if fault!(LosesLogTailOnRecovery) {
            entries.truncate(entries.len().saturating_sub(4));
            committed = None;
        }
        let state = State { entries: Entries::after(purged, entries), vote, committed, ..State::default() };
        let state = Arc::new(Mutex::new(state));
        Self { state, io: disk.io(), disk: Some(disk), ..Self::default() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No update can leave the state inconsistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Approximate memory use of the entries, in bytes.
    pub(crate) fn weight(&self) -> usize {
        self.lock().entries.weight()
    }

    /// The last index up to which purging leaves at least `keep` bytes.
    pub(crate) fn purge_point(&self, keep: usize) -> Option<u64> {
        self.lock().entries.purge_point(keep)
    }

    /// Announces that the entries up to and including `index` are about to be purged.
    pub(crate) fn announce_purge(&self, index: u64) {
        self.first_retained.send_replace(index + 1);
    }

    /// The first index that no [announced](Self::announce_purge) purge covers.
    pub(crate) fn first_retained(&self) -> watch::Receiver<u64> {
        self.first_retained.subscribe()
    }

    /// Whether the entries keep WAL files on disk that hold mostly the commits of an idle node.
    pub(crate) fn needs_purge(&self) -> bool {
        self.disk.as_ref().is_some_and(|disk| disk.needs_purge())
    }

    /// Whether this node has never voted or stored an entry.
    pub(crate) fn is_pristine(&self) -> bool {
        let state = self.lock();
        state.vote.is_none() && state.entries.last().is_none()
    }

    /// Waits until a write has failed, and returns the error. Raft does not see the failure of an idle commit.
    pub(crate) async fn failed(&self) -> String {
        match &self.disk {
            Some(writer) => writer.failed().await,
            None => std::future::pending().await,
        }
    }

    /// Flushes pending writes and stops the writer.
    pub(crate) async fn close(&self) {
        if let Some(disk) = self.disk.clone() {
            // `close` joins a thread, and logs any failure itself.
            let _ = spawn_blocking(move || disk.close()).await;
        }
    }

    /// See [`Writer::sync_times`]. `None` if the log is in memory only.
    pub(crate) fn sync_times(&self) -> Option<HistogramSnapshot> {
        self.disk.as_ref().map(|disk| disk.sync_times())
    }

    /// The disk operations of this node that are in flight.
    pub(crate) const fn io(&self) -> &PendingIo {
        &self.io
    }

    /// Whether a write of the log or of a snapshot is overdue.
    pub(crate) fn is_stalled(&self) -> bool {
        self.io.is_overdue(LOG_WRITE) || self.io.is_overdue(SNAPSHOT_WRITE)
    }

    /// Returns at once, unless a write has been in flight for [`STALL_TIMEOUT`].
    pub(crate) async fn wait_while_stalled(&self) {
        if !self.io.is_overdue(LOG_WRITE) {
            return;
        }
        let _poller = self.stall_poller.lock().await;
        while self.io.is_overdue(LOG_WRITE) {
            sleep(STALL_POLL_INTERVAL).await;
        }
    }

    /// The latest term that this process has started to save; 0 if none. It is ahead of the Raft metrics
    /// while the Raft core waits for the disk.
    pub(crate) fn latest_term(&self) -> u64 {
        self.lock().latest_term
    }

    /// The last vote that was saved.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.lock().vote
    }

    /// The ID of the last entry, which may not be durable yet.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.lock().entries.last()
    }

    /// A clone that reports the votes that it saves. The Raft core handles no message during a save.
    pub(crate) fn with_detector(&self, detector: Arc<FailureDetector>) -> Self {
        Self { detector: Some(detector), ..self.clone() }
    }

    /// Whether the log is stored on disk.
    pub(crate) fn is_durable(&self) -> bool {
        self.disk.is_some()
    }

    /// Returns when the write is durable, or immediately for an in-memory log.
    pub(crate) async fn write(&self, write: Write) -> Result<(), io::Error> {
        match &self.disk {
            Some(disk) => disk.write_and_wait(write).await,
            None => Ok(()),
        }
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, io::Error> {
        Ok(self.lock().entries.get(&range))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        Ok(self.lock().entries.get_limited(start, end))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.lock().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let state = self.lock();
        Ok(LogState { last_purged_log_id: state.entries.purged(), last_log_id: state.entries.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.lock().latest_term = vote.leader_id.term;
        let start = Instant::now();
        let is_contact =
            |detector: &FailureDetector| vote.committed || !detector.is_reported(vote.leader_id.term);
        let contacted = self.detector.as_deref().filter(|detector| is_contact(detector));
        if let Some(detector) = contacted {
            detector.contact(start);
        }
        match &self.disk {
            Some(disk) if fault!(VotesBeforeSync) => disk.note(Write::Vote(*vote)),
            _ => self.write(Write::Vote(*vote)).await?,
        }
        self.lock().vote = Some(*vote);
        if let Some(detector) = contacted {
            detector.vote_saved(Instant::now(), start.elapsed());
        } else if let Some(detector) = &self.detector {
            detector.reported_vote_saved(Instant::now(), start.elapsed());
        }
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.lock().committed = committed;
        // The commit index is persisted with the next write. After a crash before that, the node
        // recovers a lower one and learns the rest from the leader.
        if let (Some(disk), Some(committed)) = (&self.disk, committed) {
            disk.set_committed(committed);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let Some(disk) = &self.disk else {
            self.lock().entries.extend(entries.into_iter());
            callback.io_completed(Ok(()));
            // Another task forwards the completion to the Raft core. If that task runs now, the core handles the
            // completion in its current loop iteration. Each further iteration would rebuild all metrics.
            yield_to_ready_tasks().await;
            return Ok(());
        };
        let entries = entries.into_iter().collect::<Vec<_>>();
        self.lock().entries.extend(entries.iter().cloned());
        if fault!(AcknowledgesBeforeSync) {
            disk.note(Write::Append(entries));
            callback.io_completed(Ok(()));
        } else {
            disk.write(Write::Append(entries), Completion::Flushed(callback)).await;
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.lock().entries.truncate_after(last);
        self.write(Write::TruncateFrom(last.map_or(0, |last| last.index + 1))).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.lock().entries.purge(upto);
        if let Some(disk) = &self.disk {
            // No need to wait: a purge that is lost in a crash is harmless.
            disk.write(Write::PurgeUpTo(upto), Completion::Ignored).await;
        }
        Ok(())
    }
}

/// Yields once. Unlike tokio's `yield_now`, it does not wait for the runtime to poll for I/O, which is a system call.
async fn yield_to_ready_tasks() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::task::JoinSet;

    use super::*;

    /// A disk can hang for hours, and every heartbeat adds a waiter.
    #[tokio::test(start_paused = true)]
    async fn waiters_for_a_stalled_write_do_not_each_poll() {
        let (log, polls) = (Log::default(), Arc::new(AtomicUsize::new(0)));
        let stalled = log.io().track(LOG_WRITE, Duration::ZERO);
        let mut waiters = JoinSet::new();
        for _ in 0..100 {
            let (log, polls) = (log.clone(), Arc::clone(&polls));
            waiters.spawn(async move {
                let mut wait = pin!(log.wait_while_stalled());
                poll_fn(|context| {
                    polls.fetch_add(1, Ordering::Relaxed);
                    wait.as_mut().poll(context)
                })
                .await;
            });
        }
        sleep(100 * STALL_POLL_INTERVAL).await;
        assert!(waiters.try_join_next().is_none());
        let polls = polls.load(Ordering::Relaxed);
        assert!(polls < 300, "{polls} polls");
        drop(stalled);
        waiters.join_all().await;
    }
}
