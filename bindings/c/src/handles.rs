//! Handles, and the objects that they refer to.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::ThreadId;

use ticketing::bridge::{self, Call, Client, ErrorInfo, Handle, Slots, Table, fork_generation};

use crate::failure::{Failure, guarded};
use crate::status::{TICKETING_FORKED, TICKETING_STALE_HANDLE};

/// A client, with its connections and I/O thread.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub struct BrokerHandle {
    /// 0 is the null handle.
    pub id: u64,
}

/// A held lock, or the set of locks from ticketing_acquire_all.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub struct TicketHandle {
    /// 0 is the null handle.
    pub id: u64,
}

/// A pending asynchronous call. The handle becomes stale when its callback starts or its event is
/// taken, and needs no freeing.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub struct CallHandle {
    /// 0 is the null handle.
    pub id: u64,
}

/// An acquire whose outcome is unknown.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub struct UncertainHandle {
    /// 0 is the null handle.
    pub id: u64,
}

/// An error or a log message as a value. Read it with ticketing_details_get.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub struct DetailsHandle {
    /// 0 is the null handle.
    pub id: u64,
}

/// A completion queue.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub struct QueueHandle {
    /// 0 is the null handle.
    pub id: u64,
}

/// The calls and tickets of a language binding.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub struct SlotsHandle {
    /// 0 is the null handle.
    pub id: u64,
}

/// A candidate that campaigns until it is stopped.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub struct ElectorHandle {
    /// 0 is the null handle.
    pub id: u64,
}

pub(crate) static BROKERS: Registry<Client> =
    Registry { table: Table::new(), name: "broker", survives_fork: true };
pub(crate) static TICKETS: Registry<Handle> = Registry::new("ticket");
pub(crate) static ELECTORS: Registry<Arc<Elector>> = Registry::new("elector");
pub(crate) static QUEUES: Registry<Arc<Queue>> = Registry::new("queue");
pub(crate) static SLOTS: Registry<Slots> = Registry::new("slots");
/// A call is registered before it is submitted, because it may complete immediately.
pub(crate) static CALLS: Registry<Arc<CallSlot>> = Registry::new("call");
/// Also the uncertain acquires.
pub(crate) static DETAILS: Registry<Failure> = Registry::new("error");

/// The call behind a handle.
#[derive(Default)]
pub(crate) struct CallSlot(Mutex<Option<Call>>);

impl CallSlot {
    pub(crate) fn get(&self) -> Option<Call> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set(&self, call: Call) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(call);
    }
}

pub(crate) struct Elector {
    pub(crate) core: bridge::Elector,
    /// The thread of `ticketing_elector_start`, until its last term has ended.
    thread: Mutex<Option<ThreadId>>,
    pub(crate) thread_exited: Condvar,
}

impl Elector {
    pub(crate) fn new(core: bridge::Elector) -> Self {
        Self { core, thread: Mutex::default(), thread_exited: Condvar::new() }
    }

    pub(crate) fn thread(&self) -> MutexGuard<'_, Option<ThreadId>> {
        self.thread.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct Queue {
    /// Its tags are call IDs, or the names of its slots.
    pub(crate) events: bridge::Queue,
    has_slots: AtomicBool,
    /// The caller's tag of each undelivered call, by call ID.
    tags: Mutex<BTreeMap<u64, u64>>,
}

impl Queue {
    pub(crate) fn new(events: bridge::Queue) -> Self {
        Self { events, has_slots: AtomicBool::new(false), tags: Mutex::default() }
    }

    pub(crate) fn tags(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.tags.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Dedicates the queue to new slots.
    pub(crate) fn open_slots(&self) -> Slots {
        self.has_slots.store(true, Ordering::Relaxed);
        Slots::new(&self.events)
    }

    pub(crate) fn has_slots(&self) -> bool {
        self.has_slots.load(Ordering::Relaxed)
    }
}

impl TicketHandle {
    /// Uses the ticket. If that fails because another thread has just freed it, the handle is stale.
    pub(crate) fn with<T>(self, body: impl FnOnce(&Handle) -> Result<T, ErrorInfo>) -> Result<T, Failure> {
        body(&TICKETS.get(self.id)?).map_err(|error| TICKETS.get(self.id).err().unwrap_or(error.into()))
    }
}

impl CallHandle {
    pub(crate) fn get(self) -> Result<Call, Failure> {
        CALLS.get(self.id)?.get().ok_or_else(|| CALLS.missing(self.id))
    }
}

/// The objects of one kind, each with the fork generation that created it.
pub(crate) struct Registry<T> {
    table: Table<(T, u64)>,
    name: &'static str,
    survives_fork: bool,
}

impl<T: Clone> Registry<T> {
    pub(crate) const fn new(name: &'static str) -> Self {
        Self { table: Table::new(), name, survives_fork: false }
    }

    pub(crate) fn insert(&self, object: T) -> u64 {
        self.table.insert((object, fork_generation()))
    }

    pub(crate) fn get(&self, id: u64) -> Result<T, Failure> {
        let (object, generation) = self.table.get(id).ok_or_else(|| self.missing(id))?;
        if self.survives_fork || generation == fork_generation() {
            return Ok(object);
        }
        Err(Failure::new(TICKETING_FORKED, format!("{} {id} belongs to the parent process", self.name)))
    }

    /// Removes the object. Only one caller receives it, and the handle becomes stale.
    pub(crate) fn take(&self, id: u64) -> Result<T, Failure> {
        let current = fork_generation();
        let removed =
            self.table.remove_if(id, |&(_, generation)| self.survives_fork || generation == current);
        removed
            .map(|(object, _)| object)
            .ok_or_else(|| self.get(id).err().unwrap_or_else(|| self.missing(id)))
    }

    /// The body of a `free` function.
    pub(crate) fn free(&self, id: u64, dispose: impl FnOnce(T)) -> c_int {
        guarded(|| if id == 0 { Ok(()) } else { self.take(id).map(dispose) })
    }

    pub(crate) fn missing(&self, id: u64) -> Failure {
        let message = format!("stale {} handle {id}: freed, completed or never issued", self.name);
        if id == 0 { Failure::null(self.name) } else { Failure::new(TICKETING_STALE_HANDLE, message) }
    }
}
