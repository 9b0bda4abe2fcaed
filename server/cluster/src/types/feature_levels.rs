//! Feature levels: which log records the members of a cluster support, and which may be written.

use std::collections::BTreeMap;

use crate::types::cluster_state::{ClusterState, NodeId};

/// The highest feature level that each member has reported.
///
/// | Level | Adds | Enabled by |
/// |---|---|---|
/// | 1 | grants, releases and expiries | |
/// | 2 | renewals and replicated queues | a flag that the members gossip and store |
/// | 3 | the level itself is replicated | a log entry |
/// | 4 | shares, long waits and declared values | a log entry |
/// | 5 | membership plans | a log entry |
/// | 6 | deferred releases above 250 s | a log entry |
#[derive(Clone, Debug, Default)]
pub struct FeatureLevels(BTreeMap<NodeId, u8>);

impl FeatureLevels {
    /// The highest level that this build supports.
    pub const MAX: u8 = 6;
    /// The level of deferred releases that outlast the longest lease.
    pub const LONG_DEFERRALS: u8 = 6;
    /// The level of membership plans.
    pub const PLANS: u8 = 5;
    /// The level of shares, long waits and declared values.
    pub const SHARES: u8 = 4;
    /// The level of renewals and replicated queues.
    pub const RENEWALS: u8 = 2;
    /// The level of the first release, which does not report one.
    pub const FIRST: u8 = 1;

    /// Records a member's report. It stands until the member reports again.
    pub fn record(&mut self, node: NodeId, records: u8) {
        self.0.insert(node, records);
    }

    /// The level that all these members are known to support.
    #[must_use]
    pub fn readable(&self, nodes: impl IntoIterator<Item = NodeId>) -> u8 {
        self.readable_assuming(nodes, Self::FIRST)
    }

    /// The level that all these members support, if those that have not reported support `assumed`.
    #[must_use]
    pub fn readable_assuming(&self, nodes: impl IntoIterator<Item = NodeId>, assumed: u8) -> u8 {
        let of = |node| self.0.get(&node).copied().unwrap_or(assumed);
        nodes.into_iter().map(of).min().unwrap_or(assumed)
    }

    /// The level in force in a cluster whose log has set none. `is_upgraded` is the gossiped flag: without
    /// it, an operator may still roll back to the first release.
    #[must_use]
    pub const fn writable(readable: u8, is_upgraded: bool) -> u8 {
        if is_upgraded && readable >= Self::RENEWALS { Self::RENEWALS } else { Self::FIRST }
    }
}

impl ClusterState {
    /// Whether the log may contain shares, queue entries with a limit, and declared values.
    #[must_use]
    pub const fn allows_shares(&self) -> bool {
        self.records >= FeatureLevels::SHARES
    }

    /// Whether every member would continue a deferred release beyond its first lease.
    #[must_use]
    pub const fn allows_long_deferrals(&self) -> bool {
        self.records >= FeatureLevels::LONG_DEFERRALS
    }
}
