//! Tokens are dense: every missing token went to an indeterminate acquire, was lost with a connection, or
//! expired before its client could receive it.
//!
//! A missing token was issued between the grants of its neighbours. It can be explained by one
//! acquire that was sent by then. Tokens and times increase together, so a greedy assignment that
//! uses the earliest-expiring explanation first leaves a token unexplained only if every other
//! assignment does too.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::facts::{Facts, Grant, KeyFacts, Unobserved};
use crate::model::{Call, Event, Nanos, Op, Outcome, Returned, SECOND};
use crate::report::{Findings, Rule};
use crate::rules::Rules;

/// A new leader raises the tokens to its clock, which is a multiple of this. Clients cannot see when that happens, so
/// a gap that contains such a multiple is always explained.
const CLOCK_STEP: u64 = 1 << 20;

pub(crate) fn check(facts: &Facts<'_>, found: &mut Findings<'_>) {
    let Rules { dense, lost_grants, expirations, .. } = facts.rules;
    if !dense {
        return;
    }
    let unobserved = || facts.keys.values().flat_map(|key| key.unobserved.iter().copied());
    // A grant that expired unseen needs both an expiration that the service counted and an acquire that fits. The
    // count alone would explain too much, because it includes the leases that holders let expire.
    let mut gaps = unexplained(facts, unobserved().collect(), lost_grants + expirations);
    if gaps.is_empty() && expirations > 0 {
        let expired =
            facts.keys.values().flat_map(|key| key.acquires.iter().filter_map(|op| expired_unseen(key, op)));
        gaps = unexplained(facts, unobserved().chain(expired).collect(), lost_grants);
    }
    for (neighbours, seen) in gaps {
        found.add(Rule::TokenGap, &neighbours, seen);
    }
}

/// An acquire rightly fails if its grant expires while the client is cut off. The key must then have had no other
/// holder for a whole lease during the call.
fn expired_unseen<'h>(key: &KeyFacts<'h>, op: &'h Op) -> Option<Unobserved<'h>> {
    let Call::Acquire { lease_secs, .. } = op.call else { return None };
    let Returned { at, outcome: Outcome::TimedOut | Outcome::Busy } = op.returned? else { return None };
    // The protocol allows the server's clock to be 0.5% faster.
    let lease = u64::from(lease_secs) * SECOND / 1000 * 995;
    let start_of = |end: Nanos| end.checked_sub(lease).filter(|&start| start >= op.invoked);
    let mut until = start_of(at)?;
    for grant in key.grants.iter().rev().filter(|grant| grant.share.is_none()) {
        if key.certain_end(grant) > until {
            until = until.min(start_of(grant.returned)?);
        }
    }
    Some(Unobserved { op, until })
}

/// The gaps that remain if each of these acquires explains one token, and `spare` further tokens need no acquire.
fn unexplained<'h>(
    facts: &Facts<'h>,
    mut unobserved: Vec<Unobserved<'h>>,
    mut spare: u64,
) -> Vec<([&'h Op; 2], String)> {
    let mut grants: Vec<&Grant<'h>> = facts.grants().collect();
    grants.sort_by_key(|grant| (grant.token, grant.returned));
    // A token was issued before the earliest return of any higher token.
    let mut before: Vec<Nanos> = grants.iter().map(|grant| grant.returned).collect();
    for index in (1..before.len()).rev() {
        before[index - 1] = before[index - 1].min(before[index]);
    }
    unobserved.sort_by_key(|unobserved| unobserved.op.invoked);
    let mut unobserved = unobserved.into_iter().peekable();
    let mut explanations: BinaryHeap<Reverse<Nanos>> = BinaryHeap::new();
    let (mut from, mut gaps) = (0, Vec::new());
    for (pair, &to) in grants.windows(2).zip(before.iter().skip(1)) {
        let [left, right] = pair else { continue };
        from = from.max(left.op.invoked);
        let missing = right.token.saturating_sub(left.token).saturating_sub(1);
        if missing == 0 || left.token / CLOCK_STEP != right.token / CLOCK_STEP || has_jumped(facts, from, to)
        {
            continue;
        }
        while let Some(unobserved) = unobserved.next_if(|unobserved| unobserved.op.invoked <= to) {
            explanations.push(Reverse(unobserved.until));
        }
        while explanations.peek().is_some_and(|&Reverse(until)| until < from) {
            explanations.pop();
        }
        let explained = missing.min(explanations.len() as u64);
        for _ in 0..explained {
            explanations.pop();
        }
        let lost = spare.min(missing - explained);
        spare -= lost;
        let explained = explained + lost;
        if explained < missing {
            let seen = format!(
                "{missing} missing between token {} and token {}, of which {} cannot be explained",
                left.token,
                right.token,
                missing - explained,
            );
            gaps.push(([left.op, right.op], seen));
        }
    }
    gaps
}

fn has_jumped(facts: &Facts<'_>, from: Nanos, to: Nanos) -> bool {
    facts
        .history
        .notes
        .iter()
        .filter(|note| matches!(note.event, Event::Forgot | Event::SkippedTokens))
        .any(|note| note.from <= to && note.to >= from)
}
