//! Portable thread parking, which wakes one thread at a time.

use std::thread::{self, Thread};

/// Identifies a parked thread.
#[derive(Clone, Debug)]
pub(super) struct Parker(Thread);

impl Parker {
    pub(super) fn current() -> Self {
        Self(thread::current())
    }

    /// Blocks until `is_ready` returns true.
    pub(super) fn sleep_until(&self, is_ready: impl Fn() -> bool) {
        while !is_ready() {
            thread::park();
        }
    }

    /// Adds this parker to a wake list.
    pub(super) fn join(&self, others: &mut Vec<Self>) {
        others.push(self.clone());
    }

    /// Wakes the thread so that it rechecks its condition.
    pub(super) fn wake(&self) {
        self.0.unpark();
    }
}
