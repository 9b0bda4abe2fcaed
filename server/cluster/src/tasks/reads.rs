//! Leadership checks for reads that do not go through the log.

use std::time::Duration;

use tokio::time::sleep;

use crate::node::Cluster;

/// Time between two checks whether the quorum is still reachable.
const INTERVAL: Duration = Duration::from_millis(50);

impl Cluster {
    /// Whether this node was still the leader at some moment during the call, so that applied state read
    /// before the call was not stale. Returns `false` once the quorum has been
    /// [unreachable](Self::out_of_touch) for longer than `max_outage`.
    ///
    /// It commits an empty log entry. The leader lease proves nothing, because fast failover cancels it.
    /// Neither does a read index, because a late heartbeat response is credited to a later heartbeat.
    pub async fn confirm_leadership(&self, max_outage: Duration) -> bool {
        let Some(running) = self.0.running() else { return false };
        while running.is_leader() && running.out_of_touch() <= max_outage {
            tokio::select! {
                written = running.raft.write_blank() => match written {
                    Ok(_) => return true,
                    // A leader rejects writes while its lease has lapsed, and may regain it.
                    Err(_) => sleep(INTERVAL).await,
                },
                () = self.quorum_unreachable(max_outage) => break,
            }
        }
        false
    }

    async fn quorum_unreachable(&self, max_outage: Duration) {
        while self.out_of_touch() <= max_outage {
            sleep(INTERVAL).await;
        }
    }
}
