//! The leader changes that this node has observed. They are recorded even while the page is closed.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Instant, SystemTime};

use serde::Serialize;
use ticketing_cluster::{Cluster, Leader, NodeId};

use crate::admin::timestamp::unix_millis;

/// The number of elections to keep.
const CAPACITY: usize = 10;

/// A node became the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Election {
    /// When this node learned of it, as Unix time in milliseconds.
    at_ms: u64,
    term: u64,
    node: NodeId,
    /// The leader's member name; empty if this node does not know the member.
    slot: String,
    /// How long no leader was known before this election.
    leaderless_ms: Option<u64>,
}

/// The most recent elections, newest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Elections(Arc<Mutex<ElectionLog>>);

#[derive(Debug, Default)]
struct ElectionLog {
    last: VecDeque<Election>,
    /// The start of the current period without a known leader.
    leaderless: Option<Instant>,
}

impl Elections {
    /// Records elections until the cluster stops.
    pub(crate) async fn follow(self, cluster: Cluster) {
        let mut state = cluster.state();
        loop {
            let leader = state.borrow_and_update().leader.clone();
            let status = cluster.status();
            let slot = |node| {
                let members = status.voters.iter().chain(&status.learners);
                members.into_iter().find(|member| member.node == node).map(|member| member.slot.clone())
            };
            self.record(leader.as_ref(), status.term, slot);
            if state.changed().await.is_err() {
                return;
            }
        }
    }

    pub(crate) fn last(&self) -> Vec<Election> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).last.iter().cloned().collect()
    }

    fn record(&self, leader: Option<&Leader>, term: u64, slot: impl Fn(NodeId) -> Option<String>) {
        let mut log = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(Leader { node, .. }) = leader else {
            log.leaderless.get_or_insert_with(Instant::now);
            return;
        };
        let leaderless = log.leaderless.take();
        if log.last.front().is_some_and(|last| (last.node, last.term) == (*node, term)) {
            return;
        }
        // The time before the first leader is process startup, not an outage.
        let leaderless = leaderless.filter(|_| !log.last.is_empty());
        log.last.push_front(Election {
            at_ms: unix_millis(SystemTime::now()),
            term,
            node: *node,
            slot: slot(*node).unwrap_or_default(),
            leaderless_ms: leaderless
                .map(|since| u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)),
        });
        log.last.truncate(CAPACITY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_election_is_recorded_once_and_history_is_bounded() {
        let elections = Elections::default();
        let name = |node: NodeId| Some(format!("slot{node}"));
        let record = |node: Option<NodeId>, term| {
            let leader = node.map(|node| Leader { node, client: "127.0.0.1:1".into() });
            elections.record(leader.as_ref(), term, name);
        };
        record(None, 0);
        record(Some(1), 1);
        record(Some(1), 1);
        assert_eq!(elections.last().len(), 1);
        assert_eq!(elections.last()[0].leaderless_ms, None, "startup is not an outage");

        record(None, 1);
        record(Some(2), 2);
        // The same node is re-elected.
        record(Some(2), 3);
        let recorded = elections.last();
        let recorded = recorded.iter().map(|one| (one.slot.as_str(), one.term, one.leaderless_ms.is_some()));
        assert_eq!(
            recorded.collect::<Vec<_>>(),
            [("slot2", 3, false), ("slot2", 2, true), ("slot1", 1, false)]
        );

        (4..100).for_each(|term| record(Some(term), term));
        assert_eq!(elections.last().len(), CAPACITY);
        assert_eq!(elections.last()[0].term, 99);
    }
}
