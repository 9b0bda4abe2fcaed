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

/// Separates a lock key from its share in the key of a claim. No lock key contains a space.
const CLAIM_SEPARATOR: &str = " share ";

impl Share {
    /// Appends the share to a lock key, for a fencing claim. That type is stable and has no field for a share.
    pub(crate) fn to_claim_key(self, key: &str) -> String {
        let Self { generation, slot, limit } = self;
        format!("{key}{CLAIM_SEPARATOR}{generation} {slot} {limit}")
    }

    /// The inverse of [`to_claim_key`](Self::to_claim_key). `None` for a plain lock key.
    pub(crate) fn from_claim_key(text: &str) -> Option<(&str, Self)> {
        let (key, numbers) = text.split_once(CLAIM_SEPARATOR)?;
        let (generation, numbers) = numbers.split_once(' ')?;
        let (slot, limit) = numbers.split_once(' ')?;
        Some((key, Self::new(generation.parse().ok()?, slot.parse().ok()?, limit.parse().ok()?)))
    }
}
