//! The identity of a lock, as handles and errors report it.

use std::sync::Arc;

use crate::Share;
use crate::types::message::MAX_NAMED_LOCKS;

/// The identity of a lock. It stays readable after the release.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct LockInfo {
    /// The lock key.
    pub key: Arc<str>,
    /// The fencing token.
    pub token: u64,
    /// The owner ID of the acquire.
    pub owner: u64,
    /// See [`Ticket::generation`](crate::Ticket::generation).
    pub generation: u64,
    /// See [`Ticket::slot`](crate::Ticket::slot).
    pub slot: u16,
    /// `None` for an exclusive lock.
    pub share: Option<Share>,
}

/// The name of the locks in a message.
pub(super) fn describe(locks: &[LockInfo]) -> String {
    let keys: Vec<String> =
        locks.iter().take(MAX_NAMED_LOCKS).map(|lock| format!("{:?}", lock.key)).collect();
    let name = format!("{} {}", if locks.len() == 1 { "lock" } else { "lock set" }, keys.join(", "));
    match locks.len() - keys.len() {
        0 => name,
        omitted => format!("{name} and {omitted} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_set_is_abbreviated() {
        let name = |count| describe(&vec![LockInfo { key: "k".into(), ..LockInfo::default() }; count]);
        assert_eq!(name(5), r#"lock set "k", "k", "k", "k", "k""#);
        assert_eq!(name(256), name(5) + " and 251 more");
    }
}
