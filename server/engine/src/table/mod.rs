//! The replicated lock table, which every node builds by applying the log.

mod digest;
mod queue_entries;
mod shards;
mod snapshot;
mod state;
mod violation;

pub use self::queue_entries::QueueEntryRef;
pub use self::snapshot::BadSnapshot;
pub use self::state::{LockRef, Table, TombstoneRef};
pub use self::violation::Violation;
