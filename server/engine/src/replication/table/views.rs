//! Borrowed views of the table's entries.

use crate::types::{Nanos, SECOND};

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
    /// The hold time at the start of the lease, as a difference of whole seconds of this node's clock.
    /// 0 if the lock was neither renewed nor claimed.
    pub held_secs: u32,
}

impl LockRef<'_> {
    /// Returns the hold time at a renewal that starts at `since`, for which the leader has logged `logged_secs`.
    ///
    /// The leader rounds up, so its value exceeds this node's own count by up to 2 s. Adopting it would add
    /// that error at every failover. It is used only if this node has not seen the time pass, as after a
    /// claim or when the log is replayed.
    pub(super) fn held_secs_at(&self, since: Nanos, logged_secs: u32) -> u32 {
        let elapsed = (since / SECOND).saturating_sub(self.since / SECOND);
        let counted = self.held_secs.saturating_add(u32::try_from(elapsed).unwrap_or(u32::MAX));
        if since > self.since && matches!(logged_secs.checked_sub(counted), Some(0..=2)) {
            counted
        } else {
            logged_secs.saturating_sub(u32::from(!since.is_multiple_of(SECOND)))
        }
    }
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
