//! Longer leases: one renewal at a time, or all of them until a lock is given back.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ticketing_protocol::Extensions;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use crate::broker::{Phase, Shared};
use crate::clock::{SECOND, nanos};
use crate::connection::{Response, SessionHandle};
use crate::error::{Cause, TicketError};
use crate::held_locks::Lock;
use crate::quota::{Permit, QuotaClass, RELEASE_TIMEOUT};
use crate::retry::{NoResponse, Retry};

/// By so much more than its holder counts on may a lease last: half a percent of the longest.
const UNCOUNTED: Duration = Duration::from_millis(1250);

/// The signal of a lost lock comes so long before its lease may end, or a fifth of the lease if that
/// is less.
const MOST_NOTICE: Duration = Duration::from_secs(2);

/// Between two tries to renew a lease, or a tenth of the lease if that is less.
const MOST_PAUSE: Duration = Duration::from_secs(1);

/// Timers stand still while the machine sleeps, and the lease does not: look again this often.
const LOOK: Duration = Duration::from_secs(1);

/// A lock whose lease is renewed; see [`Ticket::keep`](crate::Ticket::keep).
///
/// Cheap to clone. It holds nothing by itself: the lock is the [`Ticket`](crate::Ticket)'s.
///
/// ```
/// # let server = ticketing_test_support::Server::start(&[]);
/// # let address = server.addr().to_string();
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// # async fn write_report(_token: u64) {}
/// use std::time::Duration;
/// use ticketing::TicketBroker;
///
/// let broker = TicketBroker::connect([address])?;
/// let ticket = broker.acquire("report", Duration::ZERO, Duration::from_secs(30)).await?;
/// let kept = ticket.keep(Duration::from_secs(6 * 3600))?;
/// tokio::select! {
///     () = write_report(ticket.token()) => println!("done"),
///     _ = kept.lost() => println!("stopped: the lock is about to end"),
/// }
/// ticket.release().await?;
/// # Ok::<(), ticketing::TicketError>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Kept {
    state: watch::Receiver<State>,
    ends: Arc<[LeaseEnd]>,
    now: fn() -> u64,
}

/// What has become of a lock that is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Held,
    GivenBack,
    Lost,
}

impl Kept {
    /// Waits until the lock ends: `true` if it is lost, `false` if it was given back in order.
    ///
    /// It is lost when somebody else may have it soon: its lease could not be renewed and is about
    /// to end, it has been held for as long as was asked for or the server allows, or the broker
    /// was closed. This returns before the end of the lease, by a fifth of it or 2 s, so stop what
    /// the lock protects.
    pub async fn lost(&self) -> bool {
        let mut state = self.state.clone();
        // Nobody changes it any more once its sender has gone.
        let _ = state.wait_for(|state| *state != State::Held).await;
        self.is_lost()
    }

    /// Whether the lock is lost; see [`lost`](Kept::lost).
    #[must_use]
    pub fn is_lost(&self) -> bool {
        match *self.state.borrow() {
            // Whoever keeps it may have been stopped with the rest of the process.
            State::Held => self.ends.iter().any(|end| end.at() <= (self.now)()),
            State::GivenBack => false,
            State::Lost => true,
        }
    }
}

/// The end of a lease as its holder counts it, in nanoseconds on the clock of the broker. A renewal
/// only moves it on; 0: the lock is held no more, whatever an earlier answer says.
#[derive(Clone, Debug)]
pub(crate) struct LeaseEnd(Arc<AtomicU64>);

impl LeaseEnd {
    pub(crate) fn new(at: u64) -> Self {
        Self(Arc::new(AtomicU64::new(at)))
    }

    pub(crate) fn at(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    fn move_on(&self, to: u64) {
        let later = |at: u64| (at != 0).then_some(at.max(to));
        // Otherwise it is over.
        let _ = self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, later);
    }

    fn end(&self) {
        self.0.store(0, Ordering::Release);
    }
}

/// A lock that is held, and what is known of its lease.
pub(crate) struct Lease {
    pub(crate) shared: Arc<Shared>,
    pub(crate) key: Arc<str>,
    pub(crate) token: u64,
    pub(crate) end: LeaseEnd,
}

impl Lease {
    /// One renewal, from now on for `lease_secs`.
    pub(crate) async fn renew(&self, lease_secs: u8) -> Result<(), TicketError> {
        let quotas = &self.shared.quotas;
        let full = || Cause::ClientCapacity(quotas.max_pending()).about_release(&self.key, self.token);
        let permit = quotas.admit(QuotaClass::Renewal).ok_or_else(full)?;
        self.renew_with(permit, lease_secs).await
    }

    /// The same, however many renewals are pending: there are no more of these than tickets.
    pub(crate) async fn renew_beyond(&self, lease_secs: u8) -> Result<(), TicketError> {
        self.renew_with(self.shared.quotas.admit_beyond(QuotaClass::Renewal), lease_secs).await
    }

    async fn renew_with(&self, permit: Permit, lease_secs: u8) -> Result<(), TicketError> {
        let renewed = match self.ask(permit, lease_secs).await {
            // What an earlier renewal has left on the connection makes an answer worth less, once.
            Ok(()) if self.left() + UNCOUNTED < Duration::from_secs(u64::from(lease_secs)) => {
                self.ask(self.shared.quotas.admit_beyond(QuotaClass::Renewal), lease_secs).await
            }
            renewed => renewed,
        };
        renewed.map_err(|cause| cause.about_release(&self.key, self.token))
    }

    async fn ask(&self, permit: Permit, lease_secs: u8) -> Result<(), Cause> {
        let until = self.shared.now().saturating_add(RELEASE_TIMEOUT);
        let lock = Lock { key: Arc::clone(&self.key), token: self.token };
        match Retry::renewal(&self.shared, lock, lease_secs, permit, until).await {
            Ok(Response::Renewed { ends_at }) => {
                self.end.move_on(ends_at);
                Ok(())
            }
            // The lease is as long as that already.
            Ok(Response::NotRenewed)
                if self.left() + UNCOUNTED >= Duration::from_secs(u64::from(lease_secs)) =>
            {
                Ok(())
            }
            Ok(Response::NotRenewed) => Err(Cause::NotRenewed),
            Ok(Response::NotHeld) => {
                self.end.end();
                Err(Cause::NotHeld)
            }
            // The others are no answers of a renewal.
            Ok(_) => Err(Cause::RenewalUnconfirmed(None)),
            Err(NoResponse::Closed) => Err(Cause::Closed),
            Err(NoResponse::Refused(error)) => Err(Cause::Refused(error)),
            Err(NoResponse::Unsupported) => Err(Cause::NoRenewals),
            Err(NoResponse::Late { why, .. }) => Err(Cause::RenewalUnconfirmed(why)),
        }
    }

    fn left(&self) -> Duration {
        self.shared.left(self.end.at())
    }

    /// Renews it for as long as this is polled. Returns when the lock is over.
    pub(crate) async fn hold(self, lease_secs: u8) {
        let keeper = Renewer { lease: self, lease_secs, until: u64::MAX };
        tokio::select! {
            biased;
            // The broker gives it back. Nothing pauses any more when that is done.
            () = keeper.lease.shared.reached(Phase::Draining) => std::future::pending().await,
            () = keeper.near_end(Duration::ZERO) => {}
            () = keeper.renewals() => {}
        }
    }
}

/// Whether leases of that length can be kept for that long, as far as the server has said: nobody should
/// begin work under a lock, and lose it, where that was clear from the start.
///
/// Without a connection nothing is clear, and the next one may be to another server.
pub(crate) fn may_keep(shared: &Shared, lease_secs: u8, up_to: Duration) -> Result<(), Cause> {
    let needs_renewals = up_to > Duration::from_secs(u64::from(lease_secs));
    let refuses = |handle: Arc<SessionHandle>| !handle.server_info.extensions.has(Extensions::RENEWALS);
    if needs_renewals && shared.pick().is_some_and(refuses) { Err(Cause::NoRenewals) } else { Ok(()) }
}

/// Begins to renew leases, for at most `up_to` from now, and until the [`AutoRenewal`] is over. The first lock
/// that is lost ends it for all.
pub(crate) fn keep(shared: &Arc<Shared>, leases: Vec<Lease>, lease_secs: u8, up_to: Duration) -> AutoRenewal {
    let (sender, state) = watch::channel(State::Held);
    let end = End(sender.clone());
    let until = shared.now().saturating_add(nanos(up_to));
    let ends = leases.iter().map(|lease| lease.end.clone()).collect();
    let kept = Kept { state, ends, now: shared.config.environment.now };
    let keepers = leases.into_iter().map(move |lease| Renewer { lease, lease_secs, until }.keep());
    let mut keepers = keepers.collect::<FuturesUnordered<_>>();
    let task = shared.spawn(async move {
        keepers.next().await;
        drop(end);
    });
    AutoRenewal { sender, kept, task }
}

/// A ticket's side of the task that renews its lease.
#[derive(Debug)]
pub(crate) struct AutoRenewal {
    sender: watch::Sender<State>,
    pub(crate) kept: Kept,
    task: AbortHandle,
}

impl Drop for AutoRenewal {
    /// The ticket gives its lock back, or hands it on.
    fn drop(&mut self) {
        settle(&self.sender, State::GivenBack);
        self.task.abort();
    }
}

/// The end of the task, however it comes: its runtime may drop it, too.
struct End(watch::Sender<State>);

impl Drop for End {
    fn drop(&mut self) {
        settle(&self.0, State::Lost);
    }
}

/// The first end counts.
fn settle(sender: &watch::Sender<State>, end: State) {
    sender.send_if_modified(|state| {
        let is_first = *state == State::Held;
        if is_first {
            *state = end;
        }
        is_first
    });
}

struct Renewer {
    lease: Lease,
    lease_secs: u8,
    /// Nothing is renewed beyond this.
    until: u64,
}

impl Renewer {
    /// Returns when the lock is lost, or will be in a moment.
    async fn keep(self) {
        tokio::select! {
            biased;
            () = self.lease.shared.reached(Phase::Draining) => {}
            () = self.near_end(self.of_lease(5, MOST_NOTICE)) => {}
            () = self.renewals() => {}
        }
    }

    fn of_lease(&self, part: u32, most: Duration) -> Duration {
        (Duration::from_secs(u64::from(self.lease_secs)) / part).min(most)
    }

    /// Returns when no more than `notice` is left of the lease.
    async fn near_end(&self, notice: Duration) {
        loop {
            let left = self.lease.left().saturating_sub(notice);
            if left.is_zero() {
                return;
            }
            self.lease.shared.pause(left.min(LOOK)).await;
        }
    }

    /// Renews the lease whenever a third of it is over. Returns if the lock is not held any more.
    async fn renewals(&self) {
        let third = Duration::from_secs(u64::from(self.lease_secs)) / 3;
        let pause = self.of_lease(10, MOST_PAUSE);
        loop {
            let early = self.lease.left().saturating_sub(third * 2);
            if !early.is_zero() {
                self.lease.shared.pause(early.min(LOOK)).await;
                continue;
            }
            let room = self.until.saturating_sub(self.lease.shared.now());
            let secs = u8::try_from(room / SECOND).unwrap_or(u8::MAX).min(self.lease_secs);
            if Duration::from_secs(u64::from(secs)) <= self.lease.left() + pause {
                // Nothing worth a request is to be had any more.
                return std::future::pending().await;
            }
            match self.lease.renew_beyond(secs).await {
                Ok(()) => {}
                Err(error) if error.is_not_held() => return,
                Err(error) => tracing::debug!(%error, "a lease was not renewed; trying again"),
            }
            self.lease.shared.pause(pause).await;
        }
    }
}
