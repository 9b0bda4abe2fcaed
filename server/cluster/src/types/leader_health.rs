//! Decides whether a leader sends heartbeats, yields, and names itself to its clients.
//!
//! Followers that receive heartbeats vote for no successor, so a leader that cannot commit must stop them. It sends
//! probes instead, which do not restart a follower's election timeout.
//!
//! | Condition | Message | A response counts as contact |
//! |---|---|---|
//! | A quorum responds, and receives entries | Heartbeat | Yes |
//! | No quorum has responded for a leader lease | Probe | Yes, so the leader resumes at once |
//! | A quorum responds, but receives no entries: the leader *yields* | Probe | No |
//!
//! The leader keeps sending its entries in every case, because it votes for no follower that lacks any. After seconds
//! without contact it also stops naming itself, so that its clients look for a successor.
//!
//! A node that is no longer the leader cannot send its entries. So a cluster stops if the only node that reaches a
//! majority needs the vote of a former leader that has restarted with a longer log.
//!
//! This state machine has no I/O and no clock. It counts intervals instead of time, because a leader that was paused
//! has not read its responses yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::types::cluster_state::NodeId;
use crate::types::degradation::QUORUM_TIMEOUT;
use crate::types::stall_detector::{Observation, StallDetector};
use crate::types::timing::{HEARTBEAT, Timing};

/// The time that the followers have to elect a successor. It exceeds their longest election timeout.
pub(crate) const YIELD_TIME: Duration = Duration::from_secs(6);

/// The health of the latest term in which this node was the leader.
#[derive(Debug)]
pub(crate) struct LeaderHealth {
    timing: Timing,
    term: u64,
    is_leader: bool,
    /// The heartbeat intervals since the last acknowledgement by a quorum.
    missed: u32,
    stalls: StallDetector,
    /// The followers that receive probes instead of heartbeats.
    probed: BTreeSet<NodeId>,
}

/// What the leader does until its next tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Decision {
    pub(crate) sends_heartbeats: bool,
    pub(crate) names_itself: bool,
}

/// The effect of a check of replication on the leader's yield.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Yield {
    Starts,
    Continues,
    Ends,
}

impl LeaderHealth {
    fn new(timing: Timing) -> Self {
        let period = timing.rpc_timeout().as_millis();
        let checks = |time: Duration| u32::try_from(time.as_millis().div_ceil(period)).unwrap_or(u32::MAX);
        let stalls = StallDetector::new(checks(timing.stall_timeout()), checks(YIELD_TIME));
        Self { timing, term: 0, is_leader: false, missed: 0, stalls, probed: BTreeSet::new() }
    }

    pub(crate) fn start_term(&mut self, term: u64) {
        *self = Self { term, is_leader: true, ..Self::new(self.timing) };
    }

    pub(crate) fn end_term(&mut self) {
        self.is_leader = false;
        self.probed.clear();
    }

    pub(crate) const fn quorum_acknowledged(&mut self) {
        self.missed = 0;
    }

    /// Records that a [`HEARTBEAT`] interval has passed.
    pub(crate) const fn interval_elapsed(&mut self) {
        self.missed = self.missed.saturating_add(1);
    }

    /// Records a check of all members, which is due once per RPC timeout. It is ignored if `term` is not the latest.
    pub(crate) fn replication_checked(
        &mut self,
        term: u64,
        members: &BTreeMap<NodeId, Observation>,
        voters: &[BTreeSet<NodeId>],
    ) -> Option<Yield> {
        if term != self.term {
            return None;
        }
        let was_yielding = self.stalls.must_yield();
        self.stalls.check(members, voters);
        match (was_yielding, self.stalls.must_yield()) {
            (false, true) => Some(Yield::Starts),
            (true, true) => Some(Yield::Continues),
            (true, false) => self.is_leader.then_some(Yield::Ends),
            (false, false) => None,
        }
    }

    /// Decides on the recorded events. `followers` are those whose response to a probe may count as contact.
    pub(crate) fn tick(
        &mut self,
        followers: BTreeSet<NodeId>,
        election_timeout: Duration,
        is_sole_voter: bool,
    ) -> Decision {
        let sends_heartbeats = self.has_lease() && !self.stalls.must_yield();
        self.probed = if sends_heartbeats { BTreeSet::new() } else { followers };
        // There is no successor to look for before the followers' election timeouts, which resemble this node's.
        let is_isolated = self.missed * HEARTBEAT >= QUORUM_TIMEOUT.max(election_timeout) && !is_sole_voter;
        Decision { sends_heartbeats, names_itself: !is_isolated || fault!(IsolatedLeaderNamesItself) }
    }

    /// Whether a quorum has responded within the leader lease.
    pub(crate) fn has_lease(&self) -> bool {
        self.missed * HEARTBEAT < self.timing.leader_lease() || fault!(HeartbeatsWithoutQuorum)
    }

    /// Whether this follower receives probes instead of heartbeats.
    pub(crate) fn is_probed(&self, node: NodeId) -> bool {
        self.probed.contains(&node)
    }

    /// Whether this leader waits for a successor, although a quorum responds to it.
    pub(crate) const fn is_yielding(&self) -> bool {
        self.is_leader && self.stalls.must_yield()
    }

    /// Whether this follower responds, but receives none of the entries that it lacks.
    pub(crate) fn is_stalled(&self, node: NodeId) -> bool {
        self.is_leader && self.stalls.is_stalled(node)
    }

    /// See [`StallDetector::is_persistently_stalled`].
    pub(crate) fn is_persistently_stalled(&self, node: NodeId) -> bool {
        self.is_leader && self.stalls.is_persistently_stalled(node)
    }
}

/// The state machine of one node. The health tasks feed it, and the network and the status read it.
#[derive(Clone, Debug)]
pub(crate) struct SharedHealth(Arc<Mutex<LeaderHealth>>);

impl SharedHealth {
    pub(crate) fn new(timing: Timing) -> Self {
        Self(Arc::new(Mutex::new(LeaderHealth::new(timing))))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, LeaderHealth> {
        // No update can leave the state inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::Observation::{NoProgress, Progress};
    use super::*;

    const HEALTHY: Decision = Decision { sends_heartbeats: true, names_itself: true };

    /// Node 1 of three, in term 1.
    fn leader() -> LeaderHealth {
        let mut health = LeaderHealth::new(Timing::default());
        health.start_term(1);
        health
    }

    fn tick(health: &mut LeaderHealth) -> Decision {
        health.tick([2, 3].into(), Duration::ZERO, false)
    }

    /// Checks the replication of term 1 until that has the `expected` effect, and returns the number of checks.
    fn checks_until(health: &mut LeaderHealth, followers: Observation, expected: Yield) -> Option<u32> {
        let members = [(1, Progress), (2, followers), (3, followers)].into();
        (1..100).find(|_| health.replication_checked(1, &members, &[[1, 2, 3].into()]) == Some(expected))
    }

    #[test]
    fn a_leader_without_contact_stops_its_heartbeats_and_later_stops_naming_itself() {
        for (timeout_ms, is_sole_voter, isolated_after) in
            [(500, false, 20), (4000, false, 40), (500, true, 99)]
        {
            let mut health = leader();
            for missed in 0..50 {
                let decision = health.tick([2].into(), Duration::from_millis(timeout_ms), is_sole_voter);
                assert_eq!(
                    decision,
                    Decision { sends_heartbeats: missed < 5, names_itself: missed < isolated_after }
                );
                assert_eq!([2, 3].map(|node| health.is_probed(node)), [missed >= 5, false]);
                health.interval_elapsed();
            }
            health.quorum_acknowledged();
            assert_eq!((tick(&mut health), health.is_probed(2)), (HEALTHY, false));
        }
    }

    #[test]
    fn a_yield_ignores_acknowledgements_and_ends_with_progress_or_its_timeout() {
        for (followers, checks) in [(Progress, 1), (NoProgress, 12)] {
            let mut health = leader();
            assert_eq!(checks_until(&mut health, NoProgress, Yield::Starts), Some(6));
            health.quorum_acknowledged();
            assert!(!tick(&mut health).sends_heartbeats && health.is_yielding());
            assert_eq!(checks_until(&mut health, followers, Yield::Ends), Some(checks));
            assert_eq!(tick(&mut health), HEALTHY);
        }
    }

    #[test]
    fn no_state_or_late_check_affects_the_next_term() {
        let mut health = leader();
        checks_until(&mut health, NoProgress, Yield::Starts);
        (0..50).for_each(|_| health.interval_elapsed());
        tick(&mut health);
        health.end_term();
        assert!(!health.is_probed(2) && !health.is_stalled(2) && !health.is_yielding());
        health.start_term(2);
        assert_eq!(checks_until(&mut health, NoProgress, Yield::Starts), None);
        assert_eq!(tick(&mut health), HEALTHY);
    }
}
