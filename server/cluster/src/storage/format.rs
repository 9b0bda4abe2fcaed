//! The format number of a data directory. Every release checks it before it reads the log or a snapshot, and
//! exits if the number is higher than it supports.
//!
//! | Features | Without a WAL | With a WAL |
//! |---|---|---|
//! | baseline | 1 | 2 |
//! | shares | 3 | 4 |
//! | plans | 5 | 6 |
//! | long deferrals | 7 | 8 |

use openraft::EntryPayload;
use ticketing_engine::record;

use crate::types::feature_levels::FeatureLevels;
use crate::types::raft::{Command, Entry};

/// What a release must support to open the directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Format {
    /// A WAL follows the checkpoint.
    pub(super) has_wal: bool,
    /// It is durable before the data that needs it, and never falls. An earlier release would otherwise start,
    /// and write to the directory before it failed.
    pub(super) features: Features,
}

impl Format {
    /// The highest number that this release supports.
    pub(super) const MAX: u32 = 8;

    /// Returns `None` for the format of a newer release.
    pub(super) fn from_number(number: u32) -> Option<Self> {
        let features = match number {
            ..=2 => Features::Baseline,
            3 | 4 => Features::Shares,
            5 | 6 => Features::Plans,
            7 | 8 => Features::LongDeferrals,
            _ => return None,
        };
        Some(Self { has_wal: matches!(number, 2 | 4 | 6 | 8), features })
    }

    pub(super) fn number(self) -> u32 {
        1 + u32::from(self.has_wal) + 2 * self.features as u32
    }
}

/// The newest kind of data in the log or the snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Features {
    #[default]
    Baseline,
    /// [`FeatureLevels::SHARES`].
    Shares,
    /// [`FeatureLevels::PLANS`].
    Plans,
    /// [`FeatureLevels::LONG_DEFERRALS`].
    LongDeferrals,
}

impl Features {
    pub(super) const fn of_level(level: u8) -> Self {
        match level {
            FeatureLevels::LONG_DEFERRALS.. => Self::LongDeferrals,
            FeatureLevels::PLANS => Self::Plans,
            FeatureLevels::SHARES => Self::Shares,
            _ => Self::Baseline,
        }
    }

    /// A cluster logs its level before any entry that needs it, but a standalone server logs none.
    pub(super) fn of_entry(entry: &Entry) -> Self {
        match &entry.payload {
            EntryPayload::Normal(Command::Level { level }) => Self::of_level(*level),
            EntryPayload::Normal(Command::Batch { record, .. }) if record::is_extended(record) => {
                Self::Shares
            }
            EntryPayload::Normal(_) | EntryPayload::Blank | EntryPayload::Membership(_) => Self::Baseline,
        }
    }
}
