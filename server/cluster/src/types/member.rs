//! A node's record in the Raft membership.

use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::types::slots::Slot;

/// The Raft membership record of a node. Clones share it, because openraft clones the leader's record several times
/// for each append that a follower receives.
#[cfg_attr(test, derive(Default))]
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member(Arc<MemberFields>);

/// The contents of a [`Member`], which also define its encoding.
#[cfg_attr(test, derive(Default))]
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberFields {
    /// Its index in the roster.
    pub(crate) slot: u8,
    /// Its peer address, `host:port`.
    pub(crate) peer: String,
    /// Its client address, `host:port`.
    pub(crate) client: String,
}

impl Member {
    pub(crate) fn new(slot: u8, at: &Slot) -> Self {
        Self::with_addresses(slot, at.peer.clone(), at.client.clone())
    }

    pub(crate) fn with_addresses(slot: u8, peer: String, client: String) -> Self {
        Self(Arc::new(MemberFields { slot, peer, client }))
    }

    pub(crate) fn is_at(&self, slot: &Slot) -> bool {
        self.peer == slot.peer && self.client == slot.client
    }

    /// A standalone server records no addresses.
    pub(crate) fn is_standalone(&self) -> bool {
        self.peer.is_empty()
    }
}

impl Deref for Member {
    type Target = MemberFields;

    fn deref(&self) -> &MemberFields {
        &self.0
    }
}

impl Serialize for Member {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        MemberFields::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Member {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        MemberFields::deserialize(deserializer).map(|fields| Self(Arc::new(fields)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_encoded_as_in_earlier_releases() {
        let member = Member::with_addresses(2, "p:1".to_owned(), "c:2".to_owned());
        let bytes = b"\x02\x03p:1\x03c:2";
        assert_eq!(postcard::to_vec(&member).unwrap(), bytes);
        assert_eq!(postcard::from_bytes(bytes), Ok(member));
    }
}
