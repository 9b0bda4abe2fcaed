//! Fork safety, and tracking of threads in native code during interpreter shutdown.
//!
//! A fork copies the memory but only one thread. The client thread does not exist in the child, and any
//! mutex it held stays locked. Inherited values are therefore neither used nor dropped: dropping them
//! would also take mutexes, and would release the parent's locks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use pyo3::prelude::*;
use ticketing::embed::Embedded;

/// The number of forks between the process that loaded the module and this one. It distinguishes
/// processes that can inherit values from each other, without a system call.
static FORKS: AtomicU64 = AtomicU64::new(0);

/// The number of threads running in this module without the GIL.
static INSIDE: AtomicUsize = AtomicUsize::new(0);

/// Called first in a forked child. Accesses only atomics.
pub(crate) fn begin_anew() {
    FORKS.fetch_add(1, Ordering::AcqRel);
    INSIDE.store(0, Ordering::Release);
}

/// The number of forks between the process that loaded the module and this one.
#[pyfunction]
pub(crate) fn forks() -> u64 {
    FORKS.load(Ordering::Acquire)
}

/// The shared client; inaccessible in a forked child.
pub(crate) type SharedBroker = Arc<Own<Embedded>>;

/// A value owned by the process that created it. In a forked child it is inaccessible, and is leaked
/// instead of dropped.
#[derive(Debug)]
pub(crate) struct Own<T> {
    value: Option<T>,
    /// The fork count of the creating process.
    forks: u64,
}

impl<T> Own<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: Some(value), forks: forks() }
    }

    fn is_here(&self) -> bool {
        forks() == self.forks
    }

    /// Returns the value, or `None` in a forked child.
    pub(crate) fn get(&self) -> Option<&T> {
        if self.is_here() { self.value.as_ref() } else { None }
    }

    /// Takes the value, or returns `None` in a forked child.
    pub(crate) fn into_inner(mut self) -> Option<T> {
        if self.is_here() { self.value.take() } else { None }
    }
}

impl<T> Drop for Own<T> {
    fn drop(&mut self) {
        if !self.is_here() {
            std::mem::forget(self.value.take());
        }
    }
}

/// A guard that a thread holds while it runs in this module without the GIL.
pub(crate) struct Inside(Own<()>);

impl Inside {
    pub(crate) fn enter() -> Self {
        INSIDE.fetch_add(1, Ordering::AcqRel);
        Self(Own::new(()))
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        // A fork resets the counter.
        if self.0.get().is_some() {
            INSIDE.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

/// Waits until no thread is running in this module, and returns whether that happened in time.
///
/// During shutdown, the interpreter kills every thread that requests the GIL, and a thread must not be
/// killed with Rust frames on its stack.
#[pyfunction]
pub(crate) fn settle(py: Python<'_>, timeout_secs: f64) -> bool {
    let patience = Duration::try_from_secs_f64(timeout_secs).unwrap_or_default();
    py.detach(|| {
        let start = Instant::now();
        while INSIDE.load(Ordering::Acquire) > 0 {
            if start.elapsed() >= patience {
                return false;
            }
            thread::sleep(Duration::from_millis(1));
        }
        true
    })
}
