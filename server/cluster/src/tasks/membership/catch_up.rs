//! Decides which nodes have caught up. The criterion is time, not a number of entries: under load, every
//! node is always some entries behind.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::types::raft::NodeId;

/// A node that completes a round within this time will not delay a quorum that needs it.
const MAX_ROUND: Duration = Duration::from_secs(1);

/// In a round, a node must replicate all entries that were in the log when the round started.
#[derive(Clone, Copy)]
struct Round {
    until: u64,
    started: Instant,
    /// Whether the node completed the previous round in time.
    was_fast: bool,
}

/// The current round of each node that the leader replicates to.
#[derive(Default)]
pub(super) struct CatchUp(BTreeMap<NodeId, Round>);

impl CatchUp {
    /// Takes the last replicated index of each node, and returns the nodes that have caught up.
    pub(super) fn update(
        &mut self,
        now: Instant,
        last_index: u64,
        matched: impl Iterator<Item = (NodeId, u64)>,
    ) -> BTreeSet<NodeId> {
        let is_in_time = |round: &Round| now - round.started < MAX_ROUND;
        let rounds = matched.map(|(node, matched)| match self.0.get(&node) {
            Some(round) if matched < round.until => (node, *round),
            completed => {
                let was_fast = matched >= last_index || completed.is_some_and(is_in_time);
                (node, Round { until: last_index, started: now, was_fast })
            }
        });
        self.0 = rounds.collect();
        self.0
            .iter()
            .filter(|(_, round)| round.was_fast && is_in_time(round))
            .map(|(node, _)| *node)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_caught_up_while_its_rounds_are_short() {
        let (mut catch_up, start) = (CatchUp::default(), Instant::now());
        for (millis, last_index, matched, expected) in [
            (0, 100, 0, false),
            (5000, 200, 100, false),
            (5100, 210, 200, true),
            (5200, 220, 200, true),
            (6100, 300, 200, false),
            (9000, 300, 300, true),
        ] {
            let now = start + Duration::from_millis(millis);
            let caught_up = catch_up.update(now, last_index, [(7, matched)].into_iter());
            assert_eq!(caught_up.contains(&7), expected, "at {millis} ms");
        }
    }
}
