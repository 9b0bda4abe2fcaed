//! The stop and loss signals of a holder.

use std::time::Duration;

use crate::system::threads::block_on;

/// A handle that reports the loss of a lock. See [`Ticket::keep`](super::Ticket::keep) and
/// [`Ticket::enter`](super::Ticket::enter).
#[derive(Clone, Debug)]
pub struct Kept(pub(super) crate::lease::monitor::Kept);

impl Kept {
    /// Blocks until the lock is lost (`true`) or released (`false`). See [`Kept::lost`](crate::Kept::lost).
    #[must_use]
    pub fn lost(&self) -> bool {
        block_on(self.0.lost())
    }

    /// Returns a handle that ignores stop requests. See [`Kept::loss_only`](crate::Kept::loss_only).
    #[must_use]
    pub fn loss_only(&self) -> Self {
        Self(self.0.loss_only())
    }

    /// Returns `true` after a stop request, a loss or a release.
    #[must_use]
    pub fn should_stop(&self) -> bool {
        self.0.should_stop()
    }

    /// Blocks for up to `timeout` until [`should_stop`](Self::should_stop), and returns it.
    #[must_use]
    pub fn wait_stop(&self, timeout: Duration) -> bool {
        block_on(self.0.shared().within(Some(timeout), self.0.lost()));
        self.should_stop()
    }

    /// Returns `true` if the lock is lost.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.0.is_lost()
    }

    /// Returns why the lock is lost, or `None` if it is still held or was released.
    #[must_use]
    pub fn loss_reason(&self) -> Option<crate::types::loss_reason::LossReason> {
        self.0.loss_reason()
    }

    /// See [`Kept::warning`](crate::Kept::warning).
    #[must_use]
    pub fn warning(&self) -> Option<&str> {
        self.0.warning()
    }
}
