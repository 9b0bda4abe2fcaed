//! A pending single-lock acquire.
//!
//! Waiting (`join`) and taking the ticket (`ticket`) are separate methods. With a single async method, a
//! ticket could leak on its way to a task that was just cancelled: dropping the foreign future discards a
//! raw handle without dropping the ticket behind it.

use ticketing::bridge::{Output, Request};

use crate::error::TicketError;
use crate::pending::{Pending, run, unexpected_output};
use crate::ticket::Ticket;

/// A pending acquire, campaign or adoption. Call `join` to wait for it, then `ticket` to get the result.
///
/// Dropping the last reference leaves the queue and releases any late grant. Abandoning a `join` does
/// not: the acquire keeps its queue position until it is cancelled, is dropped or completes.
#[derive(Debug, uniffi::Object)]
pub struct Acquire(pub(crate) Pending);

/// The position of an acquire in its key's queue.
#[derive(Clone, Copy, Debug, uniffi::Record)]
pub struct Place {
    /// The queue position; 1 is the head. 0 means not queued: the acquire has not been sent yet or has
    /// completed.
    pub place: u32,
    /// The number of waiters for the key.
    pub waiters: u32,
}

#[uniffi::export]
impl Acquire {
    /// Waits for the acquire to complete, successfully or not. Abandoning the wait does not cancel it.
    pub async fn join(&self) -> Result<(), TicketError> {
        Ok(self.0.join().await?)
    }

    /// Takes the ticket from a completed acquire. The ticket can be taken only once.
    ///
    /// Fails with `Timeout`, `Busy`, `NotConnected`, `InsufficientLease`, `Auth`, `Tls`, `WrongDomain`,
    /// `InvalidInput`, `ClientCapacity` or `Closed` if the lock was definitely not acquired, and with
    /// `Cancelled` if the acquire was cancelled. Also fails with `InvalidInput` if the acquire is still
    /// pending or the ticket was already taken.
    ///
    /// Fails with `Indeterminate` if the request was sent but no response arrived. The request is never
    /// retried automatically. Do not enter the critical section; call `verify` to resolve the outcome.
    ///
    /// If the lease has expired or has less than `min_remaining` left by the time of this call, the lock
    /// is released and the call fails with `InsufficientLease`.
    pub fn ticket(&self) -> Result<Ticket, TicketError> {
        Ok(Ticket(self.0.take_handle()?))
    }

    /// Leaves the queue. The acquire completes as `Cancelled`, and an untaken ticket or a late grant is
    /// released. Has no effect once `ticket` has returned the result.
    pub fn cancel(&self) -> Result<(), TicketError> {
        self.0.cancel()
    }

    /// Queries the server for the current queue position.
    ///
    /// Fails with `Unsupported` without protocol extension 1, with `NotConnected` if no response arrives
    /// within 5 s, or with `ClientCapacity`, `Closed` or a configuration error.
    pub async fn place(&self) -> Result<Place, TicketError> {
        place(self.0.call.position()).await
    }

    /// Changes the limit (2 to 65535) of a waiting shared acquire, which keeps its queue position. Returns
    /// that position; if it is 0, nothing changed.
    ///
    /// Fails like `place`, or with `InvalidInput` for an invalid limit or an exclusive acquire.
    pub async fn set_limit(&self, limit: i32) -> Result<Place, TicketError> {
        place(self.0.call.set_limit(limit.into())).await
    }

    /// Resolves an `Indeterminate` acquire, waiting up to `timeout` seconds.
    ///
    /// Requires protocol extension 1. Returns true if the lock is held: call `ticket` to take it, with
    /// the lease of the original acquire. Returns false if the lock was not acquired and never will be.
    ///
    /// Fails with `Indeterminate` if the outcome is still unknown; retry in that case. Can also fail with
    /// `InsufficientLease`, `Unsupported`, `ClientCapacity` or `Closed`, or with `InvalidInput` if there
    /// is nothing to resolve.
    #[uniffi::method(default(timeout = 10.0))]
    pub async fn verify(&self, timeout: f64) -> Result<bool, TicketError> {
        Ok(self.0.verify(timeout).await?)
    }
}

async fn place(request: Request) -> Result<Place, TicketError> {
    let Output::Position(place) = run(request).await? else { return Err(unexpected_output().into()) };
    Ok(place.into())
}

impl From<ticketing::Place> for Place {
    fn from(ticketing::Place { place, waiters }: ticketing::Place) -> Self {
        Self { place, waiters }
    }
}
