//! The intervals in which a shared key may have no room for a waiter.
//!
//! If all acquires that may be holding or waiting fit together, none of them has to wait, whatever
//! their order in the queue.

use std::collections::BTreeSet;

use crate::facts::{Facts, KeyFacts};
use crate::model::{Call, Nanos, Op, Outcome, Returned};

/// Returns sorted, disjoint intervals. Returns `None` if all acquires of the key are exclusive, or if
/// delays are unbounded.
pub(super) fn spans(facts: &Facts<'_>, key: &KeyFacts<'_>) -> Option<Vec<(Nanos, Nanos)>> {
    let limit = |op: &Op| if let Call::Acquire { limit, .. } = op.call { limit } else { 1 };
    if key.acquires.iter().all(|op| limit(op) == 1) {
        return None;
    }
    // The next leader may restore the queue entry of a waiter that has already got its response.
    let linger = if facts.rules.busy { facts.rules.late_answer? } else { 0 };
    let mut present: Vec<(&Op, Nanos)> = Vec::new();
    for grant in &key.grants {
        present.push((grant.op, facts.ended_by(key, grant)?.max(grant.returned)));
    }
    for unobserved in &key.unobserved {
        present.push((unobserved.op, facts.unobserved_ended_by(unobserved)?));
    }
    for &op in &key.acquires {
        if let Some(Returned { at, outcome: Outcome::TimedOut | Outcome::Busy }) = op.returned {
            present.push((op, at.saturating_add(linger)));
        }
    }

    // At equal times, arrivals come first.
    let mut events: Vec<(Nanos, bool, (u16, usize))> = Vec::new();
    for (index, (op, until)) in present.into_iter().enumerate() {
        events.extend([(op.invoked, false, (limit(op), index)), (until, true, (limit(op), index))]);
    }
    events.sort_unstable();
    let (mut limits, mut since, mut spans) = (BTreeSet::new(), None, Vec::new());
    for (at, leaves, entry) in events {
        if leaves {
            limits.remove(&entry);
        } else {
            limits.insert(entry);
        }
        if limits.first().is_some_and(|&(limit, _)| limits.len() > usize::from(limit)) {
            since.get_or_insert(at);
        } else {
            spans.extend(since.take().map(|since| (since, at)));
        }
    }
    Some(spans)
}
