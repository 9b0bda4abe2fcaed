//! Leaderships and watches.

use super::monitor::Kept;
use crate::lock::grant::PortableGrant;
use crate::operation::error::TicketError;
use crate::system::threads::block_on;
use crate::types::key_status::Leader;

/// The leadership of an election. Dropping it resigns in the background.
/// See [`TicketBroker::campaign`](super::TicketBroker::campaign).
#[derive(Debug)]
#[must_use = "dropping the leadership resigns immediately"]
pub struct Leadership(pub(super) crate::election::leadership::Leadership);

impl Leadership {
    /// The fencing token. It is greater than that of every earlier leader.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.0.token()
    }

    /// Returns the underlying lock as plain data, for fencing.
    #[must_use]
    pub fn grant(&self) -> PortableGrant {
        self.0.ticket().grant()
    }

    /// Returns a handle with which any thread can check or wait for the loss.
    #[must_use]
    pub fn monitor(&self) -> Kept {
        Kept(self.0.monitor())
    }

    /// Blocks until a stop request or a loss, and returns why. See [`Leadership::lost`](crate::Leadership::lost).
    #[must_use]
    pub fn lost(&self) -> crate::types::loss_reason::LossReason {
        block_on(self.0.lost())
    }

    /// Resigns, so that the next candidate is elected.
    ///
    /// # Errors
    /// See [`Leadership::resign`](crate::Leadership::resign).
    pub fn resign(self) -> Result<(), TicketError> {
        block_on(self.0.resign())
    }
}

/// An endless iterator over the leaders of an election. See [`Watch::next`](crate::Watch::next).
#[derive(Debug)]
#[must_use = "a watch does nothing until `next` is called"]
pub struct Watch(pub(super) crate::election::observe::Watch);

impl Iterator for Watch {
    type Item = Result<Option<Leader>, TicketError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(block_on(self.0.next()))
    }
}
