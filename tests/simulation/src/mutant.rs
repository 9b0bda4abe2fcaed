//! Bugs that can be injected into the simulation's own code, to check that they are detected.

/// A realistic bug in the code around the engine and the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// The engine is not notified of closed connections.
    ForgetsClosed,
    /// The engine is not notified of undelivered grants.
    ForgetsUndelivered,
    /// The client counts a lease from the receipt of the grant.
    CountsFromAnswer,
    /// The client counts a lease from the last extension that it sent, even if that crossed the grant.
    RebasesOnSend,
    /// The client counts a verified lease from the last acknowledged extension, and does not renew it.
    VerifyCountsFromExtend,
    /// The client's clock drifts more than the margin allows for.
    DriftBeyondMargin,
    /// A holder keeps acting while it releases the lock.
    ActsAfterRelease,
    /// A grant that arrives after its caller has left is not released.
    KeepsLateGrant,
    /// A `hold` succeeds although the server reports that its lock is not held.
    HoldIgnoresLoss,
    /// A `hold` succeeds if its block ends between the loss signal and the expiry.
    HoldIgnoresLossSignal,
    /// An indeterminate `hold` leaves its grant to expire.
    HoldSkipsCleanup,
    /// A `hold` that is cancelled during its final confirmation does not release its lock.
    CancelledHoldLeaks,
    /// A `hold` ignores its minimum.
    ReleasesBeforeMinHold,
    /// The server ignores `--max-hold`.
    IgnoresMaxHold,
    /// The server does not serve the renewals of a tenant that is at its quota.
    QuotaBlocksRenewals,
    /// The same for releases.
    QuotaBlocksReleases,
}

impl Mutant {
    /// Every mutant.
    pub const ALL: &[Self] = &[
        Self::ForgetsClosed,
        Self::ForgetsUndelivered,
        Self::CountsFromAnswer,
        Self::RebasesOnSend,
        Self::VerifyCountsFromExtend,
        Self::DriftBeyondMargin,
        Self::ActsAfterRelease,
        Self::KeepsLateGrant,
        Self::HoldIgnoresLoss,
        Self::HoldIgnoresLossSignal,
        Self::HoldSkipsCleanup,
        Self::CancelledHoldLeaks,
        Self::ReleasesBeforeMinHold,
        Self::IgnoresMaxHold,
        Self::QuotaBlocksRenewals,
        Self::QuotaBlocksReleases,
    ];
}
