//! Lease renewal: single renewals, and auto-renewal until the lock is released.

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
use crate::error_kind::ErrorKind;
use crate::held_locks::Lock;
use crate::loss_reason::LossReason;
use crate::quota::{Permit, QuotaClass, RELEASE_TIMEOUT};
use crate::retry::{NoResponse, Retry};

/// The largest drift margin: 0.5% of the longest lease.
const MAX_DRIFT_MARGIN: Duration = Duration::from_millis(1250);

/// Loss is signalled this long before the lease may expire, or a fifth of the lease if that is shorter.
const MAX_LOSS_NOTICE: Duration = Duration::from_secs(2);

/// Delay between renewal attempts, or a tenth of the lease if that is shorter.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// How often to recheck the clock. Timers stop during suspend, but the lease keeps running.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A handle that monitors an auto-renewed lock. See [`Ticket::keep`](crate::Ticket::keep).
///
/// Cheap to clone. It does not own the lock; the [`Ticket`](crate::Ticket) does.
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
///     _ = kept.lost() => println!("stopped: the lease is about to expire"),
/// }
/// ticket.release().await?;
/// # Ok::<(), ticketing::TicketError>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Kept {
    state: watch::Receiver<State>,
    forecasts: Arc<[Forecast]>,
    now: fn() -> u64,
}

/// The state of an auto-renewed lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Held,
    Released,
    Lost(LossReason),
}

impl Kept {
    /// Waits until the lock is lost (`true`) or released (`false`).
    ///
    /// A lock is lost when another client may soon acquire it; [`loss_reason`](Kept::loss_reason) says why.
    /// This returns before the lease expires, by 2 s or a fifth of the lease, whichever is shorter. Stop the
    /// protected work when it does.
    pub async fn lost(&self) -> bool {
        let mut state = self.state.clone();
        // An error means that the sender was dropped, so the state is final.
        let _ = state.wait_for(|state| *state != State::Held).await;
        self.is_lost()
    }

    /// Returns `true` if the lock is lost. See [`lost`](Kept::lost).
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.loss_reason().is_some()
    }

    /// Returns why the lock is lost, or `None` if it is still held or was released.
    #[must_use]
    pub fn loss_reason(&self) -> Option<LossReason> {
        match *self.state.borrow() {
            // The renewal task may have been paused with the rest of the process.
            State::Held => self.forecasts.iter().find(|it| it.end.at() <= (self.now)()).map(Forecast::reason),
            State::Released => None,
            State::Lost(reason) => Some(reason),
        }
    }

    /// The reason of the loss, or else the one that applies unless the lease is extended again. For the CLI,
    /// whose `--grace` can begin before the loss is reported. Not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn expected_loss_reason(&self) -> LossReason {
        let earliest = || self.forecasts.iter().min_by_key(|it| it.end.at()).map(Forecast::reason);
        self.loss_reason().or_else(earliest).unwrap_or(LossReason::RenewalUnconfirmed)
    }
}

/// When and why a lease will expire, unless it is extended again.
#[derive(Debug)]
struct Forecast {
    end: LeaseExpiry,
    obstacle: watch::Receiver<LossReason>,
}

impl Forecast {
    fn reason(&self) -> LossReason {
        if self.end.at() == 0 { LossReason::NotHeld } else { *self.obstacle.borrow() }
    }
}

/// The holder's estimate of the lease expiry, in nanoseconds on the client's clock. Renewals only extend it.
/// 0 means not held and is final, so a delayed response cannot revive the lock.
#[derive(Clone, Debug)]
pub(crate) struct LeaseExpiry(Arc<AtomicU64>);

impl LeaseExpiry {
    pub(crate) fn new(at: u64) -> Self {
        Self(Arc::new(AtomicU64::new(at)))
    }

    pub(crate) fn at(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    fn extend_to(&self, to: u64) {
        let later = |at: u64| (at != 0).then_some(at.max(to));
        // Fails only if the lock is no longer held.
        let _ = self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, later);
    }

    fn end(&self) {
        self.0.store(0, Ordering::Release);
    }
}

/// A held lock and its lease expiry.
pub(crate) struct Lease {
    pub(crate) shared: Arc<Shared>,
    pub(crate) key: Arc<str>,
    pub(crate) token: u64,
    pub(crate) end: LeaseExpiry,
}

impl Lease {
    /// Renews the lease for `lease_secs` from now.
    pub(crate) async fn renew(&self, lease_secs: u8) -> Result<(), TicketError> {
        let quotas = &self.shared.quotas;
        let full = || Cause::ClientCapacity(quotas.max_pending()).for_token(&self.key, self.token);
        let permit = quotas.admit(QuotaClass::Renewal).ok_or_else(full)?;
        self.renew_with(permit, lease_secs).await
    }

    /// Renews regardless of the quota. The number of tickets bounds these renewals.
    pub(crate) async fn renew_unbounded(&self, lease_secs: u8) -> Result<(), TicketError> {
        self.renew_with(self.shared.quotas.admit_unbounded(QuotaClass::Renewal), lease_secs).await
    }

    async fn renew_with(&self, permit: Permit, lease_secs: u8) -> Result<(), TicketError> {
        let renewed = match self.request(permit, lease_secs).await {
            // An earlier renewal on the connection can shorten the expiry derived from this response. One
            // more renewal corrects that.
            Ok(()) if self.left() + MAX_DRIFT_MARGIN < Duration::from_secs(u64::from(lease_secs)) => {
                self.request(self.shared.quotas.admit_unbounded(QuotaClass::Renewal), lease_secs).await
            }
            renewed => renewed,
        };
        renewed.map_err(|cause| cause.for_token(&self.key, self.token))
    }

    async fn request(&self, permit: Permit, lease_secs: u8) -> Result<(), Cause> {
        let until = self.shared.now().saturating_add(RELEASE_TIMEOUT);
        let lock = Lock { key: Arc::clone(&self.key), token: self.token };
        match Retry::renewal(&self.shared, lock, lease_secs, permit, until).await {
            Ok(Response::Renewed { ends_at }) => {
                self.end.extend_to(ends_at);
                Ok(())
            }
            // The lease is already long enough.
            Ok(Response::NotRenewed)
                if self.left() + MAX_DRIFT_MARGIN >= Duration::from_secs(u64::from(lease_secs)) =>
            {
                Ok(())
            }
            Ok(Response::NotRenewed) => Err(Cause::NotRenewed),
            Ok(Response::NotHeld) => {
                self.end.end();
                Err(Cause::NotHeld)
            }
            // No other response is valid for a renewal.
            Ok(_) => Err(Cause::RenewalUnconfirmed(None)),
            Err(NoResponse::Closed) => Err(Cause::Closed),
            Err(NoResponse::Refused(error)) => Err(Cause::Refused(error)),
            Err(NoResponse::Unsupported) => Err(Cause::RenewalUnsupported),
            Err(NoResponse::Late { why, .. }) => Err(Cause::RenewalUnconfirmed(why)),
        }
    }

    fn left(&self) -> Duration {
        self.shared.left(self.end.at())
    }

    /// Renews the lease for as long as the future is polled. Returns when the lock is no longer held.
    pub(crate) async fn hold(self, lease_secs: u8) {
        let renewer = Renewer::new(self, lease_secs, u64::MAX);
        tokio::select! {
            biased;
            // Shutdown releases the lock. Delays return immediately after that, so the other branches would
            // spin.
            () = renewer.lease.shared.reached(Phase::Draining) => std::future::pending().await,
            () = renewer.near_expiry(Duration::ZERO) => {}
            () = renewer.renewals() => {}
        }
    }
}

/// Fails if `up_to` needs renewals and the server does not support them, so that the caller does not start
/// work under a lock that it is certain to lose.
///
/// Succeeds when disconnected, because the next connection may reach a different server.
pub(crate) fn check_renewal_support(shared: &Shared, lease_secs: u8, up_to: Duration) -> Result<(), Cause> {
    let needs_renewals = up_to > Duration::from_secs(u64::from(lease_secs));
    let lacks_renewals =
        |handle: Arc<SessionHandle>| !handle.server_info.extensions.has(Extensions::RENEWALS);
    if needs_renewals && shared.pick().is_some_and(lacks_renewals) {
        Err(Cause::RenewalUnsupported)
    } else {
        Ok(())
    }
}

/// Starts renewing `leases` for at most `up_to` from now, or until the [`AutoRenewal`] is dropped. Losing one
/// lock stops renewal of all.
pub(crate) fn keep(shared: &Arc<Shared>, leases: Vec<Lease>, lease_secs: u8, up_to: Duration) -> AutoRenewal {
    let (sender, state) = watch::channel(State::Held);
    let end = LostOnDrop(sender.clone());
    let until = shared.now().saturating_add(nanos(up_to));
    let renewers: Vec<_> = leases.into_iter().map(|lease| Renewer::new(lease, lease_secs, until)).collect();
    let forecasts = renewers.iter().map(Renewer::forecast).collect();
    let kept = Kept { state, forecasts, now: shared.config.environment.now };
    let mut renewers = renewers.into_iter().map(Renewer::keep).collect::<FuturesUnordered<_>>();
    let task = shared.spawn(async move {
        if let Some(reason) = renewers.next().await {
            settle(&end.0, State::Lost(reason));
        }
        drop(end);
    });
    AutoRenewal { sender, kept, task }
}

/// A ticket's handle to its renewal task.
#[derive(Debug)]
pub(crate) struct AutoRenewal {
    sender: watch::Sender<State>,
    pub(crate) kept: Kept,
    task: AbortHandle,
}

impl Drop for AutoRenewal {
    /// The ticket is being released or detached.
    fn drop(&mut self) {
        settle(&self.sender, State::Released);
        self.task.abort();
    }
}

/// Marks the lock as lost if the task is dropped first, as on runtime shutdown.
struct LostOnDrop(watch::Sender<State>);

impl Drop for LostOnDrop {
    fn drop(&mut self) {
        settle(&self.0, State::Lost(LossReason::Closed));
    }
}

/// Sets the final state. The first call wins.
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
    /// The lease is not extended past this time.
    until: u64,
    /// What currently prevents an extension.
    obstacle: watch::Sender<LossReason>,
}

impl Renewer {
    fn new(lease: Lease, lease_secs: u8, until: u64) -> Self {
        Self { lease, lease_secs, until, obstacle: watch::Sender::new(LossReason::RenewalUnconfirmed) }
    }

    fn forecast(&self) -> Forecast {
        Forecast { end: self.lease.end.clone(), obstacle: self.obstacle.subscribe() }
    }

    /// Returns when the lock is lost or about to be.
    async fn keep(self) -> LossReason {
        tokio::select! {
            biased;
            () = self.lease.shared.reached(Phase::Draining) => return LossReason::Closed,
            () = self.near_expiry(self.lease_fraction(5, MAX_LOSS_NOTICE)) => {}
            () = self.renewals() => {}
        }
        self.forecast().reason()
    }

    fn lease_fraction(&self, divisor: u32, max: Duration) -> Duration {
        (Duration::from_secs(u64::from(self.lease_secs)) / divisor).min(max)
    }

    /// Returns when at most `notice` of the lease remains.
    async fn near_expiry(&self, notice: Duration) {
        loop {
            let left = self.lease.left().saturating_sub(notice);
            if left.is_zero() {
                return;
            }
            self.lease.shared.pause(left.min(CLOCK_CHECK_INTERVAL)).await;
        }
    }

    /// Renews the lease whenever a third of it has elapsed. Returns if the lock is no longer held.
    async fn renewals(&self) {
        let third = Duration::from_secs(u64::from(self.lease_secs)) / 3;
        let pause = self.lease_fraction(10, MAX_RETRY_DELAY);
        loop {
            let early = self.lease.left().saturating_sub(third * 2);
            if !early.is_zero() {
                self.lease.shared.pause(early.min(CLOCK_CHECK_INTERVAL)).await;
                continue;
            }
            let time_left = self.until.saturating_sub(self.lease.shared.now());
            let secs = u8::try_from(time_left / SECOND).unwrap_or(u8::MAX).min(self.lease_secs);
            if Duration::from_secs(u64::from(secs)) <= self.lease.left() + pause {
                // The time limit is too close for a renewal to be worthwhile.
                self.obstacle.send_replace(LossReason::TimeLimit);
                return std::future::pending().await;
            }
            let previous_expiry = self.lease.end.at();
            let is_rejected = match self.lease.renew_unbounded(secs).await {
                Ok(()) => self.lease.end.at() == previous_expiry,
                Err(error) if error.is_not_held() => return,
                Err(error) => {
                    tracing::debug!(%error, "lease renewal failed; retrying");
                    matches!(error.kind(), ErrorKind::Busy | ErrorKind::Unsupported)
                }
            };
            let obstacle =
                if is_rejected { LossReason::RenewalRejected } else { LossReason::RenewalUnconfirmed };
            self.obstacle.send_replace(obstacle);
            self.lease.shared.pause(pause).await;
        }
    }
}
