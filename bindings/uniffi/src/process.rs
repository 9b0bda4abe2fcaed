//! Fork safety.
//!
//! A forked child inherits the memory but only the calling thread. The client's I/O thread does not exist
//! in the child, and any mutex it held stays locked forever. Inherited values are therefore neither used
//! nor dropped: dropping them would also lock mutexes, and would release the parent's locks.

use crate::error::TicketError;

/// A value bound to the process that created it. In a forked child it is inaccessible, and is leaked
/// instead of dropped.
#[derive(Debug)]
pub(crate) struct ForkGuard<T> {
    /// `None` only during drop.
    value: Option<T>,
    process: u32,
}

impl<T> ForkGuard<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: Some(value), process: std::process::id() }
    }

    fn is_same_process(&self) -> bool {
        std::process::id() == self.process
    }

    /// Returns the value, or `Forked` in a forked child.
    pub(crate) fn get(&self) -> Result<&T, TicketError> {
        let value = if self.is_same_process() { self.value.as_ref() } else { None };
        value.ok_or_else(TicketError::forked)
    }
}

impl<T> Drop for ForkGuard<T> {
    fn drop(&mut self) {
        if !self.is_same_process() {
            std::mem::forget(self.value.take());
        }
    }
}
