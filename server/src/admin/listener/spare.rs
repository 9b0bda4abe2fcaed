//! The spare descriptor of the admin listener.

use std::fs::File;
use std::sync::{Arc, Mutex, PoisonError};

/// A reserved descriptor that is closed when an accept fails, so that the server can still be
/// monitored after clients have exhausted all descriptors.
#[derive(Clone, Default)]
pub(super) struct Spare(Arc<Mutex<Option<File>>>);

impl Spare {
    /// Closes the descriptor, and returns whether it was open.
    pub(super) fn release(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take().is_some()
    }

    pub(super) fn refill(&self) {
        let mut file = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if file.is_none() {
            // Platforms without this file have no spare descriptor.
            *file = File::open("/dev/null").ok();
        }
    }
}

/// Reopens the spare descriptor when a connection closes.
pub(super) struct Refill(pub(super) Spare);

impl Drop for Refill {
    fn drop(&mut self) {
        self.0.refill();
    }
}
