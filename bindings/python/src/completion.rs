//! What requests came to, on its way to the thread or the event loop that waits for it.
//!
//! A loop sleeps in its selector, where only a file descriptor wakes it. A wake
//! costs a system call, so one is paid for each batch and not for each outcome:
//! only what comes into an empty queue rings. Neither side waits for the other,
//! and the broker's thread never needs the interpreter's lock.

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

/// What a request came to. Tickets and errors lead to connections, so a fork
/// must not drop them.
pub(crate) enum Outcome {
    Done,
    Held(Own<Locks>),
    Place(Place),
    /// Of a lock that is kept: whether it is lost, or was given back.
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

/// Where an outcome lies until somebody takes it.
pub(crate) struct Slot {
    state: Mutex<State>,
    ended: Condvar,
    /// Whose loop is told, under which number. `None`: a thread waits.
    queue: Option<(Arc<Queue>, u64)>,
    pub(crate) cancelled: AtomicBool,
    pub(crate) broker: SharedBroker,
}

enum State {
    Pending,
    Ended(Outcome),
    /// It was taken, or nobody wants it any more.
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

    /// Puts the outcome in and tells whoever waits for it. What nobody wants is
    /// dropped, and a ticket is given back by that; a loop is told all the same,
    /// since it remembers the call until then.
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

    /// The outcome, for the one who asks first; for the others it is cancelled.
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

    /// Nobody wants the outcome, whether it is there already or still comes.
    pub(crate) fn abandon(&self) {
        let left = mem::replace(&mut *self.state(), State::Over);
        // Not under the lock: a ticket in it is given back here.
        drop(left);
    }

    /// Sleeps until there is an outcome, or for so long.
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

/// An outcome on its way to Python.
pub(crate) struct Told {
    pub(crate) outcome: Outcome,
    pub(crate) broker: SharedBroker,
}

/// The numbers of calls that have ended, and where their outcomes are.
type Completions = Vec<(u64, Arc<Slot>)>;

/// The completion queue of one event loop.
pub(crate) struct Queue {
    /// `None`: nobody will look any more.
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

    /// What becomes readable when there is something to take.
    pub(crate) fn descriptor(&self) -> RawFd {
        self.ear.as_raw_fd()
    }

    /// Brings a call that has ended. Gives it back if nobody will look.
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
            // The one way to fail is a pipe that is full, and then it has rung.
            after_batch(move || drop((&queue.bell).write(&[1])));
        }
        Ok(())
    }

    pub(crate) fn take(&self) -> Completions {
        // Silenced first: what comes after that rings again.
        let mut rings = [0; 16];
        while (&self.ear).read(&mut rings).is_ok_and(|count| count == rings.len()) {}
        self.ended().as_mut().map(mem::take).unwrap_or_default()
    }

    pub(crate) fn close(&self) {
        // Not under the lock: what is dropped here gives locks back.
        let left = self.ended().take();
        for (_, slot) in left.unwrap_or_default() {
            slot.abandon();
        }
    }

    fn ended(&self) -> MutexGuard<'_, Option<Completions>> {
        self.ended.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
