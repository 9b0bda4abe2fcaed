//! A held lock.

use std::sync::Arc;

use crate::error::TicketError;
use crate::held::Held;
use crate::kept::Kept;

/// A held lock.
///
/// Call `release`, which reports whether the lock was still held. A ticket dropped without it is released
/// in the background, but the timing depends on the garbage collector.
///
/// Holding a ticket does not by itself protect a database, because a process can be paused past its lease
/// expiry. Store the fencing token with the protected data and, in the same transaction, reject writes
/// with a smaller token.
#[derive(Debug, uniffi::Object)]
pub struct Ticket(pub(crate) Arc<Held>);

/// A held lock as plain data. It is not released on drop; release it by key and token.
#[derive(uniffi::Record)]
pub struct Grant {
    /// The lock's key.
    pub key: String,
    /// The fencing token.
    pub token: u64,
    /// The owner ID of the acquire.
    pub owner: u64,
    /// The fencing domain (32 hexadecimal digits), if the server reported one.
    pub domain: Option<String>,
    /// A lower bound on the remaining lease time when the ticket was detached, in seconds.
    pub remaining: f64,
}

#[uniffi::export]
impl Ticket {
    /// The lock's key.
    #[must_use]
    pub fn key(&self) -> String {
        self.0.key.clone()
    }

    /// The fencing token. It is greater than the token of every earlier grant in the domain, for any key.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.0.token
    }

    /// The owner ID of the acquire, as known to the server.
    #[must_use]
    pub fn owner(&self) -> u64 {
        self.0.owner.unwrap_or_default()
    }

    /// The fencing domain (32 hexadecimal digits), if the server reported one. Tokens are comparable only
    /// within a domain.
    #[must_use]
    pub fn domain(&self) -> Option<String> {
        self.0.domain.clone()
    }

    /// A lower bound on the remaining lease time, in seconds. 0 once it has run down, or after `release`,
    /// `detach` or `give_back`.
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
        Ok(self.0.renew(lease).await?)
    }

    /// Auto-renews the lease in the background, for at most `up_to` seconds from now.
    ///
    /// Renews each time a third of the lease has elapsed, until `release`, `detach` or `give_back`. The
    /// returned handle gives advance notice when the lock is about to be lost.
    ///
    /// Fails with `Unsupported` if the server does not support renewal, with `InvalidInput` if the ticket
    /// is already auto-renewed, with `NotHeld` if it was released or detached, or with `Closed`.
    pub fn keep(&self, up_to: f64) -> Result<Arc<Kept>, TicketError> {
        self.0.keep(up_to)
    }

    /// Releases the lock. Retries for up to 5 s, and continues in the background if the caller stops
    /// waiting.
    ///
    /// Fails with `NotHeld` if the lease had expired, so another client may have held the lock since, or
    /// if the ticket was already released or detached. Fails with `ReleaseUnconfirmed` if no response
    /// arrives within 5 s. With `Closed`, `Auth`, `Tls` or `WrongDomain`, nothing was sent and the lock
    /// stays held until its lease expires. With `ClientCapacity`, nothing was sent either.
    pub async fn release(&self) -> Result<(), TicketError> {
        Ok(self.0.release().await?)
    }

    /// Converts the ticket to plain data. The lock is then no longer released automatically, except by
    /// lease expiry.
    pub fn detach(&self) -> Result<Grant, TicketError> {
        // A `Ticket` holds exactly one lock.
        self.0.detach()?.pop().map(Grant::from).ok_or_else(|| self.0.not_held_error())
    }

    /// Releases the lock in the background without waiting, best effort for up to 5 s. If that fails, the
    /// lock expires with its lease. Has no effect after `release`, `detach` or `give_back`.
    pub fn give_back(&self) {
        self.0.give_back();
    }
}

impl From<ticketing::Grant> for Grant {
    fn from(grant: ticketing::Grant) -> Self {
        let ticketing::Grant { key, token, owner, domain, remaining } = grant;
        let domain = domain.map(|domain| domain.to_string());
        Self { key, token, owner, domain, remaining: remaining.as_secs_f64() }
    }
}
