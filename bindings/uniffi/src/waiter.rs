//! Completion notification through a file descriptor, for Ruby.
//!
//! Ruby runs one thread at a time under its global VM lock (GVL). A blocking call would stall all other
//! Ruby threads, and a callback from the client thread, which futures require, would block all connections
//! on the GVL. Ruby instead waits on a descriptor as on any socket, so other threads, timeouts, signals and
//! fiber schedulers keep working.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Context;

use ticketing::ErrorKind;
use ticketing::bridge::{ErrorCode, ErrorInfo, Queue};

use crate::error::TicketError;
use crate::pending::Pending;

/// Lets one thread at a time wait for a request. It is reusable.
#[derive(Debug, uniffi::Object)]
pub struct Waiter(Mutex<Option<Queue>>);

#[uniffi::export]
impl Waiter {
    /// Fails with `ClientCapacity` if the process has no free descriptors.
    #[uniffi::constructor]
    pub fn new() -> Result<Self, TicketError> {
        let queue = Queue::with_descriptor().map_err(|error| {
            let message = format!("no file descriptor available for the request: {error}");
            ErrorInfo::new(ErrorCode::Kind(ErrorKind::ClientCapacity), message)
        })?;
        Ok(Self(Mutex::new(Some(queue))))
    }

    /// The descriptor, until `close`. Only poll it.
    #[must_use]
    pub fn descriptor(&self) -> Option<i32> {
        self.queue().as_ref()?.descriptor()
    }

    /// Returns whether the request has completed. If not, the descriptor becomes readable when it does.
    #[must_use]
    pub fn poll(&self, pending: Arc<Pending>) -> bool {
        let Some(queue) = &*self.queue() else { return true };
        drop(queue.drain(0));
        pin!(pending.call.completed()).poll(&mut Context::from_waker(&queue.waker())).is_ready()
    }

    /// Closes the descriptor without waiting for garbage collection.
    pub fn close(&self) {
        drop(self.queue().take());
    }
}

impl Waiter {
    /// The GVL is held during every call, so a fork never finds this mutex locked.
    fn queue(&self) -> MutexGuard<'_, Option<Queue>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
