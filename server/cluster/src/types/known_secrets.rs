//! What a node knows about its own secrets and those of the other members.
//!
//! The node never sees another member's values, only their tags. It can compute the tags of its own values, and
//! equal tags show which members share a value that it does not have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::types::announcement::{Announcement, Tags};
use crate::types::cluster_state::{NodeId, Secrets};

/// Bounds the memory of a leader that stays in office through very many reloads. It forgets the oldest values first.
const MAX_REVOKED: usize = 4096;

/// Computes the tag of a label and a value.
pub(crate) type TagFunction = Box<dyn Fn(&str, &[u8]) -> u128 + Send>;

/// One value of a secret: its label and its tag.
pub(crate) type TaggedValue = (String, u128);

/// The secrets of another process, from its latest response.
pub(crate) struct MemberTags {
    pub(crate) tags: Tags,
    /// The function that the process has used. It depends on the peer secret, so while two members are at different
    /// steps of that secret's rotation, a value that they share can count as two.
    pub(crate) tag: TagFunction,
}

/// The values that another member accepts and this node does not.
#[derive(Default)]
struct Surplus {
    /// Those that this node has not revoked.
    values: BTreeSet<TaggedValue>,
    has_revoked: bool,
}

#[derive(Default)]
pub(crate) struct KnownSecrets {
    /// `None` until the server has announced its secrets.
    own: Option<Arc<Announcement>>,
    /// The labels and values that this node has removed as the leader since another node was the leader, newest first.
    revoked: Vec<(String, Vec<u8>)>,
    /// An unreachable member keeps its entry.
    members: BTreeMap<NodeId, (MemberTags, Surplus)>,
}

impl KnownSecrets {
    pub(crate) fn own(&self) -> Option<Arc<Announcement>> {
        self.own.clone()
    }

    /// Records the values that this node accepts after its start or a reload.
    pub(crate) fn load(&mut self, valid: Secrets, is_leader: bool) {
        let previous = self.own.take().unwrap_or_default();
        let removed = previous.valid.iter().filter(|_| is_leader);
        let removed = removed.flat_map(|(label, values)| values.iter().map(|it| (label.clone(), it.clone())));
        self.revoked = removed
            .chain(std::mem::take(&mut self.revoked))
            .filter(|(label, value)| !valid.get(label).is_some_and(|values| values.contains(value)))
            .take(MAX_REVOKED)
            .collect();
        self.own = Some(Arc::new(previous.followed_by(valid)));
        self.compare_again();
    }

    /// Records that another node is the leader, which ends the special status of this node's revocations.
    pub(crate) fn follow(&mut self) {
        if !std::mem::take(&mut self.revoked).is_empty() {
            self.compare_again();
        }
    }

    pub(crate) fn record(&mut self, node: NodeId, member: MemberTags) {
        let surplus = self.surplus(&member);
        self.members.insert(node, (member, surplus));
    }

    /// Forgets the nodes that are no longer members.
    pub(crate) fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.members.retain(|node, _| is_member(*node));
    }

    /// The values that a majority of `voters` accepts, and that this node neither accepts nor has revoked.
    pub(crate) fn lacking(&self, voters: &BTreeSet<NodeId>) -> BTreeSet<&TaggedValue> {
        let values = voters.iter().filter_map(|node| self.members.get(node)).flat_map(|(_, it)| &it.values);
        let acceptors = |value| voters.iter().filter(|node| self.accepts(**node, value)).count();
        values.filter(|value| acceptors(value) * 2 > voters.len()).collect()
    }

    /// Whether a member accepts a value that this node [lacks](Self::lacking).
    pub(crate) fn accepts(&self, node: NodeId, value: &TaggedValue) -> bool {
        self.members.get(&node).is_some_and(|(_, surplus)| surplus.values.contains(value))
    }

    /// Whether a member accepts a value that this node has revoked as the leader.
    pub(crate) fn accepts_revoked(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|(_, surplus)| surplus.has_revoked)
    }

    fn compare_again(&mut self) {
        for (node, (member, _)) in std::mem::take(&mut self.members) {
            self.record(node, member);
        }
    }

    fn surplus(&self, MemberTags { tags, tag }: &MemberTags) -> Surplus {
        let mut surplus = Surplus::default();
        let Some(own) = &self.own else { return surplus };
        let revoked: BTreeSet<_> = self.revoked.iter().map(|(label, value)| tag(label, value)).collect();
        for (label, theirs) in tags {
            surplus.has_revoked |= !theirs.is_disjoint(&revoked);
            let ours = match own.valid.get(label) {
                Some(values) => values.iter().map(|value| tag(label, value)).collect(),
                None if is_tenant_secret(label) => BTreeSet::new(),
                // Without a setting such as a client CA, this node does not check that credential, so it rejects none.
                None => continue,
            };
            let values = theirs.difference(&ours).filter(|value| !revoked.contains(value));
            surplus.values.extend(values.map(|value| (label.clone(), *value)));
        }
        surplus
    }
}

/// Whether this is the label of a secret of a credential in the tenants file. Labels are part of the peer protocol.
fn is_tenant_secret(label: &str) -> bool {
    label.strip_prefix("admin ").unwrap_or(label).starts_with("secret of credential ")
}
