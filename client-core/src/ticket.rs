//! A lock that is held.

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
use crate::release::Explicit;
use crate::renewal::{self, AutoRenewal, Kept, Lease, LeaseEnd};

/// A lock that is held.
///
/// Give it back with [`release`](Ticket::release), which says whether the lock
/// was still held. A ticket that is dropped is given back too, in the
/// background, as well as that can be done within 5 s; the lease ends what fails. Up to
/// 16,384 dropped tickets may wait for that at a time: one that finds no room is left to
/// its lease, and a warning names it.
///
/// A ticket ends with its broker: [`close`](crate::TicketBroker::close) gives back what is
/// still held, unless it was [detached](Ticket::detach).
///
/// Holding a ticket proves little to a database: a process can sleep through
/// the end of its lease. Store the [`token`](Ticket::token) with what the lock
/// protects, and refuse writes with a smaller one, in the same transaction.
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
#[must_use = "a ticket that is dropped is released at once"]
pub struct Ticket {
    key: Arc<str>,
    token: u64,
    /// Where the broker has noted the lock. `None`: this ticket no longer has it.
    entry: Option<Entry>,
    /// Outlives the release that a drop begins, as the broker's tasks must.
    broker_ref: Arc<BrokerRef>,
    owner: u64,
    domain: Option<Domain>,
    end: LeaseEnd,
    /// What the acquire asked for.
    params: AcquireParams,
    /// Whoever renews the lease, if anybody does.
    keeping: OnceLock<AutoRenewal>,
}

/// A held lock as plain data; nothing releases it by itself.
///
/// For handing the lock to another process: it is released by its key and token
/// ([`TicketBroker::release`](crate::TicketBroker::release)).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The lock's name.
    pub key: String,
    /// The fencing token.
    pub token: u64,
    /// The owner number of the acquire.
    pub owner: u64,
    /// The fencing domain, where the server named one.
    pub domain: Option<Domain>,
    /// What was surely left of the lease when the ticket was detached.
    pub remaining: Duration,
}

impl Ticket {
    /// Accepts a grant, unless too little of its lease is left or the broker has
    /// ended; then it is given back.
    pub(crate) fn accept(
        hold: GrantGuard,
        broker_ref: Arc<BrokerRef>,
        owner: u64,
        domain: Option<Domain>,
        ends_at: u64,
        params: AcquireParams,
    ) -> Result<Self, Cause> {
        enough(broker_ref.0.left(ends_at), params.min_remaining)?;
        let Lock { key, token } = hold.lock();
        let entry = broker_ref.0.held.note(hold.lock()).ok_or(Cause::Closed)?;
        hold.take();
        Ok(Self {
            key,
            token,
            entry: Some(entry),
            broker_ref,
            owner,
            domain,
            end: LeaseEnd::new(ends_at),
            params,
            keeping: OnceLock::new(),
        })
    }

    /// Takes the lock from this ticket, to release it or to leave it alone. `None` if the
    /// broker has given it back.
    fn take(&mut self) -> Option<Lock> {
        drop(self.keeping.take());
        self.entry.take().and_then(|entry| self.broker_ref.0.held.take(&entry))
    }

    /// As [`embed::check_lease`](crate::embed::check_lease).
    pub(crate) fn check_lease(&self) -> Result<(), TicketError> {
        let checked = if self.broker_ref.0.held.is_over() {
            Err(Cause::Closed)
        } else {
            enough(self.broker_ref.0.left(self.end.at()), self.params.min_remaining)
        };
        checked.map_err(|cause| cause.about_acquire(&self.key, self.owner))
    }

    /// The lock's name.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The fencing token: greater than that of every earlier grant in the
    /// [domain](Ticket::domain), whatever the key.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.token
    }

    /// The owner number of the acquire, as the server knows it.
    #[must_use]
    pub fn owner(&self) -> u64 {
        self.owner
    }

    /// The fencing domain, within which tokens compare, where the server named one.
    #[must_use]
    pub fn domain(&self) -> Option<Domain> {
        self.domain
    }

    /// What is surely left of the lease; zero when nothing is, and when the broker is closed.
    ///
    /// Counted from before the request left, less half a percent for the drift
    /// of two clocks, on a clock that goes on while the machine sleeps (Linux).
    #[must_use]
    pub fn remaining(&self) -> Duration {
        if self.broker_ref.0.held.is_over() { Duration::ZERO } else { self.broker_ref.0.left(self.end.at()) }
    }

    /// Asks for a lease that lasts `lease` from now on (1 s to 250 s); the token stays.
    ///
    /// [`remaining`](Ticket::remaining) tells what came of it. It never becomes less by that, and
    /// less than was asked for is left where the lock comes to the longest time for which the
    /// server lets it be held (its `--max-hold`, a day). Tried for up to 5 s, over every connection
    /// that can serve; protocol extension 3. For work of unknown length there is
    /// [`keep`](Ticket::keep).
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
    /// The lease ends as before. `NotHeld`: it is over already, and somebody else may have the lock.
    /// `NotConnected`: no answer came within 5 s. `Busy`: the server renews it no further, or not
    /// yet. `Unsupported`: it is of an older version. And `InvalidInput`, `ClientCapacity`, `Closed`,
    /// `Auth`, `Tls`, `WrongDomain`.
    pub fn renew(&self, lease: Duration) -> impl Future<Output = Result<(), TicketError>> + Send + use<> {
        let checked = check_lease(lease).map_err(TicketError::from);
        let held = self.lease();
        let span = tracing::debug_span!("renew", key = &*self.key, token = self.token);
        async move { held.renew(checked?).await }.instrument(span)
    }

    /// Renews the lease in the background, each time a third of it is over, until the ticket is
    /// released, detached or dropped, for at most `up_to` from now.
    ///
    /// The broker's own tasks do it, so that busy callers do not lose the lock. What it returns
    /// tells when the lock is lost in spite of it, before that is so.
    ///
    /// # Errors
    /// `Unsupported`: the server renews no leases, so nothing would last for `up_to`; this is told at
    /// once, and the lock stays as it is. `InvalidInput` if the ticket is kept already, `Closed` after
    /// the end of its broker.
    pub fn keep(&self, up_to: Duration) -> Result<Kept, TicketError> {
        if self.broker_ref.0.held.is_over() {
            return Err(Cause::Closed.about_release(&self.key, self.token));
        }
        let lease_secs = self.params.lease_secs;
        renewal::may_keep(&self.broker_ref.0, lease_secs, up_to)
            .map_err(|cause| cause.about_release(&self.key, self.token))?;
        let mut is_new = false;
        let keeping = self.keeping.get_or_init(|| {
            is_new = true;
            renewal::keep(&self.broker_ref.0, vec![self.lease()], lease_secs, up_to)
        });
        if is_new { Ok(keeping.kept.clone()) } else { Err(Invalid::AlreadyKept.into()) }
    }

    /// Its lease, for whoever renews it.
    pub(crate) fn lease(&self) -> Lease {
        let (shared, key) = (Arc::clone(&self.broker_ref.0), Arc::clone(&self.key));
        Lease { shared, key, token: self.token, end: self.end.clone() }
    }

    /// Gives the lock back, and says whether it was still held.
    ///
    /// Tried for up to 5 s, over every connection that can serve. If the future
    /// is dropped before its end, the release goes on in the background.
    ///
    /// # Errors
    /// `NotHeld`: the lease had run out, and somebody else may have had the lock
    /// since. `ReleaseUnconfirmed`: no answer came within 5 s, or a try lost its answer
    /// and the next one heard that the lock is not held any more. And where nothing was
    /// sent: `Closed` after [`close`](crate::TicketBroker::close), which gives the lock back
    /// itself; `Auth`, `Tls` and `WrongDomain`: the lock is left to its lease;
    /// `ClientCapacity`: the lock is given back in the background.
    pub async fn release(mut self) -> Result<(), TicketError> {
        let shared = &self.broker_ref.0;
        let Some(permit) = shared.quotas.admit(QuotaClass::Release) else {
            let full = Cause::ClientCapacity(shared.quotas.max_pending());
            return Err(full.about_release(&self.key, self.token));
        };
        let Some(lock) = self.take() else {
            return Err(Cause::Closed.about_release(&self.key, self.token));
        };
        let span = tracing::debug_span!("release", key = &*self.key, token = self.token);
        Explicit::new(&self.broker_ref.0, permit, lock).instrument(span).await
    }

    /// Turns the ticket into plain data. Nothing releases it by itself then,
    /// not even the end of the broker, but the end of its lease.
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

/// Whether that much is of use to an acquire that wanted `min_remaining` nanoseconds.
fn enough(left: Duration, min_remaining: u64) -> Result<(), Cause> {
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
