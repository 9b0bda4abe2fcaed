//! Why an effect cannot be applied.

/// An effect is inconsistent with the table: this node has diverged from the proposer, or the log
/// is corrupt. The node must stop, because continuing could let two clients hold the same lock.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("effect {index} conflicts with the lock table: key {:?}: {rule}", String::from_utf8_lossy(key))]
pub struct Violation {
    /// The 0-based index of the effect in its batch.
    pub(super) index: usize,
    pub(super) key: Box<[u8]>,
    pub(super) rule: Rule,
}

/// The rule that the effect would violate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rule {
    /// A held key cannot be granted.
    #[error("cannot grant token {token}: held with token {current}")]
    AlreadyHeld { token: u64, current: u64 },
    /// Tokens increase strictly.
    #[error("cannot grant token {token}: token {last} was already issued")]
    StaleToken { token: u64, last: u64 },
    /// Only a current grant of a key can end or be renewed.
    #[error("token {token} is not current: {}", holder(*current))]
    NotCurrent { token: u64, current: Option<u64> },
    /// A share's limit is above 1 and above its slot, and its generation is a token up to its own.
    #[error(
        "cannot grant token {token}: invalid share with generation {generation}, slot {slot}, limit {limit}"
    )]
    InvalidShare { token: u64, generation: u64, slot: u16, limit: u16 },
    /// Holders never outnumber the smallest of their limits.
    #[error("cannot grant token {token}: the limit of {limit} holders is reached")]
    LimitReached { token: u64, limit: u16 },
    /// Concurrent shares have one generation.
    #[error("cannot grant token {token}: generation {generation} differs from the holders' {current}")]
    WrongGeneration { token: u64, generation: u64, current: u64 },
    /// Concurrent shares have distinct slots.
    #[error("cannot grant token {token}: slot {slot} is in use")]
    SlotInUse { token: u64, slot: u16 },
    /// Concurrent shares have distinct owners and tokens.
    #[error("cannot grant token {token}: this token or owner {owner} already has a share")]
    DuplicateShare { owner: u64, token: u64 },
    /// Only an exclusive grant can have a value.
    #[error("cannot declare a value for token {token}: it needs an exclusive grant and 1 to 255 bytes")]
    InvalidValue { token: u64 },
    /// A grant's value never changes.
    #[error("cannot declare a value for token {token}: it already has one")]
    DuplicateValue { token: u64 },
    /// An owner with a tombstone cannot be granted the key.
    #[error("cannot grant token {token}: owner {owner} has a tombstone")]
    OwnerHasTombstone { owner: u64, token: u64 },
    /// Tombstones are unique.
    #[error("duplicate tombstone for owner {owner}")]
    DuplicateTombstone { owner: u64 },
    /// The holder cannot have a tombstone.
    #[error("cannot add tombstone: owner {owner} holds the lock with token {current}")]
    TombstoneOfHolder { owner: u64, current: u64 },
    /// Only an existing tombstone can be removed.
    #[error("cannot remove tombstone: none exists for owner {owner}")]
    MissingTombstone { owner: u64 },
}

fn holder(current: Option<u64>) -> String {
    current.map_or_else(|| "not held".to_owned(), |token| format!("held with token {token}"))
}

impl Rule {
    pub(super) fn violated_for(self, key: &[u8]) -> Violation {
        Violation { index: 0, key: key.into(), rule: self }
    }
}
