//! The stop and loss signals of a holder.
//!
//! A monitor derives the loss from the clock and the lease, not from a task. It therefore stays correct when
//! the client's tasks were paused with the rest of the process, and costs nothing until it is awaited.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::future::{Either, FutureExt as _};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::SetOnce;

use crate::broker::{Phase, Shared};
use crate::lease::deferral::defer;
use crate::lease::timing::{CLOCK_CHECK_INTERVAL, Lease, loss_notice};
use crate::state::lease_state::{DeferredJob, LeaseState};
use crate::system::clock::nanos;
use crate::system::threads::yield_now;
use crate::types::loss_reason::LossReason;

/// A handle that reports the loss of a lock. See [`Ticket::keep`](crate::Ticket::keep) and
/// [`Ticket::enter`](crate::Ticket::enter).
///
/// It also reports a stop request, as [`LossReason::Closed`]. A running section then still holds its lock and
/// may finish; [`loss_only`](Kept::loss_only) reports a loss during that time.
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
#[derive(Clone)]
pub struct Kept {
    monitor: Arc<AssertUnwindSafe<Monitor>>,
    is_loss_only: bool,
}

/// Why a signal fired, or `None` for a release.
type Signal = SetOnce<Option<LossReason>>;

struct Monitor {
    shared: Arc<Shared>,
    leases: Vec<Arc<LeaseState>>,
    /// In nanoseconds.
    notice: u64,
    stop_or_loss: Signal,
    loss: Signal,
    /// Set once the ticket no longer owns the lock, also after a loss.
    ended: SetOnce<()>,
    warning: Option<String>,
}

impl Kept {
    /// Waits until the lock is lost (`true`) or released (`false`).
    ///
    /// A lock is lost when another client may soon acquire it; [`loss_reason`](Kept::loss_reason) says why.
    /// This returns before the lease expires, by 2 s or a fifth of the lease, whichever is shorter. Stop the
    /// protected work when it does. A [forced release](LossReason::Revoked) has no advance notice.
    pub async fn lost(&self) -> bool {
        let Monitor { shared, leases, notice, .. } = &**self.monitor;
        while !self.signal().initialized() {
            // Created before the check, so that it cannot miss a stop request or a close.
            let changed = any_changed(leases);
            let is_open = shared.directory.route().phase == Phase::Open;
            if self.should_stop() {
                break;
            }
            let loss_time = self.monitor.earliest().map_or(u64::MAX, |lease| lease.loss_time(*notice));
            let delay = shared.left(loss_time).min(CLOCK_CHECK_INTERVAL);
            tokio::select! {
                biased;
                _ = self.signal().wait() => {}
                () = shared.reached(if is_open { Phase::Draining } else { Phase::Stopping }) => {}
                () = changed => {}
                () = shared.pause(delay) => yield_now().await,
            }
        }
        self.is_lost()
    }

    /// Returns a handle that ignores stop requests, so that work that is finishing can still detect a loss.
    #[must_use]
    pub fn loss_only(&self) -> Self {
        Self { is_loss_only: true, ..self.clone() }
    }

    /// Returns `true` once [`lost`](Kept::lost) would return. Unlike [`is_lost`](Kept::is_lost), this includes
    /// a release, so it suits a thread that can outlive the ticket.
    #[must_use]
    pub fn should_stop(&self) -> bool {
        self.is_lost() || self.signal().initialized()
    }

    /// Returns `true` if the lock is lost. See [`lost`](Kept::lost).
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.loss_reason().is_some()
    }

    /// Returns why the lock is lost, or `None` if it is still held or was released. A loss is final.
    #[must_use]
    pub fn loss_reason(&self) -> Option<LossReason> {
        self.monitor.update();
        self.signal().get().copied().flatten()
    }

    /// Returns a warning if the server's maximum hold time is shorter than the time that was passed to
    /// `keep`. The client also logs it.
    #[must_use]
    pub fn warning(&self) -> Option<&str> {
        self.monitor.warning.as_deref()
    }

    /// The reason of the loss, or else the one that applies unless the lease is extended again. For the CLI,
    /// whose `--grace` can begin before the loss is reported. Not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn expected_loss_reason(&self) -> LossReason {
        let earliest = || self.monitor.earliest().map(|lease| self.monitor.obstacle(lease));
        self.loss_reason().or_else(earliest).unwrap_or(LossReason::RenewalUnconfirmed)
    }

    pub(crate) fn request_stop(&self) {
        self.monitor.leases.iter().for_each(|lease| lease.request_stop());
    }

    /// Runs `job` before [`lost`](Kept::lost) would return.
    pub(crate) fn before_signal(&self, job: DeferredJob) {
        let Monitor { shared, leases, notice, .. } = &**self.monitor;
        match leases.as_slice() {
            [lease] => defer(shared, lease, (shared.now(), lease.loss_time(*notice)), job),
            _ => job(),
        }
    }

    /// Whether a loss or the release was reported. It does not read the clock.
    pub(crate) fn has_ended(&self) -> bool {
        self.monitor.loss.initialized()
    }

    /// Waits until the ticket no longer owns the lock.
    pub(crate) async fn ended(&self) {
        self.monitor.ended.wait().await;
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.monitor.shared
    }

    fn signal(&self) -> &Signal {
        if self.is_loss_only { &self.monitor.loss } else { &self.monitor.stop_or_loss }
    }
}

/// Completes when a lease changes after this call. Every Go block awaits this, so one lease needs no allocation.
fn any_changed(leases: &[Arc<LeaseState>]) -> impl Future<Output = ()> {
    if let [lease] = leases {
        return Either::Left(lease.changed());
    }
    let changes: FuturesUnordered<_> = leases.iter().map(|lease| lease.changed()).collect();
    Either::Right(changes.into_future().map(drop))
}

impl Monitor {
    /// Fires the signals whose conditions hold.
    fn update(&self) {
        if self.loss.initialized() {
            return;
        }
        let is_closing = self.shared.is_closing();
        // A close releases an idle ticket immediately, and renews a running section until its sessions close.
        if is_closing && !self.is_entered() {
            self.fire(Some(LossReason::Closed));
        } else if let Some(lease) =
            self.earliest().filter(|it| it.loss_time(self.notice) <= self.shared.now())
        {
            let reason = self.obstacle(lease);
            // Before any waiter wakes, so that the section's exit knows of the loss.
            self.leases.iter().for_each(|lease| lease.declare_loss(reason));
            self.fire(Some(reason));
        } else if is_closing && self.shared.directory.route().phase >= Phase::Stopping {
            self.fire(Some(LossReason::Closed));
        } else if is_closing || self.leases.iter().any(|lease| lease.is_stop_requested()) {
            let _ = self.stop_or_loss.set(Some(LossReason::Closed));
        }
    }

    /// Why a lease cannot be extended. While another node is unreachable, a renewal waits for a session instead of
    /// failing, so only the route shows that the credential is the cause.
    fn obstacle(&self, lease: &LeaseState) -> LossReason {
        let (obstacle, route) = (lease.obstacle(), self.shared.directory.route());
        let is_rejected =
            !route.leads && route.error.as_ref().is_some_and(|it| it.what.is_credential_rejection());
        if is_rejected && obstacle == LossReason::RenewalUnconfirmed {
            LossReason::CredentialRejected
        } else {
            obstacle
        }
    }

    /// Fires both signals. The first outcome of each stands.
    fn fire(&self, outcome: Option<LossReason>) {
        let _ = self.stop_or_loss.set(outcome);
        if self.loss.set(outcome).is_ok() {
            self.leases.iter().for_each(|lease| lease.start_deferred());
        }
    }

    fn is_entered(&self) -> bool {
        self.leases.iter().all(|lease| lease.is_entered())
    }

    fn earliest(&self) -> Option<&Arc<LeaseState>> {
        self.leases.iter().min_by_key(|lease| lease.expiry())
    }
}

impl fmt::Debug for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kept").field("outcome", &self.signal().get()).finish_non_exhaustive()
    }
}

/// A ticket's handle to its monitor.
#[derive(Debug)]
pub(crate) struct MonitorGuard(pub(crate) Kept);

impl MonitorGuard {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        leases: &[Lease],
        lease_secs: u8,
        warning: Option<String>,
    ) -> Self {
        let monitor = Monitor {
            shared: Arc::clone(shared),
            leases: leases.iter().map(|lease| Arc::clone(&lease.state)).collect(),
            notice: nanos(loss_notice(lease_secs)),
            stop_or_loss: SetOnce::new(),
            loss: SetOnce::new(),
            ended: SetOnce::new(),
            warning,
        };
        Self(Kept { monitor: Arc::new(AssertUnwindSafe(monitor)), is_loss_only: false })
    }

    /// Reports a loss or, with `None`, a release. An earlier loss takes precedence.
    pub(crate) fn end(&self, outcome: Option<LossReason>) {
        self.0.monitor.update();
        self.0.monitor.fire(outcome);
        let _ = self.0.monitor.ended.set(());
    }

    /// Drops a monitor that no holder has seen, without declaring a loss.
    pub(crate) fn discard(self) {
        self.0.monitor.fire(None);
    }
}

impl Drop for MonitorGuard {
    fn drop(&mut self) {
        // A section that was not ended explicitly may have been cancelled, while its threads are still working.
        self.end(self.0.monitor.is_entered().then_some(LossReason::Closed));
    }
}
