//! Leader statistics, as observed by this node.

use std::time::Duration;

use ticketing_cluster::NodeId;
use ticketing_engine::Nanos;

/// The current leader and the number of leaders so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Leadership {
    /// The leader and when it took over; `None` if no leader is known.
    current: Option<(NodeId, Nanos)>,
    count: u64,
}

impl Leadership {
    /// Records the current leader.
    pub(crate) fn observe(&mut self, now: Nanos, leader: Option<NodeId>) {
        if leader != self.current.map(|(node, _)| node) {
            self.count += u64::from(leader.is_some());
            self.current = leader.map(|node| (node, now));
        }
    }

    /// How long the current leader has been in office; `None` if no leader is known.
    pub(crate) fn age(&self, now: Nanos) -> Option<Duration> {
        self.current.map(|(_, since)| Duration::from_nanos(now.saturating_sub(since)))
    }

    /// The number of leader changes after the first election. A re-election of the same node counts.
    pub(crate) const fn changes(&self) -> u64 {
        self.count.saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use ticketing_engine::SECOND;

    use super::*;

    #[test]
    fn reelection_counts_as_a_change_but_a_stable_leader_does_not() {
        let mut leadership = Leadership::default();
        let mut seen = Vec::new();
        for (second, leader) in (1..).zip([None, Some(7), Some(7), None, Some(7), Some(8)]) {
            leadership.observe(second * SECOND, leader);
            let age = leadership.age(10 * SECOND).map(|age| age.as_secs());
            seen.push((age, leadership.changes()));
        }
        assert_eq!(seen, [(None, 0), (Some(8), 0), (Some(8), 0), (None, 0), (Some(5), 1), (Some(4), 2)]);
    }
}
