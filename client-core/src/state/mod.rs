//! Client-wide state that outlives a connection: held locks, their leases, request quotas and watches.

pub(crate) mod held_locks;
pub(crate) mod lease_state;
pub(crate) mod quota;
pub(crate) mod watches;
