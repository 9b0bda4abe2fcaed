//! Error data from which Python builds an exception.

use std::sync::Arc;

use pyo3::prelude::*;
use ticketing::TicketError;
use ticketing::embed::message;

use crate::call::Call;
use crate::completion_queue::CompletionQueue;
use crate::process::{Own, SharedBroker};
use crate::refusal::{Refusal, class};
use crate::seconds::{self, Seconds};

/// Class, message, key, owner and token.
type Other = (&'static str, String, Option<String>, Option<u64>, Option<u64>);

/// The data of an exception.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Failure {
    #[pyo3(get)]
    class_name: &'static str,
    #[pyo3(get)]
    message: String,
    #[pyo3(get)]
    key: Option<String>,
    #[pyo3(get)]
    owner: Option<u64>,
    #[pyo3(get)]
    token: Option<u64>,
    /// Errors for other locks in the same call.
    #[pyo3(get)]
    others: Vec<Other>,
    /// The client and error needed to verify an indeterminate acquire.
    uncertain: Option<(SharedBroker, Own<Arc<TicketError>>)>,
}

impl Failure {
    /// Converts a core error, formatting all its causes on one line.
    pub(crate) fn told(broker: &SharedBroker, error: TicketError) -> Self {
        let mut failure = Self::plain(&error);
        if error.is_indeterminate() {
            failure.uncertain = Some((Arc::clone(broker), Own::new(Arc::new(error))));
        }
        failure
    }

    /// Converts an error that cannot be verified.
    pub(crate) fn plain(error: &TicketError) -> Self {
        let (class_name, message, key, owner, token) = data(error);
        let others = error.others().iter().map(data).collect();
        Self { class_name, message, key, owner, token, others, uncertain: None }
    }
}

fn data(error: &TicketError) -> Other {
    (class(error.kind()), message(error), error.key().map(str::to_owned), error.owner(), error.token())
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let (class_name, message) = (refusal.class(), refusal.message());
        let (key, token) = match refusal {
            Refusal::Gone { key, token } => (Some(key), Some(token)),
            Refusal::Invalid(_) | Refusal::Forked | Refusal::Closed | Refusal::NotWaiting => (None, None),
        };
        Self { class_name, message, key, owner: None, token, others: Vec::new(), uncertain: None }
    }
}

#[pymethods]
impl Failure {
    /// Resolves an indeterminate acquire. The outcome is a `Held`, or `None` if the lock will never be
    /// granted. Returns `None` instead of a call if there is nothing to verify.
    fn verify(
        &self,
        queue: Option<&Bound<'_, CompletionQueue>>,
        number: u64,
        timeout: Seconds<'_, '_>,
    ) -> PyResult<Option<Call>> {
        let Some((broker, error)) = &self.uncertain else { return Ok(None) };
        let timeout = seconds::read("timeout", timeout)?;
        let request = match error.get().map(Arc::clone) {
            None => Err(Refusal::Forked),
            Some(error) => timeout.map(|timeout| async move { error.verify(timeout).await }),
        };
        Ok(Some(Call::start(broker, queue.map(Bound::get), number, request)))
    }
}
