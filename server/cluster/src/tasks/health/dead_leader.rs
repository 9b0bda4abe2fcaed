//! Fast failover. When the leader's process exits, its system closes its connections and refuses new ones.
//! A follower that observes both starts an election without waiting for the election timeout.
//!
//! A refused connection does not prove an exit: a proxy that restarts causes the same. So the follower
//! first looks for evidence to the contrary. If it is still wrong, the cost is one needless election. Safety
//! does not depend on it, because no read or write relies on the leader lease. Conversely, a proxy that
//! accepts connections without a backend hides an exit, and the failover then waits for the election timeout.
//!
//! A follower votes early only after its own observation, so a single follower cannot depose the leader.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use ticketing_peer::CallError;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::info;

use crate::node::{Inner, Running};
use crate::transport::hello::hello;
use crate::transport::probe::{is_refused, is_refused_soon, is_served};
use crate::types::raft::{Member, NodeId, Vote};

/// Followers start their elections this far apart, to avoid a split vote.
const STEP: Duration = Duration::from_millis(25);

/// Election attempts per follower. After these, the normal election timeout has elapsed anyway.
const MAX_ATTEMPTS: usize = 5;

/// How long a follower waits for evidence that the leader is alive. It can add to every failover.
const PROBE_TIME: Duration = Duration::from_millis(10);

/// An ID that no node has.
const NO_NODE: NodeId = 0;

/// Runs until it is dropped.
pub(crate) async fn watch(inner: Arc<Inner>, running: Arc<Running>) {
    let mut raft_changes = running.raft_changes.clone();
    loop {
        // Resolves the names in advance, because neither the probes nor an election can wait for a lookup.
        for (_, member) in running.members() {
            drop([&member.peer, &member.client].map(|address| running.peers.endpoint(address)));
        }
        tokio::select! {
            biased;
            () = running.leader_disconnected.notified() => {}
            Ok(()) = raft_changes.changed() => continue,
        }
        let Some((leader, vote)) = running.followed() else { continue };
        let Some(member) = running.member(leader) else { continue };
        if !is_refused_soon(&running.peers.endpoint(&member.peer)).await {
            continue;
        }
        let roster = running.roster();
        let node = roster.name(member.slot);
        let address = member.peer.as_str();
        if let Some(evidence) = evidence_of_network_outage(&inner, &member).await {
            info!(
                node,
                address,
                evidence,
                "the leader's peer address refuses connections; awaiting the election timeout"
            );
        } else if running.followed() == Some((leader, vote)) {
            info!(node, address, "the leader's peer address refuses connections; starting an election");
            running.replace(leader, vote, address).await;
        }
    }
}

/// A reason to believe that the refusal comes from the network path, and that the leader is alive.
async fn evidence_of_network_outage(inner: &Inner, leader: &Member) -> Option<&'static str> {
    let own_address_fails = async {
        let Some(own) = inner.member() else { return false };
        // A full handshake: under TLS, a bare connection would make this node log a failed one.
        let peer = inner.anonymous_peers.at_address(&own.peer);
        let response = timeout(PROBE_TIME, hello(&peer)).await;
        matches!(response, Ok(Err(CallError::Unreachable(_) | CallError::Closed(_))))
    };
    let client_address = inner.anonymous_peers.endpoint(&leader.client);
    match tokio::join!(is_served(&client_address, PROBE_TIME), own_address_fails) {
        (true, _) => Some("its client address is still served"),
        (false, true) => Some("this node's own peer address is unreachable too"),
        (false, false) => None,
    }
}

impl Running {
    /// The leader, if it is another node, and this node's committed vote for it.
    fn followed(&self) -> Option<(NodeId, Vote)> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.filter(|&leader| leader != self.node)?;
        metrics.vote.is_committed().then_some((leader, metrics.vote))
    }

    /// Cancels the leader lease and starts elections on a staggered schedule, until some node has
    /// become a candidate or the leader's peer `address` accepts connections again.
    async fn replace(&self, leader: NodeId, vote: Vote, address: &str) {
        let began = Instant::now();
        // A leadership transfer request cancels the leader lease, which is the effect needed here.
        let cancel_lease = TransferLeaderRequest::new(vote, NO_NODE, None);
        if !matches!(self.raft.handle_transfer_leader(cancel_lease).await, Ok(Ok(()))) {
            return;
        }
        self.detector.leader_exited();
        let mut voters = self.voters().into_iter().flatten().collect::<BTreeSet<_>>();
        voters.remove(&leader);
        let Some(round) = voters.iter().position(|&voter| voter == self.node) else { return };
        for round in (round..).step_by(voters.len()).take(MAX_ATTEMPTS) {
            // The initial delay lets the other followers detect the failure too.
            sleep_until(began + STEP / 4 + STEP * u32::try_from(round).unwrap_or(u32::MAX)).await;
            if round > 0 && !is_refused(&self.peers.endpoint(address)).await {
                return;
            }
            if self.followed() != Some((leader, vote)) || self.raft.trigger().elect(true).await.is_err() {
                return;
            }
        }
    }
}
