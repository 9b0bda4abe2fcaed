//! Lease timing, and single renewals.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::RejectCode;

use crate::broker::{Probing, Shared};
use crate::connection::Response;
use crate::operation::error::{Cause, TicketError};
use crate::operation::retry::{NoResponse, Retry};
use crate::session::USABLE_LEASE_PER_MILLE;
use crate::state::held_locks::Lock;
use crate::state::lease_state::LeaseState;
use crate::state::quota::{Permit, QuotaClass, RELEASE_TIMEOUT};
use crate::system::clock::MILLISECOND;
use crate::system::threads::yield_now;
use crate::types::loss_reason::LossReason;

/// The largest drift margin: 0.5% of the longest lease.
pub(crate) const MAX_DRIFT_MARGIN: Duration = Duration::from_millis(1250);

/// Loss is signalled this long before the lease may expire, or a fifth of the lease if that is shorter.
const MAX_LOSS_NOTICE: Duration = Duration::from_secs(2);

/// How often to recheck the clock. Timers stop during suspend, but the lease keeps running.
pub(crate) const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A renewal is overdue after this long. A silent connection is replaced 300 ms later, which outlasts a
/// TCP retransmission and still completes the renewal within a second.
const OVERDUE: Duration = Duration::from_millis(400);

/// The same within [`LOSS_IS_NEAR`] of the loss, as for every renewal of a short lease.
const OVERDUE_NEAR_LOSS: Duration = Duration::from_millis(100);

const LOSS_IS_NEAR: Duration = Duration::from_millis(1500);

/// How long before its expiry a lease of this length is reported as lost.
pub(crate) fn loss_notice(lease_secs: u8) -> Duration {
    (Duration::from_secs(lease_secs.into()) / 5).min(MAX_LOSS_NOTICE)
}

/// The part of a lease that the holder relies on, in nanoseconds.
pub(crate) const fn usable(lease_secs: u8) -> u64 {
    lease_secs as u64 * USABLE_LEASE_PER_MILLE * MILLISECOND
}

impl LeaseState {
    /// Returns when at most `notice` of the lease remains. The caller must stop polling once the client
    /// is closed, because delays then return immediately.
    pub(crate) async fn near_expiry(&self, shared: &Shared, notice: Duration) {
        loop {
            // Created before the check, so that it cannot miss the end.
            let changed = self.changed();
            let left = shared.left(self.expiry()).saturating_sub(notice);
            if left.is_zero() {
                return;
            }
            tokio::select! {
                biased;
                () = changed => {}
                () = shared.pause(left.min(CLOCK_CHECK_INTERVAL)) => yield_now().await,
            }
        }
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

    /// Checks that the server still has the grant, for a `hold` that ends without a release. The shortest
    /// renewal does that, and does not prolong a lease that the holder may rely on. The server's history takes it
    /// as the end of the work, and reports a later expiry as a release.
    pub(crate) async fn confirm(&self, permit: Permit) -> Result<(), TicketError> {
        self.confirm_in_use(permit, 1).await
    }

    /// Like [`confirm`](Self::confirm) if a lease of `lease_secs` is not meant to expire, because other work or a
    /// release follows.
    pub(crate) async fn confirm_in_use(&self, permit: Permit, lease_secs: u8) -> Result<(), TicketError> {
        match self.request(permit, lease_secs.clamp(1, 2)).await {
            // Only a grant that exists can have its renewal declined.
            Ok(()) | Err(Cause::NotRenewed) => Ok(()),
            Err(cause) => Err(cause.for_token(&self.key, self.token)),
        }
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

    /// Probes the connections once a renewal is overdue. Waiting for a missed keep-alive could waste the only
    /// period in which the leader is reachable.
    async fn probe_when_overdue(&self, lease_secs: u8) -> Infallible {
        let is_loss_near = self.left() < loss_notice(lease_secs) + LOSS_IS_NEAR;
        self.shared.pause(if is_loss_near { OVERDUE_NEAR_LOSS } else { OVERDUE }).await;
        let _probing = Probing::start(&self.shared);
        std::future::pending().await
    }

    async fn request(&self, permit: Permit, lease_secs: u8) -> Result<(), Cause> {
        let started = self.shared.now();
        let lock = Lock { key: Arc::clone(&self.key), token: self.token };
        let until = started.saturating_add(RELEASE_TIMEOUT);
        let response = tokio::select! {
            biased;
            response = Retry::renewal(&self.shared, lock, lease_secs, permit, until) => response,
            never = self.probe_when_overdue(lease_secs) => match never {},
        };
        match response {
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
                self.state.end(LossReason::NotHeld);
                Err(Cause::NotHeld)
            }
            Ok(Response::Rejected(RejectCode::FORBIDDEN)) => Err(Cause::Forbidden),
            // No other response is valid for a renewal.
            Ok(_) => Err(Cause::RenewalUnconfirmed(None)),
            Err(NoResponse::Closed) => Err(Cause::Closed),
            Err(NoResponse::Refused(error)) => Err(Cause::Refused(error)),
            Err(NoResponse::Unsupported) => Err(Cause::RenewalUnsupported),
            Err(NoResponse::Timeout { why, .. }) => Err(Cause::RenewalUnconfirmed(why)),
        }
    }
}
