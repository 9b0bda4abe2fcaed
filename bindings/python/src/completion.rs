//! Delivery of outcomes to the waiting thread or event loop.
//!
//! An event loop sleeps in its selector, where only a file descriptor can wake it. A wake-up costs a
//! system call, so it is paid once per batch: only a push to an empty queue writes to the pipe. Neither
//! side blocks on the other, and the client thread never needs the GIL.

use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::mem;
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ticketing::embed::{Locks, after_batch};
use ticketing::{Place, Ticket, TicketError, Tickets, Verdict};

use crate::process::{Own, SharedBroker};
use crate::refusal::Refusal;

/// The outcome of a request. Tickets and errors reference connections, so a forked child must not drop
/// them.
pub(crate) enum Outcome {
    Done,
    Held(Own<Locks>),
    Place(Place),
    /// For an auto-renewed lock: `true` if it was lost, `false` if it was released.
    Lost(bool),
    Failed(Own<TicketError>),
    Refused(Refusal),
    Cancelled,
}

impl From<Result<Ticket, TicketError>> for Outcome {
    fn from(result: Result<Ticket, TicketError>) -> Self {
        result.map_or_else(Self::failed, Self::held)
    }
}

impl From<Result<Tickets, TicketError>> for Outcome {
    fn from(result: Result<Tickets, TicketError>) -> Self {
        result.map_or_else(Self::failed, Self::held)
    }
}

impl From<Result<Verdict, TicketError>> for Outcome {
    fn from(result: Result<Verdict, TicketError>) -> Self {
        match result {
            Ok(Verdict::Held(ticket)) => Self::held(ticket),
            Ok(Verdict::NotAcquired) => Self::Done,
            Err(error) => Self::failed(error),
        }
    }
}

impl From<Result<Place, TicketError>> for Outcome {
    fn from(result: Result<Place, TicketError>) -> Self {
        result.map_or_else(Self::failed, Self::Place)
    }
}

impl From<bool> for Outcome {
    fn from(is_lost: bool) -> Self {
        Self::Lost(is_lost)
    }
}

impl From<Result<(), TicketError>> for Outcome {
    fn from(result: Result<(), TicketError>) -> Self {
        result.map_or_else(Self::failed, |()| Self::Done)
    }
}

impl Outcome {
    fn held(locks: impl Into<Locks>) -> Self {
        Self::Held(Own::new(locks.into()))
    }

    fn failed(error: TicketError) -> Self {
        Self::Failed(Own::new(error))
    }
}

/// Holds an outcome until it is taken.
pub(crate) struct Slot {
    state: Mutex<State>,
    ended: Condvar,
    /// The queue to notify and the call number; `None` for a blocking call.
    queue: Option<(Arc<Queue>, u64)>,
    pub(crate) cancelled: AtomicBool,
    pub(crate) broker: SharedBroker,
}

enum State {
    Pending,
    Ended(Outcome),
    /// The outcome was taken or abandoned.
    Over,
}

impl Slot {
    pub(crate) fn new(broker: &SharedBroker, queue: Option<&Arc<Queue>>, number: u64) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State::Pending),
            ended: Condvar::new(),
            queue: queue.map(|queue| (Arc::clone(queue), number)),
            cancelled: AtomicBool::new(false),
            broker: Arc::clone(broker),
        })
    }

    /// Stores the outcome and notifies the waiter. An abandoned outcome is dropped, which releases its
    /// ticket. An event loop is notified even then, because it tracks the call until it completes.
    pub(crate) fn put(self: &Arc<Self>, outcome: Outcome) {
        let unwanted = {
            let mut state = self.state();
            match *state {
                State::Pending => {
                    *state = State::Ended(outcome);
                    None
                }
                State::Ended(_) | State::Over => Some(outcome),
            }
        };
        drop(unwanted);
        match &self.queue {
            None => self.ended.notify_all(),
            Some((queue, number)) => {
                if let Err(slot) = queue.push(*number, Arc::clone(self)) {
                    slot.abandon();
                }
            }
        }
    }

    /// Takes the outcome. Only the first caller receives it; later callers see a cancellation.
    pub(crate) fn take(&self) -> Option<Told> {
        let mut state = self.state();
        match mem::replace(&mut *state, State::Over) {
            State::Ended(outcome) => Some(self.tell(outcome)),
            State::Over => Some(self.tell(Outcome::Cancelled)),
            State::Pending => {
                *state = State::Pending;
                None
            }
        }
    }

    pub(crate) fn tell(&self, outcome: Outcome) -> Told {
        Told { outcome, broker: Arc::clone(&self.broker) }
    }

    /// Discards the outcome, whether or not it has arrived.
    pub(crate) fn abandon(&self) {
        let left = mem::replace(&mut *self.state(), State::Over);
        // Dropped outside the mutex, because dropping a ticket releases it.
        drop(left);
    }

    /// Blocks until there is an outcome or `at_most` elapses.
    pub(crate) fn sleep(&self, at_most: Option<Duration>) {
        let state = self.state();
        let pending = |state: &mut State| matches!(state, State::Pending);
        match at_most {
            None => drop(self.ended.wait_while(state, pending)),
            Some(time) => drop(self.ended.wait_timeout_while(state, time, pending)),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An outcome awaiting conversion to a Python value.
pub(crate) struct Told {
    pub(crate) outcome: Outcome,
    pub(crate) broker: SharedBroker,
}

/// The numbers of completed calls, with the slots that hold their outcomes.
type Completions = Vec<(u64, Arc<Slot>)>;

/// The completion queue of one event loop.
pub(crate) struct Queue {
    /// `None` once the queue is closed.
    ended: Mutex<Option<Completions>>,
    bell: PipeWriter,
    ear: PipeReader,
}

impl Queue {
    pub(crate) fn new() -> io::Result<Self> {
        let (ear, bell) = io::pipe()?;
        rustix::io::ioctl_fionbio(&ear, true)?;
        rustix::io::ioctl_fionbio(&bell, true)?;
        Ok(Self { ended: Mutex::new(Some(Vec::new())), bell, ear })
    }

    /// The file descriptor that becomes readable when outcomes are available.
    pub(crate) fn descriptor(&self) -> RawFd {
        self.ear.as_raw_fd()
    }

    /// Enqueues a completed call. Returns it if the queue is closed.
    fn push(self: &Arc<Self>, number: u64, slot: Arc<Slot>) -> Result<(), Arc<Slot>> {
        let was_empty = match &mut *self.ended() {
            None => return Err(slot),
            Some(ended) => {
                ended.push((number, slot));
                ended.len() == 1
            }
        };
        if was_empty {
            let queue = Arc::clone(self);
            // The write fails only if the pipe is full, and then a wake-up is already pending.
            after_batch(move || drop((&queue.bell).write(&[1])));
        }
        Ok(())
    }

    pub(crate) fn take(&self) -> Completions {
        // Drain the pipe first, so that a later push triggers a new wake-up.
        let mut rings = [0; 16];
        while (&self.ear).read(&mut rings).is_ok_and(|count| count == rings.len()) {}
        self.ended().as_mut().map(mem::take).unwrap_or_default()
    }

    pub(crate) fn close(&self) {
        // Dropped outside the mutex, because dropping tickets releases them.
        let left = self.ended().take();
        for (_, slot) in left.unwrap_or_default() {
            slot.abandon();
        }
    }

    fn ended(&self) -> MutexGuard<'_, Option<Completions>> {
        self.ended.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
