//! Describes the holder of a key to an acquire that has timed out.
//!
//! The description is read when the response is sent, not when it is decided. A pending response therefore stores
//! nothing more, and a session that cannot receive a description does not pay for one.

use crate::engine::inspect::known;
use crate::state::deferrals::Deferrals;
use crate::state::lease::seconds;
use crate::state::locks::Locks;
use crate::types::{ConnId, Nanos};

/// The holder of a key. With several holders, it is the one with the smallest token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Blocker {
    /// Owner of the holder's acquire.
    pub owner: u64,
    /// The connection that received the grant, or that last renewed or verified it on this leader.
    pub connection: Option<ConnId>,
    /// The hold time in seconds.
    pub held_secs: u32,
    /// Whether the holder has finished its work, so that only a minimum hold keeps the grant.
    pub is_finished: bool,
    /// The seconds since it finished, unless that happened under a previous leader.
    pub finished_secs: Option<u32>,
    /// The number of holders.
    pub holders: u32,
    /// The length of the queue.
    pub waiters: u32,
}

/// The key of an acquire that has timed out, or that its client has withdrawn from the queue.
#[derive(Clone, Copy, Debug)]
pub struct ContendedKey<'a> {
    /// The lock's name.
    pub key: &'a [u8],
    pub(super) locks: &'a Locks,
    pub(super) deferrals: &'a Deferrals,
}

impl ContendedKey<'_> {
    /// Returns the key's holder. Returns `None` if the key has become free, or has passed to a grant that may still fail
    /// to commit.
    #[must_use]
    pub fn blocker(&self, now: Nanos) -> Option<Blocker> {
        let lock_id = self.locks.find(self.key)?;
        let (lock, id) = (self.locks.get(lock_id)?, self.locks.grants_of(lock_id).next()?);
        let grant = self.locks.grant(id).filter(|grant| grant.lease.is_some())?;
        let finished_at = self.deferrals.get(id).and_then(|deferral| deferral.finished_at);
        Some(Blocker {
            owner: grant.owner,
            connection: known(grant.connection),
            held_secs: grant.held_secs(now),
            is_finished: grant.timing.is_finished(),
            finished_secs: finished_at.map(|at| seconds(now).abs_diff(at)),
            holders: lock.holder_count(),
            waiters: lock.waiters(),
        })
    }
}
