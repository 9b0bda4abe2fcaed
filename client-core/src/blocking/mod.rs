//! The synchronous client. It mirrors the async API, and each call blocks its thread.
//!
//! Each client has one background thread with a small runtime for its connections. Calls are polled on the
//! calling thread, so any number of threads can call concurrently. A call inside an async runtime does not
//! panic, but it blocks that runtime: use the async client there.
//!
//! ```
//! # let server = ticketing_test_support::Server::start(&[]);
//! # let address = server.addr().to_string();
//! use std::time::Duration;
//! use ticketing::blocking::TicketBroker;
//!
//! let broker = TicketBroker::connect([address])?;
//! let ticket = broker.acquire("seat:12", Duration::from_secs(30), Duration::from_secs(10))?;
//! ticket.release()?;
//! broker.close();
//! # Ok::<(), ticketing::TicketError>(())
//! ```

mod elector;
mod monitor;

use std::time::Duration;

pub use self::elector::{Elector, Term};
pub use self::monitor::Kept;
use crate::runtime::Embedded;
use crate::system::threads::block_on;
use crate::{
    AcquireOptions, CampaignOptions, ConnectionStatus, Domain, ExtendedGrant, Grant, KeyStatus, Leader,
    Secret, Share, TicketError, TlsOptions,
};

/// The blocking counterpart of the async [`TicketBroker`](crate::TicketBroker). It acquires and releases
/// locks, and manages its own connections.
///
/// Cheap to clone; clones share one client. Its thread exits on [`close`](TicketBroker::close), or within
/// seconds after the last clone and ticket are dropped.
#[derive(Clone, Debug)]
pub struct TicketBroker(Embedded);

/// Builds a [`TicketBroker`], with the same settings as the async [`Builder`](crate::Builder).
#[derive(Clone, Debug, Default)]
#[must_use = "a builder does nothing before build()"]
pub struct Builder(crate::Builder);

/// A handle to a held lock. Dropping it releases the lock in the background.
#[derive(Debug)]
#[must_use = "dropping a ticket releases the lock immediately"]
pub struct Ticket(crate::Ticket);

/// A set of held locks. Dropping it releases them in the background. See [`TicketBroker::acquire_all`].
#[derive(Debug)]
#[must_use = "dropping the tickets releases the locks immediately"]
pub struct Tickets(crate::Tickets);

/// A multi-lock acquire that has not started. See [`TicketBroker::request_all`].
#[derive(Debug)]
#[must_use = "an acquire does nothing before wait()"]
pub struct AcquireAll(crate::AcquireAll);

/// An acquire that has not started. See [`TicketBroker::request`].
#[derive(Debug)]
#[must_use = "an acquire does nothing before wait()"]
pub struct Acquire(crate::Acquire);

/// Queries the queue position of an acquire, or changes its limit, from any thread.
#[derive(Clone, Debug)]
pub struct Placement(crate::Placement);

/// The leadership of an election. Dropping it resigns in the background. See [`TicketBroker::campaign`].
#[derive(Debug)]
#[must_use = "dropping the leadership resigns immediately"]
pub struct Leadership(crate::Leadership);

/// An endless iterator over the leaders of an election. See [`Watch::next`](crate::Watch::next).
#[derive(Debug)]
#[must_use = "a watch does nothing until `next` is called"]
pub struct Watch(crate::Watch);

/// The resolved outcome of an indeterminate acquire.
#[derive(Debug)]
pub enum Verdict {
    /// The lock was granted and is held.
    Held(Ticket),
    /// The lock was not acquired, and this request can no longer be granted.
    NotAcquired,
}

impl Builder {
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

    /// Legacy alias of [`secret`](Self::secret).
    #[doc(hidden)]
    pub fn token(self, secret: impl Into<Secret>) -> Self {
        Self(self.0.token(secret))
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

    /// Starts the client's thread. Returns immediately and connects in the background.
    ///
    /// # Errors
    /// See the async [`Builder::build`](crate::Builder::build). Also `InvalidInput` if the thread cannot be
    /// started.
    pub fn build(self) -> Result<TicketBroker, TicketError> {
        Embedded::start(self.0).map(TicketBroker)
    }
}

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

    /// Waits up to `wait` in the queue of `key`, then holds the lock for at most `lease`.
    ///
    /// # Errors
    /// See the async [`acquire`](crate::TicketBroker::acquire).
    pub fn acquire(&self, key: &str, wait: Duration, lease: Duration) -> Result<Ticket, TicketError> {
        block_on(self.0.broker().acquire(key, wait, lease)).map(Ticket)
    }

    /// Tries to acquire the lock without queueing. Returns `Timeout` if it is held.
    ///
    /// # Errors
    /// See [`acquire`](TicketBroker::acquire).
    pub fn try_acquire(&self, key: &str, lease: Duration) -> Result<Ticket, TicketError> {
        block_on(self.0.broker().try_acquire(key, lease)).map(Ticket)
    }

    /// Acquires a lock with the given options.
    ///
    /// # Errors
    /// See [`acquire`](TicketBroker::acquire).
    pub fn acquire_with(&self, key: &str, options: AcquireOptions) -> Result<Ticket, TicketError> {
        block_on(self.0.broker().acquire_with(key, options)).map(Ticket)
    }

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

    /// Acquires 1 to 32 locks, all or nothing, without deadlocks.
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

    /// Prepares a multi-lock acquire that can have a deadline or resolution.
    pub fn request_all<K: AsRef<str>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        options: AcquireOptions,
    ) -> AcquireAll {
        AcquireAll(self.0.broker().acquire_all_with(keys, options))
    }

    /// Takes over a detached lock, and renews it for `lease` from now.
    ///
    /// # Errors
    /// See [`TicketBroker::adopt`](crate::TicketBroker::adopt).
    pub fn adopt<G: Clone + Into<ExtendedGrant>>(
        &self,
        grant: &G,
        lease: Duration,
    ) -> Result<Ticket, TicketError> {
        block_on(self.0.broker().adopt(grant, lease)).map(Ticket)
    }

    /// Takes over 1 to 32 detached locks, all or nothing.
    ///
    /// # Errors
    /// See [`TicketBroker::adopt`](crate::TicketBroker::adopt).
    pub fn adopt_all<G: Clone + Into<ExtendedGrant>>(
        &self,
        grants: &[G],
        lease: Duration,
    ) -> Result<Tickets, TicketError> {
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
            crate::Verdict::Held(ticket) => Verdict::Held(Ticket(ticket)),
            crate::Verdict::NotAcquired => Verdict::NotAcquired,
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

    /// Shuts the client down gracefully and stops its thread. See
    /// [`TicketBroker::close`](crate::TicketBroker::close).
    pub fn close(&self) {
        self.0.close();
    }
}

impl Acquire {
    /// Allows up to `limit` holders, including this one. See [`Acquire::limit`](crate::Acquire::limit).
    pub fn limit(self, limit: u16) -> Self {
        Self(self.0.limit(limit))
    }

    /// Requests a shared (read) lock. See [`Acquire::shared`](crate::Acquire::shared).
    pub fn shared(self) -> Self {
        Self(self.0.shared())
    }

    /// Resolves an indeterminate outcome. See [`Acquire::resolve`](crate::Acquire::resolve).
    pub fn resolve(self) -> Self {
        Self(self.0.resolve())
    }

    /// Cancels the acquire `after` its start. See [`Acquire::deadline`](crate::Acquire::deadline).
    pub fn deadline(self, after: Duration) -> Self {
        Self(self.0.deadline(after))
    }

    /// Returns a handle that another thread can use while this one waits.
    #[must_use]
    pub fn placement(&self) -> Placement {
        Placement(self.0.placement())
    }

    /// Sends the request and waits for the lock.
    ///
    /// # Errors
    /// See the async [`acquire`](crate::TicketBroker::acquire).
    pub fn wait(self) -> Result<Ticket, TicketError> {
        block_on(self.0).map(Ticket)
    }
}

impl AcquireAll {
    /// Resolves an indeterminate outcome. See [`Acquire::resolve`](crate::Acquire::resolve).
    pub fn resolve(self) -> Self {
        Self(self.0.resolve())
    }

    /// Cancels the acquire `after` its start. See [`Acquire::deadline`](crate::Acquire::deadline).
    pub fn deadline(self, after: Duration) -> Self {
        Self(self.0.deadline(after))
    }

    /// Sends the requests and waits for the locks.
    ///
    /// # Errors
    /// See the async [`acquire_all`](crate::TicketBroker::acquire_all).
    pub fn wait(self) -> Result<Tickets, TicketError> {
        block_on(self.0).map(Tickets)
    }
}

impl Placement {
    /// Queries the server for the current queue position.
    ///
    /// # Errors
    /// See [`Placement::place`](crate::Placement::place).
    pub fn place(&self) -> Result<crate::Place, TicketError> {
        block_on(self.0.place())
    }

    /// Changes the limit of a shared acquire, and returns its queue position.
    ///
    /// # Errors
    /// See [`Placement::set_limit`](crate::Placement::set_limit).
    pub fn set_limit(&self, limit: u16) -> Result<crate::Place, TicketError> {
        block_on(self.0.set_limit(limit))
    }
}

impl Leadership {
    /// The fencing token. It is greater than that of every earlier leader.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.0.token()
    }

    /// Returns the underlying lock as plain data, for fencing.
    #[must_use]
    pub fn to_grant(&self) -> ExtendedGrant {
        self.0.ticket().to_grant()
    }

    /// Returns a handle with which any thread can check or wait for the loss.
    #[must_use]
    pub fn monitor(&self) -> Kept {
        Kept(self.0.monitor())
    }

    /// Blocks until the leadership is lost, and returns why. See [`Leadership::lost`](crate::Leadership::lost).
    #[must_use]
    pub fn lost(&self) -> crate::LossReason {
        block_on(self.0.lost())
    }

    /// Resigns, so that the next candidate is elected.
    ///
    /// # Errors
    /// See [`Leadership::resign`](crate::Leadership::resign).
    pub fn resign(self) -> Result<(), TicketError> {
        block_on(self.0.resign())
    }
}

impl Iterator for Watch {
    type Item = Result<Option<Leader>, TicketError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(block_on(self.0.next()))
    }
}

impl Ticket {
    /// The lock key.
    #[must_use]
    pub fn key(&self) -> &str {
        self.0.key()
    }

    /// The fencing token. It is greater than that of every earlier grant in the domain.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.0.token()
    }

    /// The number to fence with: the [generation](Share::generation) of a share, and otherwise the token.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.0.generation()
    }

    /// The [slot](Share::slot) of a share, and otherwise 0.
    #[must_use]
    pub fn slot(&self) -> u16 {
        self.0.slot()
    }

    /// The share, or `None` for an exclusive lock.
    #[must_use]
    pub fn share(&self) -> Option<Share> {
        self.0.share()
    }

    /// The owner ID of the acquire, as sent to the server.
    #[must_use]
    pub fn owner(&self) -> u64 {
        self.0.owner()
    }

    /// The fencing domain in which tokens are comparable, if the server reported one.
    #[must_use]
    pub fn domain(&self) -> Option<Domain> {
        self.0.domain()
    }

    /// A lower bound on the remaining lease time. Zero after expiry.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.0.remaining()
    }

    /// Renews the lease for `lease` from now (1 s to 250 s). The token does not change.
    ///
    /// # Errors
    /// See [`Ticket::renew`](crate::Ticket::renew).
    pub fn renew(&self, lease: Duration) -> Result<(), TicketError> {
        block_on(self.0.renew(lease))
    }

    /// Auto-renews the lease on the client's thread until the ticket is released, detached or dropped, or
    /// `up_to` has elapsed.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # use std::time::Duration;
    /// # use ticketing::blocking::TicketBroker;
    /// # let broker = TicketBroker::connect([address])?;
    /// let ticket = broker.acquire("report", Duration::ZERO, Duration::from_secs(30))?;
    /// let kept = ticket.keep(Duration::from_secs(6 * 3600))?;
    /// for page in 1..=100 {
    ///     if kept.is_lost() {
    ///         break;
    ///     }
    ///     // Write the page, guarded by ticket.token().
    ///     # let _ = page;
    /// }
    /// ticket.release()?;
    /// # Ok::<(), ticketing::TicketError>(())
    /// ```
    ///
    /// # Errors
    /// See [`Ticket::keep`](crate::Ticket::keep).
    pub fn keep(&self, up_to: Duration) -> Result<Kept, TicketError> {
        self.0.keep(up_to).map(Kept)
    }

    /// Marks the start of the critical section. The returned handle reports when the work must stop.
    ///
    /// # Errors
    /// See [`Ticket::enter`](crate::Ticket::enter).
    pub fn enter(&self) -> Result<Kept, TicketError> {
        self.0.enter().map(Kept)
    }

    /// Ends the critical section and releases the lock. After a loss, the lease is left to expire instead.
    ///
    /// # Errors
    /// See [`Ticket::exit`](crate::Ticket::exit).
    pub fn exit(self) -> Result<(), TicketError> {
        block_on(self.0.exit())
    }

    /// Delays the release of the lock until `duration` (at most 250 s) after the grant.
    ///
    /// # Errors
    /// See [`Ticket::hold_at_least`](crate::Ticket::hold_at_least).
    pub fn hold_at_least(&self, duration: Duration) -> Result<(), TicketError> {
        block_on(self.0.hold_at_least(duration))
    }

    /// Releases the lock, and reports whether it was still held.
    ///
    /// # Errors
    /// See [`Ticket::release`](crate::Ticket::release).
    pub fn release(self) -> Result<(), TicketError> {
        block_on(self.0.release())
    }

    /// Converts the ticket into plain data. The lock stays held until it is released explicitly or its lease
    /// expires.
    ///
    /// A `Grant` cannot fence a share: use [`detach_extended`](Self::detach_extended) for those.
    #[must_use]
    pub fn detach(self) -> Grant {
        self.0.detach()
    }

    /// Like [`detach`](Ticket::detach), and preserves the share.
    #[must_use]
    pub fn detach_extended(self) -> ExtendedGrant {
        self.0.detach_extended()
    }

    /// Returns the lock as plain data, without detaching it.
    #[must_use]
    pub fn to_grant(&self) -> ExtendedGrant {
        self.0.to_grant()
    }
}

impl Tickets {
    /// Returns the key and fencing token of each lock, in bytewise key order.
    pub fn tokens(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.tokens()
    }

    /// Returns the fencing token for `key`, or `None` if it is not in the set.
    #[must_use]
    pub fn token(&self, key: &str) -> Option<u64> {
        self.0.token(key)
    }

    /// The fencing domain in which tokens are comparable, if the server reported one.
    #[must_use]
    pub fn domain(&self) -> Option<Domain> {
        self.0.domain()
    }

    /// Returns the shortest remaining time of all leases.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.0.remaining()
    }

    /// Renews all leases for `lease` from now (1 s to 250 s).
    ///
    /// # Errors
    /// See [`Tickets::renew`](crate::Tickets::renew).
    pub fn renew(&self, lease: Duration) -> Result<(), TicketError> {
        block_on(self.0.renew(lease))
    }

    /// Auto-renews all leases until `up_to` has elapsed. The returned handle reports when any lock is
    /// lost.
    ///
    /// # Errors
    /// See [`Tickets::keep`](crate::Tickets::keep).
    pub fn keep(&self, up_to: Duration) -> Result<Kept, TicketError> {
        self.0.keep(up_to).map(Kept)
    }

    /// Marks the start of the critical section. The returned handle reports when the work must stop.
    ///
    /// # Errors
    /// See [`Tickets::enter`](crate::Tickets::enter).
    pub fn enter(&self) -> Result<Kept, TicketError> {
        self.0.enter().map(Kept)
    }

    /// Ends the critical section and releases all locks. After a loss, the lease is left to expire instead.
    ///
    /// # Errors
    /// See [`Tickets::exit`](crate::Tickets::exit).
    pub fn exit(self) -> Result<(), TicketError> {
        block_on(self.0.exit())
    }

    /// Delays the release of all locks until `duration` (at most 250 s) after the grant.
    ///
    /// # Errors
    /// See [`Tickets::hold_at_least`](crate::Tickets::hold_at_least).
    pub fn hold_at_least(&self, duration: Duration) -> Result<(), TicketError> {
        block_on(self.0.hold_at_least(duration))
    }

    /// Releases all locks, and reports those that were no longer held.
    ///
    /// # Errors
    /// See [`Tickets::release`](crate::Tickets::release).
    pub fn release(self) -> Result<(), TicketError> {
        block_on(self.0.release())
    }

    /// Converts the tickets into plain data. The locks stay held until they are released explicitly or their
    /// leases expire.
    ///
    /// A `Grant` cannot fence a share: use [`detach_extended`](Self::detach_extended) for those.
    #[must_use]
    pub fn detach(self) -> Vec<Grant> {
        self.0.detach()
    }

    /// Like [`detach`](Tickets::detach), and preserves the shares of adopted grants.
    #[must_use]
    pub fn detach_extended(self) -> Vec<ExtendedGrant> {
        self.0.detach_extended()
    }
}
