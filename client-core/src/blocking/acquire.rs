//! Pending acquires and their outcomes.

use std::time::Duration;

use super::ticket::{Ticket, Tickets};
use crate::operation::error::TicketError;
use crate::system::threads::block_on;

/// An acquire that has not started.
/// See [`TicketBroker::request`](super::TicketBroker::request).
#[derive(Debug)]
#[must_use = "an acquire does nothing before wait()"]
pub struct Acquire(pub(super) crate::lock::acquire::Acquire);

impl Acquire {
    /// Allows up to `limit` holders, including this one. See [`Acquire::limit`](crate::Acquire::limit).
    pub fn limit(self, limit: u16) -> Self {
        Self(self.0.limit(limit))
    }

    /// Requests a shared (read) lock. See [`Acquire::shared`](crate::Acquire::shared).
    pub fn shared(self) -> Self {
        Self(self.0.shared())
    }

    /// Resolves an indeterminate outcome. See [`Acquire::resolve`](crate::Acquire::resolve).
    pub fn resolve(self) -> Self {
        Self(self.0.resolve())
    }

    /// Cancels the acquire `after` its start. See [`Acquire::deadline`](crate::Acquire::deadline).
    pub fn deadline(self, after: Duration) -> Self {
        Self(self.0.deadline(after))
    }

    /// Returns a handle that another thread can use while this one waits.
    #[must_use]
    pub fn placement(&self) -> Placement {
        Placement(self.0.placement())
    }

    /// Sends the request and waits for the lock.
    ///
    /// # Errors
    /// See the async [`acquire`](crate::TicketBroker::acquire).
    pub fn wait(self) -> Result<Ticket, TicketError> {
        block_on(self.0).map(Ticket)
    }
}

/// A multi-lock acquire that has not started.
/// See [`TicketBroker::request_all`](super::TicketBroker::request_all).
#[derive(Debug)]
#[must_use = "an acquire does nothing before wait()"]
pub struct AcquireAll(pub(super) crate::lock::multi_lock::AcquireAll);

impl AcquireAll {
    /// Resolves an indeterminate outcome. See [`Acquire::resolve`](crate::Acquire::resolve).
    pub fn resolve(self) -> Self {
        Self(self.0.resolve())
    }

    /// Cancels the acquire `after` its start. See [`Acquire::deadline`](crate::Acquire::deadline).
    pub fn deadline(self, after: Duration) -> Self {
        Self(self.0.deadline(after))
    }

    /// Sends the requests and waits for the locks.
    ///
    /// # Errors
    /// See the async [`acquire_all`](crate::TicketBroker::acquire_all).
    pub fn wait(self) -> Result<Tickets, TicketError> {
        block_on(self.0).map(Tickets)
    }
}

/// Queries the queue position of an acquire, or changes its limit, from any thread.
#[derive(Clone, Debug)]
pub struct Placement(crate::lock::placement::Placement);

impl Placement {
    /// Queries the server for the current queue position.
    ///
    /// # Errors
    /// See [`Placement::place`](crate::Placement::place).
    pub fn place(&self) -> Result<crate::lock::placement::Place, TicketError> {
        block_on(self.0.place())
    }

    /// Changes the limit of a shared acquire, and returns its queue position.
    ///
    /// # Errors
    /// See [`Placement::set_limit`](crate::Placement::set_limit).
    pub fn set_limit(&self, limit: u16) -> Result<crate::lock::placement::Place, TicketError> {
        block_on(self.0.set_limit(limit))
    }
}

/// The resolved outcome of an indeterminate acquire.
#[derive(Debug)]
pub enum Verdict {
    /// The lock was granted and is held.
    Held(Ticket),
    /// The lock was not acquired, and this request can no longer be granted.
    NotAcquired,
}
