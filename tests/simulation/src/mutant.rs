//! Bugs that can be injected into the simulation's own code, to check that they are detected.

use std::fmt;
use std::str::FromStr;

macro_rules! mutants {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// A realistic bug in the code around the engine, the replica and the session.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Mutant {
            $($(#[$doc])* $name,)*
        }

        impl Mutant {
            /// Every mutant.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// Its name on the command line.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

mutants! {
    /// The driver reports a batch as applied when it is only in the local log.
    SettlesAtAppend = "settles-at-append",
    /// The driver starts an epoch on election, without committing an entry first.
    EpochAtElection = "epoch-at-election",
    /// A new epoch's engine starts empty instead of from the applied table.
    ForgetsTheTable = "forgets-the-table",
    /// A batch is applied regardless of its sequence number.
    AnySequence = "any-sequence",
    /// A rejected batch is treated as applied.
    RefusedIsApplied = "refused-is-applied",
    /// A proposal that timed out is treated as never appended.
    LateIsRefused = "late-is-refused",
    /// A truncated entry is treated as applied.
    DroppedIsApplied = "dropped-is-applied",
    /// A snapshot omits the table's position in the epoch.
    SnapshotWithoutPlace = "snapshot-without-place",
    /// A snapshot omits the waiters.
    SnapshotWithoutQueues = "snapshot-without-queues",
    /// A snapshot omits the elapsed part of each lease.
    SnapshotWithoutElapsed = "snapshot-without-elapsed",
    /// A snapshot is written with a different clock than the table's.
    SnapshotClockAhead = "snapshot-clock-ahead",
    /// After a quorum has lost its state, the remaining nodes continue without it.
    SurvivorsGoOn = "survivors-go-on",
    /// A node that lost its state votes under its old ID.
    BlankUnderOldId = "blank-under-old-id",
    /// A vote is granted without comparing logs.
    BlindVote = "blind-vote",
    /// A leader writes every record that it can read itself.
    WritesWhatItReads = "writes-what-it-reads",
    /// A leader writes new records before the operator has finished the upgrade.
    WritesBeforeTheWord = "writes-before-the-word",
    /// A node lowers the feature level while a member is unreachable.
    LevelFalls = "level-falls",
    /// The engine is not notified of closed connections.
    ForgetsClosed = "forgets-closed",
    /// The engine is not notified of undelivered grants.
    ForgetsUndelivered = "forgets-undelivered",
    /// A deposed leader continues its epoch.
    DeafToDeposition = "deaf-to-deposition",
    /// A server requests only one epoch per term.
    OneEpochATerm = "one-epoch-a-term",
    /// A partly sent acquire is resent.
    SendsAgain = "sends-again",
    /// The client counts a lease from the receipt of the grant.
    CountsFromAnswer = "counts-from-answer",
    /// The client counts a lease from the last extension that it sent, even if that crossed the grant.
    RebasesOnSend = "rebases-on-send",
    /// The client counts a verified lease from the last acknowledged extension, and does not renew it.
    VerifyCountsFromExtend = "verify-counts-from-extend",
    /// The client's clock drifts more than the margin allows for.
    DriftBeyondMargin = "drift-beyond-margin",
    /// A holder keeps acting while it releases the lock.
    ActsAfterRelease = "acts-after-release",
    /// A grant that arrives after its caller has left is not released.
    KeepsLateGrant = "keeps-late-grant",
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Mutant {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let known = || Self::ALL.iter().map(|mutant| mutant.name()).collect::<Vec<_>>().join(", ");
        let found = Self::ALL.iter().copied().find(|mutant| mutant.name() == name);
        found.ok_or_else(|| format!("unknown mutant; expected one of: {}", known()))
    }
}
