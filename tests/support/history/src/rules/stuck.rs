//! A waiter that fits is granted: while an acquire waits, or when a try-acquire fails, another
//! client must be able to hold the key, and a shared key must be [contended](super::contention).

use std::collections::HashMap;

use super::contention;
use crate::facts::{Facts, KeyFacts};
use crate::model::{Call, Nanos, Outcome, Returned};
use crate::report::{Findings, Rule};

/// An interval in which a key may be held.
type Span = (Nanos, Nanos);

/// The spans of each key.
type Spans<'h> = HashMap<&'h str, Vec<Span>>;

pub(crate) fn check(facts: &Facts<'_>, found: &mut Findings<'_>) {
    let Some(late) = facts.rules.late_answer else { return };
    let mut rejected: Spans<'_> = HashMap::new();
    let mut timed_out: Spans<'_> = HashMap::new();
    if facts.rules.busy {
        // A grant that was lost with its leader before it committed blocked other acquires meanwhile.
        for op in &facts.history.ops {
            let (Call::Acquire { wait_secs, .. }, Some(Returned { at, outcome })) = (&op.call, op.returned)
            else {
                continue;
            };
            if outcome == Outcome::Busy {
                rejected.entry(&op.key).or_default().push((op.invoked, at));
            } else if outcome == Outcome::TimedOut && *wait_secs > 0 {
                // Its wait may have elapsed during the failover. This excuses only tries, so that
                // stuck waiters cannot excuse each other.
                timed_out.entry(&op.key).or_default().push((op.invoked, at));
            }
        }
    }
    let spans: Option<Spans<'_>> = facts
        .keys
        .iter()
        .map(|(&name, key)| {
            let rejected = rejected.remove(name).unwrap_or_default();
            Some((name, spans(facts, key, rejected, late)?))
        })
        .collect();
    let Some(spans) = spans else { return };
    check_waits(facts, (&spans, &timed_out), "the key was free", found);
    let contended = facts.keys.iter().filter_map(|(&name, key)| Some((name, contention::spans(facts, key)?)));
    check_waits(facts, (&contended.collect(), &timed_out), "the key had room", found);
}

/// Checks that the acquires of each key in `blocked` wait only during its spans. A try may also fail
/// during a span of `timed_out`.
fn check_waits(
    facts: &Facts<'_>,
    (blocked, timed_out): (&Spans<'_>, &Spans<'_>),
    why: &str,
    found: &mut Findings<'_>,
) {
    let Some(late) = facts.rules.late_answer else { return };
    for op in &facts.history.ops {
        let (Call::Acquire { wait_secs, .. }, Some(returned)) = (&op.call, op.returned) else { continue };
        let Some(held) = blocked.get(&*op.key) else { continue };
        let waited = match returned.outcome {
            Outcome::TimedOut => true,
            Outcome::Granted { .. } | Outcome::Shared { .. } => *wait_secs > 0,
            Outcome::Busy | Outcome::Abandoned | Outcome::NotSent | Outcome::Indeterminate => false,
            Outcome::Released | Outcome::NotHeld { .. } | Outcome::NotAcquired => false,
            Outcome::Unsupported | Outcome::Observed { .. } => false,
        };
        if !waited {
            continue;
        }
        if *wait_secs == 0 {
            let begun = held.partition_point(|&(from, _)| from <= returned.at);
            let last = begun.checked_sub(1).and_then(|last| held.get(last));
            let mut lost = timed_out.get(&*op.key).into_iter().flatten();
            if last.is_none_or(|&(_, to)| to < op.invoked)
                && !lost.any(|&(from, to)| from <= returned.at && op.invoked <= to)
            {
                found.add(Rule::Stuck, &[op], format!("timed out although {why}"));
            }
            continue;
        }
        let (from, to) = (op.invoked.saturating_add(late), returned.at.saturating_sub(late));
        if from < to
            && let Some(free) = first_gap(held, from, to)
        {
            let seen = format!("still waiting although {why} at {}", found.time(free));
            found.add(Rule::Stuck, &[op], seen);
        }
    }
}

/// Returns the sorted, disjoint intervals in which the key may be held, including `spans`. Returns
/// `None` if lease expiry is unbounded.
fn spans(facts: &Facts<'_>, key: &KeyFacts<'_>, mut spans: Vec<Span>, late: Nanos) -> Option<Vec<Span>> {
    for grant in &key.grants {
        let is_direct = grant.op.returned.is_some_and(|returned| returned.at == grant.returned);
        let earliest = if is_direct { grant.returned.saturating_sub(late) } else { 0 };
        spans.push((grant.op.invoked.max(earliest), facts.ended_by(key, grant)?));
    }
    for unobserved in &key.unobserved {
        spans.push((unobserved.op.invoked, facts.unobserved_ended_by(unobserved)?));
    }
    spans.sort_unstable();
    let mut merged: Vec<Span> = Vec::new();
    for (from, to) in spans {
        match merged.last_mut() {
            Some((_, end)) if from <= *end => *end = to.max(*end),
            _ => merged.push((from, to)),
        }
    }
    Some(merged)
}

/// The first moment from `from` to `to` that no span covers.
fn first_gap(spans: &[Span], from: Nanos, to: Nanos) -> Option<Nanos> {
    let begun = spans.partition_point(|&(start, _)| start <= from);
    let end = begun.checked_sub(1).and_then(|last| spans.get(last)).map(|&(_, end)| end);
    match end.filter(|&end| end >= from) {
        None => Some(from),
        Some(end) if end < to => Some(end),
        Some(_) => None,
    }
}
