//! The values that inputs, answers and effects have in common.

/// Nanoseconds of a monotonic clock that keeps running during suspend. Its origin is arbitrary.
pub type Nanos = u64;

/// Nanoseconds in a millisecond.
pub(crate) const MILLISECOND: Nanos = 1_000_000;

/// Nanoseconds in a second.
pub const SECOND: Nanos = 1_000_000_000;

/// The ID of a client connection. The caller must never reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConnId(pub u64);

impl ConnId {
    /// A pseudo-connection for all locks and waiters restored from a previous leader.
    pub(crate) const FORMER: Self = Self(u64::MAX);

    const OPERATOR: u64 = 1 << 62;

    /// Marks an ID, so that the history reports its releases as forced. It changes no decision.
    #[must_use]
    pub const fn for_operator(self) -> Self {
        Self(self.0 | Self::OPERATOR)
    }

    pub(crate) const fn is_operator(self) -> bool {
        self.0 & Self::OPERATOR != 0
    }
}

/// The sequence number of a batch. An engine numbers its batches consecutively from 1.
pub type Seq = u64;

/// What a share has in addition to its token. A share is a grant with a limit above 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// The token of the grant that started the key's current uninterrupted run of shares.
    pub generation: u64,
    /// The lowest number that no other holder used when the share was granted. It is below `limit`.
    pub slot: u16,
    /// The maximum number of holders that this one tolerates, itself included.
    pub limit: u16,
}

/// A lease that has expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiredLease {
    /// The lock's name.
    pub key: Box<[u8]>,
    /// Owner of the acquire.
    pub owner: u64,
    /// The fencing token of the grant.
    pub token: u64,
    /// The holder's connection, if it was to this leader.
    pub connection: Option<ConnId>,
    /// The hold time in seconds.
    pub held_secs: u32,
}
