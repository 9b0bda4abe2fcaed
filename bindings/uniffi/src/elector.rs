//! The elector. The caller runs its loop, so that this library's threads never call foreign code.

use std::sync::Arc;

use ticketing::bridge;

use crate::acquire::Acquire;
use crate::broker::TicketBroker;
use crate::error::TicketError;
use crate::pending::Pending;
use crate::settings::CampaignOptions;
use crate::warnings;

/// Wins one term after another, through losses, outages and rejections. Call `start`, then `next` in a loop.
#[derive(Debug, uniffi::Object)]
pub struct Elector(pub(crate) bridge::Elector);

#[uniffi::export]
impl TicketBroker {
    /// Creates an elector. The arguments are those of `campaign`. Fails with `InvalidInput` if one is invalid.
    #[uniffi::method(default(lease = None))]
    pub fn elector(&self, name: String, value: String, lease: Option<f64>) -> Result<Elector, TicketError> {
        Ok(Elector(self.0.elector(
            name,
            value,
            CampaignOptions { wait: None, lease, deadline: None }.into(),
        )?))
    }
}

#[uniffi::export]
impl Elector {
    /// Marks the elector as started. Fails with `InvalidInput` if it was already started or stopped, or with
    /// `Closed`.
    pub fn start(&self) -> Result<(), TicketError> {
        Ok(self.0.start()?)
    }

    /// Returns the campaign for the next term, or nothing once the elector is stopped. The campaign starts
    /// after the previous ticket has exited. After any error, call this again: the client logs and backs off.
    #[must_use]
    pub fn next(&self) -> Option<Arc<Acquire>> {
        (!self.0.is_stopped()).then(|| Arc::new(Acquire(Pending::submit(self.0.next()))))
    }

    /// Fails a pending campaign with `Cancelled`, or requests a stop of the running term, which stays renewed
    /// until its exit. Does not wait. A second call, or one before `start`, prints a warning.
    pub fn stop(&self) {
        self.0.stop();
        warnings::flush();
    }

    /// Whether a stop was requested or the client is closed.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.0.is_stopped()
    }

    /// The fencing token of the current term, if this candidate is the leader.
    #[must_use]
    pub fn token(&self) -> Option<u64> {
        self.0.token()
    }
}
