//! The restart grace period of a standalone server, in which the leases that it has forgotten expire.

use std::sync::Arc;
use std::time::Duration;

use ticketing_cluster::Cluster;
use tokio::time::sleep;
use tracing::info;

use crate::phase::Phase;
use crate::shared::Shared;

/// Rejects all sessions for the duration of `grace`, unless `log` has recorded a grant. Call this after recovery,
/// and before the first client is accepted.
///
/// A log with a grant knows every current lease, and rejecting sessions would only keep their holders from renewing.
/// That the data directory exists proves less: the server may have crashed during the grace period of a new one.
pub(super) fn start(shared: &Arc<Shared>, grace: Duration, log: Option<&Cluster>) {
    if grace.is_zero() {
        return;
    }
    let seconds = grace.as_secs();
    if log.and_then(Cluster::replica).is_some_and(|replica| replica.table().last_token() > 0) {
        info!(seconds, "skipping the restart grace period: the data directory has already granted locks");
        return;
    }
    info!(seconds, "restart grace period started: waiting for old leases to expire");
    shared.phase.send_replace(Phase::Grace);
    tokio::spawn(end_after(grace, Arc::clone(shared)));
}

async fn end_after(grace: Duration, shared: Arc<Shared>) {
    sleep(grace).await;
    let ended = shared.phase.send_if_modified(|phase| {
        let ends = *phase == Phase::Grace;
        if ends {
            *phase = Phase::Serving;
        }
        ends
    });
    if ended {
        info!("restart grace period ended: serving");
    }
}
