//! The completion queue of an event loop, as exposed to Python.

use std::io;
use std::os::fd::RawFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pyo3::prelude::*;

use crate::completion::{Queue, Told};
use crate::process::{Own, SharedBroker};

/// The completion queue of one event loop. Unusable in a forked child, which shares its pipe with the
/// parent's loop.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct CompletionQueue {
    queue: Arc<Queue>,
    here: Own<()>,
    /// While batching: the clients that have deferred requests.
    gathered: Mutex<Option<Vec<SharedBroker>>>,
}

impl CompletionQueue {
    pub(crate) fn queue(&self) -> Option<&Arc<Queue>> {
        self.here.get().map(|()| &self.queue)
    }

    /// Whether a request of this client may be deferred until `send_gathered`.
    pub(crate) fn gathers(&self, broker: &SharedBroker) -> bool {
        let mut gathered = self.gathered();
        let Some(brokers) = &mut *gathered else { return false };
        if !brokers.iter().any(|known| Arc::ptr_eq(known, broker)) {
            brokers.push(Arc::clone(broker));
        }
        true
    }

    fn gathered(&self) -> MutexGuard<'_, Option<Vec<SharedBroker>>> {
        self.gathered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[pymethods]
impl CompletionQueue {
    #[new]
    fn new() -> io::Result<Self> {
        Ok(Self { queue: Arc::new(Queue::new()?), here: Own::new(()), gathered: Mutex::new(None) })
    }

    /// Whether the queue was created in this process.
    fn is_here(&self) -> bool {
        self.here.get().is_some()
    }

    /// The file descriptor that becomes readable when outcomes are available.
    fn fileno(&self) -> RawFd {
        self.queue.descriptor()
    }

    /// Starts a batch. Subsequent requests may be deferred briefly, because waking a client thread costs
    /// a system call.
    fn gather(&self) {
        self.gathered().get_or_insert_default();
    }

    /// Sends the batched requests.
    fn send_gathered(&self) {
        let brokers = self.gathered().take();
        for broker in brokers.iter().flatten().filter_map(|broker| broker.get()) {
            broker.wake();
        }
    }

    /// Takes the completed calls, as pairs of call number and outcome.
    fn take(&self) -> Vec<(u64, Told)> {
        let ended = self.queue().map(|queue| queue.take()).unwrap_or_default();
        ended.into_iter().filter_map(|(number, slot)| Some((number, slot.take()?))).collect()
    }

    /// Closes the queue. Undelivered tickets, including those that arrive later, are released.
    fn close(&self) {
        if let Some(queue) = self.queue() {
            queue.close();
        }
    }
}
