//! Tracks blocking disk operations, so that another thread can tell when one hangs.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A disk operation that takes longer than this is stalled. It is four times the highest supported
/// fsync latency, and leaves time to report the stall within 10 s.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(4);

/// The disk operations in flight, at most one per thread or task that writes. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingIo(Arc<Mutex<Vec<Operation>>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Operation {
    name: &'static str,
    started: Instant,
    timeout: Duration,
}

/// Marks an operation as in flight until it is dropped.
#[must_use]
#[derive(Debug)]
pub(crate) struct IoGuard(PendingIo, Operation);

impl PendingIo {
    /// Starts to track an operation that is stalled if it takes longer than `timeout`.
    pub(crate) fn track(&self, name: &'static str, timeout: Duration) -> IoGuard {
        let operation = Operation { name, started: Instant::now(), timeout };
        self.lock().push(operation);
        IoGuard(self.clone(), operation)
    }

    /// The name and age of the oldest operation that has exceeded its timeout.
    pub(crate) fn overdue(&self) -> Option<(&'static str, Duration)> {
        let operations = self.lock();
        let overdue = operations.iter().find(|operation| operation.started.elapsed() >= operation.timeout)?;
        Some((overdue.name, overdue.started.elapsed()))
    }

    /// Whether the operation `name` has exceeded its timeout.
    pub(crate) fn is_overdue(&self, name: &str) -> bool {
        self.lock().iter().any(|it| it.name == name && it.started.elapsed() >= it.timeout)
    }

    /// Whether an operation has been in flight for at least `time`.
    pub(crate) fn is_pending_for(&self, time: Duration) -> bool {
        self.lock().iter().any(|operation| operation.started.elapsed() >= time)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Operation>> {
        // No update can leave the list inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for IoGuard {
    fn drop(&mut self) {
        let mut operations = self.0.lock();
        if let Some(index) = operations.iter().position(|operation| *operation == self.1) {
            operations.remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_operation_in_flight_past_its_timeout_is_overdue() {
        let io = PendingIo::default();
        let _in_time = io.track("in time", Duration::MAX);
        assert_eq!(io.overdue(), None);
        let [first, second] = ["first", "second"].map(|name| io.track(name, Duration::ZERO));
        assert_eq!(io.overdue().unwrap().0, "first");
        drop(first);
        assert_eq!(io.overdue().unwrap().0, "second");
        drop(second);
        assert_eq!(io.overdue(), None);
    }
}
