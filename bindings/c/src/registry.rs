//! Handles: numeric IDs that are looked up and never reused.
//!
//! A freed handle therefore cannot alias another object, and a bug in the caller cannot cause an invalid
//! pointer dereference.

use std::collections::BTreeMap;
use std::process;
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use ticketing::embed::{Embedded, Locks, Submission};
use ticketing::{Kept, Placement};

use crate::failure::{About, Failure};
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

/// A pending asynchronous call. The handle becomes stale when its callback starts, and needs no
/// freeing.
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

/// The locks behind a ticket handle, and the client that releases them.
pub(crate) struct Held {
    pub(crate) locks: Locks,
    pub(crate) broker: Arc<Embedded>,
    /// Set if the ticket is auto-renewed.
    pub(crate) kept: OnceLock<Kept>,
}

/// An in-flight call.
pub(crate) struct Call {
    pub(crate) cancelled: AtomicBool,
    /// Set once the call is submitted.
    pub(crate) submission: OnceLock<Submission>,
    /// Set for an acquire.
    pub(crate) placement: Option<Placement>,
}

impl Call {
    pub(crate) fn cancel(&self) {
        self.cancelled.store(true, Ordering::SeqCst);
        if let Some(submission) = self.submission.get() {
            submission.cancel();
        }
    }
}

/// Sharding reduces contention between concurrent lookups.
const SHARDS: usize = 16;

/// The next handle. Numbering continues in a forked child, so that inherited handles can be
/// distinguished from its own.
static NEXT: AtomicU64 = AtomicU64::new(1);

/// The state of this process, or of the process it was forked from.
static PROCESS: AtomicPtr<Process> = AtomicPtr::new(std::ptr::null_mut());

/// All objects that the handles of one process refer to.
pub(crate) struct Process {
    id: u32,
    /// The first handle of this process; lower ones were inherited.
    first: u64,
    pub(crate) brokers: Registry<Arc<Embedded>>,
    pub(crate) calls: Registry<Arc<Call>>,
    pub(crate) tickets: Registry<Held>,
    pub(crate) uncertain: Registry<About>,
}

/// Returns the state of this process.
///
/// A forked child creates new state. The inherited state is left untouched, because a thread that does
/// not exist in the child may have held its mutexes.
#[allow(unsafe_code, reason = "what was leaked is borrowed for ever")]
pub(crate) fn here() -> &'static Process {
    let id = process::id();
    let mut found = PROCESS.load(Ordering::Acquire);
    loop {
        // SAFETY: null, or a box that was leaked below.
        if let Some(process) = unsafe { found.as_ref() }
            && process.id == id
        {
            return process;
        }
        let fresh = Box::into_raw(Box::new(Process::new(id)));
        match PROCESS.compare_exchange(found, fresh, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) => found = fresh,
            Err(other) => {
                // SAFETY: the pointer was never shared.
                drop(unsafe { Box::from_raw(fresh) });
                found = other;
            }
        }
    }
}

impl Process {
    fn new(id: u32) -> Self {
        Self {
            id,
            first: NEXT.load(Ordering::Relaxed),
            brokers: Registry::default(),
            calls: Registry::default(),
            tickets: Registry::default(),
            uncertain: Registry::default(),
        }
    }

    pub(crate) fn broker(&self, handle: BrokerHandle) -> Result<Arc<Embedded>, Failure> {
        self.brokers.get(handle.id).ok_or_else(|| self.missing(handle.id, "broker"))
    }

    /// Returns the error for a handle that was not found.
    pub(crate) fn missing(&self, number: u64, what: &str) -> Failure {
        if number == 0 {
            Failure::null(what)
        } else if number < self.first {
            let message =
                format!("{what} {number} belongs to the parent process; open a new broker after fork");
            Failure::new(TICKETING_FORKED, message)
        } else {
            let message = format!("stale {what} handle {number}: freed, completed or never issued");
            Failure::new(TICKETING_STALE_HANDLE, message)
        }
    }
}

/// Objects by handle. An empty tree owns no memory, so leak checkers report nothing at exit.
pub(crate) struct Registry<T>([Mutex<BTreeMap<u64, T>>; SHARDS]);

impl<T> Default for Registry<T> {
    fn default() -> Self {
        Self(Default::default())
    }
}

impl<T> Registry<T> {
    #[allow(clippy::cast_possible_truncation, reason = "the remainder is small")]
    fn shard(&self, number: u64) -> MutexGuard<'_, BTreeMap<u64, T>> {
        let shard = &self.0[(number % SHARDS as u64) as usize];
        shard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn insert(&self, thing: T) -> u64 {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        self.shard(number).insert(number, thing);
        number
    }

    /// Removes the object. Only one caller receives it, and the handle becomes stale.
    pub(crate) fn take(&self, number: u64) -> Option<T> {
        self.shard(number).remove(&number)
    }

    /// Calls `look` with the object while holding its shard's mutex.
    pub(crate) fn with<R>(&self, number: u64, look: impl FnOnce(&T) -> R) -> Option<R> {
        self.shard(number).get(&number).map(look)
    }
}

impl<T: Clone> Registry<T> {
    pub(crate) fn get(&self, number: u64) -> Option<T> {
        self.with(number, T::clone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_taken_once_and_never_used_again() {
        let registry = Registry::default();
        let numbers: Vec<u64> = (0..100).map(|thing| registry.insert(thing)).collect();
        for (thing, number) in (0..100).zip(&numbers) {
            assert_eq!(registry.get(*number), Some(thing));
            assert_eq!(registry.take(*number), Some(thing));
            assert_eq!(registry.take(*number), None);
        }
        let again = registry.insert(7);
        assert!(!numbers.contains(&again));
    }

    #[test]
    fn what_is_missing_is_told_apart() {
        let process = Process { first: 10, ..Process::new(1) };
        assert_eq!(process.missing(9, "broker").status, TICKETING_FORKED);
        assert_eq!(process.missing(10, "broker").status, TICKETING_STALE_HANDLE);
        assert_eq!(process.missing(0, "broker").message, "broker is NULL or zero");
    }
}
