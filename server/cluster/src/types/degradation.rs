//! Conditions under which a node keeps running but needs an operator's attention.

/// One way in which a node, or its cluster, is degraded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Degradation {
    /// A write to this node's data directory has not completed in time.
    DiskStalled,
    /// A member has lost log entries that it had acknowledged, as after a restore from a backup.
    LogRegression,
    /// This node cannot reach a quorum, directly or through a leader.
    QuorumLost,
    /// Renewals and replicated queues are disabled, or a member cannot read the cluster's feature level.
    FeaturesDisabled,
}
