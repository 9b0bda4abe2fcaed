//! The settings that [`Options`](super::Options) lacks. That type is public and can be constructed
//! exhaustively, so a new field would break the programs that embed the server.

use clap::Args;
use serde::{Deserialize, Serialize};

/// A heading in `--help` and in `docs/settings.md`.
const ELECTIONS: &str = "Leader election";

/// Further settings as the user wrote them. `None` means not set.
#[derive(Clone, Copy, Debug, Default, Args, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(super) struct ExtendedOptions {
    /// Replaces --max-hold for an elected leader, that is, a holder that has declared a value.
    /// Defaults to --max-hold if that is set, and otherwise to no limit
    #[arg(long, env = "TICKETING_MAX_LEADER_HOLD", help_heading = ELECTIONS, value_name = "SECS")]
    pub(super) max_leader_hold: Option<u32>,
    /// Maximum requests that wait for the leader of an election to change. Further ones are rejected
    /// as busy
    #[arg(long, env = "TICKETING_MAX_OBSERVERS", help_heading = ELECTIONS, value_name = "N")]
    pub(super) max_observers: Option<u32>,
}

impl ExtendedOptions {
    /// The keys in the config file.
    pub(super) const KEYS: [&str; 2] = ["max-leader-hold", "max-observers"];

    pub(super) fn defaults() -> Self {
        Self { max_observers: Some(ticketing_engine::Limits::default().observers), ..Self::default() }
    }

    /// Fills the unset settings from `lower`.
    pub(super) fn or(self, lower: Self) -> Self {
        Self {
            max_leader_hold: self.max_leader_hold.or(lower.max_leader_hold),
            max_observers: self.max_observers.or(lower.max_observers),
        }
    }
}
