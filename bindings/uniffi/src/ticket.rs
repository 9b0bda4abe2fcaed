//! A held lock.

use ticketing::bridge::{Ending, Handle};

use crate::error::TicketError;
use crate::grant::Grant;
use crate::kept::Kept;
use crate::pending::{run, unexpected_output};

/// A held lock.
///
/// Call `release`, which reports whether the lock was still held. Dropping the ticket never releases the
/// lock, because its work may still be running: auto-renewal ends, and the lease expires.
///
/// Holding a ticket does not by itself protect a database, because a process can be paused past its lease
/// expiry. Store the fencing token with the protected data and, in the same transaction, reject writes
/// with a smaller token.
#[derive(Debug, uniffi::Object)]
pub struct Ticket(pub(crate) Handle);

#[uniffi::export]
impl Ticket {
    /// The lock's key.
    #[must_use]
    pub fn key(&self) -> String {
        self.0.first().key.to_string()
    }

    /// The fencing token. It is greater than the token of every earlier grant in the domain, for any key.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.0.first().token
    }

    /// The value that fences a shared lock against exclusive holders: the token of the grant that started the
    /// current uninterrupted run of shares. For an exclusive lock, it is the token.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.0.first().generation
    }

    /// A number below the limit that no concurrent holder has. 0 for an exclusive lock.
    #[must_use]
    pub fn slot(&self) -> u16 {
        self.0.first().slot
    }

    /// The owner ID of the acquire, as known to the server.
    #[must_use]
    pub fn owner(&self) -> u64 {
        self.0.first().owner
    }

    /// The fencing domain (32 hexadecimal digits), if the server reported one. Tokens are comparable only
    /// within a domain.
    #[must_use]
    pub fn domain(&self) -> Option<String> {
        self.0.domain().map(|domain| domain.to_string())
    }

    /// A lower bound on the remaining lease time, in seconds. 0 once it has expired, or after `release`,
    /// `detach` or `discard`.
    #[must_use]
    pub fn remaining(&self) -> f64 {
        self.0.remaining()
    }

    /// Renews the lease for `lease` seconds from now (1 to 250). The token does not change. Retries for
    /// up to 5 s. `remaining` reflects the result; a renewal never reduces it.
    ///
    /// On failure the previous expiry still applies. `NotHeld`: the lease has already ended and another
    /// client may hold the lock. `NotConnected`: no response within 5 s. `Busy`: the server will not
    /// extend the lease further, or not yet. `Unsupported`: the server is too old. Can also fail with
    /// `InvalidInput`, `ClientCapacity`, `Closed`, `Auth`, `Tls` or `WrongDomain`.
    pub async fn renew(&self, lease: f64) -> Result<(), TicketError> {
        Ok(run(self.0.renew(lease)).await.map(drop)?)
    }

    /// Auto-renews the lease in the background, for at most `up_to` seconds from now.
    ///
    /// Renews each time a third of the lease has elapsed, until `release`, `detach` or `discard`. The
    /// returned handle gives advance notice when the lock is about to be lost.
    ///
    /// Fails with `Unsupported` if the server does not support renewal, with `InvalidInput` if the ticket
    /// is already auto-renewed, with `NotHeld` if it was released or detached, or with `Closed`.
    pub fn keep(&self, up_to: f64) -> Result<Kept, TicketError> {
        Ok(Kept(self.0.keep(up_to)?))
    }

    /// Starts the critical section, which lasts until `exit` or until the ticket is released, detached or
    /// dropped. `shutdown` never releases the lock of a running section. The returned handle reports when
    /// the work must stop, with or without `keep`.
    ///
    /// Fails with `InsufficientLease`, `NotHeld` or `Closed`; do not start the work then.
    pub fn enter(&self) -> Result<Kept, TicketError> {
        self.0.enter()?;
        Ok(Kept(self.0.monitor()?))
    }

    /// Returns the handle that reports a stop request or a loss. Its checks read the clock, so they are correct
    /// even before a task has been cancelled. Fails with `NotHeld` if it is first called after the release.
    pub fn monitor(&self) -> Result<Kept, TicketError> {
        Ok(Kept(self.0.signal()?.clone()))
    }

    /// Signals the threads that watch this ticket, as when the section is cancelled. The lock stays held and
    /// renewed until `exit`.
    pub fn request_stop(&self) {
        self.0.request_stop();
    }

    /// Ends the critical section and releases the lock. After a loss, this returns immediately and lets the
    /// lease expire.
    ///
    /// Fails with `NotHeld` if the lock was lost, in which case the work may have committed. Any other failed
    /// release is only a warning.
    pub async fn exit(&self) -> Result<(), TicketError> {
        Ok(run(self.0.end(Ending::Returned)).await.map(drop)?)
    }

    /// Releases the lock. Retries for up to 5 s, and continues in the background if the caller stops
    /// waiting.
    ///
    /// Fails with `NotHeld` if the lease had expired, so another client may have held the lock since, or
    /// if the ticket was already released or detached. Fails with `ReleaseUnconfirmed` if no response
    /// arrives within 5 s. With `Closed`, `Auth`, `Tls` or `WrongDomain`, nothing was sent and the lock
    /// stays held until its lease expires. With `ClientCapacity`, nothing was sent either.
    pub async fn release(&self) -> Result<(), TicketError> {
        Ok(run(self.0.release()).await.map(drop)?)
    }

    /// Converts the ticket to plain data. The lock is then no longer released automatically, except by
    /// lease expiry. Any client can `adopt` the grant.
    ///
    /// Auto-renewal ends, and a lease is at most 250 s, so a detached lock cannot serve as a reservation.
    pub fn detach(&self) -> Result<Grant, TicketError> {
        Ok(self.0.take_grants()?.pop().ok_or_else(unexpected_output)?.into())
    }

    /// Releases the lock in the background without waiting, best effort for up to 5 s. If that fails, the
    /// lock expires with its lease. Has no effect after `release`, `detach` or `discard`.
    pub fn discard(&self) {
        self.0.discard();
    }
}
