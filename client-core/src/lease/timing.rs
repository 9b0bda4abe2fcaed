//! Lease timing, and single renewals.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::RejectCode;
use ticketing_protocol::limits::LEASE_SECS;

use crate::broker::Probing;
use crate::connection::Response;
use crate::lease::holder::Lease;
use crate::operation::error::{Cause, TicketError};
use crate::operation::retry::Retry;
use crate::session::{Kind, USABLE_LEASE_PER_MILLE};
use crate::state::lifecycle::{Lifecycle, loss_notice};
use crate::state::quota::{Permit, QuotaClass, RELEASE_TIMEOUT};
use crate::system::clock::MILLISECOND;
use crate::types::loss_reason::LossReason;

/// The largest drift margin: 0.5% of the longest lease.
pub(crate) const MAX_DRIFT_MARGIN: Duration = Duration::from_millis(1250);

/// A renewal is overdue after this long. A silent connection is replaced 300 ms later, which outlasts a
/// TCP retransmission and still completes the renewal within a second.
const OVERDUE: Duration = Duration::from_millis(400);

/// The same within [`LOSS_IS_NEAR`] of the loss, as for every renewal of a short lease.
const OVERDUE_NEAR_LOSS: Duration = Duration::from_millis(100);

const LOSS_IS_NEAR: Duration = Duration::from_millis(1500);

/// The part of a lease that the holder relies on, in nanoseconds.
pub(crate) const fn usable(lease_secs: u8) -> u64 {
    lease_secs as u64 * USABLE_LEASE_PER_MILLE * MILLISECOND
}

impl Lease {
    /// Creates a request for this lock, which is retried for 5 s.
    pub(crate) fn retry(&self, kind: Kind, permit: Permit) -> Retry {
        let until = self.holder.shared.now().saturating_add(RELEASE_TIMEOUT);
        Retry::new(&self.holder.shared, Arc::clone(&self.lock().key), kind, permit, until)
    }

    /// Renews the lease for `lease_secs` from now. It fails once a block has lost its lock. That block sends no release,
    /// so a longer lease would only block the key.
    pub(crate) async fn renew(&self, lease_secs: u8) -> Result<(), TicketError> {
        let shared = &self.holder.shared;
        // Only the first lock of a set is checked, because a set can be larger than the quota.
        let permit = match self.index {
            0 => shared.admit(QuotaClass::Renewal).map_err(|cause| self.error(cause))?,
            _ => shared.quotas.admit_unbounded(QuotaClass::Renewal),
        };
        let loss = |lifecycle: &Lifecycle| lifecycle.lease_loss().filter(|_| lifecycle.has_block());
        let check = || self.holder.report(self.holder.acquisition.read(loss));
        check()?;
        self.renew_with(permit, lease_secs).await?;
        check()
    }

    /// Renews regardless of the quota. The number of tickets bounds these renewals.
    pub(crate) async fn renew_unbounded(&self, lease_secs: u8) -> Result<(), TicketError> {
        self.renew_with(self.holder.shared.quotas.admit_unbounded(QuotaClass::Renewal), lease_secs).await
    }

    /// Renews a lock whose expiry this client does not know, for at least `lease_secs`. The server reports the expiry
    /// only when it extends the lease, which may already be longer, so the requested time doubles until it does.
    /// No quota applies, because one call can cover many locks.
    pub(crate) async fn renew_detached(&self, mut lease_secs: u8) -> Result<(), TicketError> {
        loop {
            match self.renew_unbounded(lease_secs).await {
                // The server extended the lease, although by less than requested.
                Err(error) if error.is_busy() && !self.left().is_zero() => return Ok(()),
                Err(error) if error.is_busy() && lease_secs < *LEASE_SECS.end() => {
                    lease_secs = lease_secs.saturating_mul(2).min(*LEASE_SECS.end());
                }
                outcome => return outcome,
            }
        }
    }

    /// Checks that the server still has the grant, with a renewal that is too short to prolong the lease.
    pub(crate) async fn confirm(&self, permit: Permit, lease_secs: u8) -> Result<(), Cause> {
        match self.request(permit, lease_secs).await {
            // Only a grant that exists can have its renewal declined.
            Ok(()) | Err(Cause::NotRenewed) => Ok(()),
            Err(cause) => Err(cause),
        }
    }

    async fn renew_with(&self, permit: Permit, lease_secs: u8) -> Result<(), TicketError> {
        let renewed = match self.request(permit, lease_secs).await {
            // An earlier renewal on the connection can shorten the expiry derived from this response. One
            // more renewal corrects that.
            Ok(()) if self.left() + MAX_DRIFT_MARGIN < Duration::from_secs(u64::from(lease_secs)) => {
                self.request(self.holder.shared.quotas.admit_unbounded(QuotaClass::Renewal), lease_secs).await
            }
            renewed => renewed,
        };
        renewed.map_err(|cause| self.error(cause))
    }

    /// Probes the connections once a renewal is overdue. Waiting for a missed keep-alive could waste the only
    /// period in which the leader is reachable.
    async fn probe_when_overdue(&self, lease_secs: u8) -> Infallible {
        let is_loss_near = self.left() < loss_notice(lease_secs) + LOSS_IS_NEAR;
        self.holder.shared.pause(if is_loss_near { OVERDUE_NEAR_LOSS } else { OVERDUE }).await;
        let _probing = Probing::start(&self.holder.shared);
        std::future::pending().await
    }

    /// One renewal, which accepts any extension and takes at most 5 s.
    pub(super) async fn request(&self, permit: Permit, lease_secs: u8) -> Result<(), Cause> {
        let started = self.holder.shared.now();
        let response = tokio::select! {
            biased;
            response = self.retry(Kind::Renew { token: self.lock().token, lease_secs }, permit) => response,
            never = self.probe_when_overdue(lease_secs) => match never {},
        };
        match response {
            Ok(Response::Renewed { ends_at }) => {
                self.holder.acquisition.update(|lifecycle| lifecycle.renewed(self.index, ends_at));
                Ok(())
            }
            // The response does not say whether the lease is already longer or cannot be extended. Report
            // success only if the holder has as much time as a renewal would have given it.
            Ok(Response::NotRenewed) if self.expiry() >= started.saturating_add(usable(lease_secs)) => Ok(()),
            Ok(Response::NotRenewed) => Err(Cause::NotRenewed),
            Ok(Response::NotHeld) => {
                self.holder.acquisition.update(|lifecycle| lifecycle.lose(self.index, LossReason::NotHeld));
                Err(Cause::NotHeld)
            }
            Ok(Response::Rejected(RejectCode::FORBIDDEN)) => Err(Cause::Forbidden),
            // No other response is valid for a renewal.
            Ok(_) => Err(Cause::RenewalUnconfirmed(None)),
            Err(cause) => Err(cause),
        }
    }
}
