//! Confirms that this node is still the leader, without a write.
//!
//! A successor needs the votes of a quorum, and each voter saves its vote before it grants it. So if a quorum reports no
//! later term after a round has started, no successor existed at its start.
//!
//! openraft's read index is not used, because the transport credits a late response to the latest heartbeat. A probe
//! also leaves the follower's election timeout running, so skips cannot keep a leader in office that should yield.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ticketing_engine::Epoch;
use tokio::time::{Instant, sleep, timeout};

use crate::node::{Cluster, Inner, Running};
use crate::transport::peers::Use;
use crate::types::calls::{decode, kind};
use crate::types::raft::{NodeId, Vote};
use crate::types::stall_detector::is_quorum;

/// A round fails after this long. That outlasts a reconnect, and precedes the client's own timeout of 5 s.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The delay before a probe is repeated.
const RETRY: Duration = Duration::from_millis(50);

impl Cluster {
    /// Whether this server is standalone, so that no other node can replace it as the leader.
    #[must_use]
    pub fn is_standalone(&self) -> bool {
        self.0.config.is_standalone()
    }

    /// Returns whether a quorum has confirmed, within 3 s, that no other node had replaced the leader of `epoch` when
    /// this was called. It writes nothing to the log.
    pub async fn confirm_leadership(&self, epoch: Epoch) -> bool {
        let Some(running) = self.0.running() else { return false };
        timeout(TIMEOUT, confirm(&self.0, &running, epoch.term)).await.unwrap_or(false)
    }
}

async fn confirm(inner: &Inner, running: &Running, term: u64) -> bool {
    let voters = running.voters();
    let followers: BTreeSet<_> = voters.iter().flatten().filter(|&&node| node != running.node).collect();
    let mut probes: FuturesUnordered<_> =
        followers.into_iter().map(|&node| acknowledgement(inner, running, node, term)).collect();
    let mut acknowledged = BTreeSet::from([running.node]);
    while !fault!(ConfirmsWithoutProbes) && !is_quorum(&voters, |node| acknowledged.contains(node)) {
        let Some(node) = probes.next().await else { return false };
        acknowledged.insert(node);
    }
    running.log.latest_term() == term
}

/// Completes with `node` once it has reported that it knows no term after `term`.
async fn acknowledgement(inner: &Inner, running: &Running, node: NodeId, term: u64) -> NodeId {
    loop {
        if let Some(member) = running.member(node) {
            let peer = running.peers.connection(&member, node, Use::Confirmations);
            let deadline = Instant::now() + inner.config.timing.rpc_timeout();
            let response = peer.call_in_row(kind::PROBE, Vec::new(), deadline).await;
            if response.is_ok_and(|it| decode::<Vote>(&it).is_ok_and(|vote| vote.leader_id.term <= term)) {
                return node;
            }
        }
        sleep(RETRY).await;
    }
}
