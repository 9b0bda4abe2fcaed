//! The changes that the engine proposes for replication.

/// One change to the replicated state. Effects are applied in log order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect<'a> {
    /// A free key is granted.
    Grant {
        /// The lock's name.
        key: &'a [u8],
        /// Owner of the acquire.
        owner: u64,
        /// Fencing token, greater than all earlier ones.
        token: u64,
        /// Length of the lease, in seconds.
        lease_secs: u8,
    },
    /// A share of a key that is free or has only shares is granted.
    Share {
        /// The lock's name.
        key: &'a [u8],
        /// Owner of the acquire.
        owner: u64,
        /// Fencing token, greater than all earlier ones.
        token: u64,
        /// Length of the lease, in seconds.
        lease_secs: u8,
        /// See [`Share::generation`](super::Share::generation).
        generation: u64,
        /// See [`Share::slot`](super::Share::slot).
        slot: u16,
        /// See [`Share::limit`](super::Share::limit).
        limit: u16,
    },
    /// An exclusive grant gets a value, which ends with the grant.
    Declare {
        /// The lock's name.
        key: &'a [u8],
        /// Token of the grant.
        token: u64,
        /// The value, 1 to 255 bytes.
        value: &'a [u8],
    },
    /// A grant is released. The key becomes free unless it has other shares.
    Release {
        /// The lock's name.
        key: &'a [u8],
        /// Token of the grant that ends.
        token: u64,
    },
    /// A grant's lease expires. The key becomes free unless it has other shares.
    Expire {
        /// The lock's name.
        key: &'a [u8],
        /// Token of the grant that ends.
        token: u64,
    },
    /// A key passes atomically from one exclusive holder to the next.
    HandOff {
        /// The lock's name.
        key: &'a [u8],
        /// Token of the grant that ends.
        ended: u64,
        /// Whether the previous grant ended by expiry.
        expired: bool,
        /// Owner of the next acquire.
        owner: u64,
        /// Its fencing token.
        token: u64,
        /// Length of its lease, in seconds.
        lease_secs: u8,
    },
    /// The lease of a grant restarts with a new length.
    Renew {
        /// The lock's name.
        key: &'a [u8],
        /// Token of the grant, which does not change.
        token: u64,
        /// Length of the lease from now on, in seconds.
        lease_secs: u8,
        /// The hold time so far, in seconds, rounded up.
        held_secs: u32,
    },
    /// Adds a queue entry for a held key, a [reservation](crate::QueueEntryRef::reserved_token), or a
    /// [deferral marker](crate::QueueEntryRef::deferral).
    Wait {
        /// The lock's name.
        key: &'a [u8],
        /// Owner of the acquire.
        owner: u64,
        /// The entry number, greater than those of all earlier waiters.
        place: u64,
        /// The total wait, in seconds.
        wait_secs: u8,
        /// The part of the wait that had elapsed at the proposal, in milliseconds.
        waited_ms: u32,
        /// The requested lease, in seconds.
        lease_secs: u8,
    },
    /// Adds the queue entry of an acquire with a limit. It has no deadline, because extensions are
    /// not logged.
    WaitWithLimit {
        /// The lock's name.
        key: &'a [u8],
        /// Owner of the acquire.
        owner: u64,
        /// The entry number, greater than those of all earlier waiters.
        place: u64,
        /// The requested lease, in seconds.
        lease_secs: u8,
        /// The waiter's limit, at least 1.
        limit: u16,
    },
    /// Removes a queue entry. The waiter has left, or the same batch grants it the key or adds the
    /// entry again with another limit.
    Leave {
        /// The entry number.
        place: u64,
    },
    /// Adds a tombstone: a verify found that this owner does not hold the key, and it never will.
    AddTombstone {
        /// The lock's name.
        key: &'a [u8],
        /// Owner of the acquire.
        owner: u64,
    },
    /// Removes an expired tombstone.
    RemoveTombstone {
        /// The lock's name.
        key: &'a [u8],
        /// Owner of the acquire.
        owner: u64,
    },
}
