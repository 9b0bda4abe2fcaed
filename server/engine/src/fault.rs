//! Bugs that a test can inject into the engine and the replica, to verify that the checkers detect
//! them. They are compiled only with the `seeded-faults` feature.

/// Defines a crate's injectable faults. At most one is active in a process at a time.
#[macro_export]
macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A plausible bug that a test can inject.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Fault {
            $($(#[$doc])* $name,)*
        }

        /// The 1-based number of the active fault, or 0 if there is none.
        static SEEDED: std::sync::atomic::AtomicUsize = std::sync::atomic::AtomicUsize::new(0);

        impl Fault {
            /// All faults.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// Activates a fault for the whole process, replacing any other.
            pub fn seed(fault: Option<Self>) {
                let number = fault.map_or(0, Self::number);
                SEEDED.store(number, std::sync::atomic::Ordering::Relaxed);
            }

            pub(crate) fn is_seeded(self) -> bool {
                SEEDED.load(std::sync::atomic::Ordering::Relaxed) == self.number()
            }

            const fn number(self) -> usize {
                self as usize + 1
            }
        }
    };
}

faults! {
    /// A release succeeds with any token.
    ReleasesUnderAnyToken,
    /// Every release is acknowledged as successful.
    ConfirmsEveryRelease,
    /// A negative verify leaves the acquire in the queue.
    VerifyLeavesTheWaiter,
    /// A negative verify leaves no tombstone to reject a late acquire.
    VerifyLeavesNoTombstone,
    /// The client is sent twice the actual lease.
    ReportsDoubleLease,
    /// The queue is served in LIFO order.
    ServesLifo,
    /// Every other token is skipped.
    SkipsTokens,
    /// A lease is half as long as it should be.
    HalvesLeases,
    /// A hand-off leaves the previous grant's lease timer running.
    KeepsTheOldLease,
    /// A grant that a verify confirmed is still revoked when its connection closes.
    RevokesVerifiedGrants,
    /// An undelivered grant revokes the key's current grant, whatever its token.
    RevokesWithoutTokenCheck,
    /// A wait times out one second early.
    WaitsTimeOutEarly,
    /// A grant is acknowledged before it has committed.
    AnswersBeforeTheCommit,
    /// A batch with an unknown outcome is treated as not applied.
    UnknownIsRefused,
    /// A batch with an unknown outcome is treated as applied.
    UnknownIsApplied,
    /// A new leader expires the leases that it restores.
    ExpiresRestoredLeases,
    /// A hand-off does not reset the lease's start time in the table.
    HandOffKeepsTheAge,
    /// A snapshot makes every lease three minutes older.
    SnapshotsAgeLeases,
    /// A snapshot omits the hold times, which the table's hash does not cover.
    SnapshotsDropHoldTimes,
    /// Queue entries are removed with their connection, without a grace period.
    SkipsGracePeriod,
    /// Queue entries remain long after the grace period.
    ExtendsGracePeriod,
    /// A closed connection's grants are revoked before its waiters are removed, so one of them gets the key.
    RevokesBeforeRemovingWaiters,
    /// A claim returns the old token, as if a late response from the previous connection had
    /// reached the caller.
    ClaimsReturnOldToken,
    /// A late attach replaces a longer lease that is in use with the one that it requests.
    ClaimsShortenLeases,
    /// An unclaimed grant from a late attach is revoked although its owner is using the lock.
    RevokesClaimsInUse,
    /// An attach creates a queue entry if there is none.
    AttachCreatesQueueEntry,
    /// A new leader drops the replicated queue entries.
    NewLeaderDropsQueues,
    /// A new leader restores the queues in reverse order.
    NewLeaderReversesQueues,
    /// A queue entry stays in the log after its waiter has left.
    LeaksQueueEntries,
    /// A replicated queue entry is counted twice.
    CountsQueueEntriesTwice,
    /// A deposed leader rejects waiters whose queue entries are replicated.
    RejectsReplicatedWaiters,
    /// A waiter whose grant was never appended is rejected although its queue entry is replicated.
    LostGrantDropsQueueEntry,
    /// A new leader restarts every wait.
    NewLeaderRestartsWaits,
    /// A short renewal shortens a longer lease.
    RenewalsShortenLeases,
    /// A renewal is acknowledged before it has committed.
    AcknowledgesRenewalBeforeCommit,
    /// A new reader joins the holders although a writer is waiting.
    ReadersBarge,
    /// A share is granted if it fits its own limit, whatever the holders' limits.
    IgnoresHolderLimits,
    /// A writer that leaves the queue does not unblock the readers behind it.
    NoAdmissionOnLeave,
    /// A new leader does not admit restored waiters that fit.
    NoAdmissionOnRestore,
    /// Waiters are admitted while the other waiters of a closing connection are being removed.
    AdmitsWhileClosing,
    /// A new leader drops the replicated shares.
    RestoreDropsShares,
    /// Token 0 matches the exclusive grant that a shared key does not have.
    VacantGrantMatches,
    /// A share is found by its token alone, whatever its key.
    IgnoresShareKey,
    /// A late renewal extends the grant that has taken over the slot.
    RenewsBySlot,
    /// A new leader ends a long deferral with its current lease.
    RestoreShortensDeferrals,
    /// A new leader restores a deferral only if no other grant is newer.
    RestoresOnlyNewestDeferrals,
    /// A grant whose release is deferred can be adopted.
    AdoptsDeferredGrants,
    /// A new share's generation is the token of the oldest current share.
    GenerationFollowsOldest,
    /// An attach by the holder of a share adds a second share.
    AttachAddsShare,
    /// An extension creates a queue entry if there is none.
    ExtendCreatesPlace,
    /// A new leader counts an extended wait from the time when it was replicated.
    RestoresOldDeadline,
    /// The next holder inherits the declared value.
    ValueSurvivesHandOff,
    /// An observer gets its response without a commit.
    ObservesWithoutCommit,
    /// A waiter's new limit is known only to the leader.
    LimitChangeIsNotLogged,
    /// A new leader treats an unclaimed grant as delivered, so it lasts for its whole lease.
    RestoresUnclaimedAsDelivered,
    /// A verified grant stays reserved in the log, so a new leader revokes it.
    VerifyKeepsReservation,
    /// A denied verify still dequeues the owner and leaves a tombstone.
    DeniedVerifyBuries,
    /// A new leader does not count the restored state toward the quotas.
    RestoreForgetsUsage,
    /// An expired grant still counts toward its tenant's quota.
    QuotaLeaks,
}
