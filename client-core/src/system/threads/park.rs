//! Portable thread parking, which wakes one thread at a time.
//!
//! `thread::current`, which `thread::park` needs, panics in a C++ `thread_local` destructor on Windows.

use std::sync::{Arc, Condvar, Mutex, PoisonError};

/// Identifies a parked thread.
#[derive(Clone, Debug)]
pub(super) struct Parker(Arc<(Mutex<()>, Condvar)>);

impl Parker {
    pub(super) fn current() -> Self {
        Self(Arc::default())
    }

    /// Blocks until `is_ready` returns true.
    pub(super) fn sleep_until(&self, is_ready: impl Fn() -> bool) {
        let (mutex, woken) = &*self.0;
        drop(woken.wait_while(mutex.lock().unwrap_or_else(PoisonError::into_inner), |()| !is_ready()));
    }

    /// Adds this parker to a wake list.
    pub(super) fn join(&self, others: &mut Vec<Self>) {
        others.push(self.clone());
    }

    /// Wakes the thread so that it rechecks its condition.
    pub(super) fn wake(&self) {
        let (mutex, woken) = &*self.0;
        // The thread may be between its check and its wait.
        drop(mutex.lock());
        woken.notify_one();
    }
}
