//! The IDs of locks and waiters. Each is an index into a store, and is reused after its value is removed.

/// The ID of a held key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LockId(pub(crate) u32);

/// The ID of a queued acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WaiterId(pub(crate) u32);

impl WaiterId {
    /// Marks the end of a list. An `Option` would make every waiter larger.
    pub(crate) const NONE: Self = Self(u32::MAX);
}

impl From<u32> for LockId {
    fn from(index: u32) -> Self {
        Self(index)
    }
}

impl From<LockId> for u32 {
    fn from(id: LockId) -> Self {
        id.0
    }
}

impl From<u32> for WaiterId {
    fn from(index: u32) -> Self {
        Self(index)
    }
}

impl From<WaiterId> for u32 {
    fn from(id: WaiterId) -> Self {
        id.0
    }
}
