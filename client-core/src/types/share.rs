//! What distinguishes a shared grant from an exclusive one.

/// The fencing data of a grant that other holders can have at the same time. See
/// [`Acquire::limit`](crate::Acquire::limit).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Share {
    /// The token of the grant that started the current uninterrupted run of shares. Concurrent holders have
    /// the same generation, and it is greater than the token of every earlier exclusive grant.
    pub generation: u64,
    /// A number below `limit` that no concurrent holder has.
    pub slot: u16,
    /// The maximum number of holders that the acquire tolerated.
    pub limit: u16,
}

impl Share {
    /// Creates a share from values that a holder has passed on.
    #[must_use]
    pub const fn new(generation: u64, slot: u16, limit: u16) -> Self {
        Self { generation, slot, limit }
    }
}
