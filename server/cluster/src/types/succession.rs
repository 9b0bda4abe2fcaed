//! Decides which members may take over leadership from this node.
//!
//! Only the leader serves clients, so its secrets decide who is admitted. No node knows which files are the right
//! ones, and the majority therefore decides: a leader that *lacks* a value that a majority of all voters accepts
//! transfers leadership. The target must accept that value and report no problem. Such a target has no reason to
//! transfer again, so leadership cannot cycle, even between releases whose rules differ. For the client secret, the
//! transfer must also be unlikely to lock out clients: the target accepts all of the leader's values, or has more sessions.
//!
//! There is one exception. An operator revokes a leaked secret on the leader first, which leaves the leader in the
//! minority on purpose. A leader therefore does not lack a value that it has removed as the leader, and it does not
//! transfer leadership to a member that accepts that value unless it has to leave. A reload that returns to an older
//! value is not a revocation, because that is what a stale file looks like.
//!
//! The exception ends when another node becomes the leader. Undoing the first step of a rotation brings back no value,
//! so on the leader it is a revocation of the new secret. If the operator adds that secret again, the leader needs a
//! reload too, because it does not transfer leadership to the nodes that have it.
//!
//! # Limits
//!
//! * A process knows only the values that it has accepted since its start, and those of its first file are equally old.
//!   If it has restarted since a rotation began, a stale reload on the leader can count as a revocation.
//! * A leader with a stale client secret stays for as long as no member that rejects its value has more sessions.
//! * An unreachable voter counts with its last known values. A node that has not reached that voter since its own start
//!   may therefore find no majority. The same applies to members that it has compared under different peer secrets.
//! * A node without a tenant's credential lacks the secrets of that credential. A node that does not use a client CA, a
//!   peer CA, a certificate issuer or an admin secret at all does not lack their values.
//! * A new leader that still accepts a revoked value transfers leadership only if it lacks a replacement that a majority
//!   accepts. For the client secret, the rule about sessions applies too.
//! * A leader that has to leave prefers members without a problem, and only among them one that rejects a revoked value.
//!   While a majority still accepts that value, a follower that has removed it has a problem, so transfers avoid it.
//! * The leader cannot distinguish a revocation from a wrong file, so it logs a warning while other members accept a value
//!   that it has removed.
//! * A wrong secret on a majority makes the correct node the one with a problem. The cluster cannot simply follow the
//!   clients, because one client with an old secret could then lock out the rest.
//!
//! No rule can infer every intention from the files. Document any further case as a limit here instead of adding a
//! condition, because each condition multiplies the states that operators and other releases must handle. The manual
//! has only the cases in which an operator must act.

use crate::types::cluster_state::NodeId;
use crate::types::fitness::{Fitness, Profile};
use crate::types::secret_tags::CLIENT_SECRET;

/// The reason why a leader looks for a successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// Its settings may not suit the cluster. It stays unless a member is better.
    Misconfiguration,
    /// It has to leave: it stops, it is being removed, it cannot work, or the operator has requested a transfer.
    Departure,
}

/// Those of the `candidates` to which the leader transfers leadership. They are equally good. If there is none, it stays.
pub(crate) fn successors(leader: &Fitness, reason: Reason, candidates: &[NodeId]) -> Vec<NodeId> {
    let unknown = Profile::default();
    let profile = |node: NodeId| leader.members.get(&node).map_or(&unknown, |member| &member.profile);
    let rejects_revoked = |node: NodeId| !leader.secrets.accepts_revoked(node);

    let mut eligible = candidates.to_vec();
    if reason == Reason::Misconfiguration {
        let (own, lacking) = (leader.profile_without_secrets(), leader.secrets.lacking(&leader.voters));
        eligible.retain(|&node| {
            let other = profile(node);
            // A member that accepts all of the leader's client secrets locks out no client. Otherwise the sessions must
            // show which nodes the clients can use, because removing a client secret closes none.
            let admits_clients = leader.secrets.accepts_own_client_secrets(node)
                || other.sessions() > own.sessions()
                || own.sessions() == 0;
            let has_secret = lacking.iter().any(|value| {
                leader.secrets.accepts(node, value) && (value.0 != CLIENT_SECRET || admits_clients)
            });
            let is_better = has_secret && !other.has_problem() || own.should_transfer_to(other);
            leader.members.contains_key(&node) && is_better && rejects_revoked(node)
        });
    }
    let eligible = prefer(&eligible, |node| !profile(node).has_problem());
    // If every member has a problem, skip those that would transfer leadership to another of them.
    let would_stay = |node| !eligible.iter().any(|other| profile(node).should_transfer_to(profile(*other)));
    prefer(&prefer(&eligible, would_stay), rejects_revoked)
}

/// The `nodes` that satisfy the condition, or all of them if none does.
fn prefer(nodes: &[NodeId], condition: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let preferred: Vec<_> = nodes.iter().copied().filter(|node| condition(*node)).collect();
    if preferred.is_empty() { nodes.to_vec() } else { preferred }
}

#[cfg(test)]
mod tests;
