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
    /// A node uses only the feature level that every member has reported since it started.
    LevelFalls,
}
