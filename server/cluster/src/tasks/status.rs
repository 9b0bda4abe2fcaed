//! The cluster status that is reported to operators and monitoring tools.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use openraft::Instant as _;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use serde::{Deserialize, Serialize};

use crate::node::{Cluster, lock};
use crate::state::registry::Registry;
use crate::tasks::grace::held_by_clients;
use crate::tasks::membership::progress::PlanStatus;
use crate::types::cluster_state::Stage;
use crate::types::degradation::Degradation;
use crate::types::histogram::HistogramSnapshot;
use crate::types::quorum_contact::Quorum;
use crate::types::raft::NodeId;

/// Every value of [`Status::role`].
pub const ROLES: [&str; 9] =
    ["leader", "follower", "candidate", "learner", "blank", "forming", "over", "superseded", "broken"];

/// The status of this process and its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The member name of this process.
    pub slot: String,
    /// `leader`, `follower`, `candidate` or `learner`; or `blank` (not in a cluster), `forming`
    /// (initialization in progress), `over` (the cluster is permanently lost), `superseded` or
    /// `broken` (the process is about to exit).
    pub role: String,
    /// Whether this node is currently granting locks.
    pub serving: bool,
    /// The cluster ID (the fencing domain), as 32 hexadecimal digits.
    pub identity: Option<String>,
    /// This node's ID.
    pub node: Option<NodeId>,
    /// The Raft term, or 0 before the first election.
    pub term: u64,
    /// The leader.
    pub leader: Option<MemberStatus>,
    /// The voters.
    pub voters: Vec<MemberStatus>,
    /// The learners, which become voters once they have caught up.
    pub learners: Vec<MemberStatus>,
    /// The index of the last log entry applied on this node.
    pub applied: u64,
    /// The index of the last entry in this node's log, applied or not.
    #[serde(default)]
    pub last_log_index: u64,
    /// A hash of the held locks, as 16 hexadecimal digits. It is equal on all nodes with the same
    /// applied index.
    pub state_hash: String,
    /// The number of held locks.
    pub held: u64,
    /// Milliseconds since the last contact with a quorum, directly or through the leader.
    pub out_of_touch_ms: u64,
    /// The verdict on that contact.
    #[serde(skip)]
    pub quorum: Quorum,
    /// The memory used by the log, in bytes.
    pub log_bytes: u64,
    /// The feature level that the applied log has set, or 0.
    #[serde(skip)]
    pub feature_level: u8,
    /// The membership change in progress.
    #[serde(default)]
    pub plan: Option<PlanStatus>,
    /// The ID of the latest plan that this node has applied, which may have ended; 0 if there is none.
    #[serde(default)]
    pub last_plan: u64,
    /// The log's fsync latencies since this process started the node. `None` for an in-memory log.
    #[serde(skip)]
    pub sync_times: Option<HistogramSnapshot>,
    /// While this node has no quorum: whether each voter responded to the latest probe, with its state intact.
    #[serde(skip)]
    pub probes: BTreeMap<NodeId, bool>,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Its node ID.
    pub node: NodeId,
    /// Its member name.
    pub slot: String,
    /// Its peer address.
    pub peer: String,
    /// Its client address.
    pub client: String,
    /// Milliseconds since its last acknowledgement. Known only on the leader.
    pub heard_ms_ago: Option<u64>,
    /// The index of the last entry replicated to it. Known only on the leader.
    pub matched: Option<u64>,
    /// Whether it receives heartbeats, but none of the entries that it lacks. Known only on the leader.
    #[serde(default)]
    pub stalled: bool,
    /// Its release. `None` if it has not reported one yet, or is too old to do so.
    #[serde(default)]
    pub release: Option<String>,
}

/// The replication progress of a member, as seen by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberProgress {
    /// Its node ID.
    pub node: NodeId,
    /// Milliseconds since its last acknowledgement.
    pub heard_ms_ago: u64,
    /// The number of entries that the leader has applied and this member has not acknowledged.
    pub behind: u64,
}

/// A summary of this node's applied state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedLocks {
    /// The number of held locks.
    pub held: u64,
    /// The last fencing token issued, or 0.
    pub last_token: u64,
}

impl Cluster {
    /// Publishes this node's admin address to its peers. Only the first call has an effect.
    pub fn announce_admin(&self, address: SocketAddr) {
        self.0.admin.get_or_init(|| address);
    }

    /// The admin address of a node, as bound on its own machine. `None` if it has none or has not
    /// reported it yet, which can take ten seconds.
    #[must_use]
    pub fn admin_of(&self, node: NodeId) -> Option<SocketAddr> {
        let state = self.0.state.borrow();
        if state.node == Some(node) { self.0.admin.get() } else { state.admins.get(&node) }.copied()
    }

    /// Publishes the digest of this node's access policy to its peers.
    pub fn announce_policy(&self, digest: String) {
        self.0.policy.send_replace(Some(digest));
    }

    /// The names of the reachable members that have a different policy, or none. It can be ten seconds out of date.
    #[must_use]
    pub fn members_with_other_policy(&self) -> Vec<String> {
        let own = self.0.policy.borrow().clone();
        let state = self.0.state.borrow();
        state.policies.iter().filter(|(_, digest)| **digest != own).map(|(name, _)| name.clone()).collect()
    }

    /// Whether [`Cluster::misconfigured_members`] reports this member.
    #[must_use]
    pub fn is_misconfigured(&self, node: NodeId) -> bool {
        let Some(profile) = self.0.profile_of(node) else { return false };
        let is_any_durable = self.0.data_dir.is_some()
            || lock(&self.0.fitness).members.values().any(|member| member.profile.is_durable);
        is_any_durable && !profile.is_durable || profile.problems().next().is_some()
    }

    /// A summary of the applied state. `None` if this process is not in a cluster.
    #[must_use]
    pub fn applied(&self) -> Option<AppliedLocks> {
        let replica = self.0.running()?.state_machine.latest().replica;
        let (table, first_token) = (replica.table(), replica.progress().first_token);
        let last_token = table.last_token().max(first_token.saturating_sub(1));
        Some(AppliedLocks { held: held_by_clients(&replica), last_token })
    }

    /// The term and the index of the last log entry, by which voters compare their logs. `None` if there is none.
    #[must_use]
    pub fn last_entry(&self) -> Option<(u64, u64)> {
        self.0.running()?.log.last().map(|last| (*last.leader_id, last.index))
    }

    /// The progress of the other members that have responded. Empty unless this node is the leader.
    /// Unlike [`Cluster::status`], this is cheap enough to call many times per second.
    #[must_use]
    pub fn progress(&self) -> Vec<MemberProgress> {
        let Some(running) = self.0.running() else { return Vec::new() };
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        let applied = metrics.last_applied.as_ref().map_or(0, |last| last.index);
        let matched = |node| Some(metrics.replication.as_ref()?.get(node)?.as_ref()?.index);
        let others = metrics.heartbeat.iter().flatten().filter(|(node, _)| **node != running.node);
        let progress = others.filter_map(|(node, last_ack)| {
            let heard_ms_ago = millis(last_ack.as_ref()?.elapsed());
            let behind = applied.saturating_sub(matched(node).unwrap_or(0));
            Some(MemberProgress { node: *node, heard_ms_ago, behind })
        });
        progress.collect()
    }

    /// The current status of this process and its cluster.
    #[must_use]
    pub fn status(&self) -> Status {
        let inner = &self.0;
        let state = inner.state.borrow().clone();
        let mut status = Status {
            slot: inner.slot().map(|slot| slot.name.clone()).unwrap_or_default(),
            role: name(state.stage).to_owned(),
            serving: state.epoch.is_some(),
            identity: state.identity.map(|identity| identity.to_string()),
            node: state.node,
            ..Status::default()
        };
        let Some(running) = inner.running() else { return status };
        let view = running.state_machine.latest();
        status.feature_level = running.state_machine.registry(Registry::level);
        status.applied = view.index();
        status.state_hash = format!("{:016x}", view.replica.table().hash());
        status.held = held_by_clients(&view.replica);
        status.log_bytes = running.log.weight() as u64;
        status.out_of_touch_ms = millis(running.out_of_touch());
        status.quorum = running.quorum();
        (status.last_plan, status.plan) = running.plan_status();
        status.probes.clone_from(&lock(&running.probes));
        let roster = running.roster();
        status.sync_times = running.log.sync_times();
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        status.term = metrics.current_term;
        status.last_log_index = metrics.last_log_index.unwrap_or(0);
        if state.stage == Stage::Member {
            role(metrics.state).clone_into(&mut status.role);
        }
        let membership = metrics.membership_config.membership();
        let member = |node: NodeId| {
            let member = membership.get_node(&node)?;
            let last_ack = metrics.heartbeat.as_ref().and_then(|last_ack| last_ack.get(&node)?.as_ref());
            let matched =
                metrics.replication.as_ref().and_then(|matched| (*matched.get(&node)?)?.index.into());
            Some(MemberStatus {
                node,
                slot: roster.name(member.slot).to_owned(),
                peer: member.peer.clone(),
                client: member.client.clone(),
                heard_ms_ago: last_ack.map(|at| millis(at.elapsed())),
                matched,
                stalled: running.health.lock().is_stalled(node),
                release: state.releases.get(&node).cloned(),
            })
        };
        status.leader = metrics.current_leader.and_then(member);
        status.voters = membership.voter_ids().filter_map(member).collect();
        status.learners = membership.non_write_voter_ids().filter_map(member).collect();
        if state.degraded.contains(&Degradation::DiskStalled) && running.log.latest_term() > status.term {
            // The Raft core is blocked while it saves a vote of a later term, so its metrics are stale.
            status.leader = None;
            if metrics.state == ServerState::Leader {
                role(ServerState::Follower).clone_into(&mut status.role);
            }
        }
        status
    }
}

const fn name(stage: Stage) -> &'static str {
    match stage {
        Stage::Blank => "blank",
        Stage::Forming => "forming",
        Stage::Member => "member",
        Stage::QuorumLost => "over",
        Stage::Superseded => "superseded",
        Stage::Broken => "broken",
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

const fn role(state: ServerState) -> &'static str {
    match state {
        ServerState::Leader => "leader",
        ServerState::Follower => "follower",
        ServerState::Candidate => "candidate",
        ServerState::Learner => "learner",
        ServerState::Shutdown => "broken",
    }
}
