//! Why an auto-renewed lock was lost.

use std::fmt;

/// Why an auto-renewed lock was lost. See [`Kept::loss_reason`](crate::Kept::loss_reason).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LossReason {
    /// The time limit that was passed to `keep` is reached.
    TimeLimit,
    /// The server declined to extend the lease, usually because of its `--max-hold`.
    RenewalRejected,
    /// No renewal was confirmed in time: the server was unreachable, or this process was paused.
    RenewalUnconfirmed,
    /// The server no longer has this grant, for example after a forced release.
    NotHeld,
    /// The client was closed.
    Closed,
}

impl fmt::Display for LossReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TimeLimit => "the keep time limit was reached",
            Self::RenewalRejected => "the server rejected the renewal (check its --max-hold)",
            Self::RenewalUnconfirmed => "no renewal was confirmed in time",
            Self::NotHeld => "the server reported that the lock is no longer held",
            Self::Closed => "the client was closed",
        })
    }
}
