//! The background task of a single-lock or multi-lock acquire.

use std::future::Future;
use std::sync::Arc;

use ticketing::embed::{Embedded, Locks, Submission};

use crate::acquire_state::AcquireState;
use crate::error::TicketError;
use crate::held::Held;

/// The implementation shared by `Acquire` and `AcquireAll`.
#[derive(Debug)]
pub(crate) struct AcquireTask {
    pub(crate) embedded: Embedded,
    submission: Submission,
    pub(crate) state: Arc<AcquireState>,
}

impl AcquireTask {
    pub(crate) fn new<F, L>(embedded: &Embedded, acquire: F) -> Self
    where
        F: Future<Output = Result<L, ticketing::TicketError>> + Send + 'static,
        L: Into<Locks> + Send,
    {
        let state = Arc::new(AcquireState::new());
        let shared = Arc::clone(&state);
        let submission = embedded.submit(acquire, move |outcome| {
            shared.complete(outcome.map(|outcome| outcome.map(Into::into)));
        });
        Self { embedded: embedded.clone(), submission, state }
    }

    pub(crate) fn take(&self) -> Result<Arc<Held>, TicketError> {
        Ok(Held::new(self.state.take()?, &self.embedded))
    }

    pub(crate) fn cancel(&self) {
        if self.state.cancel() {
            self.submission.cancel();
        }
    }
}

impl Drop for AcquireTask {
    fn drop(&mut self) {
        // No handle remains that could take the result.
        self.submission.cancel();
    }
}
