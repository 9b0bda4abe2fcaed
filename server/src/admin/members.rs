//! The cluster members and their health.

use std::net::SocketAddr;

use serde::Serialize;
use ticketing_cluster::{MemberStatus, NodeId, Quorum, Status};

use crate::admin::member_health::{BEHIND, HealthTracker, SLOW_MS, UNREACHABLE_MS, WorstSample};
use crate::admin::plan;

/// The cluster as this node sees it.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Members {
    /// This node's member name.
    own: String,
    term: u64,
    /// The leader's member name.
    leader: Option<String>,
    pub(crate) members: Vec<Member>,
    /// The membership change in progress.
    pub(crate) plan_summary: Option<String>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Member {
    pub(crate) slot: String,
    node: NodeId,
    /// The client address.
    client: String,
    /// The admin address on the member's own machine, if it has announced one.
    admin: Option<SocketAddr>,
    votes: bool,
    pub(crate) health: Health,
    pub(crate) problem: Option<Problem>,
    /// Time since the last acknowledgement. Known only on the leader.
    heard_ms_ago: Option<u64>,
    /// The lag in log entries. Known only on the leader.
    behind: Option<u64>,
    /// The worst values of the last 30 seconds, which determine `health`. Known only on the leader.
    worst: Option<WorstSample>,
    /// The member's version, if it has announced one.
    release: Option<String>,
}

/// A member's health, as the leader observes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Health {
    #[serde(rename = "leads")]
    Leader,
    #[serde(rename = "well")]
    Healthy,
    Behind,
    Slow,
    #[serde(rename = "silent")]
    Unreachable,
    /// This node is not the leader, so it has no data.
    Unknown,
}

/// What to display instead of a member's [`Health`], whose values `docs/openapi.yaml` fixes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Problem {
    /// It is behind, and receives no log entries.
    Stalled,
    /// It is this node, which has no quorum to commit with.
    NoQuorum,
}

impl Members {
    /// `is_ready`: whether this node passes its readiness check. `has_reached_leader`: whether it has had contact with
    /// a leader since it started.
    pub(crate) fn of(
        status: Status,
        is_ready: bool,
        has_reached_leader: bool,
        member_health: &HealthTracker,
        admin_of: &impl Fn(NodeId) -> Option<SocketAddr>,
    ) -> Self {
        let Status { applied, leader, serving, node: own, quorum, ref probes, .. } = status;
        let leading = leader.as_ref().map(|leader| leader.node);
        // A follower remembers its leader, also across a restart, until it learns of another.
        let is_leader_current =
            own == leading || has_reached_leader && status.out_of_touch_ms < UNREACHABLE_MS;
        // A leader without a quorum stops serving, but still knows which members respond.
        let has_progress = serving || own.is_some() && own == leading;
        let lacks_quorum =
            quorum == Quorum::Lost || !serving && status.voters.iter().any(|member| member.stalled);
        let member = |votes: bool| {
            move |member: MemberStatus| {
                let MemberStatus { node, slot, client, heard_ms_ago, matched, stalled, release, .. } = member;
                // The leader cannot lag behind itself.
                let is_leader = leading == Some(node);
                let heard_ms_ago = heard_ms_ago.filter(|_| has_progress && !is_leader);
                let behind = matched.filter(|_| has_progress && !is_leader);
                let behind = behind.map(|matched| applied.saturating_sub(matched));
                let worst = heard_ms_ago.and_then(|_| member_health.worst(node));
                let recent = worst.unwrap_or_default();
                let responds =
                    probes.get(&node).copied().filter(|_| lacks_quorum || quorum == Quorum::Waiting);
                let health = match (heard_ms_ago, behind) {
                    _ if is_leader && is_leader_current => Health::Leader,
                    _ if own == Some(node) && is_ready => Health::Healthy,
                    _ if responds == Some(false) => Health::Unreachable,
                    // Without a quorum, a missing acknowledgement does not show that this member is at fault.
                    (None | Some(UNREACHABLE_MS..), _) if responds == Some(true) => {
                        if stalled {
                            Health::Behind
                        } else {
                            Health::Unknown
                        }
                    }
                    // The leader has had no contact with this member yet.
                    (None, _) if serving => Health::Unreachable,
                    (None, _) => Health::Unknown,
                    (Some(UNREACHABLE_MS..), _) => Health::Unreachable,
                    _ if stalled => Health::Behind,
                    (Some(SLOW_MS..), _) => Health::Slow,
                    _ if recent.is_slow => Health::Slow,
                    (_, Some(BEHIND..)) => Health::Behind,
                    _ if recent.is_behind => Health::Behind,
                    (Some(_), _) => Health::Healthy,
                };
                let problem = if stalled && health == Health::Behind {
                    Some(Problem::Stalled)
                } else {
                    // A follower can also be out of touch because of its own disk.
                    let is_confirmed = is_leader || probes.values().any(|responds| !responds);
                    (lacks_quorum && own == Some(node) && is_confirmed).then_some(Problem::NoQuorum)
                };
                let admin = admin_of(node);
                Member {
                    slot,
                    node,
                    client,
                    admin,
                    votes,
                    health,
                    problem,
                    heard_ms_ago,
                    behind,
                    worst,
                    release,
                }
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
            plan_summary: status.plan.as_ref().map(plan::summary),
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
            stalled: false,
            release: None,
        }
    }

    fn health(members: &Members) -> Vec<Health> {
        members.members.iter().map(|member| member.health).collect()
    }

    #[test]
    fn leader_reports_member_health() {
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
        let members = Members::of(status, true, true, &HealthTracker::default(), &|_| None);
        assert_eq!(
            health(&members),
            [Health::Healthy, Health::Leader, Health::Slow, Health::Behind, Health::Unreachable]
        );
        assert_eq!(members.members[0].behind, Some(10));
        assert_eq!((members.leader.as_deref(), members.members[3].votes), (Some("b"), false));
    }

    #[test]
    fn a_leader_that_has_stopped_serving_names_the_members_at_fault() {
        let status = Status {
            node: Some(1),
            leader: Some(member(1, None, None)),
            voters: vec![
                member(1, None, None),
                member(2, Some(15_000), Some(1)),
                MemberStatus { stalled: true, ..member(3, Some(80), Some(1)) },
            ],
            ..Status::default()
        };
        let members = Members::of(status, false, true, &HealthTracker::default(), &|_| None);
        assert_eq!(health(&members), [Health::Leader, Health::Unreachable, Health::Behind]);
        let problems = members.members.iter().map(|member| member.problem);
        assert!(problems.eq([Some(Problem::NoQuorum), None, Some(Problem::Stalled)]));
    }

    #[test]
    fn only_the_verdict_marks_a_node_as_lacking_a_quorum() {
        for (quorum, expected) in [(Quorum::Waiting, None), (Quorum::Lost, Some(Problem::NoQuorum))] {
            let status = Status {
                node: Some(1),
                leader: Some(member(1, None, None)),
                voters: vec![member(1, None, None)],
                out_of_touch_ms: 5_000,
                quorum,
                ..Status::default()
            };
            let members = Members::of(status, false, true, &HealthTracker::default(), &|_| None);
            assert_eq!(members.members[0].problem, expected);
        }
    }

    #[test]
    fn a_follower_knows_the_leader_and_its_own_health() {
        let status = Status {
            node: Some(1),
            slot: "a".into(),
            leader: Some(member(2, None, None)),
            // Left over from when this node was the leader.
            voters: vec![
                member(1, Some(1), Some(1)),
                member(2, Some(99_999), Some(1)),
                member(3, None, None),
            ],
            applied: 9000,
            ..Status::default()
        };
        let seen = |is_ready| {
            health(&Members::of(status.clone(), is_ready, true, &HealthTracker::default(), &|_| None))
        };
        assert_eq!(seen(true), [Health::Healthy, Health::Leader, Health::Unknown]);
        assert_eq!(seen(false), [Health::Unknown, Health::Leader, Health::Unknown]);
    }

    #[test]
    fn a_follower_without_contact_does_not_know_the_health_of_its_leader() {
        for (has_reached_leader, out_of_touch_ms) in [(false, 0), (true, UNREACHABLE_MS)] {
            let status = Status {
                node: Some(1),
                leader: Some(member(2, None, None)),
                voters: vec![member(1, None, None), member(2, None, None)],
                out_of_touch_ms,
                ..Status::default()
            };
            let members =
                Members::of(status, false, has_reached_leader, &HealthTracker::default(), &|_| None);
            assert_eq!(health(&members), [Health::Unknown; 2], "{out_of_touch_ms}");
        }
    }
}
