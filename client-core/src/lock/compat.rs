//! Emulates a minimum hold for a server without deferred releases. The client sends the release when the minimum ends.
//! A lease cannot be shortened there, so the lock of a process that exits earlier stays held until its lease expires.

use std::sync::Arc;

use crate::broker::{Phase, Shared};
use crate::lease::holder::{Holder, Lease};
use crate::operation::error::{Cause, TicketError};
use crate::operation::input::MAX_LEASE;
use crate::state::lifecycle::{Lifecycle, ReleaseStep};
use crate::state::quota::{Permit, QuotaClass};
use crate::system::clock::{MILLISECOND, SECOND, nanos};

/// The server's history takes a renewal of this length as the end of the work, and reports a later expiry as a release.
const END_OF_WORK_SECS: u8 = 1;

/// How long a close waits to report the end of the work during a minimum hold.
const REPORT_TIMEOUT: u64 = 250 * MILLISECOND;

/// Returns a permit that makes a close wait until [`emulate`] has scheduled its release.
pub(super) fn delay_close(shared: &Shared) -> Option<Permit> {
    (!shared.has_deferrals()).then(|| shared.quotas.admit_unbounded(QuotaClass::Deferred))
}

/// Schedules the release for the time `at`. That is too late to reveal a loss, so a `hold` first confirms its grant.
pub(super) async fn emulate(lease: &Lease, at: u64, must_confirm: bool) -> Result<(), TicketError> {
    let permit = lease.holder.shared.quotas.admit_unbounded(QuotaClass::Release);
    let result = if must_confirm { lease.confirm(permit, END_OF_WORK_SECS).await } else { Ok(()) };
    if !result.as_ref().is_err_and(TicketError::is_not_held) {
        warn_if_long(&lease.holder, at);
        release_at(lease.clone(), at);
    }
    result
}

/// Whether the end of these locks is emulated, and so has its own confirmation.
pub(super) fn is_emulated(holder: &Holder) -> bool {
    !holder.shared.has_deferrals()
        && matches!(holder.release_step(0, holder.shared.now()), ReleaseStep::At(_))
}

/// Within a minimum that a lease covers, the release of a plain ticket only schedules the end. Released programs
/// expect no error from that, on any server.
pub(super) fn never_fails(lease: &Lease, at: u64) -> bool {
    at.saturating_sub(lease.holder.acquisition.read(Lifecycle::granted_at)) <= nanos(MAX_LEASE)
}

/// Keeps renewed locks until the time `at`. Returns `false` after a stop request or a loss.
pub(super) async fn linger(holder: &Holder, at: u64) -> bool {
    warn_if_long(holder, at);
    holder.shared.within(Some(holder.shared.left(at)), holder.monitor().lost()).await.is_none()
}

fn warn_if_long(holder: &Holder, at: u64) {
    if holder.shared.left(at) > MAX_LEASE {
        let error = holder.error(Cause::DeferralUnsupported, 0);
        tracing::warn!(%error, "minimum hold can end early, when the lease expires");
    }
}

/// Releases a lock in the background at the end of its minimum hold. Its lease covers that time, so if the
/// client closes first, the lease simply expires. For a `hold` whose lease is longer, a close waits instead, if its
/// drain timeout allows. Otherwise it briefly tries to report the end of the work, so that the server does not record
/// a crash.
fn release_at(lease: Lease, at: u64) {
    let is_hold = lease.holder.acquisition.rules.is_hold;
    let delays_close = is_hold && lease.expiry() > at.saturating_add(SECOND);
    let (shared, lock) = (Arc::clone(&lease.holder.shared), lease.lock().clone());
    let Some(permit) = shared.quotas.admit(QuotaClass::Deferred) else {
        let (key, token) = (&*lock.key, lock.token);
        return tracing::warn!(key, token, "too many minimum holds; lock stays held until its lease expires");
    };
    let client = Arc::clone(&shared);
    shared.spawn(async move {
        let is_closing = !pause_until(&client, at, Phase::Draining).await;
        let waits = is_closing && delays_close && client.left(at) <= client.config.drain_timeout;
        if !is_closing || waits && pause_until(&client, at, Phase::Stopping).await {
            client.quotas.release_in_background(lock);
        } else {
            // A `hold` has already reported its end. In the last second of the lease, the report would prolong it.
            if !is_hold && lease.expiry() > client.now().saturating_add(SECOND) {
                tokio::select! {
                    biased;
                    _ = lease.confirm(client.quotas.admit_unbounded(QuotaClass::Renewal), END_OF_WORK_SECS) => {}
                    _ = pause_until(&client, client.now().saturating_add(REPORT_TIMEOUT), Phase::Stopping) => {}
                }
            }
            tracing::info!(
                key = &*lock.key,
                token = lock.token,
                "client closed during a minimum hold; lock stays held until its lease expires"
            );
        }
        drop(permit);
    });
}

/// Returns `false` if the client reaches `phase` first.
async fn pause_until(shared: &Shared, at: u64, phase: Phase) -> bool {
    tokio::select! {
        biased;
        () = shared.reached(phase) => false,
        () = shared.pause(shared.left(at)) => true,
    }
}
