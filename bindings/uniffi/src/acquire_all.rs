//! A pending multi-lock acquire.

use crate::error::TicketError;
use crate::pending::Pending;
use crate::tickets::Tickets;

/// A pending multi-lock acquire or adoption. Call `join` to wait for it, then `tickets` to get the result.
///
/// Dropping the last reference releases the locks acquired so far. Abandoning a `join` does not: the
/// acquire continues until it is cancelled, is dropped or completes.
#[derive(Debug, uniffi::Object)]
pub struct AcquireAll(pub(crate) Pending);

#[uniffi::export]
impl AcquireAll {
    /// Waits for the acquire to complete, successfully or not. Abandoning the wait does not cancel it.
    pub async fn join(&self) -> Result<(), TicketError> {
        Ok(self.0.join().await?)
    }

    /// Takes the tickets from a completed acquire. They can be taken only once.
    ///
    /// Fails with the same errors as `Acquire.ticket`, in which case no lock is held. The error names the
    /// key that could not be acquired. After `Indeterminate`, that lock may remain held for a while,
    /// until the client resolves the outcome in the background and releases it.
    pub fn tickets(&self) -> Result<Tickets, TicketError> {
        Ok(Tickets::new(self.0.take_handle()?))
    }

    /// Leaves the queue. The acquire completes as `Cancelled`, and locks acquired so far or untaken tickets
    /// are released. Has no effect once `tickets` has returned the result.
    pub fn cancel(&self) -> Result<(), TicketError> {
        self.0.cancel()
    }

    /// After an `Indeterminate` acquire, waits up to `timeout` seconds for confirmation that none of the
    /// locks is held. Requires protocol extension 1.
    ///
    /// Fails with `Indeterminate` if the outcome is still unknown; retry in that case. Can also fail with
    /// `Unsupported`, `ClientCapacity` or `Closed`, or with `InvalidInput` if there is nothing to
    /// resolve.
    #[uniffi::method(default(timeout = 10.0))]
    pub async fn verify(&self, timeout: f64) -> Result<(), TicketError> {
        Ok(self.0.verify(timeout).await.map(drop)?)
    }
}
