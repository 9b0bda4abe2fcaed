//! What a process says about its cluster, for people and their tools.

use std::net::SocketAddr;
use std::time::Duration;

use openraft::Instant as _;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use serde::{Deserialize, Serialize};

use crate::node::Cluster;
use crate::tasks::grace::held_by_clients;
use crate::types::cluster_state::Stage;
use crate::types::degradation::Degradation;
use crate::types::histogram::HistogramSnapshot;
use crate::types::raft::NodeId;

/// Every value of [`Status::role`].
pub const ROLES: [&str; 9] =
    ["leader", "follower", "candidate", "learner", "blank", "forming", "over", "superseded", "broken"];

/// A process and its cluster at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The name of the slot that this process fills.
    pub slot: String,
    /// `leader`, `follower`, `candidate` or `learner`; or `blank` (not in a cluster),
    /// `forming` (its cluster has not begun), `over` (its cluster has ended),
    /// `superseded` or `broken` (the process is about to end).
    pub role: String,
    /// Whether it grants locks at the moment.
    pub serving: bool,
    /// The cluster's identity, 32 hexadecimal digits, which is the fencing domain.
    pub identity: Option<String>,
    /// This node's id.
    pub node: Option<NodeId>,
    /// The election term; 0 before the first.
    pub term: u64,
    /// Who leads.
    pub leader: Option<MemberStatus>,
    /// Who has a vote.
    pub voters: Vec<MemberStatus>,
    /// Who is about to have one.
    pub learners: Vec<MemberStatus>,
    /// Index of the last entry of the log that is applied here.
    pub applied: u64,
    /// Index of the last entry of the log that is here, applied or not.
    #[serde(default)]
    pub last_log_index: u64,
    /// Digest of the locks that are held, 16 hexadecimal digits: equal on all nodes
    /// that have applied as much.
    pub state_hash: String,
    /// Keys that are held.
    pub held: u64,
    /// Milliseconds since a majority was seen, by this node or through its leader.
    pub out_of_touch_ms: u64,
    /// Memory that the log takes, in bytes.
    pub log_bytes: u64,
    /// Whether every node runs this release, and `finish-upgrade` is still to be said.
    #[serde(default)]
    pub upgrade_unfinished: bool,
    /// How long the disk took to make sure of what was written to the log, each time, since this
    /// process became this node; `None`: there is no log on disk.
    #[serde(skip)]
    pub sync_times: Option<HistogramSnapshot>,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Its node id.
    pub node: NodeId,
    /// The name of its slot.
    pub slot: String,
    /// Where its peers reach it.
    pub peer: String,
    /// Where clients reach it.
    pub client: String,
    /// Milliseconds since it last acknowledged something; only the leader knows.
    pub heard_ms_ago: Option<u64>,
    /// The last entry of the log that it has; only the leader knows.
    pub matched: Option<u64>,
    /// The release that it runs; `None`: it has not told, or is one from before it was asked.
    #[serde(default)]
    pub release: Option<String>,
}

/// How far another member is, as the node that leads sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberProgress {
    /// Its node id.
    pub node: NodeId,
    /// Milliseconds since it last acknowledged something.
    pub heard_ms_ago: u64,
    /// Entries of the log that are applied here and not known to be there.
    pub behind: u64,
}

/// What this node has applied so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedLocks {
    /// Keys that are held.
    pub held: u64,
    /// The last fencing token that was given out; 0: none yet.
    pub last_token: u64,
}

impl Cluster {
    /// Lets the other nodes know where operators reach this one. The first address counts.
    pub fn announce_admin(&self, address: SocketAddr) {
        self.0.admin.get_or_init(|| address);
    }

    /// Where a node listens for operators, on its own machine; `None`: it does not, or has not told yet,
    /// which may take ten seconds.
    #[must_use]
    pub fn admin_of(&self, node: NodeId) -> Option<SocketAddr> {
        let state = self.0.state.borrow();
        if state.node == Some(node) { self.0.admin.get() } else { state.admins.get(&node) }.copied()
    }

    /// What this node has applied so far; `None`: it is in no cluster.
    #[must_use]
    pub fn applied(&self) -> Option<AppliedLocks> {
        let replica = self.0.running()?.state_machine.latest().replica;
        let (table, first_token) = (replica.table(), replica.progress().first_token);
        let last_token = table.last_token().max(first_token.saturating_sub(1));
        Some(AppliedLocks { held: held_by_clients(&replica), last_token })
    }

    /// How far the others are that this node has heard of; nobody, unless it leads. That is the part of
    /// [`Cluster::status`] that may be asked for many times a second.
    #[must_use]
    pub fn progress(&self) -> Vec<MemberProgress> {
        let Some(running) = self.0.running() else { return Vec::new() };
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        let applied = metrics.last_applied.as_ref().map_or(0, |last| last.index);
        let matched = |node| Some(metrics.replication.as_ref()?.get(node)?.as_ref()?.index);
        let others = metrics.heartbeat.iter().flatten().filter(|(node, _)| **node != running.node);
        let progress = others.filter_map(|(node, heard)| {
            let heard_ms_ago = millis(heard.as_ref()?.elapsed());
            let behind = applied.saturating_sub(matched(node).unwrap_or(0));
            Some(MemberProgress { node: *node, heard_ms_ago, behind })
        });
        progress.collect()
    }

    /// This process and its cluster, now.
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
            upgrade_unfinished: state.records < state.readable,
            ..Status::default()
        };
        let Some(running) = inner.running() else { return status };
        let view = running.state_machine.latest();
        status.applied = view.index();
        status.state_hash = format!("{:016x}", view.replica.table().hash());
        status.held = held_by_clients(&view.replica);
        status.log_bytes = running.log.weight() as u64;
        status.out_of_touch_ms = millis(running.out_of_touch());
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
            let heard = metrics.heartbeat.as_ref().and_then(|heard| heard.get(&node)?.as_ref());
            let matched =
                metrics.replication.as_ref().and_then(|matched| (*matched.get(&node)?)?.index.into());
            Some(MemberStatus {
                node,
                slot: inner.config.slots.get(member.slot).map(|slot| slot.name.clone()).unwrap_or_default(),
                peer: member.peer.clone(),
                client: member.client.clone(),
                heard_ms_ago: heard.map(|at| millis(at.elapsed())),
                matched,
                release: state.releases.get(&node).cloned(),
            })
        };
        status.leader = metrics.current_leader.and_then(member);
        status.voters = membership.voter_ids().filter_map(member).collect();
        status.learners = membership.learner_ids().filter_map(member).collect();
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
