//! The replicated lock table, which every node builds by applying the log.

mod digest;
mod queue_entries;
mod shards;
mod shares;
mod snapshot;
mod state;
mod views;
mod violation;

pub use self::queue_entries::QueueEntryRef;
pub use self::snapshot::BadSnapshot;
pub use self::state::Table;
pub use self::views::{LockRef, TombstoneRef};
pub use self::violation::Violation;
