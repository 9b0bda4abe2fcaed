//! A handle to a held lock.

use std::fmt;
use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ticketing_protocol::handshake::Domain;
use tracing::Instrument as _;

use crate::broker::BrokerRef;
use crate::connection::GrantGuard;
use crate::error::{Cause, TicketError};
use crate::held_locks::{Entry, Lock};
use crate::input::{AcquireParams, Invalid, check_lease};
use crate::quota::QuotaClass;
use crate::release::ExplicitRelease;
use crate::renewal::{self, AutoRenewal, Kept, Lease, LeaseExpiry};

/// A handle to a held lock.
///
/// [`release`](Ticket::release) releases the lock and reports whether it was still held. Dropping the ticket
/// starts a best-effort background release with a 5 s timeout; if that fails, the lease expires. Up to 16,384
/// dropped tickets can await release. Beyond that, the client logs a warning and lets the lease expire.
///
/// [`close`](crate::TicketBroker::close) releases every ticket that was not [detached](Ticket::detach).
///
/// A ticket alone does not protect a database, because a process can be paused past its lease expiry. Store
/// the [`token`](Ticket::token) with the protected data, and reject writes with a smaller token in the same
/// transaction.
///
/// ```
/// # let server = ticketing_test_support::Server::start(&[]);
/// # let address = server.addr().to_string();
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// use std::time::Duration;
/// use ticketing::TicketBroker;
///
/// let broker = TicketBroker::connect([address])?;
/// let wait = Duration::from_secs(30);
/// let ticket = broker.acquire("seat:12", wait, Duration::from_secs(10)).await?;
/// assert!(ticket.remaining() > Duration::from_secs(5));
/// let token = ticket.token();
/// drop(ticket);
///
/// let next = broker.acquire("seat:12", wait, Duration::from_secs(10)).await?;
/// assert!(next.token() > token);
/// next.release().await?;
/// # Ok::<(), ticketing::TicketError>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use = "dropping a ticket releases the lock immediately"]
pub struct Ticket {
    key: Arc<str>,
    token: u64,
    /// The lock's entry in the client's registry. `None` once the ticket no longer owns the lock.
    entry: Option<Entry>,
    /// Keeps the client's tasks alive until `drop` has queued the release.
    broker_ref: Arc<BrokerRef>,
    owner: u64,
    domain: Option<Domain>,
    end: LeaseExpiry,
    /// The parameters of the acquire.
    params: AcquireParams,
    /// The renewal task, if any.
    auto_renewal: OnceLock<AutoRenewal>,
}

/// A held lock as plain data. Dropping it does not release the lock.
///
/// Use it to hand a lock to another process, which releases it by key and token with
/// [`TicketBroker::release`](crate::TicketBroker::release).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The lock key.
    pub key: String,
    /// The fencing token.
    pub token: u64,
    /// The owner ID of the acquire.
    pub owner: u64,
    /// The fencing domain, if the server reported one.
    pub domain: Option<Domain>,
    /// A lower bound on the remaining lease time when the ticket was detached.
    pub remaining: Duration,
}

impl Ticket {
    /// Accepts a grant. Releases it instead if too little of the lease remains or the client is closed.
    pub(crate) fn accept(
        hold: GrantGuard,
        broker_ref: Arc<BrokerRef>,
        owner: u64,
        domain: Option<Domain>,
        ends_at: u64,
        params: AcquireParams,
    ) -> Result<Self, Cause> {
        check_remaining(broker_ref.0.left(ends_at), params.min_remaining)?;
        let Lock { key, token } = hold.lock();
        let entry = broker_ref.0.held.register(hold.lock()).ok_or(Cause::Closed)?;
        hold.take();
        Ok(Self {
            key,
            token,
            entry: Some(entry),
            broker_ref,
            owner,
            domain,
            end: LeaseExpiry::new(ends_at),
            params,
            auto_renewal: OnceLock::new(),
        })
    }

    /// Takes ownership of the lock, to release or detach it. `None` if shutdown already released it.
    fn take(&mut self) -> Option<Lock> {
        drop(self.auto_renewal.take());
        self.entry.take().and_then(|entry| self.broker_ref.0.held.take(&entry))
    }

    /// See [`embed::check_lease`](crate::embed::check_lease).
    pub(crate) fn check_lease(&self) -> Result<(), TicketError> {
        let checked = if self.broker_ref.0.held.is_closed() {
            Err(Cause::Closed)
        } else {
            check_remaining(self.broker_ref.0.left(self.end.at()), self.params.min_remaining)
        };
        checked.map_err(|cause| cause.for_acquire(&self.key, self.owner))
    }

    /// The lock key.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The fencing token. It is greater than that of every earlier grant in the [domain](Ticket::domain), for
    /// any key.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.token
    }

    /// The owner ID of the acquire, as sent to the server.
    #[must_use]
    pub fn owner(&self) -> u64 {
        self.owner
    }

    /// The fencing domain in which tokens are comparable, if the server reported one.
    #[must_use]
    pub fn domain(&self) -> Option<Domain> {
        self.domain
    }

    /// A lower bound on the remaining lease time. Zero after expiry or once the client is closed.
    ///
    /// Measured from before the request was sent, minus 0.5% for clock drift, on a clock that advances during
    /// suspend (Linux).
    #[must_use]
    pub fn remaining(&self) -> Duration {
        if self.broker_ref.0.held.is_closed() {
            Duration::ZERO
        } else {
            self.broker_ref.0.left(self.end.at())
        }
    }

    /// Renews the lease for `lease` from now (1 s to 250 s). The token does not change.
    ///
    /// [`remaining`](Ticket::remaining) reports the result. A renewal never shortens the lease, but extends
    /// it by less than requested when the lock reaches the server's maximum hold time (`--max-hold`, one day
    /// by default). The client retries for up to 5 s on any usable connection. Requires protocol extension 3.
    /// For work of unknown duration, use [`keep`](Ticket::keep).
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # use std::time::Duration;
    /// # let broker = ticketing::TicketBroker::connect([address])?;
    /// let ticket = broker.acquire("seat:12", Duration::ZERO, Duration::from_secs(10)).await?;
    /// ticket.renew(Duration::from_secs(60)).await?;
    /// assert!(ticket.remaining() > Duration::from_secs(50));
    /// # Ok::<(), ticketing::TicketError>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// After an error, the previous expiry stands.
    ///
    /// - `NotHeld`: the lease has already expired, and another client may hold the lock.
    /// - `NotConnected`: no response within 5 s.
    /// - `Busy`: the maximum hold time is reached, or the cluster cannot renew leases yet.
    /// - `Unsupported`: the server does not support renewal.
    /// - `InvalidInput`, `ClientCapacity`, `Closed`, `Auth`, `Tls`, `WrongDomain`.
    pub fn renew(&self, lease: Duration) -> impl Future<Output = Result<(), TicketError>> + Send + use<> {
        let checked = check_lease(lease).map_err(TicketError::from);
        let held = self.lease();
        let span = tracing::debug_span!("renew", key = &*self.key, token = self.token);
        async move { held.renew(checked?).await }.instrument(span)
    }

    /// Auto-renews the lease for at most `up_to` from now, until the ticket is released, detached or dropped.
    ///
    /// The lease is renewed whenever a third of it has elapsed. Renewal runs on the client's tasks, so a busy
    /// caller does not lose the lock. If the lock is about to be lost anyway, the returned handle reports it
    /// in advance.
    ///
    /// # Errors
    /// - `Unsupported`: the server does not support renewal, so the lock cannot last for `up_to`. This is
    ///   returned immediately, and the lock stays held.
    /// - `InvalidInput`: `keep` was already called on this ticket.
    /// - `Closed`: the client is closed.
    pub fn keep(&self, up_to: Duration) -> Result<Kept, TicketError> {
        if self.broker_ref.0.held.is_closed() {
            return Err(Cause::Closed.for_token(&self.key, self.token));
        }
        let lease_secs = self.params.lease_secs;
        renewal::check_renewal_support(&self.broker_ref.0, lease_secs, up_to)
            .map_err(|cause| cause.for_token(&self.key, self.token))?;
        let mut is_new = false;
        let auto_renewal = self.auto_renewal.get_or_init(|| {
            is_new = true;
            renewal::keep(&self.broker_ref.0, vec![self.lease()], lease_secs, up_to)
        });
        if is_new { Ok(auto_renewal.kept.clone()) } else { Err(Invalid::AlreadyKept.into()) }
    }

    /// Returns a handle for renewing the lease.
    pub(crate) fn lease(&self) -> Lease {
        let (shared, key) = (Arc::clone(&self.broker_ref.0), Arc::clone(&self.key));
        Lease { shared, key, token: self.token, end: self.end.clone() }
    }

    /// Releases the lock, and reports whether it was still held.
    ///
    /// The client retries for up to 5 s on any usable connection. If the future is dropped before it
    /// completes, the release continues in the background.
    ///
    /// # Errors
    /// - `NotHeld`: the lease had expired, and another client may have held the lock since.
    /// - `ReleaseUnconfirmed`: no response within 5 s, or a response was lost and the retry found the lock
    ///   not held.
    /// - `Closed`: nothing was sent, because [`close`](crate::TicketBroker::close) releases the lock itself.
    /// - `Auth`, `Tls`, `WrongDomain`: nothing was sent. The lock stays held until its lease expires.
    /// - `ClientCapacity`: nothing was sent. The lock is released in the background.
    pub async fn release(mut self) -> Result<(), TicketError> {
        let shared = &self.broker_ref.0;
        let Some(permit) = shared.quotas.admit(QuotaClass::Release) else {
            let full = Cause::ClientCapacity(shared.quotas.max_pending());
            return Err(full.for_token(&self.key, self.token));
        };
        let Some(lock) = self.take() else {
            return Err(Cause::Closed.for_token(&self.key, self.token));
        };
        let span = tracing::debug_span!("release", key = &*self.key, token = self.token);
        ExplicitRelease::new(&self.broker_ref.0, permit, lock).instrument(span).await
    }

    /// Converts the ticket into plain data. The lock stays held, even after the client is closed, until it is
    /// released explicitly or its lease expires.
    #[must_use]
    pub fn detach(mut self) -> Grant {
        let remaining = self.take().map_or(Duration::ZERO, |_lock| self.broker_ref.0.left(self.end.at()));
        Grant {
            key: self.key().to_owned(),
            token: self.token,
            owner: self.owner,
            domain: self.domain,
            remaining,
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some(lock) = self.take() {
            self.broker_ref.0.quotas.release_in_background(lock);
        }
    }
}

/// Checks that `left` is nonzero and at least `min_remaining` nanoseconds.
fn check_remaining(left: Duration, min_remaining: u64) -> Result<(), Cause> {
    let wanted = Duration::from_nanos(min_remaining);
    if left.is_zero() || left < wanted {
        return Err(Cause::InsufficientLease { left, wanted });
    }
    Ok(())
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket")
            .field("key", &self.key())
            .field("token", &self.token())
            .field("owner", &self.owner)
            .field("domain", &self.domain)
            .field("remaining", &self.remaining())
            .finish()
    }
}
