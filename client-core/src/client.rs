//! The async client.

use std::sync::Arc;
use std::time::Duration;

use tracing::Instrument as _;

use crate::broker::{BrokerRef, ConnectionStatus, Phase, Route, Shared};
use crate::config::options::{AcquireOptions, CampaignOptions};
use crate::election::candidate::Candidate;
use crate::election::elector::Elector;
use crate::election::leadership::{Leadership, campaign};
use crate::election::observe::{Watch, observe};
use crate::lock::acquire::Acquire;
use crate::lock::adopt::{adopt, renew_grants};
use crate::lock::grant::PortableGrant;
use crate::lock::multi_lock::{AcquireAll, Tickets};
use crate::lock::release::ExplicitRelease;
use crate::lock::ticket::Ticket;
use crate::operation::error::{Cause, TicketError};
use crate::operation::input::{Invalid, check_key};
use crate::state::acquisition::Lock;
use crate::state::quota::QuotaClass;
use crate::system::clock::nanos;
use crate::telemetry::Subscription;
use crate::types::key_status::{KeyStatus, Leader};

/// The client. It acquires and releases locks, and manages its own connections.
///
/// Cheap to clone; clones share one client. Its background tasks exit on
/// [`close`](TicketBroker::close), or when the last clone, ticket and acquire are dropped.
///
/// A server without protocol extensions supports only exclusive locks with a fixed lease and a wait of up to 255 s.
/// There, the time in the queue counts against [`Ticket::remaining`], several keys take one round trip each, and an
/// indeterminate acquire cannot be verified.
///
/// ```
/// # let server = ticketing_test_support::Server::start(&[]);
/// # let address = server.addr().to_string();
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// use ticketing::{ErrorKind, TicketBroker};
///
/// let broker = TicketBroker::connect([address])?;
/// match broker.hold("seat:12", async |block| println!("write with the token {}", block.token())).await {
///     Ok(()) => {}
///     Err(error) if error.kind() == ErrorKind::Timeout => println!("timed out waiting for the lock"),
///     Err(error) => return Err(error),
/// }
/// broker.close().await;
/// # Ok::<(), ticketing::TicketError>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct TicketBroker(pub(crate) Arc<BrokerRef>);

impl TicketBroker {
    /// The lease is fixed. For one that is renewed, use [`hold_guard`](Self::hold_guard).
    ///
    /// Waits up to `wait` (at most 24 hours; 0 is a try-lock) in the queue of `key`, then holds the lock for
    /// at most `lease` (1 s to 250 s).
    ///
    /// The lock is exclusive, unless the result is made [`shared`](Acquire::shared) or given a
    /// [`limit`](Acquire::limit). Locks are not reentrant: the holder queues like any other client.
    ///
    /// # Errors
    /// - `Timeout`, `Busy`, `NotConnected`: the lock was not acquired.
    /// - `Indeterminate`: the request was sent and its outcome is unknown. It is never retried automatically;
    ///   see [`Acquire::resolve`] and [`TicketError::verify`].
    /// - `InsufficientLease`: the grant arrived too late to be usable, and was released.
    /// - `InvalidInput`, `ClientCapacity`, `Closed`: nothing was sent.
    /// - `Unsupported`: the wait exceeds 255 s or the lock is shared, and the servers are not yet upgraded.
    /// - `Auth`, `Tls`, `WrongDomain`: every connection fails for that reason.
    pub fn acquire(&self, key: &str, wait: Duration, lease: Duration) -> Acquire {
        self.acquire_with(key, AcquireOptions { wait, lease, min_remaining: None })
    }

    /// The lease is fixed. For one that is renewed, use [`try_hold`](Self::try_hold).
    ///
    /// Tries to acquire the lock without queueing. Returns `Timeout` if it is held.
    ///
    /// # Errors
    /// See [`acquire`](TicketBroker::acquire).
    pub fn try_acquire(&self, key: &str, lease: Duration) -> Acquire {
        self.acquire(key, Duration::ZERO, lease)
    }

    /// The lease is fixed. For one that is renewed, use [`hold_guard_with`](Self::hold_guard_with).
    ///
    /// Acquires a lock with the given options.
    ///
    /// # Errors
    /// See [`acquire`](TicketBroker::acquire).
    pub fn acquire_with(&self, key: &str, options: AcquireOptions) -> Acquire {
        Acquire::new(Arc::clone(&self.0), key, &options)
    }

    /// The lease is fixed. For one that is renewed, use [`hold_guard_all`](Self::hold_guard_all).
    ///
    /// Acquires 1 to 256 locks, all or nothing. Waits up to `wait` in total, then holds each lock for at most
    /// `lease`. Duplicate keys are ignored. Free keys take one round trip, however many there are.
    ///
    /// The locks are acquired sequentially in bytewise key order, regardless of the order of `keys`, so
    /// multi-lock acquires cannot deadlock with each other. Locks already held are
    /// [renewed](Ticket::renew) while the call waits, and once more after the last grant. If the
    /// server does not support renewal, their leases keep running down.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # use std::time::Duration;
    /// # let broker = ticketing::TicketBroker::connect([address])?;
    /// let (wait, lease) = (Duration::from_secs(30), Duration::from_secs(10));
    /// let both = broker.acquire_all(["account:7", "account:12"], wait, lease).await?;
    /// for (key, token) in both.tokens() {
    ///     println!("acquired {key} with token {token}");
    /// }
    /// both.release().await?;
    /// # Ok::<(), ticketing::TicketError>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The errors of [`acquire`](TicketBroker::acquire), with the [key](TicketError::key) of the first lock
    /// that failed. All other locks are released.
    ///
    /// - `Indeterminate`: the client verifies and releases that lock in the background, within 5 s unless it
    ///   is [closed](TicketBroker::close) first. [`TicketError::verify`] waits for a definite outcome, but
    ///   never returns the lock.
    /// - `InsufficientLease`: at the last grant, this lock's lease had expired or had too little time left.
    /// - `Timeout`: can be up to 1 s late, because servers count whole seconds.
    /// - `Busy`: also if the connection failed, and a key without a response was not granted, unless the call is
    ///   [resolved](AcquireAll::resolve).
    ///
    /// After `Timeout` or `Busy` from a server, the call waits up to 1 s for its releases, but never past its deadline.
    /// Unfinished releases continue in the background.
    pub fn acquire_all<K: AsRef<str>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        wait: Duration,
        lease: Duration,
    ) -> AcquireAll {
        self.acquire_all_with(keys, AcquireOptions { wait, lease, min_remaining: None })
    }

    /// The lease is fixed. For one that is renewed, use [`hold_guard_all`](Self::hold_guard_all).
    ///
    /// Acquires several locks with the given options. `min_remaining` applies to every lock at the time of
    /// the last grant.
    ///
    /// # Errors
    /// See [`acquire_all`](TicketBroker::acquire_all).
    pub fn acquire_all_with<K: AsRef<str>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        options: AcquireOptions,
    ) -> AcquireAll {
        AcquireAll::new(Arc::clone(&self.0), keys, options)
    }

    /// Takes over a [detached](Ticket::into_grant) lock, whichever client acquired it. The ticket has a new
    /// token, and continues the grant's share, value and hold time. Its lease is `lease` (1 s to 250 s), or the rest of
    /// the current one if that is longer.
    ///
    /// A grant has one adopter: its token ends with the first adoption, and every other one fails with `NotHeld`.
    /// A holder that has passed on its grant without detaching it learns of the adoption at its next renewal.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # use std::time::Duration;
    /// # use ticketing::{PortableGrant, TicketBroker};
    /// # let (web, worker) = (TicketBroker::connect([&address])?, TicketBroker::connect([&address])?);
    /// let lease = Duration::from_secs(30);
    /// let message = web.try_acquire("order:7", lease).await?.into_grant().to_json();
    ///
    /// let ticket = worker.adopt(&PortableGrant::from_json(&message)?, lease).await?;
    /// ticket.renew(lease * 2).await?;
    /// ticket.release().await?;
    /// # Ok::<(), ticketing::TicketError>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// If the response is lost, the call repeats its request until the lease would have ended. After a cancellation,
    /// that continues in the background, and releases the lock.
    ///
    /// - `NotHeld`: the lease has expired, the lock was released or adopted, or the grant was never issued.
    /// - `Unsupported`: the server lacks protocol extension 9.
    /// - `WrongDomain`: the grant comes from another fencing domain.
    /// - The other errors of [`Ticket::renew`].
    pub async fn adopt(&self, grant: &PortableGrant, lease: Duration) -> Result<Ticket, TicketError> {
        let Tickets(mut tickets) = adopt(&self.0, vec![grant.clone()], lease).await?;
        tickets.pop().ok_or_else(|| Invalid::KeyCount("grants", 0).into())
    }

    /// Takes over 1 to 256 detached locks, in two round trips. If the first key in bytewise order fails, nothing changes.
    /// If another fails, all locks are released.
    ///
    /// # Errors
    /// See [`adopt`](TicketBroker::adopt).
    pub async fn adopt_all(&self, grants: &[PortableGrant], lease: Duration) -> Result<Tickets, TicketError> {
        adopt(&self.0, grants.to_vec(), lease).await
    }

    /// For the CLI: renews detached locks, which keep their tokens, and returns their grants.
    ///
    /// # Errors
    /// `WrongDomain`, and the errors of [`Ticket::renew`].
    #[doc(hidden)]
    pub async fn renew_grants(
        &self,
        grants: &[PortableGrant],
        lease: Duration,
    ) -> Result<Vec<PortableGrant>, TicketError> {
        renew_grants(&self.0.0, grants.to_vec(), lease).await
    }

    /// Releases the lock if it is held under `token`, whichever client acquired it. Use this for a
    /// [`PortableGrant`]; a ticket releases its own lock.
    ///
    /// # Errors
    /// The errors of [`Ticket::release`], and `InvalidInput`. After `ClientCapacity`
    /// there is no background release, so retry the call.
    pub async fn release(&self, key: &str, token: u64) -> Result<(), TicketError> {
        check_key(key)?;
        let key = key.into();
        let permit = self.0.0.admit(QuotaClass::Release).map_err(|cause| cause.for_token(&key, token))?;
        let span = tracing::debug_span!("release", key = &*key, token);
        ExplicitRelease::new(&self.0.0, permit, Lock { key, token }, self.0.0.now()).instrument(span).await
    }

    /// Waits until this candidate is the leader of the election `name`, and publishes `value`, such as its
    /// address. Candidates are elected in FIFO order. Drop the future to withdraw.
    ///
    /// An election is the exclusive lock with the key `name`. `value` is not empty, has no line breaks, and has
    /// at most 160 bytes together with `name`. The candidate keeps its queue position across failovers. If it
    /// loses the position, as in a longer outage, it joins the back of the queue with a new acquire.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # async fn schedule(_token: u64) {}
    /// # let broker = ticketing::TicketBroker::connect([address])?;
    /// let leadership = broker.campaign("scheduler", "10.0.0.5:8080").await?;
    /// tokio::select! {
    ///     () = schedule(leadership.token()) => {}
    ///     reason = leadership.lost() => println!("no longer the leader: {reason}"),
    /// }
    /// leadership.resign().await?;
    /// # Ok::<(), ticketing::TicketError>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// - `Busy`: the server rejected the acquire, because it is at a limit, is shutting down or has just lost its
    ///   leadership. Campaign again.
    /// - `Unsupported`: the servers are not yet upgraded, or have renewal disabled.
    /// - `InvalidInput`, `Closed`, `Auth`, `Tls`, `WrongDomain`.
    pub async fn campaign(&self, name: &str, value: &str) -> Result<Leadership, TicketError> {
        self.campaign_with(name, value, CampaignOptions::default()).await
    }

    /// Campaigns with the given options.
    ///
    /// # Errors
    /// See [`campaign`](TicketBroker::campaign). When a limited wait ends, the error is that of the last
    /// attempt, usually `Timeout`.
    pub async fn campaign_with(
        &self,
        name: &str,
        value: &str,
        options: CampaignOptions,
    ) -> Result<Leadership, TicketError> {
        Leadership::enter(campaign(&self.0, name, value, options).await?)
    }

    /// Creates an [`Elector`], which campaigns repeatedly once it is started. The arguments are those of
    /// [`campaign_with`](TicketBroker::campaign_with).
    ///
    /// # Errors
    /// `InvalidInput`, also if `options` has a wait or a deadline.
    pub fn elector(&self, name: &str, value: &str, options: CampaignOptions) -> Result<Elector, TicketError> {
        Candidate::new(Arc::clone(&self.0), name, value, options).map(Elector::new)
    }

    /// Returns the leader of the election `name`, if there is one.
    ///
    /// # Errors
    /// See [`status`](TicketBroker::status).
    pub async fn leader(&self, name: &str) -> Result<Option<Leader>, TicketError> {
        Ok(self.status(name).await?.leader)
    }

    /// Follows the leader of the election `name`. Nothing is sent before [`Watch::next`].
    pub fn watch(&self, name: &str) -> Watch {
        Watch::new(Arc::clone(&self.0), name.to_owned())
    }

    /// Returns the number of holders and waiters of any key, and its leader. The read is linearizable, but the
    /// result can be outdated on arrival: only a lock and its fencing token protect data.
    ///
    /// # Errors
    /// - `NotConnected`: no leader of the cluster responded within 5 s.
    /// - `Busy`: the server is at its limit of observers or pending requests.
    /// - `Unsupported`: the server lacks protocol extension 5.
    /// - `InvalidInput`, `ClientCapacity`, `Closed`, `Auth`, `Tls`, `WrongDomain`.
    pub async fn status(&self, key: &str) -> Result<KeyStatus, TicketError> {
        observe(&self.0.0, key, None).await
    }

    /// Waits until a connection is ready to serve acquires.
    ///
    /// # Errors
    /// - `Auth`, `Tls`, `WrongDomain`: returned as soon as every connection fails for that reason.
    /// - `NotConnected`: the timeout elapsed.
    /// - `Closed`: the client is closed.
    pub async fn wait_ready(&self, timeout: Duration) -> Result<(), TicketError> {
        let until = self.0.0.now().saturating_add(nanos(timeout));
        let ready = self.0.0.session(until, Phase::Open, |route| route.pick(0).cloned()).await;
        Ok(ready.map(drop).map_err(Cause::from)?)
    }

    /// Returns the state shared with the tasks. Holding it does not keep the client running.
    pub(crate) fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.0.0)
    }

    /// Returns the status of each connection: the configured addresses in order, then discovered servers.
    #[must_use]
    pub fn connections(&self) -> Vec<ConnectionStatus> {
        self.0.0.directory.statuses()
    }

    /// Subscribes to the [events](crate::telemetry::Event) of this client: its connection state, and the acquires
    /// that start from now on, with their holds and losses.
    pub fn subscribe(&self) -> Subscription {
        let shared = self.shared();
        let is_connected = |route: &Route| route.pick(0).is_some();
        let mut routes = shared.directory.watch();
        let (subscription, registration) = shared.subscribers.add(is_connected(&routes.borrow_and_update()));
        self.0.0.spawn(async move {
            loop {
                tokio::select! {
                    biased;
                    () = registration.inbox.closed() => return,
                    () = shared.reached(Phase::Done) => return,
                    _ = routes.changed() => {}
                }
                let is_connected = is_connected(&routes.borrow_and_update());
                registration.inbox.set_connected(is_connected);
            }
        });
        subscription
    }

    /// Shuts the client down gracefully.
    ///
    /// New acquires are rejected, and pending ones fail with `Closed`, or `Indeterminate` if their outcome is
    /// unknown. Every lock that a ticket still holds is released, and then all tasks exit.
    ///
    /// Those tickets report zero [remaining](Ticket::remaining) time, and releasing them returns
    /// `Closed`. To let a lock outlive the client, [detach](Ticket::into_grant) it first.
    ///
    /// A [running section](Ticket::enter) is notified instead, and has 5 s to end while its auto-renewal
    /// continues. Otherwise its lease is left to expire. The release of a lock within its
    /// [minimum hold](Ticket::hold_at_least) is deferred. To give an elector's function longer, [stop](Elector::stop) it first.
    ///
    /// The rest takes at most 5 s, or 2 s if no server responds. A lock whose release is unconfirmed by then
    /// is left to expire. Shutdown continues if the future is dropped, and `close` is idempotent.
    pub async fn close(&self) {
        self.start_close();
        self.0.0.reached(Phase::Done).await;
    }

    pub(crate) fn start_close(&self) {
        self.0.0.close(Phase::Draining);
    }
}
