//! A handle to a held lock.

mod hold;

use std::fmt;
use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ticketing_protocol::handshake::Domain;
use tracing::Instrument as _;

use crate::broker::BrokerRef;
use crate::connection::GrantGuard;
use crate::lease::monitor::Kept;
use crate::lease::renewal::{Monitors, RenewalPlan};
use crate::lease::timing::{Lease, loss_notice};
use crate::lock::claimed_shares::ClaimedShare;
use crate::lock::grant::PortableGrant;
use crate::lock::release::{ExplicitRelease, release_at};
use crate::operation::error::{Cause, TicketError};
use crate::operation::input::{AcquireParams, check_lease, check_min_hold};
use crate::state::held_locks::{Entry, Hold, Lock};
use crate::state::lease_state::LeaseState;
use crate::state::quota::QuotaClass;
use crate::system::clock::{SECOND, nanos};
use crate::types::loss_reason::LossReason;
use crate::types::share::Share;

/// A handle to a held lock.
///
/// [`release`](Ticket::release) releases the lock and reports whether it was still held. Dropping the ticket
/// starts a best-effort background release with a 5 s timeout; if that fails, the lease expires. Up to 16,384
/// dropped tickets can await release. Beyond that, the client logs a warning and lets the lease expire.
///
/// [`close`](crate::TicketBroker::close) releases every ticket that was not [detached](Ticket::into_grant).
/// If another task may close the client, mark the critical section with [`enter`](Ticket::enter).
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
    /// Boxed, so that an exclusive ticket stays small.
    share: Option<Box<HeldShare>>,
    /// The lock's entry in the client's registry. `None` once the ticket no longer owns the lock.
    entry: Option<Entry>,
    /// Keeps the client's tasks alive until `drop` has queued the release.
    broker_ref: Arc<BrokerRef>,
    owner: u64,
    domain: Option<Domain>,
    lease: Arc<LeaseState>,
    /// The start of a minimum hold.
    pub(crate) granted_at: u64,
    /// The parameters of the acquire.
    pub(crate) params: AcquireParams,
    pub(crate) monitors: Monitors,
}

struct HeldShare {
    share: Share,
    claimed: OnceLock<ClaimedShare>,
}

impl Ticket {
    /// Accepts a grant. Releases it instead if too little of the lease remains, it is already revoked, or the
    /// client is closed.
    pub(crate) fn accept(
        hold: GrantGuard,
        broker_ref: Arc<BrokerRef>,
        owner: u64,
        domain: Option<Domain>,
        ends_at: u64,
        params: AcquireParams,
    ) -> Result<Self, Cause> {
        let now = broker_ref.0.now();
        check_remaining(Duration::from_nanos(ends_at.saturating_sub(now)), params.min_remaining)?;
        let lease = (hold.lock(), hold.share, LeaseState::new(ends_at), now);
        let ticket = Self::register(lease, broker_ref, owner, domain, params).ok_or(Cause::Closed)?;
        hold.take();
        if ticket.lease.expiry() == 0 { Err(Cause::RevokedOnArrival) } else { Ok(ticket) }
    }

    /// Takes ownership of a lock, given its share, its lease and the time of its grant. `None` if the client is
    /// closed.
    pub(crate) fn register(
        (Lock { key, token }, share, lease, granted_at): (Lock, Option<Share>, Arc<LeaseState>, u64),
        broker_ref: Arc<BrokerRef>,
        owner: u64,
        domain: Option<Domain>,
        params: AcquireParams,
    ) -> Option<Self> {
        let entry = Some(broker_ref.0.held.register(Lock { key: Arc::clone(&key), token }, &lease)?);
        Some(Self {
            key,
            token,
            share: share.map(|share| Box::new(HeldShare { share, claimed: OnceLock::new() })),
            entry,
            broker_ref,
            owner,
            domain,
            lease,
            granted_at,
            params,
            monitors: Monitors::default(),
        })
    }

    /// Takes ownership of the lock, to release or detach it. `None` if shutdown already took it.
    fn take(&mut self) -> Option<Hold> {
        self.monitors.end(None);
        self.entry.take().and_then(|entry| self.broker_ref.0.held.take(&entry))
    }

    /// Returns the lock if it can be released now, and otherwise schedules its release.
    fn unless_deferred(&self, Hold { lock, not_before, .. }: Hold) -> Option<Lock> {
        if not_before == 0 || not_before <= self.broker_ref.0.now() || self.lease.expiry() == 0 {
            return Some(lock);
        }
        let delays_close = self.is_hold() && self.lease.expiry() > not_before.saturating_add(SECOND);
        // A `hold` has already reported its end.
        let unreported = (!self.is_hold()).then(|| self.lease());
        release_at(&self.broker_ref.0, lock, not_before, delays_close, unreported);
        None
    }

    /// The loss that forbids a release at the end of the critical section: work that the section started may
    /// still be using the time that the notification promised.
    fn pending_loss(&self) -> Option<LossReason> {
        if !self.is_entered() {
            return None;
        }
        self.monitors.end(None);
        // After a manual renewal, the lock would stay held for much longer than that.
        let is_renewed = || self.remaining() > loss_notice(self.params.lease_secs);
        self.lease.declared_loss().filter(|&reason| reason != LossReason::LeaseExpiring || !is_renewed())
    }

    fn update(&self, change: impl FnOnce(&mut Hold)) -> Result<(), TicketError> {
        let updated = self.entry.as_ref().and_then(|entry| self.broker_ref.0.held.update(entry, change));
        updated.ok_or_else(|| self.error(Cause::Closed))
    }

    fn error(&self, cause: Cause) -> TicketError {
        cause.for_token(&self.key, self.token)
    }

    /// Whether shutdown has released the lock.
    fn is_closed(&self) -> bool {
        self.broker_ref.0.held.is_closed() && !self.is_entered()
    }

    pub(crate) fn is_entered(&self) -> bool {
        self.lease.is_entered()
    }

    /// See [`embed::check_lease`](crate::embed::check_lease).
    pub(crate) fn check_lease(&self) -> Result<(), TicketError> {
        self.check_remaining(self.params.min_remaining)
    }

    fn check_remaining(&self, min_remaining: u64) -> Result<(), TicketError> {
        // Read first, because a concurrent close makes it zero.
        let left = self.remaining();
        let checked = if self.broker_ref.0.is_closing() {
            Err(Cause::Closed)
        } else {
            check_remaining(left, min_remaining)
        };
        checked.map_err(|cause| cause.for_acquire(&self.key, self.owner))
    }

    /// [`enter`](Self::enter) without the monitor, which most sections never need.
    pub(crate) fn start_section(&self) -> Result<(), TicketError> {
        self.check_remaining(0)?;
        self.update(|hold| hold.is_running = true)?;
        self.lease.enter();
        Ok(())
    }

    pub(crate) fn monitor(&self) -> Kept {
        self.monitors.section(&self.broker_ref.0, &[self.lease()], self.params.lease_secs)
    }

    /// Sets a minimum hold, counted from the grant, that the lease is known to cover.
    pub(crate) fn set_min_hold(&self, duration: Duration) -> Result<(), TicketError> {
        self.update(|hold| hold.not_before = self.granted_at.saturating_add(nanos(duration)))
    }

    /// Auto-renews the lease of an elected leader, to which the server's maximum hold time does not apply. Call
    /// this when the user's code receives the grant, so that the lease of a hung candidate expires.
    pub(crate) fn start_leading(&self) -> Result<Kept, TicketError> {
        if self.lease.is_stop_requested() {
            return Err(self.error(Cause::Closed));
        }
        let (shared, lease_secs) = (&self.broker_ref.0, self.params.lease_secs);
        let kept =
            self.monitors.start_renewal(shared, vec![self.lease()], lease_secs, Duration::MAX.into(), None);
        kept.map_err(|cause| self.error(cause))
    }

    pub(crate) fn broker_ref(&self) -> Arc<BrokerRef> {
        Arc::clone(&self.broker_ref)
    }

    pub(crate) fn expiry(&self) -> u64 {
        self.lease.expiry()
    }

    pub(crate) fn shared_key(&self) -> Arc<str> {
        Arc::clone(&self.key)
    }

    /// Lets a guard find the share from this ticket's fencing claim.
    pub(crate) fn register_share(&self) {
        if let Some(held) = &self.share {
            held.claimed
                .get_or_init(|| ClaimedShare::register(&self.key, self.token, self.domain, held.share));
        }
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

    /// The number to fence with: the [generation](Share::generation) of a share, and otherwise the token.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.share().map_or(self.token, |share| share.generation)
    }

    /// The [slot](Share::slot) of a share, and otherwise 0.
    #[must_use]
    pub fn slot(&self) -> u16 {
        self.share().map_or(0, |share| share.slot)
    }

    /// The share, or `None` for an exclusive lock.
    #[must_use]
    pub fn share(&self) -> Option<Share> {
        self.share.as_ref().map(|held| held.share)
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

    /// A lower bound on the remaining lease time. Zero after expiry, or once closing the client has
    /// released the lock.
    ///
    /// Measured from before the request was sent, minus 0.5% for clock drift, on a clock that advances during
    /// suspend (Linux).
    #[must_use]
    pub fn remaining(&self) -> Duration {
        if self.is_closed() { Duration::ZERO } else { self.broker_ref.0.left(self.lease.expiry()) }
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

    /// Auto-renews the lease until the ticket is released, detached or dropped, or `up_to` has elapsed.
    ///
    /// The lease is renewed whenever a third of it has elapsed. Renewal runs on a background thread.
    ///
    /// If the lock is about to be lost anyway, the returned handle reports it
    /// in advance. The time limit is reported no earlier than `up_to`, and the lease expires a few seconds
    /// after that.
    ///
    /// # Errors
    /// - `Unsupported`: the server does not support renewal, so the lock cannot last for `up_to`. This is
    ///   returned immediately, and the lock stays held.
    /// - `InvalidInput`: `keep` was already called on this ticket.
    /// - `Closed`: the client is closed.
    pub fn keep(&self, up_to: Duration) -> Result<Kept, TicketError> {
        self.keep_with(up_to.into())
    }

    /// Like [`keep`](Self::keep). Not part of the stable API.
    #[doc(hidden)]
    pub fn keep_with(&self, plan: RenewalPlan) -> Result<Kept, TicketError> {
        let kept = self.monitors.keep(
            &self.broker_ref.0,
            vec![self.lease()],
            self.params.renewed_lease_secs(),
            plan,
        );
        kept.map_err(|cause| self.error(cause))
    }

    /// Marks the start of the critical section, which lasts until [`exit`](Ticket::exit) or until the ticket
    /// is released, detached or dropped. The returned handle reports when the work must stop: the lease is
    /// about to expire, or the client is closing.
    ///
    /// [`close`](crate::TicketBroker::close) never releases the lock of a running section. It waits up to the
    /// [drain timeout](crate::Builder::drain_timeout) for the section, while auto-renewal continues, and then lets the lease expire.
    ///
    /// Dropping the ticket, as a cancelled task does, releases the lock and signals the handle. Work on another
    /// thread should therefore own the ticket.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # async fn sell(_token: u64) {}
    /// # use std::time::Duration;
    /// # let broker = ticketing::TicketBroker::connect([address])?;
    /// let ticket = broker.acquire("seat:12", Duration::ZERO, Duration::from_secs(30)).await?;
    /// let section = ticket.enter()?;
    /// tokio::select! {
    ///     () = sell(ticket.token()) => {}
    ///     _ = section.lost() => println!("stopped: {:?}", section.loss_reason()),
    /// }
    /// ticket.exit().await?;
    /// # Ok::<(), ticketing::TicketError>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// `InsufficientLease` if the lease has expired, or `Closed`. Do not start the work.
    pub fn enter(&self) -> Result<Kept, TicketError> {
        self.start_section().map(|()| self.monitor())
    }

    /// Ends the critical section and [releases](Ticket::release) the lock.
    ///
    /// If the lock was reported as lost, for any reason other than a close, this returns immediately and lets
    /// the lease expire: work that the section started may still be stopping. Dropping the ticket follows the
    /// same rule.
    ///
    /// # Errors
    /// `NotHeld`, with the [reason](TicketError::loss_reason), if the lost lease expired before the section
    /// ended. Otherwise the errors of [`release`](Ticket::release).
    pub async fn exit(mut self) -> Result<(), TicketError> {
        if self.is_hold() {
            return self.exit_hold().await;
        }
        let Some(reason) = self.pending_loss() else { return self.release().await };
        drop(self.take());
        if self.remaining().is_zero() {
            return Err(self.error(Cause::Lost(reason)));
        }
        let (key, token, reason) = (&*self.key, self.token, reason.as_str());
        tracing::warn!(
            key,
            token,
            reason,
            "lock was lost; the critical section ended before its lease expired"
        );
        Ok(())
    }

    /// Keeps the lock held until `duration` (at most 250 s) after its grant, even if it is released earlier.
    /// This stops a host with a late clock from repeating a short scheduled job.
    ///
    /// An earlier release returns immediately and takes effect at the end of the minimum hold. If the client
    /// is closed before that, the lock stays held until its lease expires, so a process that exits should use
    /// a lease close to `duration`. A shorter lease is renewed here.
    ///
    /// # Errors
    /// `InvalidInput`, `Closed`, or the errors of [`renew`](Ticket::renew).
    pub async fn hold_at_least(&self, duration: Duration) -> Result<(), TicketError> {
        let needs_renewal = check_min_hold(duration)? > self.params.lease_secs;
        let left = self.broker_ref.0.left(self.granted_at.saturating_add(nanos(duration)));
        if needs_renewal && left > self.remaining() {
            self.renew(left).await?;
        }
        self.set_min_hold(duration)
    }

    /// Returns a handle for renewing the lease.
    pub(crate) fn lease(&self) -> Lease {
        let (shared, key) = (Arc::clone(&self.broker_ref.0), Arc::clone(&self.key));
        Lease { shared, key, token: self.token, state: Arc::clone(&self.lease) }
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
            return Err(self.error(Cause::ClientCapacity(shared.quotas.max_pending())));
        };
        let hold = self.take().ok_or_else(|| self.error(Cause::Closed))?;
        let Some(lock) = self.unless_deferred(hold) else { return Ok(()) };
        let span = tracing::debug_span!("release", key = &*self.key, token = self.token);
        let result = ExplicitRelease::new(&self.broker_ref.0, permit, lock).instrument(span).await;
        if result.as_ref().is_err_and(TicketError::is_not_held) {
            self.lease.record(|hold| hold.was_lost(LossReason::NotHeld));
        }
        result
    }

    /// Detaches the lock as plain data. The lock stays held, even after the client is closed, until it is
    /// released explicitly or its lease expires. Any client can [adopt](crate::TicketBroker::adopt) it.
    #[must_use]
    pub fn into_grant(mut self) -> PortableGrant {
        let remaining = self.take().map_or(Duration::ZERO, |_| self.broker_ref.0.left(self.lease.expiry()));
        self.grant_with(remaining)
    }

    /// Returns the lock as plain data, without detaching it.
    #[must_use]
    pub fn grant(&self) -> PortableGrant {
        self.grant_with(self.remaining())
    }

    fn grant_with(&self, remaining: Duration) -> PortableGrant {
        let (&Self { token, owner, domain, .. }, share) = (self, self.share());
        PortableGrant { key: self.key().to_owned(), token, owner, domain, remaining, share }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if self.entry.is_none() {
            return;
        }
        self.monitors = Monitors::default();
        let is_lost = self.pending_loss().is_some();
        // A shutdown that is waiting for this section must not finish before the release is queued.
        let _permit = self.is_entered().then(|| self.broker_ref.0.quotas.admit_unbounded(QuotaClass::Late));
        if let Some(lock) = self.take().filter(|_| !is_lost).and_then(|hold| self.unless_deferred(hold)) {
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
            .field("share", &self.share())
            .field("owner", &self.owner)
            .field("domain", &self.domain)
            .field("remaining", &self.remaining())
            .finish()
    }
}
