//! Where this process stands in its cluster, as the rest of the server sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use ticketing_engine::Epoch;
use ticketing_peer::ClusterId;

use crate::types::degradation::Degradation;

/// Number of a node. It belongs to one process and is never used again: a process
/// that comes back without its memory comes back under another one.
pub type NodeId = u64;

/// What this process is at the moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// It belongs to no cluster: nobody has initialised one, or it is about to
    /// come back into one.
    #[default]
    Blank,
    /// It has an identity and a node id; the cluster has not begun.
    Forming,
    /// It takes part.
    Member,
    /// The memory of a majority is lost: this identity has ended for good.
    QuorumLost,
    /// Its slot has gone to another process. It must end.
    Superseded,
    /// It found itself broken and must end.
    Broken,
}

// An older name, for programs that use it.
#[doc(hidden)]
#[allow(non_upper_case_globals, reason = "it stands for a variant")]
impl Stage {
    pub const Over: Self = Self::QuorumLost;
}

/// The node that leads, as far as this one knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Its node id.
    pub node: NodeId,
    /// Where clients reach it, `host:port`.
    pub client: String,
}

/// Where this process stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterState {
    /// What it is.
    pub stage: Stage,
    /// Why a process that looks for its cluster is in none, in words; empty: it has not looked yet.
    pub why_blank: String,
    /// The cluster that it belongs to.
    pub identity: Option<ClusterId>,
    /// Its number there.
    pub node: Option<NodeId>,
    /// Who leads.
    pub leader: Option<Leader>,
    /// Whether its vote counts, and no earlier node of its slot has one: until then a majority may
    /// need every other node.
    pub votes: bool,
    /// Leases of a former cluster may still run: nothing is granted.
    pub in_grace: bool,
    /// Set while this node may decide: everything that earlier leaders have left
    /// is applied here.
    pub epoch: Option<Epoch>,
    /// The highest feature level that every member supports; see [`Readers`](crate::Readers).
    pub readable: u8,
    /// The feature level in force. It stays below `readable` until an operator finishes an upgrade.
    pub records: u8,
    /// This node is the leader and is transferring leadership to `successor`.
    pub gives_way: bool,
    /// The target of that transfer.
    pub successor: Option<Leader>,
    /// The release of each node that has told it.
    pub releases: BTreeMap<NodeId, String>,
    /// The admin address of each other node that has told it.
    pub admins: BTreeMap<NodeId, SocketAddr>,
    /// The ways in which this node is degraded at the moment.
    pub degraded: BTreeSet<Degradation>,
    /// How many log regressions this process has detected, in its own log or in a follower's.
    pub log_regressions: u64,
}

impl ClusterState {
    /// Whether the log may have places and renewals.
    #[must_use]
    pub const fn reads_places(&self) -> bool {
        self.records >= 2
    }
}
