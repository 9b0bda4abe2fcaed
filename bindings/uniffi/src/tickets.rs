//! A set of held locks that were acquired together.

use std::sync::{Mutex, MutexGuard, PoisonError};

use ticketing::bridge::{Ending, Handle, LockInfo, Request};

use crate::error::TicketError;
use crate::grant::Grant;
use crate::kept::Kept;
use crate::pending::run;

/// A set of held locks that were acquired together. Used like a `Ticket`.
///
/// Call `release`, which reports any locks that were no longer held. If the tickets are dropped without it,
/// their leases expire.
///
/// Each lock has its own fencing token. A resource protected by two locks must store both tokens and
/// accept a write only if neither stored token is greater than the writer's.
#[derive(Debug, uniffi::Object)]
pub struct Tickets {
    pub(crate) handle: Handle,
    /// Additional errors from the last failed call, which `TicketError` cannot carry.
    others: Mutex<Vec<TicketError>>,
}

/// The key and fencing token of one lock in a set.
#[derive(uniffi::Record)]
pub struct LockToken {
    /// The lock's key.
    pub key: String,
    /// The lock's fencing token.
    pub token: u64,
}

#[uniffi::export]
impl Tickets {
    /// Returns the key and fencing token of each lock, in acquisition order (bytewise by key).
    #[must_use]
    pub fn tokens(&self) -> Vec<LockToken> {
        let token = |lock: &LockInfo| LockToken { key: lock.key.to_string(), token: lock.token };
        self.handle.locks().iter().map(token).collect()
    }

    /// Returns the fencing token for `key`, or no value if the key is not in this set.
    #[must_use]
    pub fn token(&self, key: String) -> Option<u64> {
        self.handle.locks().iter().find(|lock| *lock.key == key).map(|lock| lock.token)
    }

    /// The fencing domain (32 hexadecimal digits), if the server reported one. Tokens are comparable only
    /// within a domain.
    #[must_use]
    pub fn domain(&self) -> Option<String> {
        self.handle.domain().map(|domain| domain.to_string())
    }

    /// A lower bound on the shortest remaining lease, in seconds. 0 once it has expired, or after
    /// `release`, `detach` or `discard`.
    #[must_use]
    pub fn remaining(&self) -> f64 {
        self.handle.remaining()
    }

    /// Renews all leases concurrently for `lease` seconds from now (1 to 250). The tokens do not change.
    /// Retries for up to 5 s.
    ///
    /// Fails with the same errors as `Ticket.renew`. The error describes one lock; `others` returns the
    /// errors for the rest.
    pub async fn renew(&self, lease: f64) -> Result<(), TicketError> {
        self.run(self.handle.renew(lease)).await
    }

    /// Auto-renews all leases in the background until `release`, `detach` or `discard`, for at most
    /// `up_to` seconds from now. The returned handle gives advance notice when any of the locks is about
    /// to be lost.
    ///
    /// Fails with the same errors as `Ticket.keep`.
    pub fn keep(&self, up_to: f64) -> Result<Kept, TicketError> {
        Ok(Kept(self.handle.keep(up_to)?))
    }

    /// Starts the critical section, like `Ticket.enter`.
    pub fn enter(&self) -> Result<Kept, TicketError> {
        self.handle.enter()?;
        Ok(Kept(self.handle.monitor()?))
    }

    /// Like `Ticket.monitor`. It reports the loss of any one lock.
    pub fn monitor(&self) -> Result<Kept, TicketError> {
        Ok(Kept(self.handle.signal()?.clone()))
    }

    /// Like `Ticket.request_stop`.
    pub fn request_stop(&self) {
        self.handle.request_stop();
    }

    /// Ends the critical section, like `Ticket.exit`. `others` returns any further losses.
    pub async fn exit(&self) -> Result<(), TicketError> {
        self.run(self.handle.end(Ending::Returned)).await
    }

    /// Releases all locks concurrently. Retries for up to 5 s, and continues in the background if the
    /// caller stops waiting.
    ///
    /// Fails with the same errors as `Ticket.release`. The error describes one lock, with `NotHeld`
    /// taking precedence; `others` returns the errors for the rest. Locks reported in neither were
    /// released.
    pub async fn release(&self) -> Result<(), TicketError> {
        self.run(self.handle.release()).await
    }

    /// Returns the errors for the other locks in the last failed `renew`, `release` or `exit`. Each
    /// error includes its key.
    #[must_use]
    pub fn others(&self) -> Vec<TicketError> {
        self.last_others().clone()
    }

    /// Converts the tickets to plain data, in the order of `tokens`. The locks are then no longer
    /// released automatically, except by lease expiry.
    ///
    /// Auto-renewal ends, and a lease is at most 250 s, so a detached lock cannot serve as a reservation.
    pub fn detach(&self) -> Result<Vec<Grant>, TicketError> {
        Ok(self.handle.take_grants()?.into_iter().map(Grant::from).collect())
    }

    /// Releases all locks in the background without waiting, best effort for up to 5 s. A lock whose
    /// release fails expires with its lease. Has no effect after `release`, `detach` or `discard`.
    pub fn discard(&self) {
        self.handle.discard();
    }
}

impl Tickets {
    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle, others: Mutex::default() }
    }

    async fn run(&self, request: Request) -> Result<(), TicketError> {
        let Err(error) = run(request).await else { return Ok(()) };
        *self.last_others() = error.others().iter().cloned().map(TicketError::from).collect();
        Err(error.into())
    }

    /// Ignores poisoning: a panic cannot leave this state inconsistent.
    fn last_others(&self) -> MutexGuard<'_, Vec<TicketError>> {
        self.others.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
