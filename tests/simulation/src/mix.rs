//! The features that the clients and the operator of a run use.

use clap::ValueEnum;

/// The workload of a run. Each omits some features, so that the others meet more often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Mix {
    /// Single locks, shares and an election, far below every limit.
    Basic,
    /// Adds `hold`, several keys, adoption, minimum and maximum hold, and forced release.
    Blocks,
    /// Like `blocks`, with server limits that the load reaches.
    Limits,
    /// Like `blocks`, with two tenants whose quotas change.
    Tenants,
}

impl Mix {
    /// The mix of a seed. Consecutive seeds take turns, and the shift lets each script meet each mix.
    #[must_use]
    pub const fn of(seed: u64) -> Self {
        match (seed % 4 + seed / 13) % 4 {
            0 => Self::Blocks,
            1 => Self::Limits,
            2 => Self::Tenants,
            _ => Self::Basic,
        }
    }

    /// Whether the load reaches a limit or a quota.
    pub(crate) const fn has_limits(self) -> bool {
        matches!(self, Self::Limits | Self::Tenants)
    }
}
