//! Client-wide state that outlives a connection: held locks, their leases, and request quotas.

pub(crate) mod held_locks;
pub(crate) mod lease_state;
pub(crate) mod quota;
