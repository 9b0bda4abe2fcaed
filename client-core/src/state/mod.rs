//! Client-wide state that outlives a connection: held locks, their state machine, request quotas and watches.

pub(crate) mod acquisition;
pub(crate) mod held_locks;
pub(crate) mod lifecycle;
pub(crate) mod quota;
pub(crate) mod watches;
