//! The client's view of one lease, and single renewals.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;

use crate::broker::Shared;
use crate::clock::MILLISECOND;
use crate::connection::Response;
use crate::error::{Cause, TicketError};
use crate::held_locks::Lock;
use crate::loss_reason::LossReason;
use crate::quota::{Permit, QuotaClass, RELEASE_TIMEOUT};
use crate::retry::{NoResponse, Retry};
use crate::session::USABLE_LEASE_PER_MILLE;

/// The largest drift margin: 0.5% of the longest lease.
const MAX_DRIFT_MARGIN: Duration = Duration::from_millis(1250);

/// Loss is signalled this long before the lease may expire, or a fifth of the lease if that is shorter.
const MAX_LOSS_NOTICE: Duration = Duration::from_secs(2);

/// How often to recheck the clock. Timers stop during suspend, but the lease keeps running.
pub(crate) const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long before its expiry a lease of this length is reported as lost.
pub(crate) fn loss_notice(lease_secs: u8) -> Duration {
    (Duration::from_secs(lease_secs.into()) / 5).min(MAX_LOSS_NOTICE)
}

/// The part of a lease that the holder relies on, in nanoseconds.
pub(crate) const fn usable(lease_secs: u8) -> u64 {
    lease_secs as u64 * USABLE_LEASE_PER_MILLE * MILLISECOND
}

/// The state that a ticket shares with its renewals and monitors.
#[derive(Debug)]
pub(crate) struct LeaseState {
    /// The holder's estimate of the expiry, in nanoseconds on the client's clock. Renewals only extend it.
    /// 0 means not held and is final, so a delayed response cannot revive the lock.
    expiry: AtomicU64,
    revoked: Notify,
    reasons: Mutex<Reasons>,
}

#[derive(Debug)]
struct Reasons {
    /// What currently prevents an extension.
    obstacle: LossReason,
    /// The loss that the holder was notified of, other than a close.
    declared: Option<LossReason>,
}

impl LeaseState {
    pub(crate) fn new(expiry: u64) -> Arc<Self> {
        let reasons = Mutex::new(Reasons { obstacle: LossReason::LeaseExpiring, declared: None });
        Arc::new(Self { expiry: AtomicU64::new(expiry), revoked: Notify::new(), reasons })
    }

    pub(crate) fn expiry(&self) -> u64 {
        self.expiry.load(Ordering::Acquire)
    }

    /// Why the lease will be lost unless it is extended again.
    pub(crate) fn obstacle(&self) -> LossReason {
        if self.expiry() == 0 { LossReason::NotHeld } else { self.reasons().obstacle }
    }

    pub(crate) fn set_obstacle(&self, obstacle: LossReason) {
        self.reasons().obstacle = obstacle;
    }

    pub(crate) fn declared_loss(&self) -> Option<LossReason> {
        self.reasons().declared
    }

    pub(crate) fn declare_loss(&self, reason: LossReason) {
        self.reasons().declared = Some(reason);
    }

    /// Returns when at most `notice` of the lease remains. The caller must stop polling once the client
    /// is closed, because delays then return immediately.
    pub(crate) async fn near_expiry(&self, shared: &Shared, notice: Duration) {
        loop {
            // Created before the check, so that it cannot miss a revocation.
            let revoked = self.revoked.notified();
            let left = shared.left(self.expiry()).saturating_sub(notice);
            if left.is_zero() {
                return;
            }
            tokio::select! {
                biased;
                () = revoked => {}
                () = shared.pause(left.min(CLOCK_CHECK_INTERVAL)) => tokio::task::yield_now().await,
            }
        }
    }

    fn extend_to(&self, to: u64) {
        let later = |at: u64| (at != 0).then_some(at.max(to));
        // Fails only if the lock is no longer held.
        let _ = self.expiry.fetch_update(Ordering::AcqRel, Ordering::Acquire, later);
    }

    fn revoke(&self) {
        self.expiry.store(0, Ordering::Release);
        self.revoked.notify_waiters();
    }

    fn reasons(&self) -> MutexGuard<'_, Reasons> {
        self.reasons.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A handle for renewing the lease of a held lock.
pub(crate) struct Lease {
    pub(crate) shared: Arc<Shared>,
    pub(crate) key: Arc<str>,
    pub(crate) token: u64,
    pub(crate) state: Arc<LeaseState>,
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

    pub(crate) fn left(&self) -> Duration {
        self.shared.left(self.state.expiry())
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
        let started = self.shared.now();
        let lock = Lock { key: Arc::clone(&self.key), token: self.token };
        let until = started.saturating_add(RELEASE_TIMEOUT);
        match Retry::renewal(&self.shared, lock, lease_secs, permit, until).await {
            Ok(Response::Renewed { ends_at }) => {
                self.state.extend_to(ends_at);
                Ok(())
            }
            // The response does not say whether the lease is already longer or cannot be extended. Report
            // success only if the holder has as much time as a renewal would have given it.
            Ok(Response::NotRenewed) if self.state.expiry() >= started.saturating_add(usable(lease_secs)) => {
                Ok(())
            }
            Ok(Response::NotRenewed) => Err(Cause::NotRenewed),
            Ok(Response::NotHeld) => {
                self.state.revoke();
                Err(Cause::NotHeld)
            }
            // No other response is valid for a renewal.
            Ok(_) => Err(Cause::RenewalUnconfirmed(None)),
            Err(NoResponse::Closed) => Err(Cause::Closed),
            Err(NoResponse::Refused(error)) => Err(Cause::Refused(error)),
            Err(NoResponse::Unsupported) => Err(Cause::RenewalUnsupported),
            Err(NoResponse::Timeout { why, .. }) => Err(Cause::RenewalUnconfirmed(why)),
        }
    }
}
