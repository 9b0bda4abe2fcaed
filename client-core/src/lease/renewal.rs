//! Auto-renewal, which continues until the lock is released or lost.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ticketing_protocol::Extensions;

use crate::broker::{Phase, Shared};
use crate::lease::deferral::defer;
use crate::lease::monitor::{Kept, MonitorGuard};
use crate::lease::timing::{CLOCK_CHECK_INTERVAL, Lease, MAX_DRIFT_MARGIN, loss_notice, usable};
use crate::operation::error::Cause;
use crate::operation::input::{AcquireParams, Invalid, secs};
use crate::system::clock::nanos;
use crate::types::loss_reason::LossReason;

/// Delay between renewal attempts, or a tenth of the lease if that is shorter.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Delay after an attempt that reached no leader. The lock may be lost soon, so there must be no long gap.
const UNCONFIRMED_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The time for a first renewal that starts close to the expiry, or half of the remaining lease if that is shorter.
const MAX_GRACE: Duration = Duration::from_secs(1);

/// The most by which the server's expiry exceeds the client's estimate: 0.5% of the longest wait and lease.
const MAX_UNCERTAINTY_SECS: u8 = 3;

/// The schedule of an auto-renewal. Durations count from its start. For the CLI, whose command has its own
/// grace period and may start under a short lease. Not part of the stable API.
#[derive(Clone, Copy, Debug)]
pub struct RenewalPlan {
    /// The time limit, as in [`Ticket::keep`](crate::Ticket::keep).
    pub up_to: Duration,
    /// The minimum lease time that remains at the limit.
    pub margin: Duration,
    /// A time, and the lease in seconds that replaces the ticket's own from then on, if it is longer.
    pub later_lease: Option<(Duration, u8)>,
}

impl From<Duration> for RenewalPlan {
    fn from(up_to: Duration) -> Self {
        Self { up_to, margin: Duration::ZERO, later_lease: None }
    }
}

/// The monitors of a ticket or a set of tickets.
#[derive(Debug, Default)]
pub(crate) struct Monitors {
    pub(crate) renewal: OnceLock<MonitorGuard>,
    /// Separate from the other, so that `keep` can follow a loss of the unrenewed lease.
    section: OnceLock<MonitorGuard>,
}

impl Monitors {
    /// Returns the monitor of the critical section.
    pub(crate) fn section(&self, shared: &Arc<Shared>, leases: &[Lease], lease_secs: u8) -> Kept {
        self.section.get_or_init(|| MonitorGuard::new(shared, leases, lease_secs, None)).0.clone()
    }

    /// Stops auto-renewal, and reports a loss or, with `None`, a release.
    pub(crate) fn end(&self, outcome: Option<LossReason>) {
        self.renewal.get().into_iter().chain(self.section.get()).for_each(|monitor| monitor.end(outcome));
    }

    /// Renews `leases` so that they are not lost before the time limit. Losing one stops renewal of all.
    pub(crate) fn keep(
        &self,
        shared: &Arc<Shared>,
        leases: Vec<Lease>,
        lease_secs: u8,
        plan: RenewalPlan,
    ) -> Result<Kept, Cause> {
        if shared.is_closing() {
            return Err(Cause::Closed);
        }
        let warning = check_server(shared, lease_secs, plan.up_to)?;
        self.start_renewal(shared, leases, lease_secs, plan, warning)
    }

    /// Like [`keep`](Self::keep), without checking the client or the server.
    pub(crate) fn start_renewal(
        &self,
        shared: &Arc<Shared>,
        leases: Vec<Lease>,
        lease_secs: u8,
        plan: RenewalPlan,
        warning: Option<String>,
    ) -> Result<Kept, Cause> {
        let monitor = MonitorGuard::new(shared, &leases, lease_secs, warning);
        let kept = monitor.0.clone();
        if let Err(unused) = self.renewal.set(monitor) {
            unused.discard();
            let misuse = "`keep` was already called on this ticket; the first time limit stands";
            return Err(Cause::Invalid(Invalid::named(misuse)));
        }
        if let (Some(warning), Some(first)) = (kept.warning(), leases.first()) {
            tracing::warn!(key = &*first.key, "{warning}");
        }
        leases.iter().for_each(|lease| lease.state.set_kept());
        renew(shared, leases, lease_secs, Some(plan), &kept);
        Ok(kept)
    }

    /// Renews the leases of a `hold` until its section ends, or until [`keep`](Self::keep) supersedes this.
    pub(crate) fn start_hold(
        &self,
        shared: &Arc<Shared>,
        leases: Vec<Lease>,
        params: &AcquireParams,
    ) -> Kept {
        let kept = self.section(shared, &leases, params.lease_secs);
        if self.renewal.get().is_none() {
            renew(shared, leases, params.renewed_lease_secs(), None, &kept);
        }
        kept
    }
}

/// Renews the leases until `monitor` reports a loss or the release. A `hold` has no `plan`.
fn renew(
    shared: &Arc<Shared>,
    leases: Vec<Lease>,
    lease_secs: u8,
    plan: Option<RenewalPlan>,
    monitor: &Kept,
) {
    let Some(first) = leases.first().map(|lease| Arc::clone(&lease.state)) else { return };
    let RenewalPlan { up_to, margin, later_lease } = plan.unwrap_or_else(|| Duration::MAX.into());
    let (started, is_hold) = (shared.now(), plan.is_none());
    let until = started.saturating_add(nanos(up_to.saturating_add(margin.max(loss_notice(lease_secs)))));
    let lease_at = move |now: u64| match later_lease {
        // A shorter lease could be renewed only after the monitor has reported its loss.
        Some((after, secs)) if now.saturating_sub(started) >= nanos(after) => secs.max(lease_secs),
        _ => lease_secs,
    };
    let mut due = u64::MAX;
    for lease in &leases {
        let expiry = lease.state.expiry();
        lease.state.set_obstacle(if expiry < until {
            LossReason::RenewalUnconfirmed
        } else {
            LossReason::TimeLimit
        });
        if !up_to.is_zero() {
            let grace = (expiry.saturating_sub(started) / 2).min(nanos(MAX_GRACE));
            lease.state.set_grace(started.saturating_add(grace));
        }
        due = due.min(expiry.saturating_sub(nanos(renewal_threshold(lease_at(u64::MAX)))));
    }
    // A holder that is finishing after a stop request still needs its lock.
    let monitor = monitor.loss_only();
    let start = move || {
        if monitor.has_ended() {
            return;
        }
        let client = monitor.clone();
        client.shared().spawn(async move {
            let mut renewals = FuturesUnordered::new();
            for lease in &leases {
                let is_current = move || !(is_hold && lease.state.is_kept());
                let report = move |obstacle| _ = is_current().then(|| lease.state.set_obstacle(obstacle));
                let until = move || if is_current() { until } else { 0 };
                renewals.push(renew_until(lease, lease_at, until, report));
            }
            tokio::select! {
                biased;
                _ = monitor.lost() => {}
                // The lock is no longer held. Declare the loss now, so that it keeps this reason.
                _ = renewals.next() => { let _ = monitor.loss_reason(); }
            }
        });
    };
    defer(shared, &first, (started, due), Box::new(start));
}

/// The remaining time at which a lease is renewed.
fn renewal_threshold(lease_secs: u8) -> Duration {
    Duration::from_secs(lease_secs.into()) / 3 * 2
}

/// Fails if `up_to` needs renewals and the server does not support them, so that the caller does not start
/// work under a lock that it is certain to lose. Returns a warning if the server limits the hold time.
///
/// Succeeds when disconnected, because the next connection may reach a different server.
fn check_server(shared: &Shared, lease_secs: u8, up_to: Duration) -> Result<Option<String>, Cause> {
    let needs_renewals = up_to > Duration::from_secs(lease_secs.into());
    let Some(handle) = shared.pick().filter(|_| needs_renewals) else { return Ok(None) };
    if !handle.server_info.extensions.has(Extensions::RENEWALS) {
        return Err(Cause::RenewalUnsupported);
    }
    let max_hold = handle.server_info.max_hold_secs.map(|secs| Duration::from_secs(secs.into()));
    Ok(max_hold.filter(|max_hold| up_to > *max_hold).map(|max_hold| {
        format!(
            "keep time of {} exceeds the server's --max-hold of {}; the lock will be lost at that limit",
            secs(&up_to),
            secs(&max_hold)
        )
    }))
}

/// Renews the lease for as long as the future is polled. Returns when the lock is no longer held.
pub(crate) async fn hold(lease: Lease, lease_secs: u8) {
    tokio::select! {
        biased;
        // Shutdown releases the lock. Delays return immediately after that, so the other branches would
        // spin.
        () = lease.shared.reached(Phase::Draining) => std::future::pending().await,
        () = lease.state.near_expiry(&lease.shared, Duration::ZERO) => {}
        () = renew_until(&lease, |_| lease_secs, || u64::MAX, drop) => {}
    }
}

/// Renews the lease whenever a third of it has elapsed, until its expiry reaches `until`. `lease_at` returns
/// the lease in seconds for a time. Reports what currently prevents an extension. Returns if the lock is no
/// longer held.
async fn renew_until(
    lease: &Lease,
    lease_at: impl Fn(u64) -> u8,
    until: impl Fn() -> u64,
    report: impl Fn(LossReason),
) {
    let mut extra_secs = 0;
    while lease.state.expiry() < until() {
        let lease_secs = lease_at(lease.shared.now());
        let duration = Duration::from_secs(lease_secs.into());
        let early = lease.left().saturating_sub(renewal_threshold(lease_secs));
        if !early.is_zero() {
            lease.shared.pause(early.min(CLOCK_CHECK_INTERVAL)).await;
            continue;
        }
        let needed_secs = until().saturating_sub(lease.shared.now()).div_ceil(usable(1));
        let secs = u8::try_from(needed_secs).unwrap_or(u8::MAX).saturating_add(extra_secs);
        let secs = secs.clamp(1, lease_secs);
        let previous_expiry = lease.state.expiry();
        // Near its maximum hold time, the server grants less than was requested.
        let requested_expiry = lease.shared.now().saturating_add(usable(secs));
        let min_expiry = previous_expiry.max(requested_expiry.saturating_sub(nanos(MAX_DRIFT_MARGIN)));
        let obstacle = match lease.renew_unbounded(secs).await {
            Ok(()) if lease.state.expiry() <= min_expiry => LossReason::RenewalRejected,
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
        report(obstacle);
        if !is_rejected && lease.state.expiry() == previous_expiry {
            lease.shared.pause(UNCONFIRMED_RETRY_DELAY).await;
        } else if lease.state.expiry() < until() {
            lease.shared.pause((duration / 10).min(MAX_RETRY_DELAY)).await;
        }
    }
    report(LossReason::TimeLimit);
    std::future::pending::<()>().await;
}
