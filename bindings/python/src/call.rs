//! An in-flight request, as exposed to Python.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use pyo3::prelude::*;
use ticketing::Placement;
use ticketing::embed::Submission;

use crate::completion::{Outcome, Slot, Told};
use crate::completion_queue::CompletionQueue;
use crate::process::{Inside, Own, SharedBroker};
use crate::refusal::Refusal;

/// How often a blocked thread checks for signals.
const SIGNALS_EVERY: Duration = Duration::from_millis(50);

/// An in-flight request.
///
/// The outcome is delivered to the queue if there is one, and returned by `wait` otherwise. It is
/// `None`, a `Held`, a `Failure`, a queue position with the number of waiters, whether an auto-renewed
/// lock was lost, or `...` if the request was cancelled.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Call {
    slot: Arc<Slot>,
    submission: Own<Option<Submission>>,
    placement: Option<Own<Placement>>,
}

impl Call {
    /// Starts a request. A rejection is delivered like any other outcome.
    pub(crate) fn start<F>(
        broker: &SharedBroker,
        queue: Option<&CompletionQueue>,
        number: u64,
        request: Result<F, Refusal>,
    ) -> Self
    where
        F: Future<Output: Into<Outcome> + Send> + Send + 'static,
    {
        let slot = Slot::new(broker, queue.and_then(CompletionQueue::queue), number);
        let submission = match (broker.get(), request) {
            (None, _) => {
                slot.put(Outcome::Refused(Refusal::Forked));
                None
            }
            (Some(_), Err(refusal)) => {
                slot.put(Outcome::Refused(refusal));
                None
            }
            (Some(embedded), Ok(future)) => {
                let slot = Arc::clone(&slot);
                let done = move |outcome: Option<F::Output>| {
                    slot.put(match outcome {
                        Some(outcome) => outcome.into(),
                        None if slot.cancelled.load(Ordering::Acquire) => Outcome::Cancelled,
                        None => Outcome::Refused(Refusal::Closed),
                    });
                };
                Some(if queue.is_some_and(|queue| queue.gathers(broker)) {
                    embedded.submit_soon(future, done)
                } else {
                    embedded.submit(future, done)
                })
            }
        };
        Self { slot, submission: Own::new(submission), placement: None }
    }

    /// Attaches the handle for querying the queue position.
    pub(crate) fn with_placement(self, placement: Option<Placement>) -> Self {
        Self { placement: placement.map(Own::new), ..self }
    }
}

#[pymethods]
impl Call {
    /// Blocks until there is an outcome. On the thread that receives signals, their handlers run, and an
    /// exception from a handler aborts the call. The call is abandoned, and therefore cancelled, if it
    /// has not completed after `timeout_secs`.
    #[pyo3(signature = (sees_signals, timeout_secs=None))]
    fn wait(&self, py: Python<'_>, sees_signals: bool, timeout_secs: Option<f64>) -> PyResult<Told> {
        let timeout = timeout_secs.map(|secs| Duration::try_from_secs_f64(secs).unwrap_or(Duration::MAX));
        let start = Instant::now();
        loop {
            // A signal handler may have forked, in which case this is the child.
            if self.submission.get().is_none() {
                return Ok(self.slot.tell(Outcome::Refused(Refusal::Forked)));
            }
            if let Some(outcome) = self.slot.take() {
                return Ok(outcome);
            }
            let left = timeout.map(|timeout| timeout.saturating_sub(start.elapsed()));
            if left == Some(Duration::ZERO) {
                self.abandon();
                return Ok(self.slot.tell(Outcome::Cancelled));
            }
            let at_most = left.into_iter().chain(sees_signals.then_some(SIGNALS_EVERY)).min();
            let inside = Inside::enter();
            py.detach(|| self.slot.sleep(at_most));
            drop(inside);
            if sees_signals && let Err(interrupt) = py.check_signals() {
                self.abandon();
                return Err(interrupt);
            }
        }
    }

    /// Cancels the request from any thread and notifies its waiter.
    fn cancel(&self) {
        if let Some(Some(submission)) = self.submission.get() {
            self.slot.cancelled.store(true, Ordering::Release);
            submission.cancel();
        }
    }

    /// Cancels the request and discards its outcome. A lock that was already granted, or is granted
    /// later, is released.
    fn abandon(&self) {
        if let Some(submission) = self.submission.get() {
            self.slot.abandon();
            if let Some(submission) = submission {
                submission.cancel();
            }
        }
    }

    /// Queries the queue position of an acquire.
    fn place(&self, queue: Option<&Bound<'_, CompletionQueue>>, number: u64) -> Self {
        let placement = self.placement.as_ref().and_then(Own::get).cloned();
        let question = placement.map(|placement| async move { placement.place().await });
        let queue = queue.map(Bound::get);
        Self::start(&self.slot.broker, queue, number, question.ok_or(Refusal::NotWaiting))
    }
}
