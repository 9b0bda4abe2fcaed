//! The core's log events, for Python's `logging`.

use std::io;

use pyo3::prelude::*;
use ticketing::bridge::{ErrorInfo, Event, Level, LogTopic, Queue, Request};

use crate::fork_gate::Gate;

/// The log events of all clients in this process.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct LogQueue(Queue, Gate);

#[pymethods]
impl LogQueue {
    /// Subscribes to the log. With `has_thread`, there is no descriptor, and a fork waits until a thread has
    /// called `wait`.
    #[new]
    fn new(has_thread: bool) -> io::Result<Self> {
        let queue = if has_thread { Queue::new() } else { Queue::with_descriptor()? };
        let gate = Gate::new();
        queue.subscribe_to_logs(Level::DEBUG);
        if has_thread {
            gate.enter();
        }
        Ok(Self(queue, gate))
    }

    fn fileno(&self) -> i32 {
        self.0.descriptor().unwrap_or(-1)
    }

    /// Blocks until there is an event.
    fn wait(&self, py: Python<'_>) {
        self.1.wait(py, || self.0.wait(None));
    }

    /// Removes the oldest event, and returns its `logging` level, its message, and whether it is routine.
    fn pop(&self) -> Option<(u8, String, bool)> {
        let Event::Log { level, topic, message } = self.0.drain(1).pop()? else {
            self.0.close();
            return None;
        };
        let levels = [(Level::ERROR, 40), (Level::WARN, 30), (Level::INFO, 20)];
        let number = levels.iter().find(|(known, _)| *known == level).map_or(10, |(_, number)| *number);
        Some((number, message, topic == LogTopic::Routine))
    }

    /// Closes the queue once its current events have been popped. A completed call marks that position.
    fn finish(&self) {
        Request::from(ErrorInfo::invalid("end of the log")).submit_to(&self.0, 0);
    }

    fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}
