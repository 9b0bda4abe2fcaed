//! Transfers leadership without failing a request.
//!
//! A client never resends an acquire, so none may reach a node that cannot serve it:
//!
//! 1. The leader publishes its successor. Its server announces that to clients, which hold new requests
//!    unsent, and keeps serving the requests in flight.
//! 2. The server reports that it has [drained](Cluster::drained): clients have stopped sending, and every
//!    grant and queue entry is committed.
//! 3. Raft transfers leadership. Waiters reattach to the successor, which restores their queues from the log.
//!
//! The successor is [probed](probe) before step 1 and until step 3. If it fails, the leader withdraws the
//! announcement and keeps serving. Step 3 cannot be undone: the leader stops its heartbeats, so a failure
//! from then on leads to an ordinary election, in which the leader is a candidate too.

use std::pin::pin;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use crate::node::{Cluster, Running};
use crate::types::handover::Handover;
use crate::types::raft::NodeId;

/// The transfer proceeds after this long even if the server has not drained. It exceeds the time for which
/// the server waits for a stalled client.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Delay between probes, and between attempts. The successor rejects a transfer until it has the whole log.
const RETRY: Duration = Duration::from_millis(50);

/// The polling interval while a probe waits for replication.
const PROBE_POLL: Duration = Duration::from_millis(1);

/// How long a probe waits for the preferred candidate if another one has passed. It is short, because a
/// shutdown has only two seconds for the whole transfer.
const PREFERENCE: Duration = Duration::from_millis(250);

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

    /// Transfers leadership to one of the `candidates`, as soon as one passes a probe. Completes when
    /// this node is no longer the leader, or after `time`. Cancellation safe.
    pub(crate) async fn hand_over(&self, time: Duration, candidates: impl Fn() -> Vec<NodeId>) {
        let deposed = async {
            let mut metrics = self.raft.server_metrics();
            while self.is_leader() && metrics.changed().await.is_ok() {}
        };
        // A slower node could not finish an election in time.
        let max_delay = Duration::from_millis(self.raft.config().election_timeout_max);
        tokio::select! {
            biased;
            () = deposed => {}
            () = sleep(time) => {}
            () = keep_transferring(self, &self.handover, max_delay, candidates) => {}
        }
    }
}

/// What a transfer needs from the leader's Raft node.
trait Consensus {
    fn next_index(&self) -> u64;

    /// Returns whether an empty entry has committed.
    async fn append_blank(&self) -> bool;

    /// The followers that have persisted the entry at `index`.
    fn followers_with(&self, index: u64) -> Vec<NodeId>;

    async fn transfer_to(&self, node: NodeId);
}

impl Consensus for Running {
    fn next_index(&self) -> u64 {
        self.raft.metrics().borrow_watched().last_log_index.map_or(0, |last| last + 1)
    }

    async fn append_blank(&self) -> bool {
        self.raft.write_blank().await.is_ok()
    }

    fn followers_with(&self, index: u64) -> Vec<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let followers = metrics.replication.iter().flatten().filter(|(node, _)| **node != self.node);
        followers
            .filter(|(_, last)| last.is_some_and(|last| last.index >= index))
            .map(|(node, _)| *node)
            .collect()
    }

    async fn transfer_to(&self, node: NodeId) {
        // This fails only if Raft has stopped, and then this node is not the leader.
        let _ = self.raft.trigger().transfer_leader(node).await;
    }
}

/// Runs until it is dropped.
async fn keep_transferring(
    raft: &impl Consensus,
    handover: &Handover,
    max_delay: Duration,
    candidates: impl Fn() -> Vec<NodeId>,
) {
    loop {
        // Locked for each attempt, so that an operator's failing transfer does not use up the time of a shutdown.
        let _exclusive = handover.exclusive.lock().await;
        if let Some(successor) = probe(raft, &candidates(), max_delay).await {
            let _announcement = Announcement(handover);
            if drain(raft, handover, successor, max_delay).await {
                loop {
                    if !fault!(KeepsFailedTransferTarget) || candidates().contains(&successor) {
                        raft.transfer_to(successor).await;
                    }
                    sleep(RETRY).await;
                }
            }
            warn!(node = successor, "leadership transfer target stopped replicating; resuming service");
        }
        sleep(RETRY).await;
    }
}

/// Announces `successor` and waits until the server has drained. Returns `false` if the successor fails.
async fn drain(raft: &impl Consensus, handover: &Handover, successor: NodeId, max_delay: Duration) -> bool {
    let mut drained = pin!(timeout(DRAIN_TIMEOUT, handover.drained.notified()));
    handover.successor.send_replace(Some(successor));
    loop {
        if let Ok(result) = timeout(RETRY, &mut drained).await {
            if result.is_err() {
                warn!("requests in flight did not commit in time; attempting the leadership transfer anyway");
            }
            return true;
        }
        if !fault!(KeepsFailedTransferTarget) && probe(raft, &[successor], max_delay).await.is_none() {
            return false;
        }
    }
}

/// Appends an entry, and returns one of the `candidates`, preferably the oldest member, that persists it within
/// `max_delay` of the fastest follower. Heartbeats would not do: an idle node with a stalled disk responds to them.
async fn probe(raft: &impl Consensus, candidates: &[NodeId], max_delay: Duration) -> Option<NodeId> {
    let preferred = *candidates.iter().min()?;
    if fault!(TransfersWithoutProbe) {
        return Some(preferred);
    }
    let index = raft.next_index();
    let replicated = async {
        while raft.followers_with(index).is_empty() {
            sleep(PROBE_POLL).await;
        }
        let start = Instant::now();
        loop {
            let best = raft.followers_with(index).into_iter().filter(|node| candidates.contains(node)).min();
            let limit = if best.is_some() { PREFERENCE } else { max_delay };
            if best == Some(preferred) || start.elapsed() >= limit {
                return best;
            }
            sleep(PROBE_POLL).await;
        }
    };
    // Only a failure of the write matters. Its success may be waiting for this node's own stalled disk.
    tokio::select! {
        biased;
        false = raft.append_blank() => None,
        best = replicated => best,
    }
}

#[cfg(test)]
mod tests;
