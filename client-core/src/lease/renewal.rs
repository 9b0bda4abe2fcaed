//! The renewal loop. The [state machine](crate::state::lifecycle) schedules the renewals, and this paces their retries.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{TryFutureExt as _, join_all, try_join_all};
use ticketing_protocol::Extensions;

use crate::broker::Phase;
use crate::config::options::RenewalPlan;
use crate::lease::deferral::defer;
use crate::lease::holder::{Holder, Lease};
use crate::lease::monitor::Kept;
use crate::lease::timing::{MAX_DRIFT_MARGIN, usable};
use crate::operation::error::{Cause, TicketError};
use crate::operation::input::{Invalid, secs};
use crate::state::lifecycle::{Lifecycle, RenewalStep, StartError};
use crate::state::quota::QuotaClass;
use crate::system::clock::nanos;
use crate::system::threads::yield_now;
use crate::types::log_topic::ROUTINE;
use crate::types::loss_reason::LossReason;

/// Delay between renewal attempts, or a tenth of the lease if that is shorter.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Delay after an attempt that reached no leader. The lock may be lost soon, so there must be no long gap.
const UNCONFIRMED_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The most by which the server's expiry exceeds the client's estimate: 0.5% of the longest wait and lease.
const MAX_UNCERTAINTY_SECS: u8 = 3;

/// What `keep` does if it was already called.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfKept {
    Fail,
    /// The first time limit stands.
    Join,
    Replace,
}

impl Holder {
    /// Renews the leases so that they are not lost before the time limit. Losing one stops the renewal of all.
    pub(crate) fn keep(&self, plan: RenewalPlan, if_kept: IfKept) -> Result<Kept, Cause> {
        if self.shared.is_closing() {
            return Err(Cause::Closed);
        }
        let warning = self.check_time_limit(plan.up_to)?;
        Ok(Kept { warning, ..self.keep_unchecked(plan, if_kept)? })
    }

    /// Like [`keep`](Self::keep), without checking the client or the server.
    pub(crate) fn keep_unchecked(&self, plan: RenewalPlan, if_kept: IfKept) -> Result<Kept, Cause> {
        let misuse = "this ticket already has a time limit from `keep`, and that first limit stands";
        let starts_loop = self.update(|lifecycle, now| match if_kept {
            IfKept::Fail if lifecycle.is_kept() => Err(Cause::Invalid(Invalid::named(misuse))),
            IfKept::Join if lifecycle.is_kept() => Ok(false),
            IfKept::Fail | IfKept::Join | IfKept::Replace => Ok(lifecycle.keep(plan, now.time)),
        })?;
        if starts_loop {
            self.start_renewal_loop();
        }
        Ok(Kept::new(self.clone()))
    }

    /// Fails if `up_to` needs renewals and the server does not support them, so that the caller does not start
    /// work under a lock that it is certain to lose. Logs and returns a warning if the server limits the hold time.
    ///
    /// Succeeds when disconnected, because the next connection may reach a different server.
    pub(crate) fn check_time_limit(&self, up_to: Duration) -> Result<Option<Arc<str>>, Cause> {
        let needs_renewals = up_to > Duration::from_secs(self.acquisition.rules.lease_secs.into());
        let Some(handle) = needs_renewals.then(|| self.shared.pick()).flatten() else { return Ok(None) };
        Cause::require(&handle, Extensions::RENEWALS)?;
        let max_hold = handle.server_info.max_hold_secs.map(|secs| Duration::from_secs(secs.into()));
        let Some(max_hold) = max_hold.filter(|max_hold| up_to > *max_hold) else { return Ok(None) };
        let warning = format!(
            "keep time of {} exceeds the server's --max-hold of {}; the lock will be lost at that limit",
            secs(&up_to),
            secs(&max_hold)
        );
        let key = self.acquisition.locks.first().map(|lock| &*lock.key);
        tracing::warn!(name: ROUTINE, key, "{warning}");
        Ok(Some(warning.into()))
    }

    /// Returns the renewal that must precede the block, if any; see [`Lifecycle::renew_late_grant`].
    pub(crate) fn renew_late_grant(&self) -> Option<impl Future<Output = Result<(), StartError>> + use<>> {
        let is_due = self.acquisition.rules.is_hold && self.update(Lifecycle::renew_late_grant);
        is_due.then(|| Box::pin(try_join_all(self.leases().map(renew_before_block)).map_ok(drop)))
    }

    /// Renews the leases in the background, until they are lost or their end starts.
    pub(crate) fn start_renewal_loop(&self) {
        let holder = self.clone();
        let start = move || {
            if holder.acquisition.read(Lifecycle::is_protected) {
                holder.clone().shared.spawn(async move {
                    tokio::select! {
                        biased;
                        () = holder.wait_for(|it| (!it.is_protected()).then_some(())) => {}
                        _ = join_all(holder.leases().map(renewal_loop)) => {}
                    }
                });
            }
        };
        defer(self, self.acquisition.read(Lifecycle::first_renewal_time), Box::new(start));
    }
}

impl Lease {
    /// Renews a lock that no code uses yet, for as long as the future is polled. Returns when it is no longer held.
    pub(crate) async fn renew_while_polled(&self) {
        let holder = &self.holder;
        holder.update(|lifecycle, now| lifecycle.set_renewal(Duration::MAX.into(), now.time));
        let expired = async {
            while !self.left().is_zero() {
                holder.pause_towards(self.expiry()).await;
                yield_now().await;
            }
        };
        tokio::select! {
            biased;
            // Shutdown releases the lock. Delays return immediately after that, so the other branches would spin.
            () = holder.shared.reached(Phase::Draining) => std::future::pending().await,
            () = holder.wait_for(|it| (!it.is_protected()).then_some(())) => {}
            () = expired => {}
            () = renewal_loop(self.clone()) => {}
        }
    }
}

async fn renew_before_block(lease: Lease) -> Result<(), StartError> {
    let permit = lease.holder.shared.quotas.admit_unbounded(QuotaClass::Renewal);
    match lease.request(permit, lease.holder.acquisition.rules.renewal_secs).await.map_err(TicketError::from)
    {
        Ok(()) => Ok(()),
        Err(_) if lease.holder.shared.is_closing() => Err(StartError::Closed),
        Err(error) if error.is_not_held() => Err(StartError::Lost(lease.index, LossReason::NotHeld)),
        Err(error) => Err(StartError::Lost(lease.index, error.renewal_obstacle())),
    }
}

async fn renewal_loop(lease: Lease) {
    let (holder, shared) = (&lease.holder, &lease.holder.shared);
    let mut extra_secs = 0;
    loop {
        // Created before the check, so that it cannot miss a new time limit.
        let changed = holder.acquisition.changed();
        let (lease_secs, until) = match holder.observe(|it| it.renewal_step(lease.index, shared.now())) {
            RenewalStep::Stop => return,
            RenewalStep::WaitUntil(time) => {
                tokio::select! {
                    biased;
                    () = changed => {}
                    () = holder.pause_towards(time) => {}
                }
                continue;
            }
            RenewalStep::Renew { lease_secs, until } => (lease_secs, until),
        };
        let needed_secs = until.saturating_sub(shared.now()).div_ceil(usable(1));
        let secs = u8::try_from(needed_secs).unwrap_or(u8::MAX).saturating_add(extra_secs);
        let secs = secs.min(lease_secs).max(1);
        let previous_expiry = lease.expiry();
        // Near its maximum hold time, the server grants less than was requested.
        let requested_expiry = shared.now().saturating_add(usable(secs));
        let min_expiry = previous_expiry.max(requested_expiry.saturating_sub(nanos(MAX_DRIFT_MARGIN)));
        let obstacle = match lease.renew_unbounded(secs).await {
            Ok(()) if lease.expiry() <= min_expiry => LossReason::RenewalRejected,
            // If the extended lease expires too, the next renewal was not confirmed in time.
            Ok(()) => LossReason::RenewalUnconfirmed,
            Err(error) if error.is_not_held() => return,
            Err(error) => {
                tracing::debug!(%error, "lease renewal failed; retrying");
                error.renewal_obstacle()
            }
        };
        // Renewal also continues after a denial, because an operator may correct the policy within the lease.
        let is_rejected = obstacle != LossReason::RenewalUnconfirmed;
        // The server also declines a renewal that ends before its own, slightly later, expiry.
        extra_secs = if is_rejected { MAX_UNCERTAINTY_SECS } else { 0 };
        holder.acquisition.update(|lifecycle| lifecycle.set_obstacle(lease.index, obstacle));
        let has_no_response = !is_rejected && lease.expiry() == previous_expiry;
        let retry_delay = (Duration::from_secs(lease_secs.into()) / 10).min(MAX_RETRY_DELAY);
        shared.pause(if has_no_response { UNCONFIRMED_RETRY_DELAY } else { retry_delay }).await;
    }
}
