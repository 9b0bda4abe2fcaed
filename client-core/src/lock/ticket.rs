//! A handle to a held lock.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::Extensions;
use ticketing_protocol::handshake::Domain;
use tracing::Instrument as _;

use crate::broker::BrokerRef;
use crate::config::options::RenewalPlan;
use crate::connection::{GrantGuard, ServerInfo};
use crate::lease::holder::{Holder, Lease};
use crate::lease::monitor::Kept;
use crate::lease::renewal::IfKept;
use crate::lock::grant::PortableGrant;
use crate::operation::error::{Cause, TicketError};
use crate::operation::input::{AcquireParams, MAX_LEASE, check_lease, check_min_hold};
use crate::state::lifecycle::{EndKind, Lifecycle, Nesting, Rules, StartError};
use crate::system::clock::nanos;
use crate::types::share::Share;

/// A handle to a held lock with a fixed lease, which [`keep`](Ticket::keep) can auto-renew.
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
    /// The tickets of a multi-lock acquire share one holder.
    pub(crate) lease: Lease,
    /// Boxed, so that an exclusive ticket stays small.
    share: Option<Box<Share>>,
    /// Keeps the client's tasks alive until `drop` has queued the release.
    pub(crate) broker_ref: Arc<BrokerRef>,
    owner: u64,
    domain: Option<Domain>,
    /// The extensions of the session that confirmed the grant.
    pub(crate) extensions: Extensions,
    /// The parameters of the acquire.
    pub(crate) params: AcquireParams,
}

impl Ticket {
    /// Accepts a grant. Releases it instead if too little of the lease remains, it is already revoked, or the
    /// client is closed.
    pub(crate) fn accept(
        grant: GrantGuard,
        broker_ref: Arc<BrokerRef>,
        owner: u64,
        server: &ServerInfo,
        ends_at: u64,
        params: AcquireParams,
    ) -> Result<Self, Cause> {
        let now = broker_ref.0.now();
        let left = ends_at.saturating_sub(now);
        if left == 0 || left < params.min_remaining {
            return Err(insufficient_lease(left, params.min_remaining));
        }
        let rules = Rules { lacks_renewal: !server.extensions.has(Extensions::RENEWALS), ..params.rules() };
        let lease = Lease::new(&broker_ref.0, grant.lock.clone(), rules, now, ends_at);
        let ticket =
            Self::register(lease, grant.share, broker_ref, owner, server, params).ok_or(Cause::Closed)?;
        grant.take();
        if ticket.broker_ref.0.held.is_revoked(ticket.token()) {
            Err(Cause::RevokedOnArrival)
        } else {
            Ok(ticket)
        }
    }

    /// Takes ownership of a lock. `None` if the client is closed.
    pub(crate) fn register(
        lease: Lease,
        share: Option<Share>,
        broker_ref: Arc<BrokerRef>,
        owner: u64,
        server: &ServerInfo,
        params: AcquireParams,
    ) -> Option<Self> {
        broker_ref.0.held.register(&lease.holder.acquisition)?;
        let share = share.map(Box::new);
        let &ServerInfo { domain, extensions, .. } = server;
        Some(Self { lease, share, broker_ref, owner, domain, extensions, params })
    }

    pub(crate) const fn holder(&self) -> &Holder {
        &self.lease.holder
    }

    /// Fails unless the server can enforce `min_hold`.
    pub(crate) fn check_min_hold_support(&self, min_hold: Duration) -> Result<(), TicketError> {
        if min_hold.is_zero() || self.extensions.has(Extensions::DEFERRALS) {
            return Ok(());
        }
        Err(self.lease.error(Cause::DeferralUnsupported))
    }

    /// Sets a minimum hold, counted from the grant, that the server or the lease is known to cover.
    fn set_min_hold(&self, duration: Duration) -> Result<(), TicketError> {
        let set = |it: &mut Lifecycle| {
            it.set_min_hold(self.lease.index, it.granted_at().saturating_add(nanos(duration)))
        };
        if self.holder().acquisition.update(set) { Ok(()) } else { Err(self.lease.error(Cause::Closed)) }
    }

    /// Auto-renews the lease of an elected leader, to which the server's maximum hold time does not apply. Call
    /// this when the user's code receives the grant, so that the lease of a hung candidate expires.
    pub(crate) fn start_leading(&self) -> Result<Kept, TicketError> {
        if self.holder().acquisition.read(Lifecycle::is_stop_requested) {
            return Err(self.lease.error(Cause::Closed));
        }
        self.holder()
            .keep_unchecked(Duration::MAX.into(), IfKept::Fail)
            .map_err(|cause| self.lease.error(cause))
    }

    /// Ends all locks of the acquire.
    pub(crate) async fn end(&self, kind: EndKind) -> Result<(), TicketError> {
        self.holder().end(kind).map_err(|_| self.lease.error(Cause::NotHeld))?.run().await
    }

    /// The lock as plain data, once it is detached.
    pub(crate) fn detached_grant(&self) -> PortableGrant {
        let is_taken = self.holder().acquisition.read(Lifecycle::is_taken_by_close);
        if is_taken { PortableGrant { remaining: Duration::ZERO, ..self.grant() } } else { self.grant() }
    }

    pub(crate) fn shared_key(&self) -> Arc<str> {
        Arc::clone(&self.lease.lock().key)
    }

    /// The lock key.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.lease.lock().key
    }

    /// The fencing token. It is greater than that of every earlier grant in the [domain](Ticket::domain), for
    /// any key.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.lease.lock().token
    }

    /// The number to fence with: the [generation](Share::generation) of a share, and otherwise the token.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.share().map_or(self.token(), |share| share.generation)
    }

    /// The [slot](Share::slot) of a share, and otherwise 0.
    #[must_use]
    pub fn slot(&self) -> u16 {
        self.share().map_or(0, |share| share.slot)
    }

    /// The share, or `None` for an exclusive lock.
    #[must_use]
    pub fn share(&self) -> Option<Share> {
        self.share.as_deref().copied()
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
        self.lease.left()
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
        let held = self.lease.clone();
        let span = tracing::debug_span!("renew", key = self.key(), token = self.token());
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
    /// The time limit never shortens the first lease. With an `up_to` of zero, the handle only reports the coming expiry.
    /// If that report is already due, the client first tries to renew, for half of the remaining time and at most 1 s.
    /// Once the handle has reported a loss, nothing is renewed.
    ///
    /// # Errors
    /// - `Unsupported`: the server does not support renewal, so the lock cannot last for `up_to`. This is
    ///   returned immediately, and the lock stays held.
    /// - `InvalidInput`: the ticket already has a time limit from `keep`.
    /// - `Closed`: the client is closed.
    pub fn keep(&self, up_to: Duration) -> Result<Kept, TicketError> {
        self.keep_with(up_to.into())
    }

    /// Like [`keep`](Self::keep). Not part of the stable API.
    #[doc(hidden)]
    pub fn keep_with(&self, plan: RenewalPlan) -> Result<Kept, TicketError> {
        // Code that calls this for each ticket of a set must not fail, although the first call covers them all.
        let if_kept = if self.holder().acquisition.locks.len() > 1 { IfKept::Join } else { IfKept::Fail };
        self.holder().keep(plan, if_kept).map_err(|cause| self.lease.error(cause))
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
        enter(std::slice::from_ref(self), Nesting::Joined).map(|()| self.holder().monitor())
    }

    /// Ends the critical section and [releases](Ticket::release) the lock.
    ///
    /// After a loss, this returns immediately and lets the lease expire: work that the section started may still be
    /// stopping. Dropping the ticket follows the same rule.
    ///
    /// # Errors
    /// `NotHeld`, with the [reason](TicketError::loss_reason), if the lock was lost. A release that fails for another
    /// reason is logged as a warning.
    pub async fn exit(self) -> Result<(), TicketError> {
        self.end(EndKind::Exit).await
    }

    /// Keeps the lock held until `duration` after its grant, even if it is released earlier. This stops another host
    /// from repeating a short scheduled job. A shorter lease is renewed here, for up to 250 s.
    ///
    /// An earlier release is deferred: the server frees the lock at the end of the minimum hold, also if this process
    /// has exited. It caps a minimum above both 250 s and its `--max-hold`, and the client then logs a warning. A lock
    /// that is never released expires with its lease.
    ///
    /// # Errors
    /// `Unsupported` if the server cannot defer a release. `InvalidInput`, `Closed`, or the errors of
    /// [`renew`](Ticket::renew).
    pub async fn hold_at_least(&self, duration: Duration) -> Result<(), TicketError> {
        check_min_hold(duration)?;
        self.check_min_hold_support(duration)?;
        let covered = duration.min(MAX_LEASE);
        let needs_renewal = covered > Duration::from_secs(self.params.lease_secs.into());
        let granted_at = self.holder().acquisition.read(Lifecycle::granted_at);
        let left = self.broker_ref.0.left(granted_at.saturating_add(nanos(covered)));
        if needs_renewal && left > self.remaining() {
            self.renew(left).await?;
        }
        self.set_min_hold(duration)
    }

    /// Releases the lock, and reports whether it was still held.
    ///
    /// The client retries for up to 5 s on any usable connection. If the future is dropped before it
    /// completes, the release continues in the background.
    ///
    /// # Errors
    /// - `NotHeld`: the lease had expired, and another client may have held the lock since.
    /// - `ReleaseUnconfirmed`: no response within 5 s, or a response was lost and the retry found the lock
    ///   not held. If the lease had expired before this call, the error is `NotHeld` with a loss reason instead.
    /// - `Closed`: nothing was sent, because [`close`](crate::TicketBroker::close) releases the lock itself.
    /// - `Auth`, `Tls`, `WrongDomain`: nothing was sent. The lock stays held until its lease expires.
    /// - `ClientCapacity`: nothing was sent. The lock is released in the background.
    pub async fn release(self) -> Result<(), TicketError> {
        self.end(EndKind::Release).await
    }

    /// Detaches the lock as plain data. The lock stays held, even after the client is closed, until it is
    /// released explicitly or its lease expires. Any client can [adopt](crate::TicketBroker::adopt) it.
    ///
    /// Auto-renewal ends, and a lease is at most 250 s, so a detached lock cannot serve as a reservation.
    #[must_use]
    pub fn into_grant(self) -> PortableGrant {
        drop(self.holder().end(EndKind::Detach));
        self.detached_grant()
    }

    /// The same as [`into_grant`](Self::into_grant), under the name that the other SDKs use.
    #[must_use]
    pub fn detach(self) -> PortableGrant {
        self.into_grant()
    }

    /// Returns the lock as plain data, without detaching it.
    #[must_use]
    pub fn grant(&self) -> PortableGrant {
        let (&Self { owner, domain, .. }, token, share) = (self, self.token(), self.share());
        PortableGrant { key: self.key().to_owned(), token, owner, domain, remaining: self.remaining(), share }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if self.holder().acquisition.read(Lifecycle::is_owned) {
            drop(self.holder().end(EndKind::Drop));
        }
    }
}

/// Rechecks that the tickets of one acquire have the lease time that it required.
pub(crate) fn check_leases(tickets: &[Ticket]) -> Result<(), TicketError> {
    let check = |first: &Ticket| first.holder().update(|it, now| it.check(now, first.params.min_remaining));
    tickets.first().map_or(Ok(()), check).map_err(|error| start_error(tickets, error))
}

/// Opens a scope under the tickets of one acquire.
pub(crate) fn enter(tickets: &[Ticket], nesting: Nesting) -> Result<(), TicketError> {
    let Some(holder) = tickets.first().map(Ticket::holder) else { return Ok(()) };
    if holder.update(|it, now| it.enter(now, nesting)).map_err(|error| start_error(tickets, error))? {
        holder.start_renewal_loop();
    }
    Ok(())
}

/// No work has started, so this is an error of the acquire.
pub(crate) fn start_error(tickets: &[Ticket], error: StartError) -> TicketError {
    let (cause, lock) = match error {
        StartError::Closed => (Cause::Closed, 0),
        StartError::Lost(lock, reason) => {
            let cause = tickets.first().map_or_else(|| reason.into(), |first| first.holder().explain(reason));
            (Cause::LostUnused(cause), lock)
        }
        StartError::InsufficientLease { lock, left, wanted } => (insufficient_lease(left, wanted), lock),
    };
    match tickets.get(lock).or(tickets.first()) {
        Some(ticket) => cause.for_acquire(&ticket.lease.lock().key, ticket.owner),
        None => cause.into(),
    }
}

const fn insufficient_lease(left: u64, wanted: u64) -> Cause {
    Cause::InsufficientLease { left: Duration::from_nanos(left), wanted: Duration::from_nanos(wanted) }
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
