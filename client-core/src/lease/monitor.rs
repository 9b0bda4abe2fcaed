//! The stop and loss signals of a holder.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use crate::broker::Shared;
use crate::lease::deferral::defer;
use crate::lease::holder::Holder;
use crate::state::acquisition::DeferredJob;
use crate::state::lifecycle::{Lifecycle, Signal};
use crate::types::loss_reason::LossReason;

/// A handle that reports the loss of a lock. See [`Block::monitor`](crate::Block::monitor),
/// [`Ticket::keep`](crate::Ticket::keep) and [`Ticket::enter`](crate::Ticket::enter).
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
/// use ticketing::TicketBroker;
///
/// let broker = TicketBroker::connect([address])?;
/// let guard = broker.hold_guard("report").await?;
/// let kept = guard.monitor();
/// tokio::select! {
///     () = write_report(guard.token()) => println!("done"),
///     _ = kept.lost() => println!("stopped: the lease is about to expire"),
/// }
/// guard.exit().await?;
/// # Ok::<(), ticketing::TicketError>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Kept {
    pub(crate) holder: Holder,
    pub(crate) is_loss_only: bool,
    pub(crate) warning: Option<Arc<str>>,
}

// The state is behind a mutex, and no event can panic midway through an update.
impl UnwindSafe for Kept {}
impl RefUnwindSafe for Kept {}

impl Holder {
    /// The signal of a block. It also works before the block starts.
    pub(crate) fn monitor(&self) -> Kept {
        self.acquisition.update(Lifecycle::watch);
        Kept::new(self.clone())
    }

    /// Runs `job` before [`lost`](Kept::lost) would return.
    pub(crate) fn before_signal(&self, job: DeferredJob) {
        match self.acquisition.read(Lifecycle::loss_time) {
            Some(loss_time) => defer(self, loss_time, job),
            None => job(),
        }
    }
}

impl Kept {
    pub(crate) const fn new(holder: Holder) -> Self {
        Self { holder, is_loss_only: false, warning: None }
    }

    /// Waits until the lock is lost (`true`) or released (`false`).
    ///
    /// A lock is lost when another client may soon acquire it; [`loss_reason`](Kept::loss_reason) says why.
    /// This returns before the lease expires, by 2 s or a fifth of the lease, whichever is shorter. Stop the
    /// protected work when it does. A [forced release](LossReason::Revoked) has no advance notice.
    pub async fn lost(&self) -> bool {
        self.holder.wait_for(|lifecycle| lifecycle.signal(self.is_loss_only)).await != Signal::Released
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
        self.signal().is_some()
    }

    /// Returns `true` if the lock is lost. See [`lost`](Kept::lost).
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.loss_reason().is_some()
    }

    /// Returns why the lock is lost, or `None` if it is still held or was released. A loss is final.
    #[must_use]
    pub fn loss_reason(&self) -> Option<LossReason> {
        match self.signal()? {
            Signal::Stop => Some(LossReason::Closed),
            Signal::Lost(loss) => Some(loss.reason),
            Signal::Released => None,
        }
    }

    /// Returns a warning if the server's maximum hold time is shorter than the time that was passed to
    /// `keep`. The client also logs it.
    #[must_use]
    pub fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }

    /// The reason of the loss, or else the one that applies unless the lease is extended again. For the CLI,
    /// whose `--grace` can begin before the loss is reported. Not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn expected_loss_reason(&self) -> LossReason {
        self.loss_reason()
            .unwrap_or_else(|| self.holder.update(|lifecycle, now| lifecycle.expected_loss_reason(now)))
    }

    pub(crate) fn request_stop(&self) {
        self.holder.acquisition.update(Lifecycle::request_stop);
    }

    /// Whether a loss or the release was reported. It does not read the clock.
    pub(crate) fn is_lost_or_released(&self) -> bool {
        self.holder.acquisition.read(|lifecycle| lifecycle.signal(true)).is_some()
    }

    /// Waits until the ticket no longer owns the lock.
    pub(crate) async fn disowned(&self) {
        self.holder.wait_for(|lifecycle| (!lifecycle.is_active()).then_some(())).await;
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.holder.shared
    }

    /// `None` until the signal fires. It reads the clock.
    pub(crate) fn signal(&self) -> Option<Signal> {
        self.holder.observe(|lifecycle| lifecycle.signal(self.is_loss_only))
    }
}

impl fmt::Debug for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let signal = self.holder.acquisition.read(|lifecycle| lifecycle.signal(self.is_loss_only));
        f.debug_struct("Kept").field("outcome", &signal).finish_non_exhaustive()
    }
}
