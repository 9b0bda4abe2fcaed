//! How a node leaves its cluster when its process is told to stop.
//!
//! A leader hands its leadership over first. A node without a data directory then waits a moment
//! for others that are on their way back: with its process its part of the replicated state is
//! gone. If nodes were restarted one after the other without that pause, a majority could lose its
//! memory.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::node::{Cluster, Inner, Running};
use crate::types::raft::NodeId;

/// Between two looks at the other nodes.
const INTERVAL: Duration = Duration::from_millis(50);

impl Cluster {
    /// Hands leadership to another node, if this one leads. Returns when another
    /// one leads or the time is over.
    pub async fn hand_over(&self, time: Duration) {
        if let Some(running) = self.0.running() {
            running.hand_over(time, || running.best_heir()).await;
        }
    }

    /// Waits until the other nodes are a majority without this one, at most this long. A node
    /// with a disk need not: it comes back as itself.
    pub async fn let_others_return(&self, time: Duration) {
        let inner = &self.0;
        let Some(running) = inner.running().filter(|running| !running.log.is_durable()) else { return };
        let returned = async {
            while inner.state.borrow().votes && running.is_needed(inner).await {
                sleep(INTERVAL).await;
            }
        };
        // Nobody has promised to come back in time.
        let _ = timeout(time, returned).await;
    }
}

impl Running {
    /// Whether too few other nodes with a vote answer. A process that is only on its way back has
    /// none yet, and one that was just started may not even answer.
    async fn is_needed(&self, inner: &Inner) -> bool {
        let others = inner.hellos().await;
        let answers = |id: &NodeId| others.iter().any(|(_, other)| other.node == *id);
        let is_majority = |voters: &BTreeSet<NodeId>| {
            voters.iter().filter(|id| **id != self.node && answers(id)).count() > voters.len() / 2
        };
        !self.voters().iter().all(is_majority)
    }
}
