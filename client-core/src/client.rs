//! The broker: what a program acquires locks with.

use std::sync::Arc;
use std::time::Duration;

use tracing::Instrument as _;

use crate::acquire::Acquire;
use crate::broker::{BrokerRef, ConnectionStatus, NoSession, Phase, Shared};
use crate::clock::nanos;
use crate::error::{Cause, TicketError};
use crate::held_locks::Lock;
use crate::input::check_key;
use crate::multi_lock::AcquireAll;
use crate::options::AcquireOptions;
use crate::quota::QuotaClass;
use crate::release::Explicit;

/// Acquires and releases locks, over connections that it keeps by itself.
///
/// Cheap to clone; all clones are one broker. Its tasks run on the runtime on
/// which it was built and end with [`close`](TicketBroker::close), or when the
/// last clone, ticket and acquire is gone.
///
/// ```
/// # let server = ticketing_test_support::Server::start(&[]);
/// # let address = server.addr().to_string();
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// use std::time::Duration;
/// use ticketing::{ErrorKind, TicketBroker};
///
/// let broker = TicketBroker::connect([address])?;
/// match broker.acquire("seat:12", Duration::from_secs(30), Duration::from_secs(10)).await {
///     Ok(ticket) => {
///         // The critical section, guarded by ticket.token().
///         ticket.release().await?;
///     }
///     Err(error) if error.kind() == ErrorKind::Timeout => println!("sold to somebody else"),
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
    /// Waits in the queue of `key` for up to `wait` (at most 255 s; 0 is one
    /// immediate try), then holds the lock for at most `lease` (1 s to 250 s).
    ///
    /// The lock is not re-entrant: its holder queues like anybody else.
    ///
    /// # Errors
    /// - `Timeout`, `Busy`, `NotConnected`: certainly not acquired.
    /// - `Indeterminate`: sent, and the outcome is unknown. It is never sent
    ///   again by itself; [`TicketError::verify`] clears it up.
    /// - `InsufficientLease`: granted too late to be of use, and given back.
    /// - `InvalidInput`, `ClientCapacity`, `Closed`: nothing was sent.
    /// - `Auth`, `Tls`, `WrongDomain`: every connection fails for that reason.
    pub fn acquire(&self, key: &str, wait: Duration, lease: Duration) -> Acquire {
        self.acquire_with(key, AcquireOptions { wait, lease, min_remaining: None })
    }

    /// One immediate try that never enters the queue; `Timeout` if the lock is held.
    ///
    /// # Errors
    /// As [`acquire`](TicketBroker::acquire).
    pub fn try_acquire(&self, key: &str, lease: Duration) -> Acquire {
        self.acquire(key, Duration::ZERO, lease)
    }

    /// An acquire with all its options.
    ///
    /// # Errors
    /// As [`acquire`](TicketBroker::acquire).
    pub fn acquire_with(&self, key: &str, options: AcquireOptions) -> Acquire {
        Acquire::new(Arc::clone(&self.0), key, &options)
    }

    /// Acquires 2 to 32 locks, or none: waits up to `wait` for all of them together, then holds each for
    /// at most `lease`.
    ///
    /// They are taken one after the other in the order of the bytes of their names, whatever the order
    /// of `keys`. So calls of this kind never wait for each other in a circle. Those that are held
    /// already are [renewed](crate::Ticket::renew) while others are waited for, and once more when the
    /// last one comes. Where the server renews nothing, their leases run meanwhile.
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
    ///     println!("{key} is ours, with token {token}");
    /// }
    /// both.release().await?;
    /// # Ok::<(), ticketing::TicketError>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// As [`acquire`](TicketBroker::acquire), for the first lock that was not acquired, whose
    /// [key](TicketError::key) the error names. All others have been given back. That holds for
    /// `Indeterminate` too: the client itself clears that one lock up in the background, within 5 s
    /// unless the broker is [closed](TicketBroker::close) before. [`TicketError::verify`] waits for a
    /// clear answer, but never hands that lock out.
    /// `InsufficientLease`: when the last lock came, too little was left of the lease of this one, or
    /// it ended before. `InvalidInput`: also a key that is named twice. Since servers count whole
    /// seconds, `Timeout` may come up to 1 s after the end of the wait.
    pub fn acquire_all<K: AsRef<str>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        wait: Duration,
        lease: Duration,
    ) -> AcquireAll {
        self.acquire_all_with(keys, AcquireOptions { wait, lease, min_remaining: None })
    }

    /// The same with all options. `min_remaining` counts for each of the locks, when the last one comes.
    ///
    /// # Errors
    /// As [`acquire_all`](TicketBroker::acquire_all).
    pub fn acquire_all_with<K: AsRef<str>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        options: AcquireOptions,
    ) -> AcquireAll {
        AcquireAll::new(Arc::clone(&self.0), keys, options)
    }

    /// Gives back the lock that was granted under exactly this token, wherever
    /// it was granted. A ticket does that by itself; this is for a
    /// [`Grant`](crate::Grant).
    ///
    /// # Errors
    /// As [`Ticket::release`](crate::Ticket::release), and `InvalidInput`. With
    /// `ClientCapacity` nothing is done in the background: call it again.
    pub async fn release(&self, key: &str, token: u64) -> Result<(), TicketError> {
        check_key(key)?;
        let key = key.into();
        let Some(permit) = self.0.0.quotas.admit(QuotaClass::Release) else {
            return Err(Cause::ClientCapacity(self.0.0.quotas.max_pending()).about_release(&key, token));
        };
        let span = tracing::debug_span!("release", key = &*key, token);
        Explicit::new(&self.0.0, permit, Lock { key, token }).instrument(span).await
    }

    /// Waits until a session is open that can be asked for locks.
    ///
    /// # Errors
    /// `Auth`, `Tls` or `WrongDomain` as soon as every connection fails for
    /// that reason; `NotConnected` when the time is over; `Closed`.
    pub async fn wait_ready(&self, timeout: Duration) -> Result<(), TicketError> {
        let until = self.0.0.now().saturating_add(nanos(timeout));
        let ready = Arc::clone(&self.0.0).session(until, Phase::Open, |route| route.pick(0).cloned()).await;
        Ok(ready.map(drop).map_err(|no_session| match no_session {
            NoSession::Closed => Cause::Closed,
            NoSession::Refused(error) => Cause::Refused(error),
            NoSession::Late(error) => Cause::NotConnected(error),
        })?)
    }

    /// What the tasks hold: it keeps nothing alive.
    pub(crate) fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.0.0)
    }

    /// How the connections stand, in the order of the addresses; behind them those to
    /// servers that nobody configured, but others name.
    #[must_use]
    pub fn connections(&self) -> Vec<ConnectionStatus> {
        self.0.0.directory.statuses()
    }

    /// Ends the broker in order: no acquire begins any more, those that wait
    /// end (`Closed`, or `Indeterminate` where that cannot be known), every lock
    /// that a ticket still holds is given back, then all tasks end.
    ///
    /// Those tickets are over: nothing [remains](crate::Ticket::remaining) of them, and their
    /// release says `Closed`. Whoever wants a lock to outlive its broker
    /// [detaches](crate::Ticket::detach) it before.
    ///
    /// Returns when all that is done, within 5 s, and within 2 s where no server answers; the
    /// lease ends what was not confirmed by then. It is done all the same if the future is
    /// dropped, and closing twice does no harm.
    pub async fn close(&self) {
        self.0.0.directory.advance(Phase::Draining);
        self.0.0.reached(Phase::Done).await;
    }
}
