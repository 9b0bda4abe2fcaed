//! The tasks that detect a failed leader, quorum or disk. `ARCHITECTURE.md` has a table of their rules.

pub(crate) mod check_quorum;
pub(crate) mod dead_leader;
mod disk;
mod lost_state;
pub(crate) mod quorum;
pub(crate) mod silent_leader;
pub(crate) mod stalled_replication;
