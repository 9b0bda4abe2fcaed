//! The completion queue of an event loop, a greenlet hub or the callback thread.

use std::io;

use pyo3::prelude::*;
use ticketing::bridge::{self, Event};

/// With this many calls in one loop iteration, the interpreter is the bottleneck, and a loan would cost a fifth of the rate.
const MAX_BURST: usize = 32;

/// A completion queue, whose descriptor is readable while it has completions.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Queue(pub(crate) bridge::Queue);

#[pymethods]
impl Queue {
    #[new]
    fn new() -> io::Result<Self> {
        bridge::Queue::with_descriptor().map(Self)
    }

    /// For an event loop, which must call it before `fileno`.
    fn enable_loans(&self) {
        self.0.enable_loans(MAX_BURST);
    }

    fn has_loan(&self) -> bool {
        self.0.has_loan()
    }

    fn fileno(&self) -> i32 {
        self.0.descriptor().unwrap_or(-1)
    }

    /// Returns the tags of the completed calls and of the signalled blocks.
    fn drain(&self) -> Vec<u64> {
        let tag = |event| {
            if let Event::Completed { tag, .. } | Event::Signal { tag } = event { Some(tag) } else { None }
        };
        self.0.drain(usize::MAX).into_iter().filter_map(tag).collect()
    }

    fn start_batch(&self) {
        self.0.start_batch();
    }

    fn end_batch(&self) {
        self.0.end_batch();
    }

    fn close(&self) {
        self.0.close();
    }

    fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}
