//! A node's record in the Raft membership.

use serde::{Deserialize, Serialize};

use crate::types::slots::Slot;

/// The Raft membership record of a node.
#[cfg_attr(test, derive(Default))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    /// Its index in the roster.
    pub(crate) slot: u8,
    /// Its peer address, `host:port`.
    pub(crate) peer: String,
    /// Its client address, `host:port`.
    pub(crate) client: String,
}

impl Member {
    pub(crate) fn new(slot: u8, at: &Slot) -> Self {
        Self { slot, peer: at.peer.clone(), client: at.client.clone() }
    }

    pub(crate) fn is_at(&self, slot: &Slot) -> bool {
        self.peer == slot.peer && self.client == slot.client
    }

    /// A standalone server records no addresses.
    pub(crate) fn is_standalone(&self) -> bool {
        self.peer.is_empty()
    }
}
