//! Graceful shutdown of a node.
//!
//! A leader first transfers leadership. A node without a data directory then waits briefly for
//! other nodes that are rejoining, because its copy of the replicated state is lost when it exits.
//! Without that wait, a rolling restart could erase the state of a majority.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::LogIdOptionExt as _;
use openraft::storage::{RaftLogReader as _, RaftSnapshotBuilder as _, RaftStateMachine as _};
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::node::{Cluster, Inner, Running};
use crate::storage::store::Write;
use crate::transport::hello::hello;
use crate::types::raft::NodeId;
use crate::types::succession::Reason;

/// Interval between polls of the other nodes.
const INTERVAL: Duration = Duration::from_millis(50);

/// The log that a shutdown retains, so that a peer that is slightly behind needs no snapshot after the restart.
const TAIL_BYTES: usize = 256 << 10;

impl Cluster {
    /// Transfers leadership if this node is the leader. Returns when another node is the leader, or
    /// after `time`.
    pub async fn hand_over(&self, time: Duration) {
        if let Some(running) = self.0.running().filter(|running| !running.is_sole_voter()) {
            running
                .hand_over(time, || self.0.successors(Reason::Departure, &running.transfer_targets()))
                .await;
        }
    }

    /// Waits up to `time` until the other nodes form a quorum without this one. A durable node
    /// returns immediately, because it keeps its state and node ID across a restart.
    pub async fn let_others_return(&self, time: Duration) {
        let inner = &self.0;
        let Some(running) = inner.running().filter(|running| !running.log.is_durable()) else { return };
        let returned = async {
            while inner.state.borrow().votes && running.is_needed(inner).await {
                sleep(INTERVAL).await;
            }
        };
        // Best effort: the other nodes may not rejoin in time.
        let _ = timeout(time, returned).await;
    }

    /// Stops Raft and closes the log.
    pub async fn shutdown(&self) {
        if let Some(running) = self.0.running() {
            running.shut_down(&self.0).await;
        }
    }
}

impl Running {
    /// Returns when the log is closed, even if another caller started the shutdown.
    pub(super) async fn shut_down(&self, inner: &Inner) {
        let close = async || {
            // This fails only if Raft has already stopped.
            let _ = self.raft.shutdown().await;
            if let Err(problem) = self.shorten_log(inner.config.log_memory.min(TAIL_BYTES)).await {
                warn!(%problem, "cannot compact the log at shutdown");
            }
            self.log.close().await;
        };
        self.closed.get_or_init(close).await;
    }

    /// Replaces all but `tail_bytes` of the stored log with a snapshot. Closing copies the log to the
    /// checkpoint, where it takes twice as much space as in the WAL.
    async fn shorten_log(&self, tail_bytes: usize) -> Result<(), io::Error> {
        let Some(point) = self.log.purge_point(tail_bytes).filter(|_| self.log.is_durable()) else {
            return Ok(());
        };
        let (mut log, mut state_machine) = (self.log.clone(), self.state_machine.clone());
        let mut covered = state_machine.get_current_snapshot().await?.and_then(|it| it.meta.last_log_id);
        if covered.index() < Some(point).min(state_machine.latest().applied.index()) {
            covered = state_machine.get_snapshot_builder().await.build_snapshot().await?.meta.last_log_id;
        }
        let Some(point) = covered.index().min(Some(point)) else { return Ok(()) };
        match log.try_get_log_entries(point..=point).await?.first() {
            Some(last) => log.write(Write::PurgeUpTo(last.log_id)).await,
            None => Ok(()),
        }
    }

    /// Whether the other reachable voters fall short of a quorum. A rejoining process is not a
    /// voter yet, and one that has just started may not be reachable.
    async fn is_needed(&self, inner: &Inner) -> bool {
        let peers = self.others().map(|(_, member)| inner.anonymous_peers.at_address(&member.peer));
        let peers = peers.collect::<Vec<_>>();
        let others = join_all(peers.iter().map(hello)).await;
        let is_reachable = |id: &NodeId| {
            others
                .iter()
                .flatten()
                .any(|other| (other.cluster.to_be_bytes(), other.node) == (self.identity.0, *id))
        };
        let is_majority = |voters: &BTreeSet<NodeId>| {
            voters.iter().filter(|id| **id != self.node && is_reachable(id)).count() > voters.len() / 2
        };
        !self.voters().iter().all(is_majority)
    }
}
