//! Release responses are truthful: a held lock can be released exactly once, and nothing else can.

use std::collections::HashMap;

use crate::facts::{Facts, Grant, KeyFacts, Releases, Unobserved};
use crate::model::{Nanos, Op, Outcome};
use crate::report::{Findings, Rule};

pub(crate) fn check(facts: &Facts<'_>, found: &mut Findings<'_>) {
    for key in facts.keys.values() {
        let grants = with_the_next(key);
        let mut tokens: Vec<u64> = key.releases.keys().copied().collect();
        tokens.sort_unstable();
        for (token, releases) in tokens.iter().filter_map(|token| Some((*token, key.releases.get(token)?))) {
            once(releases, found);
            match grants.get(&token) {
                Some((grant, next)) => {
                    not_lost(facts, key, grant, releases, found);
                    current(grant, *next, releases, found);
                }
                None => unobserved_token(facts, key, token, releases, found),
            }
        }
    }
}

/// Maps each token to its grant and to the earliest-returning grant of a later generation of the key.
fn with_the_next<'f, 'h>(key: &'f KeyFacts<'h>) -> HashMap<u64, (&'f Grant<'h>, Option<&'f Grant<'h>>)> {
    let mut next: Option<&Grant<'_>> = None;
    let mut grants = HashMap::with_capacity(key.grants.len());
    let are_one_run = |one: &Grant<'_>, other: &Grant<'_>| {
        one.share.is_some() && other.share.is_some() && one.generation() == other.generation()
    };
    for run in key.grants.chunk_by(are_one_run).rev() {
        grants.extend(run.iter().map(|grant| (grant.token, (grant, next))));
        next = next.into_iter().chain(run).min_by_key(|grant| grant.returned);
    }
    grants
}

fn confirmed<'f, 'h>(releases: &'f Releases<'h>) -> impl Iterator<Item = (&'h Op, Nanos)> + 'f {
    let is_confirmed = |op: &&&Op| op.outcome() == Some(Outcome::Released);
    releases.ops.iter().filter(is_confirmed).filter_map(|op| Some((*op, op.returned?.at)))
}

fn once(releases: &Releases<'_>, found: &mut Findings<'_>) {
    let ops: Vec<&Op> = confirmed(releases).map(|(op, _)| op).collect();
    if ops.len() > 1 {
        found.add(Rule::DoubleRelease, &ops, format!("confirmed {} times", ops.len()));
    }
}

fn not_lost(
    facts: &Facts<'_>,
    key: &KeyFacts<'_>,
    grant: &Grant<'_>,
    releases: &Releases<'_>,
    found: &mut Findings<'_>,
) {
    let confirmed = releases.confirmed();
    let refused = releases.ops.iter().filter(|op| op.outcome() == Some(Outcome::NotHeld { retried: false }));
    for &op in refused.filter(|op| op.invoked >= grant.returned) {
        let Some(returned) = op.returned.map(|returned| returned.at) else { continue };
        if key.surely_held_at(grant, returned) {
            let seen = format!("not held, {} before its lease ended", millis(grant.ends - returned));
            found.add(Rule::LostLock, &[op, grant.op], seen);
        } else if let Some(later) = confirmed.filter(|later| later.invoked > returned) {
            found.add(Rule::LostLock, &[op, later, grant.op], "not held, but released later".to_owned());
        }
    }
    if let Some(over) = facts.expired_by(grant.returned, grant.lease)
        && let Some(late) = confirmed.filter(|op| op.invoked > over)
    {
        let seen = format!("still held at {}", found.time(late.invoked));
        found.add(Rule::LateExpiry, &[late, grant.op], seen);
    }
}

/// A released grant must have been current at that time.
fn current(grant: &Grant<'_>, next: Option<&Grant<'_>>, releases: &Releases<'_>, found: &mut Findings<'_>) {
    for (op, returned) in confirmed(releases) {
        if returned < grant.op.invoked {
            found.add(Rule::PhantomRelease, &[op, grant.op], "released before it was requested".to_owned());
        }
        if let Some(next) = next.filter(|next| next.returned < op.invoked) {
            let seen = format!("released when token {} had been granted", next.token);
            found.add(Rule::PhantomRelease, &[op, grant.op, next.op], seen);
        }
    }
}

/// A released token that no client observed must be one that an indeterminate acquire can have received.
fn unobserved_token(
    facts: &Facts<'_>,
    key: &KeyFacts<'_>,
    token: u64,
    releases: &Releases<'_>,
    found: &mut Findings<'_>,
) {
    for (op, returned) in confirmed(releases) {
        let fits = |unobserved: &Unobserved<'_>| {
            let before = facts.greatest_seen_before(unobserved.op.invoked);
            unobserved.op.invoked <= returned && before.is_none_or(|before| before.token < token)
        };
        let too_great = facts.least_requested_after(returned).is_some_and(|least| least <= token);
        if too_great || !key.unobserved.iter().any(fits) {
            found.add(Rule::PhantomRelease, &[op], "released, but never granted".to_owned());
        }
    }
}

fn millis(nanos: Nanos) -> String {
    format!("{} ms", nanos / 1_000_000)
}
