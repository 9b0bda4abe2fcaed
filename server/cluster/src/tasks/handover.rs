//! Transfers leadership without failing a request.
//!
//! A client never resends an acquire, so none may reach a node that cannot serve it:
//!
//! 1. The leader publishes its successor. Its server announces that to clients, which hold new requests
//!    unsent, and keeps serving the requests in flight.
//! 2. The server reports that it has [drained](Cluster::drained): clients have stopped sending, and every
//!    grant and queue entry is committed.
//! 3. Raft transfers leadership. Waiters reattach to the successor, which restores their queues from the log.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::node::{Cluster, Running};
use crate::types::handover::Handover;
use crate::types::raft::NodeId;

/// The transfer proceeds after this long even if the server has not drained. It exceeds the time for which
/// the server waits for a stalled client.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Delay between attempts. The successor rejects a transfer until it has the whole log.
const RETRY: Duration = Duration::from_millis(50);

/// Withdraws the announcement however the transfer ends, including by cancellation.
struct Announcement<'a>(&'a Handover);

impl Drop for Announcement<'_> {
    fn drop(&mut self) {
        self.0.successor.send_replace(None);
    }
}

impl Cluster {
    /// Reports that the requests sent before the announcement of a
    /// [`successor`](crate::ClusterState::successor) are committed, so that the transfer can proceed.
    pub fn drained(&self) {
        if let Some(running) = self.0.running() {
            running.handover.drained.notify_waiters();
        }
    }
}

impl Running {
    pub(crate) fn is_leader(&self) -> bool {
        self.raft.server_metrics().borrow_watched().current_leader == Some(self.node)
    }

    /// Transfers leadership to the node that `choose` returns, as soon as it returns one. Completes when
    /// this node is no longer the leader, or after `time`. Cancellation safe.
    pub(crate) async fn hand_over(&self, time: Duration, choose: impl Fn() -> Option<NodeId>) {
        let deposed = async {
            let mut metrics = self.raft.server_metrics();
            while self.is_leader() && metrics.changed().await.is_ok() {}
        };
        tokio::select! {
            biased;
            () = deposed => {}
            () = sleep(time) => {}
            () = self.keep_transferring(choose) => {}
        }
    }

    /// Runs until it is dropped.
    async fn keep_transferring(&self, choose: impl Fn() -> Option<NodeId>) {
        let _exclusive = self.handover.exclusive.lock().await;
        let _announcement = Announcement(&self.handover);
        let mut drained = Some(self.handover.drained.notified());
        loop {
            if let Some(successor) = choose() {
                self.handover.successor.send_replace(Some(successor));
                if let Some(drained) = drained.take() {
                    if timeout(DRAIN_TIMEOUT, drained).await.is_err() {
                        warn!(
                            "requests in flight did not commit in time; attempting the leadership transfer anyway"
                        );
                    }
                    // The best successor may have changed meanwhile.
                    continue;
                }
                // This fails only if Raft has stopped, and then this node is not the leader.
                let _ = self.raft.trigger().transfer_leader(successor).await;
            }
            sleep(RETRY).await;
        }
    }
}
