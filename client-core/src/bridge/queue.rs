//! The completion queue of an event loop or a reader thread.
//!
//! A wake-up costs a system call, so it is paid once per batch: only a push to an empty queue triggers one.
//! The client thread never waits for the reader, and never runs the host language's code.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, MutexGuard, OnceLock, PoisonError};
use std::task::{Wake, Waker};
use std::time::Duration;
use std::{fmt, io, mem};

use tracing::Level;

use super::borrower::Borrower;
use super::call::{Call, Sink, Target};
use super::error::Core;
use super::reader::Reader;
use crate::runtime::{Job, WakePolicy, after_batch};
use crate::system::fork::ForkGuard;
use crate::system::mutex::Mutex;
use crate::system::poller::Poller;
use crate::system::wakeup::Wakeup;
use crate::types::log_topic::LogTopic;

/// Log events beyond this number are dropped. Completions are bounded by the reader's own submissions.
const MAX_LOG_EVENTS: usize = 1024;

/// The token of the [`Wakeup`] in a borrowing queue's poller.
const WAKEUP: u64 = 0;

/// An entry of a [`Queue`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// A call has completed. [Claim](Call::claim) its result, or drop it to release any grant.
    Completed {
        /// The number that the call was submitted with.
        tag: u64,
        /// The call.
        call: Call,
    },
    /// A [`Packet::End`](super::Packet::End) has succeeded, and its ticket is freed. There is nothing to claim.
    Ended {
        /// The slot of the call.
        tag: u64,
    },
    /// A log record. See [`Queue::subscribe_to_logs`].
    Log {
        /// The severity.
        level: Level,
        /// The class of the event. Select events by this, and never by their message.
        topic: LogTopic,
        /// The message, followed by its fields as `name=value`.
        message: String,
    },
    /// A subscribed monitor may have fired, so check it. The event can arrive after the
    /// end of its block.
    Signal {
        /// The number of the subscription.
        tag: u64,
    },
}

/// A queue of [`Event`]s from any number of clients. Cheap to clone.
///
/// Once a grant has expired unclaimed, and the queue has not been drained for 5 s, the grants of its waiting `hold`
/// calls are released on arrival. Those calls queue again at the next drain, or fail with `InsufficientLease`.
///
/// In a forked child, an inherited queue behaves as if it were closed.
#[derive(Clone)]
pub struct Queue(pub(super) Arc<Inner>);

pub(super) struct Inner {
    state: ForkGuard<Mutex<State>>,
    readable: Condvar,
    notifier: Notifier,
    reader: Arc<Reader>,
    borrower: OnceLock<ForkGuard<Borrower>>,
}

#[derive(Default)]
struct State {
    events: VecDeque<Event>,
    is_closed: bool,
    /// The reader is about to remove the events, so it needs no wake-up.
    is_draining: bool,
    blocked_threads: usize,
    log_events: usize,
    dropped_log_events: u64,
    /// During a batch: the clients that have deferred requests.
    deferred: Option<Vec<Core>>,
}

enum Notifier {
    None,
    Descriptor(Wakeup),
    Callback(ForkGuard<Box<dyn Fn() + Send + Sync>>),
}

impl Default for Queue {
    fn default() -> Self {
        Self::new()
    }
}

impl Queue {
    /// Creates a queue for a thread that blocks in [`wait`](Self::wait).
    #[must_use]
    pub fn new() -> Self {
        Self::with(Notifier::None)
    }

    /// Creates a queue that calls `wake` when it stops being empty. The callback usually runs on a client
    /// thread, and must not block.
    pub fn with_callback(wake: impl Fn() + Send + Sync + 'static) -> Self {
        Self::with(Notifier::Callback(ForkGuard::new(Box::new(wake))))
    }

    /// Creates a queue with a [descriptor](Self::descriptor).
    ///
    /// # Errors
    /// The process has no free descriptors.
    pub fn with_descriptor() -> io::Result<Self> {
        Ok(Self::with(Notifier::Descriptor(Wakeup::new()?)))
    }

    fn with(notifier: Notifier) -> Self {
        Self(Arc::new(Inner {
            state: ForkGuard::new(Mutex::default()),
            readable: Condvar::new(),
            notifier,
            reader: Arc::default(),
            borrower: OnceLock::new(),
        }))
    }

    /// Lets the reader borrow the clients that it keeps busy, so that their calls do not cross to the client thread.
    /// [`drain`](Self::drain) then reads the responses itself. A submission writes its request, or during a
    /// [batch](Self::start_batch) leaves that to the batch's end. If the reader stops, the client thread takes over
    /// within 10 ms.
    ///
    /// A reader that submits `max_burst` calls without a drain does not borrow. Such calls share their wake-ups, so a
    /// slow reader gains more if the client thread works in parallel.
    ///
    /// The queue gets a new [descriptor](Self::descriptor), and the reader must drain it whenever that is readable. It
    /// must not use [`wait`](Self::wait). This has no effect outside Linux, or if the process has no free descriptor.
    pub fn enable_loans(&self, max_burst: usize) {
        let Ok(poller) = Poller::new() else { return };
        if !matches!(&self.0.notifier, Notifier::Descriptor(wakeup) if poller.add(wakeup, WAKEUP).is_err()) {
            let _ = self.0.borrower.set(ForkGuard::new(Borrower::new(poller, max_burst)));
        }
    }

    /// Whether the reader has [borrowed](Self::enable_loans) a session.
    #[must_use]
    pub fn has_loan(&self) -> bool {
        self.borrower().is_some_and(|borrower| borrower.loans().iter().any(|(_, loan)| loan.has_session()))
    }

    /// The descriptor that is readable while the queue has events or is closed, and occasionally when it is
    /// empty. Only poll it. It stays open until the last clone is dropped and every submitted call has
    /// completed. On Windows, it is a socket.
    #[must_use]
    pub fn descriptor(&self) -> Option<i32> {
        if let Some(borrower) = self.borrower() {
            return Some(borrower.poller.descriptor());
        }
        if let Notifier::Descriptor(wakeup) = &self.0.notifier { Some(wakeup.descriptor()) } else { None }
    }

    /// Returns a waker that makes the descriptor readable, without an event, until the next
    /// [`drain`](Self::drain). Poll [`Call::completed`] with it to wait for a call that was submitted elsewhere.
    #[must_use]
    pub fn waker(&self) -> Waker {
        Arc::clone(&self.0).into()
    }

    /// Removes up to `max` events, oldest first. Never blocks.
    #[must_use]
    pub fn drain(&self, max: usize) -> Vec<Event> {
        let may_be_woken = self.read_borrowed();
        let Some(mut state) = self.0.open_state() else { return Vec::new() };
        let has_skipped_wakeup = mem::take(&mut state.is_draining);
        self.0.reader.polled();
        let count = max.min(state.events.len());
        let events: Vec<Event> = state.events.drain(..count).collect();
        if state.log_events > 0 {
            state.log_events -= events.iter().filter(|event| matches!(event, Event::Log { .. })).count();
        }
        match (&self.0.notifier, state.events.is_empty()) {
            // Under the mutex, so that the wake-up for the next event comes later.
            (Notifier::Descriptor(wakeup), true) if may_be_woken => wakeup.clear(),
            (_, false) if has_skipped_wakeup => {
                drop(state);
                self.0.notify();
            }
            _ => {}
        }
        events
    }

    /// Takes a turn for each loan, which reads the responses. Returns `false` if the [`Wakeup`] is known to be clear.
    fn read_borrowed(&self) -> bool {
        let Some(borrower) = self.borrower() else { return true };
        borrower.end_burst();
        let loans = borrower.loans();
        if loans.is_empty() || self.0.open_state().map(|mut state| state.is_draining = true).is_none() {
            return true;
        }
        let readable = borrower.poller.readable();
        for (core, loan) in &loans {
            core.get().inspect(|embedded| embedded.turn(loan, Some(&readable)));
        }
        readable.contains(&WAKEUP)
    }

    /// Blocks until the queue has events or is closed, or the timeout elapses.
    pub fn wait(&self, timeout: Option<Duration>) {
        let Some(mut state) = self.0.state() else { return };
        state.blocked_threads += 1;
        self.0.reader.polled();
        let is_empty = |state: &mut State| state.events.is_empty() && !state.is_closed;
        let readable = &self.0.readable;
        let mut state = match timeout {
            None => readable.wait_while(state, is_empty).unwrap_or_else(PoisonError::into_inner),
            Some(time) => {
                readable.wait_timeout_while(state, time, is_empty).unwrap_or_else(PoisonError::into_inner).0
            }
        };
        state.blocked_threads -= 1;
    }

    /// Starts a batch: until [`end_batch`](Self::end_batch), requests that are submitted to this queue may
    /// be deferred for up to 2 ms, so that they share one wake-up of the client thread. During a
    /// [loan](Self::enable_loans), they share one write, and the limit is 10 ms.
    pub fn start_batch(&self) {
        if let Some(mut state) = self.0.state() {
            state.deferred.get_or_insert_default();
        }
    }

    /// Starts the deferred requests.
    pub fn end_batch(&self) {
        let cores = self.0.state().and_then(|mut state| state.deferred.take());
        for core in cores.iter().flatten() {
            match (core.get(), self.borrower().and_then(|borrower| borrower.loan(core))) {
                (Some(embedded), Some(loan)) => embedded.turn(&loan, None),
                (Some(embedded), None) => embedded.wake(),
                (None, _) => {}
            }
        }
    }

    /// Closes the queue and wakes its readers. Undelivered calls, including those that complete later, are
    /// cancelled, which releases their grants.
    pub fn close(&self) {
        let Some(mut state) = self.0.open_state() else { return };
        state.is_closed = true;
        let events = mem::take(&mut state.events);
        drop(state);
        for event in events {
            if let Event::Completed { call, .. } = event {
                call.cancel();
            }
        }
        self.0.notify();
    }

    /// Whether the queue was closed, or belongs to the parent process.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.open_state().is_none()
    }

    /// The target of a call that completes in this queue under `tag`.
    pub(super) fn target(&self, tag: u64) -> Target {
        Target::Sink(Arc::clone(&self.0) as _, tag)
    }

    /// Passes a job that starts some of the reader's `calls` to their client. Dropping a rejected job completes them.
    pub(super) fn submit(&self, core: &Core, calls: usize, job: Job) {
        let Some(embedded) = core.get() else { return };
        if let Some(loan) = self.borrower().and_then(|borrower| borrower.submit(core, calls)) {
            let is_full = embedded.run_in_turn(job, calls, &loan);
            if is_full || !self.defers(core) {
                embedded.turn(&loan, None);
            }
        } else {
            drop(embedded.try_run(job, if self.defers(core) { WakePolicy::Soon } else { WakePolicy::Now }));
        }
    }

    fn borrower(&self) -> Option<&Borrower> {
        self.0.borrower.get()?.get()
    }

    /// Whether a request of this client may be deferred.
    fn defers(&self, core: &Core) -> bool {
        let Some(mut state) = self.0.state() else { return false };
        let Some(cores) = &mut state.deferred else { return false };
        if !cores.iter().any(|known| Arc::ptr_eq(known, core)) {
            cores.push(Arc::clone(core));
        }
        true
    }
}

impl Inner {
    pub(super) fn log(self: &Arc<Self>, level: Level, topic: LogTopic, mut message: String) {
        let Some(mut state) = self.open_state() else { return };
        if state.log_events >= MAX_LOG_EVENTS {
            state.dropped_log_events += 1;
            return;
        }
        if let dropped @ 1.. = mem::take(&mut state.dropped_log_events) {
            message += &format!(" ({dropped} earlier log messages were dropped)");
        }
        state.log_events += 1;
        self.push(state, Event::Log { level, topic, message });
    }

    /// Adds an event that needs no cleanup if the queue is closed.
    pub(super) fn report(self: &Arc<Self>, event: Event) {
        if let Some(state) = self.open_state() {
            self.push(state, event);
        }
    }

    fn push(self: &Arc<Self>, mut state: MutexGuard<'_, State>, event: Event) {
        state.events.push_back(event);
        if state.events.len() == 1 && !state.is_draining {
            drop(state);
            let queue = Arc::clone(self);
            after_batch(move || queue.notify());
        }
    }

    fn state(&self) -> Option<MutexGuard<'_, State>> {
        Some(self.state.get()?.lock())
    }

    fn open_state(&self) -> Option<MutexGuard<'_, State>> {
        self.state().filter(|state| !state.is_closed)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        // A forked child may have closed the inherited descriptors, and reused their numbers.
        if self.state.get().is_none() {
            mem::forget(mem::replace(&mut self.notifier, Notifier::None));
        }
    }
}

impl Wake for Inner {
    fn wake(self: Arc<Self>) {
        self.notify();
    }
}

impl Sink for Inner {
    fn completed(self: Arc<Self>, tag: u64, call: Call) {
        match self.open_state() {
            Some(state) => self.push(state, Event::Completed { tag, call }),
            None => call.cancel(),
        }
    }

    fn reader(&self) -> &Arc<Reader> {
        &self.reader
    }

    fn is_stalled(&self) -> bool {
        self.reader.is_stalled() && self.open_state().is_some_and(|state| state.blocked_threads == 0)
    }

    fn notify(&self) {
        if self.state().is_some_and(|state| state.blocked_threads > 0) {
            self.readable.notify_all();
        }
        match &self.notifier {
            Notifier::None => {}
            Notifier::Descriptor(wakeup) => wakeup.set(),
            Notifier::Callback(wake) => wake.get().into_iter().for_each(|wake| wake()),
        }
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").finish_non_exhaustive()
    }
}
