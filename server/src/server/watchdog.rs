//! Moves leadership away from a node whose engine hangs.
//!
//! The cluster [decides](Cluster::engine_hung) that it hangs. With one thread, this task is blocked too, and the
//! followers normally elect another leader before it runs again. With several, Raft would continue its heartbeats forever.

use std::sync::Arc;
use std::time::Duration;

use ticketing_cluster::Cluster;
use tokio::time::{sleep, timeout};
use tracing::error;

use crate::shared::Shared;
use crate::status::Leader;

/// The interval between checks of the status, and the pause after a transfer.
const INTERVAL: Duration = Duration::from_secs(1);

/// A hung driver never reports that it has drained, and the disks may be slow too.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub(super) async fn run(shared: Arc<Shared>, cluster: Cluster) {
    let is_leader = || cluster.state().borrow().epoch.is_some();
    loop {
        let is_hung = timeout(INTERVAL, cluster.engine_hung()).await.is_ok();
        if is_hung && is_leader() {
            error!("the engine does not respond; transferring leadership");
            cluster.hand_over(TRANSFER_TIMEOUT).await;
        }
        // A blocked driver cannot notify the clients, which would keep using this node. It can be deposed before it
        // counts as hung.
        shared.status.send_if_modified(|status| {
            let is_stale = status.leader == Leader::Local && !is_leader();
            if is_stale {
                status.leader = Leader::Unknown;
            }
            is_stale
        });
        if is_hung {
            sleep(INTERVAL).await;
        }
    }
}
