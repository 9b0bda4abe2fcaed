//! Determines whether a silent majority is only unreachable or has lost its state. In the second case the cluster is
//! permanently lost: its state cannot be trusted or recovered.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use ticketing_peer::{CallError, Refusal};
use tokio::time::{Instant, sleep};
use tracing::{error, warn};

use crate::node::{Inner, Running, lock};
use crate::transport::hello::hello;
use crate::types::calls::Hello;
use crate::types::cluster_state::Stage;
use crate::types::degradation::QUORUM_TIMEOUT;
use crate::types::raft::{Member, NodeId};

/// Interval between checks.
const INTERVAL: Duration = Duration::from_millis(500);

/// Runs until it is dropped.
pub(super) async fn watch(inner: &Inner, running: &Running) {
    loop {
        let asleep = Instant::now();
        sleep(INTERVAL).await;
        if asleep.elapsed() > 2 * INTERVAL {
            // This process was paused, so it may have unread messages from its peers.
            sleep(INTERVAL).await;
        }
        let stage = inner.stage();
        let is_in_touch = running.out_of_touch() < QUORUM_TIMEOUT;
        if is_in_touch {
            lock(&running.probes).clear();
        }
        let majority = if is_in_touch { Majority::Intact } else { probe_majority(inner, running).await };
        match (stage, majority) {
            (Stage::Member, Majority::Lost) => {
                error!(
                    identity = %running.identity,
                    "the cluster is permanently lost: a majority of its nodes lost their state. If their data \
                     directories still exist, correct their --data-dir. Otherwise run `ticketing-server init \
                     --new-identity` to create a new cluster"
                );
                inner.update_state(|state| {
                    state.stage = Stage::QuorumLost;
                    state.epoch = None;
                });
            }
            // To a partitioned node, members that were replaced one at a time look like lost ones.
            (Stage::QuorumLost, Majority::Intact) => {
                warn!(identity = %running.identity, "cluster is recoverable: a quorum of nodes retained its state");
                inner.update_state(|state| state.stage = Stage::Member);
            }
            _ => {}
        }
    }
}

/// The observed state of the majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Majority {
    /// A majority has its state.
    Intact,
    /// A majority has lost its state.
    Lost,
    /// Too few nodes are reachable to decide.
    Unknown,
}

/// The observed state of a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Voter {
    /// The voter responds, or a replacement does that a quorum admitted without this node's knowledge.
    HasState,
    /// The process at its address is uninitialized or not yet a voter.
    LostState,
    /// Its address is unreachable.
    Unreachable,
}

impl Majority {
    /// Evaluates one configuration, or two during joint consensus, when each needs a majority.
    fn of(configs: &[BTreeSet<NodeId>], voter: impl Fn(NodeId) -> Voter) -> Self {
        let has_majority = |config: &BTreeSet<NodeId>, state| {
            config.iter().filter(|&&node| voter(node) == state).count() > config.len() / 2
        };
        if configs.iter().any(|config| has_majority(config, Voter::LostState)) {
            Self::Lost
        } else if configs.iter().all(|config| has_majority(config, Voter::HasState)) {
            Self::Intact
        } else {
            Self::Unknown
        }
    }
}

/// Probes all voters concurrently, because observations from different times do not prove anything
/// about a majority.
async fn probe_majority(inner: &Inner, running: &Running) -> Majority {
    let configs = running.voters();
    let is_incomplete = configs.iter().all(|voters| voters.len() <= 1);
    if is_incomplete || running.member(running.node).is_none() {
        // This node was removed, or its log is too short to have the current addresses.
        for (_, slot) in inner.others() {
            stop_if_replaced(running, &hello(&running.peers.at_address(&slot.peer)).await);
        }
    }
    if is_incomplete {
        return Majority::Unknown;
    }
    let voters = configs.iter().flatten().copied().collect::<BTreeSet<_>>();
    let probes =
        voters.into_iter().map(|node| async move { (node, probe_voter(inner, running, node).await) });
    let responses = join_all(probes).await;
    *lock(&running.probes) =
        responses.iter().map(|&(node, voter)| (node, voter == Voter::HasState)).collect();
    let response = |node| responses.iter().find(|(other, _)| *other == node).map(|(_, response)| *response);
    Majority::of(&configs, |node| response(node).unwrap_or(Voter::Unreachable))
}

async fn probe_voter(inner: &Inner, running: &Running, node: NodeId) -> Voter {
    if node == running.node {
        return Voter::HasState;
    }
    let Some(member) = running.member(node) else { return Voter::Unreachable };
    if inner.slot().is_some_and(|own| member.is_at(own) && own.name == running.roster().name(member.slot)) {
        // This process is the voter's replacement and has not been promoted yet.
        return Voter::LostState;
    }
    if stop_if_replaced(running, &hello(&running.peers.to(&member, node)).await) {
        return Voter::Unreachable;
    }
    match hello(&inner.anonymous_peers.at_address(&member.peer)).await {
        Ok(hello) => running.classify(node, &member, &hello),
        Err(_) => Voter::Unreachable,
    }
}

impl Running {
    /// Classifies a voter by the response from its address.
    fn classify(&self, node: NodeId, member: &Member, hello: &Hello) -> Voter {
        if hello.name() != Some(self.roster().name(member.slot)) {
            return Voter::Unreachable;
        }
        let is_same_cluster = hello.cluster == u128::from_be_bytes(self.identity.0);
        let awaits_promotion =
            hello.node != node && self.state_machine.registry(|registry| registry.is_replacement(hello.node));
        if is_same_cluster && !awaits_promotion { Voter::HasState } else { Voter::LostState }
    }
}

/// Returns whether a peer reports that this node has been replaced, and if so stops the node.
fn stop_if_replaced(running: &Running, response: &Result<Hello, CallError>) -> bool {
    // The report can arrive in a handshake or in a response on an existing connection.
    let is_retired =
        matches!(response, Err(CallError::Refused(Refusal::Retired)) | Ok(Hello { retired: true, .. }));
    if is_retired {
        running.superseded.notify_one();
    }
    is_retired
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_requires_a_majority() {
        use Voter::{HasState, LostState, Unreachable};
        let configs = [BTreeSet::from([1, 2, 3, 4, 5])];
        let classify =
            |voters: [Voter; 5]| Majority::of(&configs, |node| voters[usize::try_from(node).unwrap() - 1]);
        assert_eq!(classify([HasState, LostState, LostState, LostState, Unreachable]), Majority::Lost);
        assert_eq!(classify([HasState, LostState, LostState, Unreachable, Unreachable]), Majority::Unknown);
        assert_eq!(classify([HasState, LostState, LostState, HasState, HasState]), Majority::Intact);
        assert_eq!(classify([HasState, HasState, Unreachable, Unreachable, Unreachable]), Majority::Unknown);
    }

    #[test]
    fn joint_consensus_requires_a_majority_in_both_configurations() {
        let configs = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 9])];
        let classify = |gone: &[NodeId]| {
            let voter = |node| if gone.contains(&node) { Voter::LostState } else { Voter::HasState };
            Majority::of(&configs, voter)
        };
        assert_eq!(classify(&[2, 3]), Majority::Lost);
        assert_eq!(classify(&[2, 9]), Majority::Lost);
        assert_eq!(classify(&[3, 9]), Majority::Intact);
    }
}
