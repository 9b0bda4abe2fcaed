//! Loss notification.
//!
//! A monitor derives the loss from the clock and the lease, not from a task. It therefore stays correct when
//! the client's tasks were paused with the rest of the process, and costs nothing until it is awaited.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::SetOnce;

use crate::broker::{Phase, Shared};
use crate::lease::{Lease, loss_notice};
use crate::lease_state::LeaseState;
use crate::loss_reason::LossReason;

/// A handle that reports the loss of a lock. See [`Ticket::keep`](crate::Ticket::keep) and
/// [`Ticket::enter`](crate::Ticket::enter).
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
pub struct Kept(Arc<AssertUnwindSafe<Monitor>>);

struct Monitor {
    shared: Arc<Shared>,
    leases: Vec<Arc<LeaseState>>,
    notice: Duration,
    /// The reason of the loss, or `None` for a release.
    outcome: SetOnce<Option<LossReason>>,
    warning: Option<String>,
}

impl Kept {
    /// Waits until the lock is lost (`true`) or released (`false`).
    ///
    /// A lock is lost when another client may soon acquire it; [`loss_reason`](Kept::loss_reason) says why.
    /// This returns before the lease expires, by 2 s or a fifth of the lease, whichever is shorter. Stop the
    /// protected work when it does. A [forced release](LossReason::Revoked) has no advance notice.
    pub async fn lost(&self) -> bool {
        let Monitor { shared, leases, notice, outcome, .. } = &**self.0;
        while !self.is_lost() && !outcome.initialized() {
            let expiries = leases.iter().map(|lease| lease.near_expiry(shared, *notice));
            let mut expiries: FuturesUnordered<_> = expiries.collect();
            tokio::select! {
                biased;
                _ = outcome.wait() => {}
                () = shared.reached(Phase::Draining) => {}
                _ = expiries.next() => {}
            }
        }
        self.is_lost()
    }

    /// Returns `true` if the lock is lost. See [`lost`](Kept::lost).
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.loss_reason().is_some()
    }

    /// Returns why the lock is lost, or `None` if it is still held or was released. A loss is final.
    #[must_use]
    pub fn loss_reason(&self) -> Option<LossReason> {
        let Monitor { leases, outcome, .. } = &**self.0;
        if !outcome.initialized()
            && let Some(reason) = self.detect_loss()
        {
            // Before any waiter wakes. A close does not endanger the lease, so the section may still release it.
            if reason != LossReason::Closed {
                leases.iter().for_each(|lease| lease.declare_loss(reason));
            }
            let _ = outcome.set(Some(reason));
        }
        outcome.get().copied().flatten()
    }

    /// Returns a warning if the server's maximum hold time is shorter than the time that was passed to
    /// `keep`. The client also logs it.
    #[must_use]
    pub fn warning(&self) -> Option<&str> {
        self.0.warning.as_deref()
    }

    /// The reason of the loss, or else the one that applies unless the lease is extended again. For the CLI,
    /// whose `--grace` can begin before the loss is reported. Not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn expected_loss_reason(&self) -> LossReason {
        let earliest = || self.earliest().map(|lease| lease.obstacle());
        self.loss_reason().or_else(earliest).unwrap_or(LossReason::RenewalUnconfirmed)
    }

    fn detect_loss(&self) -> Option<LossReason> {
        let Monitor { shared, notice, .. } = &**self.0;
        if shared.is_closing() {
            return Some(LossReason::Closed);
        }
        self.earliest().filter(|lease| shared.left(lease.expiry()) <= *notice).map(|lease| lease.obstacle())
    }

    fn earliest(&self) -> Option<&Arc<LeaseState>> {
        self.0.leases.iter().min_by_key(|lease| lease.expiry())
    }
}

impl fmt::Debug for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kept").field("outcome", &self.0.outcome.get()).finish_non_exhaustive()
    }
}

/// A ticket's handle to its monitor. Dropping it reports a release, unless the lock is already lost.
#[derive(Debug)]
pub(crate) struct MonitorGuard(pub(crate) Kept);

impl MonitorGuard {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        leases: &[Lease],
        lease_secs: u8,
        warning: Option<String>,
    ) -> Self {
        Self(Kept(Arc::new(AssertUnwindSafe(Monitor {
            shared: Arc::clone(shared),
            leases: leases.iter().map(|lease| Arc::clone(&lease.state)).collect(),
            notice: loss_notice(lease_secs),
            outcome: SetOnce::new(),
            warning,
        }))))
    }

    /// Drops a monitor that no holder has seen, without declaring a loss.
    pub(crate) fn discard(self) {
        let _ = self.0.0.outcome.set(None);
    }
}

impl Drop for MonitorGuard {
    fn drop(&mut self) {
        if !self.0.is_lost() {
            // A concurrent loss wins.
            let _ = self.0.0.outcome.set(None);
        }
    }
}
