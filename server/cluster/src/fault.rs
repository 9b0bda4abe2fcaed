//! Bugs that a test can inject into a node, to verify that the history checker detects them. They
//! are compiled only with the `seeded-faults` feature.

ticketing_engine::faults! {
    /// A batch is reported as applied as soon as it is proposed.
    AcknowledgesBeforeCommit,
    /// A node recovers from disk without the last entries that it acknowledged.
    LosesLogTailOnRecovery,
    /// Every third batch has no effect.
    SkipsSomeBatches,
    /// A node overstates the age of the entries that it replicates.
    OverstatesEntryAges,
    /// Snapshots contain no locks.
    EmptySnapshots,
    /// A new cluster reissues the fencing tokens of its predecessor.
    NewClusterReusesTokens,
    /// A grant whose commit has stalled is neither renewed nor reserved.
    SendsLateGrants,
    /// A leader keeps announcing a successor that has failed.
    KeepsFailedTransferTarget,
    /// A leader chooses a successor without checking that it can persist an entry.
    TransfersWithoutProbe,
    /// A node reads the system uptime before recovery, so the next start counts that recovery as downtime.
    ReadsUptimeBeforeRecovery,
    /// A resize can be aborted after its joint entry.
    AbortsAfterJointEntry,
    /// The end of a plan keeps the admissions of the members that have left.
    KeepsDepartedAdmissions,
    /// An admission does not consume the permission to replace a live node.
    ReusesReplacementPlan,
    /// The leader never purges entries that a slow follower still needs.
    RetainsLogForSlowFollower,
    /// Every peer connection resolves its host name on the blocking pool, within the connect timeout.
    ResolvesOnEveryDial,
    /// `--readdress` mistakes any member at an old address for the node that had it.
    IdentifiesMembersByAddress,
    /// An append is acknowledged while it is being written.
    AcknowledgesBeforeSync,
    /// A vote is granted while it is being written.
    VotesBeforeSync,
    /// A WAL commit is not synced.
    SkipsWalSync,
    /// The content of a snapshot is not synced.
    SkipsSnapshotSync,
    /// The election timeout never grows, and a leader whose lease has lapsed pauses for a fixed time.
    FixesElectionTimeout,
    /// A leader sends no heartbeats while its engine is busy.
    BusyLeaderSkipsHeartbeats,
    /// A resize switches to voters that are down or behind.
    SwitchesToUnreadyVoters,
    /// A leader never yields while its heartbeats are acknowledged.
    HeartbeatsCountAsProgress,
    /// An append counts as progress only once it is complete.
    IgnoresPartialAppends,
    /// A leader that has yielded campaigns like any follower.
    CampaignsAfterYielding,
    /// A leader without a quorum keeps sending heartbeats.
    HeartbeatsWithoutQuorum,
    /// A leader without a quorum sends no entries to the followers that it reaches.
    SuspendsReplication,
    /// A leader without a quorum keeps naming itself to its clients.
    IsolatedLeaderNamesItself,
    /// A peer is dialled only at the address in DNS.
    IgnoresSourceAddress,
    /// A slow election is reported as a lost quorum, although a quorum responds.
    ElectionCountsAsLoss,
    /// A leader does not yield while any follower receives its entries.
    OneFollowerCountsAsProgress,
    /// A leader stops its heartbeats during a long restore, although that advances.
    LongRestoreCountsAsHung,
    /// A vote that a node has learned of from a rejected pre-vote restarts its election timeout.
    ReportedVoteCountsAsContact,
    /// A leader confirms its leadership without contacting a follower.
    ConfirmsWithoutProbes,
}

/// Whether [`Fault::SendsLateGrants`] is active. The server's driver implements it.
#[must_use]
pub fn sends_late_grants() -> bool {
    fault!(SendsLateGrants)
}
