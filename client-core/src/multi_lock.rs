//! Several locks at once: all or nothing, and without deadlocks.
//!
//! Whoever wants them takes them one after the other, and all in the same order: that of the bytes of
//! their names, which is the same in every language. Asked for at once, the requests of two clients
//! could mix on their way, and each would get what the other waits for.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ticketing_protocol::Key;
use ticketing_protocol::handshake::Domain;

use crate::acquire::Acquire;
use crate::broker::BrokerRef;
use crate::clock::SECOND;
use crate::error::{Cause, TicketError};
use crate::input::{AcquireParams, Invalid, MULTI_LOCK_KEYS, check_lease};
use crate::options::AcquireOptions;
use crate::renewal::{self, AutoRenewal, Kept};
use crate::ticket::{Grant, Ticket};

/// How long the background tries to find out what became of an acquire whose answer was lost.
const CLEAR_UP: Duration = Duration::from_secs(5);

/// An acquire of several locks under way: a future of [`Tickets`]; made by
/// [`TicketBroker::acquire_all`](crate::TicketBroker::acquire_all).
///
/// It begins when it is first polled, and its wait counts from there. Dropping it is safe at any
/// moment: it leaves the queue in which it waits, and gives back what it has taken so far.
#[must_use = "futures do nothing unless awaited"]
pub struct AcquireAll(Option<Steps>);

/// What it does, from one poll to the next, until it has told its outcome.
type Steps = Pin<Box<dyn Future<Output = Result<Tickets, TicketError>> + Send>>;

/// Several locks that are held; see [`TicketBroker::acquire_all`](crate::TicketBroker::acquire_all).
///
/// Each has a fencing token of its own. What is protected by two of them stores both tokens, and is
/// written only where neither stored one is greater.
///
/// Dropped, they are all given back in the background, as a [`Ticket`] is.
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
#[must_use = "tickets that are dropped are released at once"]
pub struct Tickets {
    /// Whoever renews the leases, if anybody does. Dropped before the tickets are.
    keeping: OnceLock<AutoRenewal>,
    /// In the order in which they were taken.
    tickets: Vec<Ticket>,
    broker_ref: Arc<BrokerRef>,
    lease_secs: u8,
}

impl AcquireAll {
    pub(crate) fn new<K: AsRef<str>>(
        broker_ref: Arc<BrokerRef>,
        keys: impl IntoIterator<Item = K>,
        options: AcquireOptions,
    ) -> Self {
        let checked = in_order(keys).and_then(|keys| Ok((keys, AcquireParams::check(&options)?)));
        Self(Some(Box::pin(async move {
            let (keys, params) = checked?;
            acquire(broker_ref, keys, options, params).await
        })))
    }
}

impl Future for AcquireAll {
    type Output = Result<Tickets, TicketError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(steps) = &mut self.0 else { return Poll::Ready(Err(Invalid::AlreadyCompleted.into())) };
        let outcome = ready!(steps.as_mut().poll(cx));
        self.0 = None;
        Poll::Ready(outcome)
    }
}

impl fmt::Debug for AcquireAll {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AcquireAll").finish_non_exhaustive()
    }
}

/// The keys in the order in which everybody takes them.
fn in_order<K: AsRef<str>>(keys: impl IntoIterator<Item = K>) -> Result<Vec<Arc<str>>, Invalid> {
    // Whoever names too many may name any number of them.
    let keys: Vec<K> = keys.into_iter().take(MULTI_LOCK_KEYS.end() + 1).collect();
    if !MULTI_LOCK_KEYS.contains(&keys.len()) {
        return Err(Invalid::HowMany(keys.len()));
    }
    for (number, key) in keys.iter().enumerate() {
        Key::new(key.as_ref()).map_err(|invalid| Invalid::KeyAt(number + 1, invalid))?;
    }
    let mut keys: Vec<Arc<str>> = keys.iter().map(|key| key.as_ref().into()).collect();
    // Texts compare by their bytes.
    keys.sort_unstable();
    let twice = keys.iter().zip(keys.iter().skip(1)).find(|(one, next)| one == next);
    match twice {
        Some((key, _)) => Err(Invalid::DuplicateKey(Arc::clone(key))),
        None => Ok(keys),
    }
}

/// Takes one after the other. Whatever ends it drops the tickets, and so gives the locks back.
async fn acquire(
    broker_ref: Arc<BrokerRef>,
    keys: Vec<Arc<str>>,
    options: AcquireOptions,
    params: AcquireParams,
) -> Result<Tickets, TicketError> {
    let lease_secs = params.lease_secs;
    let too_late = |ticket: &Ticket| {
        let wanted = options.min_remaining.unwrap_or_default();
        let cause = Cause::InsufficientLease { left: Duration::ZERO, wanted };
        cause.about_acquire(&ticket.key().into(), ticket.owner())
    };
    let until = broker_ref.0.now().saturating_add(u64::from(params.wait_secs) * SECOND);
    let mut tickets = Vec::with_capacity(keys.len());
    for key in keys {
        let options = AcquireOptions { wait: broker_ref.0.left(until), ..options };
        let next = Acquire::new(Arc::clone(&broker_ref), &key, &options);
        let outcome = tokio::select! {
            biased;
            outcome = next => outcome,
            over = first_over(&tickets, lease_secs) => Err(too_late(over)),
        };
        match outcome {
            Ok(ticket) => tickets.push(ticket),
            Err(mut error) => {
                clear_up(&broker_ref, &mut error);
                return Err(error);
            }
        }
    }
    if let Some((_fresh, earlier)) = tickets.split_last() {
        let leases: Vec<_> = earlier.iter().map(Ticket::lease).collect();
        let renewed = join_all(leases.iter().map(|lease| lease.renew_beyond(lease_secs))).await;
        for (ticket, renewed) in earlier.iter().zip(renewed) {
            // Else the old end stands, and what is left decides.
            if renewed.is_err_and(|error| error.is_not_held()) {
                return Err(too_late(ticket));
            }
        }
    }
    let tickets = Tickets { keeping: OnceLock::new(), tickets, broker_ref, lease_secs };
    tickets.each().iter().try_for_each(Ticket::check_lease)?;
    Ok(tickets)
}

/// Renews what is held for as long as it is polled. Returns the first lock that is over in spite of that.
async fn first_over(tickets: &[Ticket], lease_secs: u8) -> &Ticket {
    let hold = |ticket| async move {
        Ticket::lease(ticket).hold(lease_secs).await;
        ticket
    };
    match tickets.iter().map(hold).collect::<FuturesUnordered<_>>().next().await {
        Some(ticket) => ticket,
        None => std::future::pending().await,
    }
}

/// Where it is unknown whether the failed one is held: finds out, and gives it back.
fn clear_up(broker_ref: &Arc<BrokerRef>, error: &mut TicketError) {
    let Some(uncertain) = error.disown() else { return };
    // The broker goes on for so long, whoever drops it.
    let broker = Arc::clone(broker_ref);
    broker_ref.0.spawn(async move {
        match uncertain.verify(CLEAR_UP).await {
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "a lock is left to its lease, if it was granted at all"),
        }
        drop(broker);
    });
}

impl Tickets {
    pub(crate) fn each(&self) -> &[Ticket] {
        &self.tickets
    }

    /// The name and the fencing token of each lock, in the order in which they were taken: that of the
    /// bytes of their names.
    pub fn tokens(&self) -> impl Iterator<Item = (&str, u64)> {
        self.tickets.iter().map(|ticket| (ticket.key(), ticket.token()))
    }

    /// The fencing token of one of the locks; `None` if it is not among them.
    #[must_use]
    pub fn token(&self, key: &str) -> Option<u64> {
        self.tokens().find(|(name, _)| *name == key).map(|(_, token)| token)
    }

    /// The fencing domain, within which tokens compare, where the server named one.
    #[must_use]
    pub fn domain(&self) -> Option<Domain> {
        self.tickets.first().and_then(Ticket::domain)
    }

    /// What is surely left of all leases: the least of what [remains](Ticket::remaining) of each.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.tickets.iter().map(Ticket::remaining).min().unwrap_or_default()
    }

    /// Asks for leases that last `lease` from now on (1 s to 250 s), all at the same time; see
    /// [`Ticket::renew`].
    ///
    /// # Errors
    /// As there. Where several renewals fail, [`others`](TicketError::others) has the rest.
    pub fn renew(&self, lease: Duration) -> impl Future<Output = Result<(), TicketError>> + Send + use<> {
        let checked = check_lease(lease);
        let renewals: Vec<_> = self.tickets.iter().map(|ticket| ticket.renew(lease)).collect();
        async move {
            checked?;
            TicketError::of_several(join_all(renewals).await)
        }
    }

    /// Renews all leases in the background, for at most `up_to` from now; see [`Ticket::keep`]. What it
    /// returns tells when the first of the locks is lost.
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
    ///     _ = kept.lost() => println!("stopped: one of the locks is about to end"),
    /// }
    /// both.release().await?;
    /// # Ok::<(), ticketing::TicketError>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// As there.
    pub fn keep(&self, up_to: Duration) -> Result<Kept, TicketError> {
        if self.broker_ref.0.held.is_over() {
            return Err(Cause::Closed.into());
        }
        renewal::may_keep(&self.broker_ref.0, self.lease_secs, up_to)?;
        let mut is_new = false;
        let keeping = self.keeping.get_or_init(|| {
            is_new = true;
            let leases = self.tickets.iter().map(Ticket::lease).collect();
            renewal::keep(&self.broker_ref.0, leases, self.lease_secs, up_to)
        });
        if is_new { Ok(keeping.kept.clone()) } else { Err(Invalid::AlreadyKept.into()) }
    }

    /// Gives all locks back, at the same time, and says which of them were not held any more.
    ///
    /// If the future is dropped before its end, the releases go on in the background.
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
    /// As [`Ticket::release`], for one lock. `NotHeld` comes before all others; where several releases
    /// fail, [`others`](TicketError::others) has the rest. What is in neither was released.
    pub async fn release(self) -> Result<(), TicketError> {
        let Self { keeping, tickets, .. } = self;
        drop(keeping);
        TicketError::of_several(join_all(tickets.into_iter().map(Ticket::release)).await)
    }

    /// Turns the tickets into plain data, in the order of [`tokens`](Tickets::tokens). Nothing releases
    /// the locks by itself then but the end of their leases.
    #[must_use]
    pub fn detach(self) -> Vec<Grant> {
        let Self { keeping, tickets, .. } = self;
        drop(keeping);
        tickets.into_iter().map(Ticket::detach).collect()
    }
}

impl fmt::Debug for Tickets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tickets").field(&self.tickets).finish()
    }
}
