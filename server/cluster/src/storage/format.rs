//! The format number of a data directory. Every release checks it before it reads the log or a snapshot, and
//! exits if the number is higher than it supports.
//!
//! | Number | WAL | Extended records | Oldest release that opens it |
//! |---|---|---|---|
//! | 1 | no | no | `a623301` |
//! | 2 | yes | no | `b8d98ca` |
//! | 3 | no | yes | 0.2.0 |
//! | 4 | yes | yes | 0.2.0 |

use openraft::EntryPayload;
use ticketing_engine::record;

use crate::types::feature_levels::FeatureLevels;
use crate::types::raft::{Command, Entry};

/// What a release must support to open the directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Format {
    /// A WAL follows the checkpoint.
    pub(super) has_wal: bool,
    /// The log or the snapshot may need [`FeatureLevels::SHARES`]. This is durable before they do, and is never
    /// cleared. An earlier release would otherwise start, and write to the directory before it failed.
    pub(super) is_extended: bool,
}

impl Format {
    /// The highest number that this release supports.
    pub(super) const MAX: u32 = 4;

    /// Returns `None` for the format of a newer release.
    pub(super) fn from_number(number: u32) -> Option<Self> {
        (number <= Self::MAX).then_some(Self { has_wal: matches!(number, 2 | 4), is_extended: number >= 3 })
    }

    pub(super) fn number(self) -> u32 {
        1 + u32::from(self.has_wal) + 2 * u32::from(self.is_extended)
    }
}

/// Whether this entry needs [`Format::is_extended`]. A cluster logs its level before any such batch, but a
/// standalone server logs none.
pub(super) fn is_extended(entry: &Entry) -> bool {
    match &entry.payload {
        EntryPayload::Normal(Command::Level { level }) => *level >= FeatureLevels::SHARES,
        EntryPayload::Normal(Command::Batch { record, .. }) => record::is_extended(record),
        EntryPayload::Normal(Command::Epoch { .. } | Command::Admit { .. })
        | EntryPayload::Blank
        | EntryPayload::Membership(_) => false,
    }
}
