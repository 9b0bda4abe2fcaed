//! A client's telemetry events.

use std::io;

use pyo3::prelude::*;
use ticketing::bridge::{self, Queue, Record};

use crate::fork_gate::Gate;

/// The fields of `bridge::Record`, with the duration in seconds.
type Fields = (&'static str, Vec<String>, u64, &'static str, &'static str, u64, f64, String, u64);

/// A bounded queue of one client's events. In a forked child, an inherited one is finished.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Subscription {
    events: bridge::Subscription,
    /// Only provides the descriptor.
    signal: Queue,
    gate: Gate,
}

impl Subscription {
    pub(crate) fn new(events: bridge::Subscription) -> io::Result<Self> {
        let (signal, gate) = (Queue::with_descriptor()?, Gate::new());
        // The reader thread runs Python code before its first `wait`.
        gate.enter();
        Ok(Self { events, signal, gate })
    }
}

#[pymethods]
impl Subscription {
    /// A descriptor that is readable when there are events or the subscription ends, for a reader without a
    /// thread of its own. Call this once.
    fn fileno(&self) -> i32 {
        self.gate.leave();
        self.events.set_waker(self.signal.waker());
        self.signal.descriptor().unwrap_or(-1)
    }

    /// Blocks until there is an event or the subscription is finished.
    fn wait(&self, py: Python<'_>) {
        self.gate.wait(py, || self.events.wait(None));
    }

    /// Removes the queued events: kind, keys, token, mode, outcome, start (Unix nanoseconds), duration (seconds),
    /// context and count.
    fn drain(&self) -> Vec<Fields> {
        drop(self.signal.drain(0));
        let fields =
            |Record { kind, keys, token, mode, outcome, start_ns, duration, context, count, .. }| {
                (kind, keys, token, mode, outcome, start_ns, duration.as_secs_f64(), context, count)
            };
        self.events.drain().into_iter().map(fields).collect()
    }

    /// Whether the subscription or its client is closed, and no event remains.
    fn is_finished(&self) -> bool {
        let is_finished = self.events.is_finished();
        if is_finished {
            self.gate.leave();
        }
        is_finished
    }

    /// Unsubscribes, and wakes the reader. Queued events remain readable.
    fn close(&self) {
        self.events.close();
    }
}
