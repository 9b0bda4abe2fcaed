//! The blocking client and its builder.

use std::time::Duration;

use ticketing_protocol::handshake::Domain;

use super::acquire::{Acquire, AcquireAll, Verdict};
use super::election::{Leadership, Watch};
use super::elector::Elector;
use super::ticket::{Ticket, Tickets};
use crate::broker::ConnectionStatus;
use crate::config::options::{AcquireOptions, CampaignOptions, Secret, TlsOptions};
use crate::lock::grant::PortableGrant;
use crate::operation::error::TicketError;
use crate::runtime::Embedded;
use crate::system::threads::block_on;
use crate::telemetry::Subscription;
use crate::types::key_status::{KeyStatus, Leader};

/// The blocking counterpart of the async [`TicketBroker`](crate::TicketBroker). It acquires and releases
/// locks, and manages its own connections.
///
/// Cheap to clone; clones share one client. Its thread exits on [`close`](TicketBroker::close), or within
/// seconds after the last clone and ticket are dropped.
#[derive(Clone, Debug)]
pub struct TicketBroker(pub(super) Embedded);

impl TicketBroker {
    /// Returns a builder for a client.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Creates a client with default settings: no secret, no TLS. Returns immediately and connects in the
    /// background.
    ///
    /// # Errors
    /// See [`Builder::build`].
    pub fn connect<A: AsRef<str>>(addresses: impl IntoIterator<Item = A>) -> Result<Self, TicketError> {
        Self::builder().addresses(addresses).build()
    }

    /// Creates a client from the `TICKETING_*` environment variables.
    ///
    /// # Errors
    /// See [`crate::Builder::from_env`] and [`Builder::build`].
    pub fn from_env() -> Result<Self, TicketError> {
        Builder::from_env()?.build()
    }

    /// The lease is fixed. For one that is renewed, use [`hold_guard`](Self::hold_guard).
    ///
    /// Waits up to `wait` in the queue of `key`, then holds the lock for at most `lease`.
    ///
    /// # Errors
    /// See the async [`acquire`](crate::TicketBroker::acquire).
    pub fn acquire(&self, key: &str, wait: Duration, lease: Duration) -> Result<Ticket, TicketError> {
        block_on(self.0.broker().acquire(key, wait, lease)).map(Ticket)
    }

    /// The lease is fixed. For one that is renewed, use [`try_hold`](Self::try_hold).
    ///
    /// Tries to acquire the lock without queueing. Returns `Timeout` if it is held.
    ///
    /// # Errors
    /// See [`acquire`](TicketBroker::acquire).
    pub fn try_acquire(&self, key: &str, lease: Duration) -> Result<Ticket, TicketError> {
        block_on(self.0.broker().try_acquire(key, lease)).map(Ticket)
    }

    /// The lease is fixed. For one that is renewed, use [`hold_guard_with`](Self::hold_guard_with).
    ///
    /// Acquires a lock with the given options.
    ///
    /// # Errors
    /// See [`acquire`](TicketBroker::acquire).
    pub fn acquire_with(&self, key: &str, options: AcquireOptions) -> Result<Ticket, TicketError> {
        block_on(self.0.broker().acquire_with(key, options)).map(Ticket)
    }

    /// The lease is fixed. For one that is renewed, use [`hold_guard_with`](Self::hold_guard_with).
    ///
    /// Prepares an acquire that can be shared, or observed from another thread.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # use ticketing::{AcquireOptions, blocking::TicketBroker};
    /// # let broker = TicketBroker::connect([address])?;
    /// let permit = broker.request("builds", AcquireOptions::default()).limit(4).wait()?;
    /// println!("building in slot {}", permit.slot());
    /// permit.release()?;
    /// # Ok::<(), ticketing::TicketError>(())
    /// ```
    pub fn request(&self, key: &str, options: AcquireOptions) -> Acquire {
        Acquire(self.0.broker().acquire_with(key, options))
    }

    /// The lease is fixed. For one that is renewed, use [`hold_guard_all`](Self::hold_guard_all).
    ///
    /// Acquires 1 to 256 locks, all or nothing, without deadlocks.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # use std::time::Duration;
    /// # use ticketing::blocking::TicketBroker;
    /// # let broker = TicketBroker::connect([address])?;
    /// let (wait, lease) = (Duration::from_secs(30), Duration::from_secs(10));
    /// let both = broker.acquire_all(["account:7", "account:12"], wait, lease)?;
    /// for (key, token) in both.tokens() {
    ///     println!("acquired {key} with token {token}");
    /// }
    /// both.release()?;
    /// # Ok::<(), ticketing::TicketError>(())
    /// ```
    ///
    /// # Errors
    /// See the async [`acquire_all`](crate::TicketBroker::acquire_all).
    pub fn acquire_all<K: AsRef<str>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        wait: Duration,
        lease: Duration,
    ) -> Result<Tickets, TicketError> {
        block_on(self.0.broker().acquire_all(keys, wait, lease)).map(Tickets)
    }

    /// The lease is fixed. For one that is renewed, use [`hold_guard_all`](Self::hold_guard_all).
    ///
    /// Acquires several locks with the given options.
    ///
    /// # Errors
    /// See [`acquire_all`](TicketBroker::acquire_all).
    pub fn acquire_all_with<K: AsRef<str>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        options: AcquireOptions,
    ) -> Result<Tickets, TicketError> {
        block_on(self.0.broker().acquire_all_with(keys, options)).map(Tickets)
    }

    /// The lease is fixed. For one that is renewed, use [`hold_guard_all`](Self::hold_guard_all).
    ///
    /// Prepares a multi-lock acquire that can have a deadline or resolution.
    pub fn request_all<K: AsRef<str>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        options: AcquireOptions,
    ) -> AcquireAll {
        AcquireAll(self.0.broker().acquire_all_with(keys, options))
    }

    /// Takes over a detached lock under a new token. A grant has only one adopter.
    ///
    /// # Errors
    /// See [`TicketBroker::adopt`](crate::TicketBroker::adopt).
    pub fn adopt(&self, grant: &PortableGrant, lease: Duration) -> Result<Ticket, TicketError> {
        block_on(self.0.broker().adopt(grant, lease)).map(Ticket)
    }

    /// Takes over 1 to 256 detached locks; see the async [`adopt_all`](crate::TicketBroker::adopt_all).
    ///
    /// # Errors
    /// See [`TicketBroker::adopt`](crate::TicketBroker::adopt).
    pub fn adopt_all(&self, grants: &[PortableGrant], lease: Duration) -> Result<Tickets, TicketError> {
        block_on(self.0.broker().adopt_all(grants, lease)).map(Tickets)
    }

    /// Releases the lock if it is held under `token`.
    ///
    /// # Errors
    /// See [`TicketBroker::release`](crate::TicketBroker::release).
    pub fn release(&self, key: &str, token: u64) -> Result<(), TicketError> {
        block_on(self.0.broker().release(key, token))
    }

    /// Waits until this candidate is the leader of the election `name`, and publishes `value`.
    ///
    /// # Errors
    /// See [`TicketBroker::campaign`](crate::TicketBroker::campaign).
    pub fn campaign(&self, name: &str, value: &str) -> Result<Leadership, TicketError> {
        block_on(self.0.broker().campaign(name, value)).map(Leadership)
    }

    /// Campaigns with the given options.
    ///
    /// # Errors
    /// See [`TicketBroker::campaign_with`](crate::TicketBroker::campaign_with).
    pub fn campaign_with(
        &self,
        name: &str,
        value: &str,
        options: CampaignOptions,
    ) -> Result<Leadership, TicketError> {
        block_on(self.0.broker().campaign_with(name, value, options)).map(Leadership)
    }

    /// Creates an [`Elector`], which campaigns repeatedly once it is started.
    ///
    /// # Errors
    /// See [`TicketBroker::elector`](crate::TicketBroker::elector).
    pub fn elector(&self, name: &str, value: &str, options: CampaignOptions) -> Result<Elector, TicketError> {
        self.0.broker().elector(name, value, options).map(Elector)
    }

    /// Returns the leader of the election `name`, if there is one.
    ///
    /// # Errors
    /// See [`TicketBroker::status`](crate::TicketBroker::status).
    pub fn leader(&self, name: &str) -> Result<Option<Leader>, TicketError> {
        block_on(self.0.broker().leader(name))
    }

    /// Follows the leader of the election `name`.
    pub fn watch(&self, name: &str) -> Watch {
        Watch(self.0.broker().watch(name))
    }

    /// Returns the number of holders and waiters of any key, and its leader.
    ///
    /// # Errors
    /// See [`TicketBroker::status`](crate::TicketBroker::status).
    pub fn status(&self, key: &str) -> Result<KeyStatus, TicketError> {
        block_on(self.0.broker().status(key))
    }

    /// Resolves an `Indeterminate` acquire.
    ///
    /// # Errors
    /// See [`TicketError::verify`].
    pub fn verify(&self, error: &TicketError, timeout: Duration) -> Result<Verdict, TicketError> {
        block_on(error.verify(timeout)).map(|verdict| match verdict {
            crate::lock::verify::Verdict::Held(ticket) => Verdict::Held(Ticket(ticket)),
            crate::lock::verify::Verdict::NotAcquired => Verdict::NotAcquired,
        })
    }

    /// Waits until a connection is ready to serve acquires.
    ///
    /// # Errors
    /// See [`TicketBroker::wait_ready`](crate::TicketBroker::wait_ready).
    pub fn wait_ready(&self, timeout: Duration) -> Result<(), TicketError> {
        block_on(self.0.broker().wait_ready(timeout))
    }

    /// Returns the status of each connection, in address order.
    #[must_use]
    pub fn connections(&self) -> Vec<ConnectionStatus> {
        self.0.broker().connections()
    }

    /// Subscribes to the events of this client. Read them with [`Subscription::blocking_recv`].
    pub fn subscribe(&self) -> Subscription {
        self.0.broker().subscribe()
    }

    /// Shuts the client down gracefully and stops its thread. See
    /// [`TicketBroker::close`](crate::TicketBroker::close).
    pub fn close(&self) {
        self.0.close();
    }
}

/// Builds a [`TicketBroker`], with the same settings as the async [`Builder`](crate::Builder).
#[derive(Clone, Debug, Default)]
#[must_use = "a builder does nothing before build()"]
pub struct Builder(pub(crate) crate::builder::Builder);

impl Builder {
    /// Returns a builder with the settings of the `TICKETING_*` environment variables.
    ///
    /// # Errors
    /// See [`crate::Builder::from_env`].
    pub fn from_env() -> Result<Self, TicketError> {
        crate::builder::Builder::from_env().map(Self)
    }

    /// Adds a server address. See [`Builder::address`](crate::Builder::address).
    pub fn address(self, address: impl AsRef<str>) -> Self {
        Self(self.0.address(address))
    }

    /// Adds several server addresses.
    pub fn addresses<A: AsRef<str>>(self, addresses: impl IntoIterator<Item = A>) -> Self {
        Self(self.0.addresses(addresses))
    }

    /// Sets the client secret. Default: none.
    #[doc(alias = "token")]
    pub fn secret(self, secret: impl Into<Secret>) -> Self {
        Self(self.0.secret(secret))
    }

    /// Reads the client secret from a file; see [`crate::Builder::secret_file`].
    pub fn secret_file(self, path: impl Into<std::path::PathBuf>) -> Self {
        Self(self.0.secret_file(path))
    }

    /// Enables TLS. Default: plain TCP.
    pub fn tls(self, options: TlsOptions) -> Self {
        Self(self.0.tls(options))
    }

    /// Accepts only servers in this fencing domain. Default: any domain.
    pub fn expect_domain(self, domain: Domain) -> Self {
        Self(self.0.expect_domain(domain))
    }

    /// Limits the number of pending acquires and, separately, of pending releases. Default: 16,384.
    pub fn max_pending(self, requests: usize) -> Self {
        Self(self.0.max_pending(requests))
    }

    /// Restricts the client to the configured addresses. See
    /// [`Builder::only_configured`](crate::Builder::only_configured).
    pub fn only_configured(self, only: bool) -> Self {
        Self(self.0.only_configured(only))
    }

    /// Sets the client name that operators see. See [`Builder::client_name`](crate::Builder::client_name).
    pub fn client_name(self, name: impl Into<String>) -> Self {
        Self(self.0.client_name(name))
    }

    /// See [`crate::Builder::drain_timeout`].
    pub fn drain_timeout(self, timeout: Duration) -> Self {
        Self(self.0.drain_timeout(timeout))
    }

    /// Starts the client's thread. Returns immediately and connects in the background.
    ///
    /// # Errors
    /// See the async [`Builder::build`](crate::Builder::build).
    pub fn build(self) -> Result<TicketBroker, TicketError> {
        Embedded::start(self.0).map(TicketBroker)
    }
}
