//! The members of the cluster, and how each one does.

use std::net::SocketAddr;

use serde::Serialize;
use ticketing_cluster::{MemberStatus, NodeId, Status};

use crate::admin::lateness::{BEHIND, Lateness, SILENT_MS, SLOW_MS, Worst};

/// The cluster as this node sees it.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Members {
    /// The slot of this node.
    own: String,
    term: u64,
    /// The slot of the node that leads.
    leader: Option<String>,
    pub(crate) members: Vec<Member>,
    /// `ticketing-server finish-upgrade` is still to be said.
    upgrade_unfinished: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Member {
    pub(crate) slot: String,
    node: NodeId,
    /// Where clients reach it.
    client: String,
    /// Where operators reach it on its own machine, if it has told.
    admin: Option<SocketAddr>,
    votes: bool,
    pub(crate) health: Health,
    /// Since it last acknowledged something; only the leader knows.
    heard_ms_ago: Option<u64>,
    /// Entries of the log that it lacks; only the leader knows.
    behind: Option<u64>,
    /// The worst of the last half minute, by which it is judged; only the leader knows.
    worst: Option<Worst>,
    /// What it runs, if it has told.
    release: Option<String>,
}

/// How a member does, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Health {
    Leads,
    Well,
    Behind,
    Slow,
    Silent,
    /// This node does not lead, and cannot know.
    Unknown,
}

impl Members {
    /// `is_ready`: whether this node passes its readiness check.
    pub(crate) fn of(
        status: Status,
        is_ready: bool,
        lateness: &Lateness,
        admin_of: &impl Fn(NodeId) -> Option<SocketAddr>,
    ) -> Self {
        let Status { applied, leader, serving, node: own, .. } = status;
        let leading = leader.as_ref().map(|leader| leader.node);
        let member = |votes: bool| {
            move |member: MemberStatus| {
                let MemberStatus { node, slot, client, heard_ms_ago, matched, release, .. } = member;
                // The leader has all that there is.
                let is_leader = leading == Some(node);
                let heard_ms_ago = heard_ms_ago.filter(|_| serving && !is_leader);
                let behind = matched.filter(|_| serving && !is_leader);
                let behind = behind.map(|matched| applied.saturating_sub(matched));
                let worst = heard_ms_ago.and_then(|_| lateness.worst(node));
                let lately = worst.unwrap_or_default();
                let health = match (heard_ms_ago, behind) {
                    _ if is_leader => Health::Leads,
                    _ if own == Some(node) && is_ready => Health::Well,
                    // Whom the leader has never heard.
                    (None, _) if serving => Health::Silent,
                    (None, _) => Health::Unknown,
                    (Some(SILENT_MS..), _) => Health::Silent,
                    (Some(SLOW_MS..), _) => Health::Slow,
                    _ if lately.is_slow => Health::Slow,
                    (_, Some(BEHIND..)) => Health::Behind,
                    _ if lately.is_behind => Health::Behind,
                    (Some(_), _) => Health::Well,
                };
                let admin = admin_of(node);
                Member { slot, node, client, admin, votes, health, heard_ms_ago, behind, worst, release }
            }
        };
        let voters = status.voters.into_iter().map(member(true));
        let mut members = voters.chain(status.learners.into_iter().map(member(false))).collect::<Vec<_>>();
        members.sort_by(|one, other| (&one.slot, one.node).cmp(&(&other.slot, other.node)));
        Self {
            own: status.slot,
            term: status.term,
            leader: leader.map(|leader| leader.slot),
            members,
            upgrade_unfinished: status.upgrade_unfinished,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(node: NodeId, heard_ms_ago: Option<u64>, matched: Option<u64>) -> MemberStatus {
        let slot = ["", "a", "b", "c", "d", "e"][usize::try_from(node).unwrap()].to_owned();
        MemberStatus {
            node,
            slot,
            peer: String::new(),
            client: format!("10.0.0.{node}:5225"),
            heard_ms_ago,
            matched,
            release: None,
        }
    }

    fn health(members: &Members) -> Vec<Health> {
        members.members.iter().map(|member| member.health).collect()
    }

    #[test]
    fn the_leader_tells_who_is_slow() {
        let status = Status {
            slot: "b".into(),
            serving: true,
            leader: Some(member(2, None, None)),
            voters: vec![
                member(5, None, None),
                member(2, None, Some(9000)),
                member(1, Some(80), Some(8990)),
                member(3, Some(900), Some(9000)),
            ],
            learners: vec![member(4, Some(20), Some(10))],
            applied: 9000,
            ..Status::default()
        };
        let members = Members::of(status, true, &Lateness::default(), &|_| None);
        assert_eq!(
            health(&members),
            [Health::Well, Health::Leads, Health::Slow, Health::Behind, Health::Silent]
        );
        assert_eq!(members.members[0].behind, Some(10));
        assert_eq!((members.leader.as_deref(), members.members[3].votes), (Some("b"), false));
    }

    #[test]
    fn a_follower_knows_the_leader_and_its_own_health() {
        let status = Status {
            node: Some(1),
            slot: "a".into(),
            leader: Some(member(2, None, None)),
            // From when it led itself.
            voters: vec![
                member(1, Some(1), Some(1)),
                member(2, Some(99_999), Some(1)),
                member(3, None, None),
            ],
            applied: 9000,
            ..Status::default()
        };
        let seen = |is_ready| health(&Members::of(status.clone(), is_ready, &Lateness::default(), &|_| None));
        assert_eq!(seen(true), [Health::Well, Health::Leads, Health::Unknown]);
        assert_eq!(seen(false), [Health::Unknown, Health::Leads, Health::Unknown]);
    }
}
