//! The replicated facts about the cluster itself: the latest node of each member, the node IDs issued so
//! far, and the feature level.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::feature_levels::FeatureLevels;
use crate::types::raft::{FIRST_REPLACEMENT_ID, Member, NodeId};

/// A feature level that only a newer release supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cluster is at feature level {0}, but this release supports at most {max}: upgrade this node", max = FeatureLevels::MAX)]
pub(crate) struct UnsupportedLevel(pub(crate) u8);

/// The replacements, the next node ID and the feature level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Registry {
    next_id: NodeId,
    replacements: BTreeMap<u8, Replacement>,
    /// 0 until the log has set one. A snapshot stores it separately, so that its version 1 stays unchanged.
    #[serde(skip)]
    level: u8,
}

/// The node that was most recently admitted as a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replacement {
    pub(crate) node: NodeId,
    pub(crate) incarnation: u128,
    pub(crate) member: Member,
}

impl Default for Registry {
    fn default() -> Self {
        Self { next_id: FIRST_REPLACEMENT_ID, replacements: BTreeMap::new(), level: 0 }
    }
}

impl Registry {
    /// The feature level that the log has set; 0: none.
    pub(crate) const fn level(&self) -> u8 {
        self.level
    }

    /// Raises the feature level. It never falls.
    pub(crate) fn raise_level(&mut self, level: u8) -> Result<(), UnsupportedLevel> {
        if level > FeatureLevels::MAX {
            return Err(UnsupportedLevel(level));
        }
        self.level = self.level.max(level);
        Ok(())
    }

    /// Admits a process and returns its node ID. A repeated request returns the same ID.
    pub(crate) fn admit(&mut self, incarnation: u128, member: Member) -> NodeId {
        if let Some(replacement) = self.replacements.get(&member.slot)
            && replacement.incarnation == incarnation
        {
            return replacement.node;
        }
        let node = self.next_id;
        self.next_id += 1;
        self.replacements.insert(member.slot, Replacement { node, incarnation, member });
        node
    }

    /// The nodes that were admitted through the log, which excludes founders.
    pub(crate) fn replacements(&self) -> impl Iterator<Item = &Replacement> {
        self.replacements.values()
    }

    /// Whether this node ID has been issued.
    pub(crate) fn is_issued(&self, node: NodeId) -> bool {
        node < self.next_id
    }

    /// Whether `node` is the most recently admitted node of its member.
    pub(crate) fn is_replacement(&self, node: NodeId) -> bool {
        self.replacements.values().any(|replacement| replacement.node == node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(slot: u8) -> Member {
        Member { slot, peer: "p:1".to_owned(), client: "c:1".to_owned() }
    }

    #[test]
    fn node_ids_increase_and_never_collide_with_founders() {
        let mut registry = Registry::default();
        let ids = (0..1000).map(|process| registry.admit(process, member((process % 3) as u8)));
        let ids = ids.collect::<Vec<_>>();
        assert!(ids.iter().all(|&id| id > 5));
        assert!(ids.windows(2).all(|pair| pair[0] < pair[1]));
    }

    #[test]
    fn admission_is_idempotent() {
        let mut registry = Registry::default();
        let first = registry.admit(7, member(0));
        assert_eq!(registry.admit(7, member(0)), first);
        assert!(registry.is_replacement(first) && registry.is_issued(first));
        let second = registry.admit(8, member(0));
        assert_ne!(first, second);
        assert!(registry.is_replacement(second) && !registry.is_replacement(first));
        assert!(!registry.is_issued(second + 1));
    }
}
