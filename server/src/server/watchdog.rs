//! Moves leadership away from a node whose engine hangs.
//!
//! With one thread, such a hang also stops Raft, and the followers elect another leader. With several, the
//! heartbeats would continue forever.

use std::sync::Arc;
use std::time::Duration;

use ticketing_cluster::Cluster;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing::error;

use crate::client::mailbox::{Inspect, Message};
use crate::shared::Shared;
use crate::status::Leader;

const INTERVAL: Duration = Duration::from_secs(1);

/// Intervals are counted, so that a pause of the whole process is no hang.
const MAX_MISSED: u32 = 5;

/// A hung driver never reports that it has drained, and the disks may be slow too.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until the driver exits.
pub(super) async fn run(shared: Arc<Shared>, cluster: Cluster) {
    let is_leader = || cluster.state().borrow().epoch.is_some();
    while !shared.driver.is_closed() {
        let (respond, response) = oneshot::channel::<()>();
        let mut ping = std::pin::pin!(async {
            let _ = shared.driver.send(Message::Inspect(Inspect(Box::new(|_, _| drop(respond))))).await;
            let _ = response.await;
        });
        let mut missed = 0_u32;
        while timeout(INTERVAL, &mut ping).await.is_err() {
            missed = missed.saturating_add(1);
            if missed >= MAX_MISSED && is_leader() {
                error!(seconds = missed, "the engine does not respond; transferring leadership");
                cluster.hand_over(TRANSFER_TIMEOUT).await;
            }
            // The driver cannot notify the clients, which would keep using this node.
            shared.status.send_if_modified(|status| {
                let is_stale = status.leader == Leader::Local && !is_leader();
                if is_stale {
                    status.leader = Leader::Unknown;
                }
                is_stale
            });
        }
        sleep(INTERVAL).await;
    }
}
