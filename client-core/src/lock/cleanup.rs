//! Cleanup after a `hold` that has failed as indeterminate.
//!
//! Its grant can commit when the outage ends. Every `try_hold` would then skip for a whole lease, although no block
//! runs. A cleanup can last for minutes, so it has its own task and quota instead of delaying the background releases.
//!
//! The release ignores any minimum hold. The grant is left to expire if the client is closed, which does not wait for a
//! cleanup, if the outage lasts for another lease, or if the quota is exhausted.

use std::sync::Arc;
use std::time::Duration;

use crate::broker::{Phase, Shared};
use crate::connection::GrantClaim;
use crate::lock::orphan::{Lookup, Method, look_up, warn_unresolved};
use crate::lock::release::ReleaseJob;
use crate::state::quota::{Orphan, QuotaClass, Release};
use crate::system::clock::SECOND;

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Looks for the grant of `owner` for one lease, and releases it. A close, or a verify with this `claim`, cancels that.
pub(super) fn start(
    shared: &Arc<Shared>,
    key: &Arc<str>,
    owner: u64,
    lease_secs: u8,
    claim: Arc<GrantClaim>,
) {
    let Some(permit) = shared.quotas.admit(QuotaClass::Cleanup) else { return warn_unresolved(key, owner) };
    let until = shared.now().saturating_add(u64::from(lease_secs) * SECOND);
    let (orphan, client) = (Orphan { key: Arc::clone(key), owner, permit, until }, Arc::clone(shared));
    shared.spawn(async move {
        // This keeps the reconnect delay short.
        let _recovery = client.recovery.clone();
        tokio::select! {
            biased;
            () = client.reached(Phase::Draining) => {}
            () = claim.cleanup_cancelled() => {}
            () = release_grant(&client, &orphan, &claim) => {}
        }
    });
}

async fn release_grant(shared: &Arc<Shared>, orphan: &Orphan, claim: &GrantClaim) {
    loop {
        match look_up(shared, orphan, Method::Verify).await {
            Lookup::Granted(grant) if claim.take_for_cleanup() => {
                let permit = shared.quotas.admit_unbounded(QuotaClass::Cleanup);
                if ReleaseJob::new(shared, Release::new(permit, grant.lock.clone())).await.is_ok() {
                    return;
                }
            }
            Lookup::Granted(_) | Lookup::NotGranted => return,
            Lookup::Unanswered => {}
            Lookup::Failed => return warn_unresolved(&orphan.key, orphan.owner),
        }
        shared.pause(RETRY_DELAY).await;
    }
}
