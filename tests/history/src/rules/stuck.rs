//! A free key is granted: while an acquire waits, or when a try-acquire fails, another client must
//! be able to hold the key.

use std::collections::HashMap;

use crate::facts::{Facts, KeyFacts, Releases};
use crate::model::{Call, Nanos, Outcome, Returned, SECOND};
use crate::report::{Findings, Rule};

/// An interval in which a key may be held.
type Span = (Nanos, Nanos);

pub(crate) fn check(facts: &Facts<'_>, found: &mut Findings<'_>) {
    let Some(late) = facts.rules.late_answer else { return };
    let mut rejected: HashMap<&str, Vec<Span>> = HashMap::new();
    let mut timed_out: HashMap<&str, Vec<Span>> = HashMap::new();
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
    let spans: Option<HashMap<&str, Vec<Span>>> = facts
        .keys
        .iter()
        .map(|(&name, key)| {
            let rejected = rejected.remove(name).unwrap_or_default();
            Some((name, spans(facts, key, rejected, late)?))
        })
        .collect();
    let Some(spans) = spans else { return };
    for op in &facts.history.ops {
        let (Call::Acquire { wait_secs, .. }, Some(returned)) = (&op.call, op.returned) else { continue };
        let held = spans.get(&*op.key).map_or(&[][..], Vec::as_slice);
        let waited = match returned.outcome {
            Outcome::TimedOut => true,
            Outcome::Granted { .. } => *wait_secs > 0,
            Outcome::Busy | Outcome::GivenBack | Outcome::NotSent | Outcome::Indeterminate => false,
            Outcome::Released | Outcome::NotHeld { .. } | Outcome::NotAcquired => false,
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
                found.add(Rule::Stuck, &[op], "timed out although the key was free".to_owned());
            }
            continue;
        }
        let (from, to) = (op.invoked.saturating_add(late), returned.at.saturating_sub(late));
        if from < to
            && let Some(free) = first_gap(held, from, to)
        {
            let seen = format!("still waiting although the key was free at {}", found.time(free));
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
        let released = key.releases.get(&grant.token).and_then(Releases::confirmed);
        let to = match released.and_then(|op| op.returned) {
            Some(released) => released.at,
            None => facts.expired_by(grant.returned, grant.lease)?,
        };
        spans.push((grant.op.invoked.max(earliest), to));
    }
    for unobserved in &key.unobserved {
        let Call::Acquire { wait_secs, lease_secs, .. } = unobserved.op.call else { continue };
        let wait = u64::from(wait_secs) * SECOND;
        let granted = unobserved.op.invoked.saturating_add(wait).saturating_add(late).min(unobserved.until);
        spans.push((unobserved.op.invoked, facts.expired_by(granted, u64::from(lease_secs) * SECOND)?));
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
