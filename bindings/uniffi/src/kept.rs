//! Loss notification.

use ticketing::bridge::{Monitor, Output};

use crate::error::TicketError;
use crate::pending::run;

/// Reports the loss of a lock. Returned by `monitor`, `keep` and `enter`. It does not own the lock; the ticket does.
///
/// It also reports a stop request, with the reason `closed`. A running section then still holds its lock.
#[derive(Debug, uniffi::Object)]
pub struct Kept(pub(crate) Monitor);

#[uniffi::export]
impl Kept {
    /// Waits until the lock is lost (true) or released normally (false).
    ///
    /// A lock counts as lost when another client may soon acquire it; `reason` says why. This returns
    /// ahead of lease expiry, by a fifth of the lease or 2 s, whichever is shorter. Stop the protected
    /// work when it does.
    pub async fn lost(&self) -> Result<bool, TicketError> {
        Ok(matches!(run(self.0.lost()).await?, Output::Lost(_)))
    }

    /// Whether the lock is lost. Always true in a forked child.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.0.loss().is_some()
    }

    /// Whether `lost` would return: after a stop request, a loss or the release.
    #[must_use]
    pub fn should_stop(&self) -> bool {
        self.0.should_stop()
    }

    /// Returns a handle that ignores stop requests, so that work that is finishing can still detect a loss.
    #[must_use]
    pub fn loss_only(&self) -> Self {
        Self(self.0.loss_only())
    }

    /// Why the lock was lost, if it was: `time_limit`, `renewal_rejected`, `renewal_unconfirmed`,
    /// `not_held`, `revoked`, `closed` or `lease_expiring`. Later versions may add reasons.
    #[must_use]
    pub fn reason(&self) -> Option<String> {
        Some(self.0.loss()?.loss_reason()?.as_str().to_owned())
    }

    /// A warning if the time passed to `keep` exceeds the server's `--max-hold`.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        self.0.warning().map(str::to_owned)
    }
}
