//! Multi-lock acquire: all or nothing, and deadlock-free.
//!
//! Every client acquires the locks sequentially in bytewise key order, which is the same in every language.
//! If the requests were sent concurrently, those of two clients could interleave and deadlock. A server that
//! supports chained acquires enforces the sequence itself, so that free keys need only one round trip.

use std::collections::BTreeSet;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ticketing_protocol::handshake::Domain;
use ticketing_protocol::{Extensions, Key};

use crate::broker::BrokerRef;
use crate::config::options::{AcquireOptions, AcquirePolicy};
use crate::lease::holder::{Holder, Lease};
use crate::lease::monitor::Kept;
use crate::lease::renewal::IfKept;
use crate::lock::acquire::Acquire;
use crate::lock::cleanup;
use crate::lock::grant::PortableGrant;
use crate::lock::record::record;
use crate::lock::release::{ExplicitRelease, log_failed_release};
use crate::lock::ticket::{Ticket, check_leases, enter};
use crate::operation::error::{Cause, TicketError};
use crate::operation::input::{
    AcquireParams, Invalid, MAX_KEY_LIST, MULTI_LOCK_KEYS, check_lease, check_min_hold,
};
use crate::state::acquisition::Acquisition;
use crate::state::lifecycle::{EndKind, Lifecycle, Nesting};
use crate::system::clock::{MILLISECOND, SECOND, nanos};
use crate::telemetry::Mode;

/// Timeout for verifying an indeterminate acquire in the background.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a rejected call waits for the releases of its earlier locks.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(1);

/// By how much a lease may end before that of the last key without being renewed, if the server supports chains.
const RENEWAL_TOLERANCE: u64 = 100 * MILLISECOND;

/// A pending multi-lock acquire: a future that resolves to [`Tickets`]. Created by
/// [`TicketBroker::acquire_all`](crate::TicketBroker::acquire_all).
///
/// The request and its wait start on the first poll. The future can be dropped at any time: it leaves its
/// current queue and releases the locks acquired so far.
#[must_use = "futures do nothing unless awaited"]
pub struct AcquireAll {
    policy: AcquirePolicy,
    /// Creates the future on the first poll, when the policy is final.
    start: Option<Box<dyn FnOnce(AcquirePolicy) -> AcquireAllFuture + Send>>,
    future: Option<AcquireAllFuture>,
}

/// The future inside [`AcquireAll`], dropped on completion.
type AcquireAllFuture = Pin<Box<dyn Future<Output = Result<Tickets, TicketError>> + Send>>;

/// A set of held locks. See [`TicketBroker::acquire_all`](crate::TicketBroker::acquire_all).
///
/// Each lock has its own fencing token. Data protected by two locks should store both tokens, and accept a
/// write only if neither stored token is greater than the writer's.
///
/// Dropping the set releases all locks in the background, as for a [`Ticket`].
///
/// ```
/// # let server = ticketing_test_support::Server::start(&[]);
/// # let address = server.addr().to_string();
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// use std::time::Duration;
/// use ticketing::TicketBroker;
///
/// let broker = TicketBroker::connect([address])?;
/// let (wait, lease) = (Duration::from_secs(30), Duration::from_secs(10));
/// let both = broker.acquire_all(["account:7", "account:12"], wait, lease).await?;
/// assert!(both.remaining() > Duration::from_secs(5));
/// assert!(both.token("account:7").is_some());
/// both.release().await?;
/// # Ok::<(), ticketing::TicketError>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[must_use = "dropping the tickets releases the locks immediately"]
pub struct Tickets(
    /// In acquisition order. There is at least one.
    pub(crate) Vec<Ticket>,
);

impl AcquireAll {
    pub(crate) fn new<K: AsRef<str>>(
        broker_ref: Arc<BrokerRef>,
        keys: impl IntoIterator<Item = K>,
        options: AcquireOptions,
    ) -> Self {
        let checked = sorted_keys(keys).and_then(|keys| Ok((keys, AcquireParams::check(&options)?)));
        let start = move |policy| -> AcquireAllFuture {
            Box::pin(async move {
                let (keys, params) = checked?;
                let mut wait =
                    broker_ref.0.subscribers.start_wait(Mode::Multi, keys.iter().map(|key| &**key));
                let result = acquire(broker_ref, keys, options, params, policy).await;
                record(&mut wait, result.as_ref().map(|tickets| tickets.0.as_slice()));
                result
            })
        };
        Self { policy: AcquirePolicy::default(), start: Some(Box::new(start)), future: None }
    }

    /// Resolves an indeterminate outcome of any lock. See [`Acquire::resolve`].
    pub fn resolve(mut self) -> Self {
        self.policy.resolve = true;
        self.unless_started("resolve")
    }

    /// Cancels the whole call `after` its first poll. See [`Acquire::deadline`].
    pub fn deadline(mut self, after: Duration) -> Self {
        self.policy.deadline = Some(after);
        self.unless_started("deadline")
    }

    /// See [`Acquire::for_hold`]. Not part of the stable API.
    #[doc(hidden)]
    pub fn for_hold(mut self, keep: Option<Duration>) -> Self {
        (self.policy.is_hold, self.policy.keep) = (true, keep);
        self
    }

    pub(crate) fn with_policy(self, policy: AcquirePolicy) -> Self {
        Self { policy, ..self }
    }

    fn unless_started(mut self, option: &'static str) -> Self {
        if self.start.is_none() {
            self.future = Some(Box::pin(std::future::ready(Err(Invalid::late_option(option).into()))));
        }
        self
    }
}

impl Future for AcquireAll {
    type Output = Result<Tickets, TicketError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(start) = self.start.take() {
            self.future = Some(start(self.policy));
        }
        let Some(future) = &mut self.future else {
            return Poll::Ready(Err(Invalid::AlreadyCompleted.into()));
        };
        let outcome = ready!(future.as_mut().poll(cx));
        self.future = None;
        Poll::Ready(outcome)
    }
}

impl fmt::Debug for AcquireAll {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AcquireAll").finish_non_exhaustive()
    }
}

/// Validates the keys, removes duplicates, and sorts them into the global lock order.
fn sorted_keys<K: AsRef<str>>(keys: impl IntoIterator<Item = K>) -> Result<Vec<Arc<str>>, Invalid> {
    // Strings compare bytewise.
    let mut sorted = BTreeSet::new();
    for (number, key) in (1..).zip(keys) {
        let key = Key::new(key.as_ref())
            .map_err(|invalid| Invalid::key(format!("key {number} of the multi-lock acquire: {invalid}")))?;
        sorted.insert(key.as_str().into());
        // The iterator may be unbounded.
        if sorted.len() > *MULTI_LOCK_KEYS.end() {
            break;
        }
        if number > MAX_KEY_LIST {
            return Err(Invalid::KeyList);
        }
    }
    if MULTI_LOCK_KEYS.contains(&sorted.len()) {
        Ok(Vec::from_iter(sorted))
    } else {
        Err(Invalid::KeyCount("keys", sorted.len()))
    }
}

/// Acquires the locks sequentially. An error or cancellation drops the tickets, which releases the locks.
async fn acquire(
    broker_ref: Arc<BrokerRef>,
    keys: Vec<Arc<str>>,
    options: AcquireOptions,
    params: AcquireParams,
    policy: AcquirePolicy,
) -> Result<Tickets, TicketError> {
    let lease_secs = params.lease_secs;
    let too_late = |key: &Arc<str>, owner: u64| {
        let wanted = options.min_remaining.unwrap_or_default();
        // A close releases the locks, and its release can overtake a renewal.
        let is_closing = broker_ref.0.is_closing();
        let cause = if is_closing {
            Cause::Closed
        } else {
            Cause::InsufficientLease { left: Duration::ZERO, wanted }
        };
        cause.for_acquire(key, owner)
    };
    let until = broker_ref.0.now().saturating_add(u64::from(params.wait_secs) * SECOND);
    let cancel_at = policy.deadline.map(|after| broker_ref.0.now().saturating_add(nanos(after)));
    let deadline = || cancel_at.map(|at| broker_ref.0.left(at));
    let mut tickets = Vec::with_capacity(keys.len());
    let mut head: Option<Acquire> = None;
    // These outlive each step. Otherwise every grant would cancel the renewals in flight, and none might complete.
    let mut renewals = FuturesUnordered::new();
    let mut later = keys.as_slice();
    while let Some(key) = later.split_off_first() {
        let next = async {
            if let Some(head) = &mut head
                && let Some(outcome) = head.next_link(deadline()).await
            {
                return outcome;
            }
            let options = AcquireOptions { wait: broker_ref.0.left(until), ..options };
            let next = Acquire::with_params(Arc::clone(&broker_ref), key, AcquireParams::check(&options))
                .with_policy(AcquirePolicy { deadline: deadline(), ..policy })
                .following(head.as_ref())
                .followed_by(later);
            head.insert(next).await
        };
        let outcome = tokio::select! {
            biased;
            outcome = next => outcome,
            Some(lost) = renewals.next() => Err(lost),
        };
        match outcome {
            Ok(ticket) => {
                let (lease, owner) = (ticket.lease.clone(), ticket.owner());
                renewals.push(async move {
                    lease.renew_while_polled().await;
                    too_late(key, owner)
                });
                tickets.push(ticket);
            }
            Err(mut error) => {
                drop(renewals);
                verify_in_background(&broker_ref, &mut error, &tickets);
                // The server is responding, and the caller may try one of these keys next.
                if error.is_timeout() || error.is_busy_response() {
                    let limit = deadline().map_or(ROLLBACK_TIMEOUT, |left| left.min(ROLLBACK_TIMEOUT));
                    broker_ref.0.within(Some(limit), join_all(tickets.iter().map(roll_back))).await;
                }
                return Err(error);
            }
        }
    }
    drop(renewals);
    if let (Some((last, earlier)), Some(head)) = (tickets.split_last(), head) {
        let aged: Vec<_> = if head.has_recovered_links() {
            tickets.iter().collect()
        } else {
            earlier.iter().filter(|ticket| needs_renewal(ticket, last)).collect()
        };
        let renewals = join_all(aged.iter().map(|ticket| ticket.lease.renew_unbounded(lease_secs)));
        let renewed =
            broker_ref.0.within(deadline(), renewals).await.ok_or_else(|| head.deadline_after_grant())?;
        for (ticket, renewed) in aged.iter().zip(renewed) {
            // After any other error the previous expiry stands, and the lease check below decides.
            if renewed.is_err_and(|error| error.is_not_held()) {
                return Err(too_late(&ticket.shared_key(), ticket.owner()));
            }
        }
    }
    let tickets = Tickets::join(tickets).ok_or(Cause::Closed)?;
    check_leases(&tickets.0).map(|()| tickets)
}

/// Whether the wait for the `last` key has used up part of an earlier lease. Keys that were granted together, or almost,
/// would gain nothing from another round trip.
fn needs_renewal(ticket: &Ticket, last: &Ticket) -> bool {
    !last.extensions.has(Extensions::CHAINS)
        || ticket.lease.expiry().saturating_add(RENEWAL_TOLERANCE) < last.lease.expiry()
        || nanos(ticket.remaining()) < ticket.params.min_remaining.saturating_add(RENEWAL_TOLERANCE)
}

/// Releases an unused lock. If the future is dropped, the release continues in the background.
async fn roll_back(ticket: &Ticket) {
    let (shared, lock) = (&ticket.holder().shared, ticket.lease.lock());
    // The quota of explicit releases can be smaller than a set.
    let permit = shared.quotas.admit_dropped(lock);
    drop(ticket.holder().end(EndKind::Detach));
    if let Some(permit) = permit
        && let Err(error) = ExplicitRelease::new(shared, permit, lock.clone(), shared.now()).await
    {
        log_failed_release(&error);
    }
}

/// If the failed acquire is indeterminate, verifies it in the background and releases any grant.
fn verify_in_background(broker_ref: &Arc<BrokerRef>, error: &mut TicketError, earlier: &[Ticket]) {
    let Some(unresolved) = error.disown() else { return };
    if unresolved.params.is_hold {
        // That acquire has started its own cleanup. The outage can also outlast the releases of the earlier locks.
        for ticket in earlier {
            let (key, lease_secs) = (ticket.shared_key(), ticket.params.lease_secs);
            cleanup::start(&broker_ref.0, &key, ticket.owner(), lease_secs, Arc::default());
        }
        return;
    }
    // Keep the client alive until the verify completes.
    let broker = Arc::clone(broker_ref);
    broker_ref.0.spawn(async move {
        if let Err(error) = unresolved.verify(VERIFY_TIMEOUT).await {
            tracing::warn!(%error, "verify failed; if granted, the lock stays held until its lease expires");
        }
        drop(broker);
    });
}

impl Tickets {
    /// Gives single locks one common state. `None` if the client is closed, or there are no tickets.
    pub(crate) fn join(mut tickets: Vec<Ticket>) -> Option<Self> {
        let Holder { shared, acquisition: last } = tickets.last()?.holder().clone();
        let locks = tickets.iter().map(|ticket| ticket.lease.lock().clone()).collect();
        // A lock that is already lost gets its reason below.
        let expiries = tickets.iter().map(|ticket| ticket.lease.expiry());
        // The work starts after the last grant, and so does its minimum hold.
        let acquisition = Acquisition::new(locks, last.rules, last.read(Lifecycle::granted_at), expiries);
        // Before the single locks leave the registry, so that no revocation is missed.
        shared.held.register(&acquisition)?;
        let holder = Holder { shared, acquisition };
        for (ticket, lease) in tickets.iter_mut().zip(holder.leases()) {
            let Lease { holder: single, .. } = std::mem::replace(&mut ticket.lease, lease);
            drop(single.end(EndKind::Detach));
            if let Some(loss) = single.acquisition.read(Lifecycle::loss) {
                holder.update(|lifecycle, _| lifecycle.lose(ticket.lease.index, loss.reason));
            }
        }
        Some(Self(tickets))
    }

    #[expect(clippy::indexing_slicing, reason = "`join` rejects an empty list")]
    pub(crate) fn first(&self) -> &Ticket {
        &self.0[0]
    }

    /// Returns the key and fencing token of each lock, in acquisition order (bytewise by key).
    pub fn tokens(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|ticket| (ticket.key(), ticket.token()))
    }

    /// Returns the fencing token for `key`, or `None` if it is not in the set.
    #[must_use]
    pub fn token(&self, key: &str) -> Option<u64> {
        self.tokens().find(|(name, _)| *name == key).map(|(_, token)| token)
    }

    /// Returns the fencing domain in which the tokens are comparable, if the server reported one.
    #[must_use]
    pub fn domain(&self) -> Option<Domain> {
        self.first().domain()
    }

    /// Returns the shortest [remaining](Ticket::remaining) time of all leases.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.first().holder().left()
    }

    /// Renews all leases concurrently for `lease` from now (1 s to 250 s). See [`Ticket::renew`].
    ///
    /// # Errors
    /// See [`Ticket::renew`]. If several renewals fail, [`others`](TicketError::others) has the remaining
    /// errors.
    pub fn renew(&self, lease: Duration) -> impl Future<Output = Result<(), TicketError>> + Send + use<> {
        let checked = check_lease(lease);
        let renewals: Vec<_> = self.0.iter().map(|ticket| ticket.renew(lease)).collect();
        async move {
            checked?;
            TicketError::merge(join_all(renewals).await)
        }
    }

    /// Auto-renews all leases until `up_to` has elapsed. The returned handle reports when any lock is
    /// lost. See [`Ticket::keep`].
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # async fn merge() {}
    /// # use std::time::Duration;
    /// # let broker = ticketing::TicketBroker::connect([address])?;
    /// # let (wait, lease) = (Duration::from_secs(30), Duration::from_secs(10));
    /// let both = broker.acquire_all(["archive:2023", "archive:2024"], wait, lease).await?;
    /// let kept = both.keep(Duration::from_secs(3600))?;
    /// tokio::select! {
    ///     () = merge() => println!("done"),
    ///     _ = kept.lost() => println!("stopped: a lease is about to expire"),
    /// }
    /// both.release().await?;
    /// # Ok::<(), ticketing::TicketError>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// See [`Ticket::keep`].
    pub fn keep(&self, up_to: Duration) -> Result<Kept, TicketError> {
        Ok(self.first().holder().keep(up_to.into(), IfKept::Fail)?)
    }

    /// Marks the start of the critical section. The returned handle reports when any lock is lost.
    ///
    /// # Errors
    /// See [`Ticket::enter`].
    pub fn enter(&self) -> Result<Kept, TicketError> {
        enter(&self.0, Nesting::Joined).map(|()| self.first().holder().monitor())
    }

    /// Ends the critical section and releases all locks. After a loss of any lock, all leases are left to
    /// expire.
    ///
    /// # Errors
    /// See [`Ticket::exit`] and [`release`](Tickets::release).
    pub async fn exit(self) -> Result<(), TicketError> {
        self.first().end(EndKind::Exit).await
    }

    /// Keeps all locks held until `duration` after the last grant, even if they are released earlier.
    ///
    /// # Errors
    /// See [`Ticket::hold_at_least`].
    pub async fn hold_at_least(&self, duration: Duration) -> Result<(), TicketError> {
        check_min_hold(duration)?;
        TicketError::merge(join_all(self.0.iter().map(|ticket| ticket.hold_at_least(duration))).await)
    }

    /// Releases all locks concurrently, and reports those that were no longer held.
    ///
    /// If the future is dropped before it completes, the releases continue in the background.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # use std::time::Duration;
    /// # let broker = ticketing::TicketBroker::connect([address])?;
    /// # let (wait, lease) = (Duration::from_secs(30), Duration::from_secs(10));
    /// let both = broker.acquire_all(["account:7", "account:12"], wait, lease).await?;
    /// if let Err(error) = both.release().await {
    ///     for failed in std::iter::once(&error).chain(error.others()) {
    ///         eprintln!("{:?}: {}", failed.key(), failed.kind());
    ///     }
    /// }
    /// # Ok::<(), ticketing::TicketError>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// See [`Ticket::release`]. If several releases fail, a `NotHeld` error takes precedence and
    /// [`others`](TicketError::others) has the rest. Locks without an error were released.
    pub async fn release(self) -> Result<(), TicketError> {
        self.first().end(EndKind::Release).await
    }

    /// Detaches the locks as plain data, in the order of [`tokens`](Tickets::tokens). The locks stay held
    /// until they are released explicitly or their leases expire.
    ///
    /// Auto-renewal ends, and a lease is at most 250 s, so a detached lock cannot serve as a reservation.
    #[must_use]
    pub fn into_grants(self) -> Vec<PortableGrant> {
        self.0.into_iter().map(Ticket::into_grant).collect()
    }

    /// The same as [`into_grants`](Self::into_grants), under the name that the other SDKs use.
    #[must_use]
    pub fn detach(self) -> Vec<PortableGrant> {
        self.into_grants()
    }
}
