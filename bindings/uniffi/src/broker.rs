//! The client: the entry point for acquiring locks.

use ticketing::ConnectionStatus;
use ticketing::bridge::{Client, Config};

use crate::acquire::Acquire;
use crate::acquire_all::AcquireAll;
use crate::error::TicketError;
use crate::grant::Grant;
use crate::pending::{Pending, run};
use crate::settings::{AcquireOptions, BrokerSettings};
use crate::warnings;

/// A Ticketing client. It maintains connections to all servers in the background and reconnects
/// automatically. It is thread-safe; create one per process.
#[derive(Debug, uniffi::Object)]
pub struct TicketBroker(pub(crate) Client);

#[uniffi::export]
impl TicketBroker {
    /// Creates a client. Returns immediately and connects in the background, retrying servers that are
    /// not yet reachable.
    ///
    /// Fails with `InvalidInput` for invalid settings, or with `Tls` for unusable certificates or server
    /// names.
    #[uniffi::constructor]
    pub fn new(settings: BrokerSettings) -> Result<Self, TicketError> {
        Self::with_drain_timeout(settings, None)
    }

    /// Creates a client whose `shutdown` waits up to `drain_timeout` seconds for running critical sections,
    /// instead of 5.
    #[uniffi::constructor]
    pub fn with_drain_timeout(
        settings: BrokerSettings,
        drain_timeout: Option<f64>,
    ) -> Result<Self, TicketError> {
        warnings::subscribe();
        let mut config = Config::from(settings);
        config.drain_timeout = drain_timeout;
        Ok(Self(Client::open(config)?))
    }

    /// Creates a client from `TICKETING_SERVERS` and the other environment variables that every SDK reads.
    /// `drain_timeout` is as in `with_drain_timeout`.
    ///
    /// Fails like `new`. An `InvalidInput` names the variable.
    #[uniffi::constructor(default(drain_timeout = None))]
    pub fn from_env(drain_timeout: Option<f64>) -> Result<Self, TicketError> {
        warnings::subscribe();
        let mut config = Config::from_env(std::env::vars_os())?;
        config.drain_timeout = drain_timeout;
        Ok(Self(Client::open(config)?))
    }

    /// Starts acquiring the exclusive lock for a key. Acquires of the same key are queued in call order.
    ///
    /// Durations are in seconds; fractions are rounded up. `wait` is the maximum time in the queue: 0 (a
    /// single immediate attempt) to 86400, default 30. `lease` is the time after which the server releases
    /// the lock automatically: 1 to 250, default 60. `min_remaining` is the minimum lease time that must
    /// remain when the lock is granted; with less, the lock is released and the acquire fails with
    /// `InsufficientLease`.
    ///
    /// `hold_at_least` keeps the lock held for that long after its grant, up to the server's `--max-hold`,
    /// even if it is released earlier and the process exits.
    ///
    /// The lock is not reentrant: its holder queues like any other caller. An invalid duration fails
    /// immediately; all other errors are reported by the returned acquire.
    #[uniffi::method(default(wait = None, lease = None, min_remaining = None, hold_at_least = None))]
    pub fn acquire(
        &self,
        key: String,
        wait: Option<f64>,
        lease: Option<f64>,
        min_remaining: Option<f64>,
        hold_at_least: Option<f64>,
    ) -> Result<Acquire, TicketError> {
        let options = AcquireOptions { wait, lease, min_remaining, hold_at_least, ..Default::default() };
        self.acquire_with(key, options)
    }

    /// Starts acquiring 1 to 256 exclusive locks, all or nothing. Duplicate keys are ignored.
    ///
    /// All clients acquire the locks sequentially in the same order, so calls that list the same keys in
    /// different orders cannot deadlock. Free keys take one round trip together.
    ///
    /// The options are the same as for `acquire`, with `wait` covering all locks together. Locks already
    /// acquired are renewed until the last one is granted. `min_remaining` applies to every lease at that
    /// point.
    ///
    /// An invalid duration fails immediately; all other errors are reported by the returned acquire.
    #[uniffi::method(default(wait = None, lease = None, min_remaining = None, hold_at_least = None))]
    pub fn acquire_all(
        &self,
        keys: Vec<String>,
        wait: Option<f64>,
        lease: Option<f64>,
        min_remaining: Option<f64>,
        hold_at_least: Option<f64>,
    ) -> Result<AcquireAll, TicketError> {
        let options = AcquireOptions { wait, lease, min_remaining, hold_at_least, ..Default::default() };
        self.acquire_all_with(keys, options)
    }

    /// Like `acquire`, with every option.
    pub fn acquire_with(&self, key: String, options: AcquireOptions) -> Result<Acquire, TicketError> {
        Ok(Acquire(Pending::submit(self.0.acquire(key, options.into()).validate()?)))
    }

    /// Like `acquire_all`, with every option except `limit` and `shared`.
    pub fn acquire_all_with(
        &self,
        keys: Vec<String>,
        options: AcquireOptions,
    ) -> Result<AcquireAll, TicketError> {
        Ok(AcquireAll(Pending::submit(self.0.acquire_all(keys, options.into()).validate()?)))
    }

    /// Makes a single immediate attempt without queuing. The acquire fails with `Timeout` if the lock is
    /// held. The options are the same as for `acquire`.
    #[uniffi::method(default(lease = None, hold_at_least = None))]
    pub fn try_acquire(
        &self,
        key: String,
        lease: Option<f64>,
        hold_at_least: Option<f64>,
    ) -> Result<Acquire, TicketError> {
        self.acquire(key, Some(0.0), lease, None, hold_at_least)
    }

    /// Starts acquiring a lock that other holders can have at the same time. Without `limit`, it is a read
    /// lock, which excludes only exclusive holders. With `limit` (1 to 65535), it is a permit of a semaphore
    /// with at most that many holders. Otherwise like `acquire`, and in the same queue.
    ///
    /// The acquire fails with `Unsupported` if the servers do not support shared locks.
    // Not arguments of `acquire`: a Swift protocol has no defaults, so its callers would stop compiling.
    #[uniffi::method(default(limit = None, wait = None, lease = None, min_remaining = None, hold_at_least = None))]
    pub fn acquire_shared(
        &self,
        key: String,
        limit: Option<i32>,
        wait: Option<f64>,
        lease: Option<f64>,
        min_remaining: Option<f64>,
        hold_at_least: Option<f64>,
    ) -> Result<Acquire, TicketError> {
        let (shared, limit) = (limit.is_none(), limit.map(i64::from));
        let options =
            AcquireOptions { wait, lease, min_remaining, hold_at_least, limit, shared, ..Default::default() };
        self.acquire_with(key, options)
    }

    /// Like `try_acquire`, for `acquire_shared`.
    #[uniffi::method(default(limit = None, lease = None, hold_at_least = None))]
    pub fn try_acquire_shared(
        &self,
        key: String,
        limit: Option<i32>,
        lease: Option<f64>,
        hold_at_least: Option<f64>,
    ) -> Result<Acquire, TicketError> {
        self.acquire_shared(key, limit, Some(0.0), lease, None, hold_at_least)
    }

    /// Starts taking over a detached lock, from any process or language, for `lease` seconds from now. The
    /// ticket has a new fencing token, so a grant has only one adopter.
    ///
    /// The returned acquire fails with `NotHeld` if the grant was already adopted, was released or has expired,
    /// with `WrongDomain` if it belongs to another cluster, or like `Ticket.renew`. An adoption that completes
    /// after `cancel` is released.
    #[uniffi::method(default(lease = 60.0))]
    pub fn adopt(&self, grant: Grant, lease: f64) -> Result<Acquire, TicketError> {
        Ok(Acquire(Pending::submit(self.0.adopt(grant.to_core()?, lease).validate()?)))
    }

    /// Like `adopt`, for 1 to 256 grants. If the first key in bytewise order fails, nothing changes. If another
    /// fails, all locks are released.
    #[uniffi::method(default(lease = 60.0))]
    pub fn adopt_all(&self, grants: Vec<Grant>, lease: f64) -> Result<AcquireAll, TicketError> {
        let grants = grants.iter().map(Grant::to_core).collect::<Result<Vec<_>, _>>()?;
        Ok(AcquireAll(Pending::submit(self.0.adopt_all(grants, lease).validate()?)))
    }

    /// Releases the lock that was granted with exactly this fencing token.
    ///
    /// Fails with the same errors as `Ticket.release`.
    pub async fn release(&self, key: String, token: u64) -> Result<(), TicketError> {
        Ok(run(self.0.release(key, token)).await.map(drop)?)
    }

    /// Waits up to `timeout` seconds for an open session that can serve acquires.
    ///
    /// Fails with `Auth`, `Tls` or `WrongDomain` as soon as every connection fails for that reason, with
    /// `NotConnected` on timeout, or with `Closed`.
    #[uniffi::method(default(timeout = 10.0))]
    pub async fn wait_ready(&self, timeout: f64) -> Result<(), TicketError> {
        Ok(run(self.0.wait_ready(timeout)).await.map(drop)?)
    }

    /// Returns the status of each connection, in address order.
    pub fn connections(&self) -> Result<Vec<Connection>, TicketError> {
        Ok(self.0.connections()?.into_iter().map(Connection::from).collect())
    }

    /// Shuts the client down gracefully.
    ///
    /// New acquires are rejected, and pending ones fail with `Closed`, or with `Indeterminate` if their
    /// outcome is unknown. Every lock still held by a ticket is released, so first detach any ticket
    /// whose lock must outlive the client. Takes up to 5 s, or up to 2 s if no server responds.
    /// Idempotent.
    ///
    /// A running critical section (`Ticket.enter`) is notified first and gets 5 s more to exit. If it is
    /// still running then, its lease is left to expire.
    ///
    /// A client that is dropped without this call shuts down once its last lock has ended.
    pub async fn shutdown(&self) -> Result<(), TicketError> {
        Ok(run(self.0.close()).await.map(drop)?)
    }
}

/// The status of one connection.
#[derive(uniffi::Record)]
pub struct Connection {
    /// The configured address.
    pub address: String,
    /// Whether a session is open.
    pub open: bool,
    /// The server's fencing domain: 32 hexadecimal digits.
    pub domain: Option<String>,
    /// The server's node ID.
    pub node: Option<u64>,
    /// Whether the node is the leader.
    pub leads: Option<bool>,
    /// Whether protocol extension 1 is in use.
    pub extension: bool,
    /// The reason no session is open.
    pub last_error: Option<String>,
}

impl From<ConnectionStatus> for Connection {
    fn from(status: ConnectionStatus) -> Self {
        let ConnectionStatus { address, open, domain, node, leads, extension, last_error } = status;
        let domain = domain.map(|domain| domain.to_string());
        Self { address, open, domain, node, leads, extension, last_error }
    }
}
