//! Addresses that take precedence over those in the log.

use std::collections::BTreeMap;

use crate::types::raft::{Member, NodeId};
use crate::types::slots::Slot;

/// The new addresses of nodes that have restarted elsewhere. They apply before the log has them, because
/// committing them needs a quorum. They are keyed by node ID, so they never affect a later replacement.
#[derive(Clone, Debug, Default)]
pub(crate) struct Relocations(pub(crate) BTreeMap<NodeId, Slot>);

impl Relocations {
    /// The actual addresses of `node`, given its record in the log.
    pub(crate) fn locate(&self, node: NodeId, logged: &Member) -> Member {
        match self.0.get(&node) {
            Some(actual) => Member::new(logged.slot, actual),
            None => logged.clone(),
        }
    }
}
