//! A pending multi-lock acquire.

use std::sync::Arc;

use ticketing::embed::Embedded;

use crate::acquire_task::AcquireTask;
use crate::error::TicketError;
use crate::process::ForkGuard;
use crate::tickets::Tickets;

/// A pending multi-lock acquire. Call `join` to wait for it, then `tickets` to get the result.
///
/// Dropping the last reference releases the locks acquired so far. Abandoning a `join` does not: the
/// acquire continues until it is cancelled, is dropped or completes.
#[derive(Debug, uniffi::Object)]
pub struct AcquireAll(ForkGuard<AcquireTask>);

#[uniffi::export]
impl AcquireAll {
    /// Waits for the acquire to complete, successfully or not. Abandoning the wait does not cancel it.
    pub async fn join(&self) -> Result<(), TicketError> {
        self.task()?.state.join().await;
        Ok(())
    }

    /// Takes the tickets from a completed acquire. They can be taken only once.
    ///
    /// Fails with the same errors as `Acquire.ticket`, in which case no lock is held. The error names the
    /// key that could not be acquired. After `Indeterminate`, that lock may remain held for a while,
    /// until the client resolves the outcome in the background and releases it.
    pub fn tickets(&self) -> Result<Arc<Tickets>, TicketError> {
        Ok(Tickets::new(self.task()?.take()?))
    }

    /// Leaves the queue. A pending acquire completes as `Cancelled`, and locks acquired so far or untaken
    /// tickets are released. Otherwise this has no effect.
    pub fn cancel(&self) -> Result<(), TicketError> {
        self.task()?.cancel();
        Ok(())
    }

    /// After an `Indeterminate` acquire, waits up to `timeout` seconds for confirmation that none of the
    /// locks is held. Requires protocol extension 1.
    ///
    /// Fails with `Indeterminate` if the outcome is still unknown; retry in that case. Can also fail with
    /// `Unsupported`, `ClientCapacity` or `Closed`, or with `InvalidInput` if there is nothing to
    /// resolve.
    #[uniffi::method(default(timeout = 10.0))]
    pub async fn verify(&self, timeout: f64) -> Result<(), TicketError> {
        self.task()?.state.verify(timeout).await.map(drop)
    }
}

impl AcquireAll {
    pub(crate) fn begin(embedded: &Embedded, acquire: ticketing::AcquireAll) -> Arc<Self> {
        Arc::new(Self(ForkGuard::new(AcquireTask::new(embedded, acquire))))
    }

    pub(crate) fn task(&self) -> Result<&AcquireTask, TicketError> {
        self.0.get()
    }
}
