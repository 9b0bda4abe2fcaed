//! Leadership checks for reads that do not go through the log.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::Instant;

use crate::node::Cluster;

impl Cluster {
    /// Whether this node leads for sure, so that what was just read here is not stale: a leader that is cut
    /// off never hears of the next one.
    ///
    /// It is sure at once while a majority answers in time. Otherwise this waits for their answer, until they
    /// have been [out of touch](Self::out_of_touch) for longer than `patience`.
    pub async fn confirm_leadership(&self, patience: Duration) -> bool {
        let Some(running) = self.0.running() else { return false };
        let (lease, begin) = (self.0.config.timing.leader_lease(), Instant::now());
        loop {
            let out_of_touch = running.out_of_touch();
            let leads = running.raft.metrics().borrow_watched().state == ServerState::Leader;
            if !leads || out_of_touch > patience {
                return false;
            }
            if out_of_touch < lease + begin.elapsed() {
                return true;
            }
            tokio::time::sleep(lease / 10).await;
        }
    }
}
