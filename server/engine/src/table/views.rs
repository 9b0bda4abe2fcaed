//! Borrowed views of the table's entries.

use crate::types::Nanos;

/// A borrowed view of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockRef<'a> {
    /// The lock's name.
    pub key: &'a [u8],
    /// Owner of the acquire.
    pub owner: u64,
    /// Fencing token.
    pub token: u64,
    /// Length of the lease, in seconds.
    pub lease_secs: u8,
    /// The start of the lease.
    pub since: Nanos,
    /// The hold time in seconds at the start of the lease. 0 if the lock was neither renewed nor claimed.
    pub held_secs: u32,
}

/// A borrowed view of a tombstone: a verify reported that this owner will never hold the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TombstoneRef<'a> {
    /// The lock's name.
    pub key: &'a [u8],
    /// Owner of the acquire.
    pub owner: u64,
    /// When the tombstone was created.
    pub since: Nanos,
}
