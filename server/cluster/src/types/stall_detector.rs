//! The part of a leader's health that finds stalled followers, and times a yield.
//!
//! A network can deliver heartbeats and drop log entries, as after an MTU mismatch. The heartbeats then prevent an
//! election, although nothing commits. A leader therefore yields if a quorum responds, but no quorum receives its
//! entries. Slowness is no reason to yield, because a successor would probably be as slow.
//!
//! The detector counts checks instead of time, so that a pause of the leader is not attributed to its followers.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::cluster_state::NodeId;

/// What the leader has observed of one follower since the previous check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Observation {
    /// The follower has the whole log, or is receiving or persisting more of it.
    Progress,
    /// The follower lacks entries, and reports that none have arrived.
    NoProgress,
    /// The follower lacks entries, but the leader is waiting for its own disk or preparing a snapshot.
    NotSending,
    /// The follower does not respond.
    Unreachable,
}

/// The state of one term.
#[derive(Debug)]
pub(crate) struct StallDetector {
    /// Replication has stalled after this many checks without progress.
    stall_checks: u32,
    /// A leader resumes if it has no successor after this many further checks.
    yield_checks: u32,
    /// The checks without progress, by follower.
    followers: BTreeMap<NodeId, u32>,
    /// The consecutive checks at which a quorum responded, but no quorum made progress.
    quorum: u32,
}

impl StallDetector {
    pub(crate) const fn new(stall_checks: u32, yield_checks: u32) -> Self {
        Self { stall_checks, yield_checks, followers: BTreeMap::new(), quorum: 0 }
    }

    /// Records one check of all members, including the leader. `voters` has two sets during joint consensus.
    pub(crate) fn check(&mut self, members: &BTreeMap<NodeId, Observation>, voters: &[BTreeSet<NodeId>]) {
        self.followers.retain(|node, _| members.contains_key(node));
        for (&node, observation) in members {
            let checks = self.followers.entry(node).or_default();
            match observation {
                Observation::Progress | Observation::Unreachable => *checks = 0,
                Observation::NoProgress => *checks = checks.saturating_add(1),
                Observation::NotSending => {}
            }
        }
        let responds = |node: &NodeId| members.get(node).is_some_and(|it| *it != Observation::Unreachable);
        let receives = |node: &NodeId| {
            responds(node) && members.get(node) != Some(&Observation::NoProgress) && !self.is_stalled(*node)
        };
        let is_blocked = is_quorum(voters, responds)
            && !is_quorum(voters, receives)
            && !(fault!(OneFollowerCountsAsProgress)
                && members.keys().filter(|node| receives(node)).count() > 1);
        self.quorum =
            if is_blocked { (self.quorum + 1) % (self.stall_checks + self.yield_checks) } else { 0 };
    }

    /// Whether this follower responds, but receives none of the entries that it lacks.
    pub(crate) fn is_stalled(&self, node: NodeId) -> bool {
        self.followers.get(&node).is_some_and(|checks| *checks >= self.stall_checks)
    }

    /// Whether this follower has stalled for so long that a leader which was the cause would have a successor by now.
    pub(crate) fn is_persistently_stalled(&self, node: NodeId) -> bool {
        self.followers.get(&node).is_some_and(|checks| *checks >= 2 * self.stall_checks)
    }

    /// Whether the leader must let the followers elect a successor.
    pub(crate) const fn must_yield(&self) -> bool {
        self.quorum >= self.stall_checks
    }
}

/// Whether the selected nodes are a majority of every set of voters.
pub(crate) fn is_quorum(voters: &[BTreeSet<NodeId>], is_selected: impl Fn(&NodeId) -> bool) -> bool {
    voters.iter().all(|set| set.iter().filter(|node| is_selected(node)).count() > set.len() / 2)
}

#[cfg(test)]
mod tests {
    use super::Observation::{NoProgress, NotSending, Progress, Unreachable};
    use super::*;

    /// Checks the followers 2, 3 and so on of the leader 1, which are all voters.
    fn check(detector: &mut StallDetector, followers: &[Observation]) -> bool {
        let members: BTreeMap<_, _> = (1..).zip([Progress].iter().chain(followers).copied()).collect();
        detector.check(&members, &[members.keys().copied().collect()]);
        detector.must_yield()
    }

    #[test]
    fn a_leader_yields_only_if_a_quorum_responds_and_no_quorum_receives() {
        for (followers, expected) in [
            (&[NoProgress, NoProgress][..], true),
            (&[NoProgress, Unreachable], true),
            (&[NoProgress, Progress], false),
            (&[NoProgress, NotSending], false),
            (&[Unreachable, Unreachable], false),
            (&[Progress, NoProgress, NoProgress, NoProgress], true),
            (&[Progress, Progress, NoProgress, NoProgress], false),
            (&[NoProgress, Unreachable, Unreachable, Unreachable], false),
        ] {
            let mut detector = StallDetector::new(3, 2);
            assert_eq!([(); 3].map(|()| check(&mut detector, followers)), [false, false, expected]);
        }
    }

    #[test]
    fn a_leader_without_a_successor_resumes_and_yields_again() {
        let mut detector = StallDetector::new(2, 2);
        let yields = [(); 6].map(|()| check(&mut detector, &[NoProgress; 2]));
        assert_eq!(yields, [false, true, true, false, false, true]);
        assert!(!check(&mut detector, &[Progress, NoProgress]), "progress resumes it at once");
    }

    #[test]
    fn a_brief_outage_of_the_only_healthy_follower_is_no_reason_to_yield() {
        let mut detector = StallDetector::new(3, 2);
        for healthy in [Progress, Progress, Progress, Unreachable, NoProgress, Progress, Unreachable] {
            assert!(!check(&mut detector, &[NoProgress, healthy]));
        }
        assert!(detector.is_persistently_stalled(2) && !detector.is_stalled(3));
    }

    #[test]
    fn a_follower_stays_stalled_between_two_snapshots() {
        let mut detector = StallDetector::new(2, 9);
        let stalled =
            [NotSending, NotSending, NoProgress, NoProgress, NotSending, Progress].map(|follower| {
                check(&mut detector, &[follower, Progress]);
                detector.is_stalled(2)
            });
        assert_eq!(stalled, [false, false, false, true, true, false]);
    }

    #[test]
    fn joint_consensus_requires_progress_in_both_configurations() {
        let mut detector = StallDetector::new(1, 9);
        let members = (1..).zip([Progress, Progress, NoProgress, NoProgress, NoProgress]).collect();
        detector.check(&members, &[BTreeSet::from([1, 2, 3])]);
        assert!(!detector.must_yield(), "learners do not count");
        detector.check(&members, &[BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 4, 5])]);
        assert!(detector.must_yield());
    }
}
