//! Observations are linearizable: the value was declared under that token, and the token was the
//! leader's at some time during the request.
//!
//! A campaign can declare its value under a token that it never returns, because it releases the
//! lock and queues again if the declaration is not confirmed.

use std::collections::HashMap;

use crate::facts::{Facts, KeyFacts};
use crate::model::{Nanos, Op, Outcome, Returned};
use crate::report::{Findings, Rule};

/// An observation that returned a result.
#[derive(Clone, Copy)]
struct Observation<'h> {
    op: &'h Op,
    returned: Nanos,
    /// 0: no leader.
    token: u64,
    value: u64,
}

pub(crate) fn check(facts: &Facts<'_>, found: &mut Findings<'_>) {
    for key in facts.keys.values().filter(|key| !key.observations.is_empty()) {
        let observations = key.observations.iter().filter_map(|&op| {
            let Returned { at, outcome: Outcome::Observed { token, value } } = op.returned? else {
                return None;
            };
            Some(Observation { op, returned: at, token, value })
        });
        let observations: Vec<_> = observations.collect();
        was_declared(key, &observations, found);
        was_current(key, &observations, found);
        misses_no_leader(key, &observations, found);
    }
}

fn was_declared(key: &KeyFacts<'_>, observations: &[Observation<'_>], found: &mut Findings<'_>) {
    let campaigns: HashMap<u64, &Op> =
        key.acquires.iter().filter_map(|&op| Some((op.call.value()?, op))).collect();
    // The request that first showed each token, and the value that it implies.
    let mut values: HashMap<u64, (&Op, Option<u64>)> =
        key.grants.iter().map(|grant| (grant.token, (grant.op, grant.op.call.value()))).collect();
    for &Observation { op, returned, token, value } in observations.iter().filter(|it| it.token != 0) {
        let (other, declared) = *values.entry(token).or_insert((op, Some(value)));
        if campaigns.get(&value).is_none_or(|campaign| campaign.invoked > returned) {
            found.add(Rule::Observation, &[op], format!("no campaign had the value {value}"));
        } else if declared != Some(value) {
            found.add(
                Rule::Observation,
                &[other, op],
                format!("token {token} does not have the value {value}"),
            );
        }
    }
}

fn was_current(key: &KeyFacts<'_>, observations: &[Observation<'_>], found: &mut Findings<'_>) {
    let granted = key.grants.iter().map(|grant| (grant.returned, grant.token, grant.op));
    let mut seen: Vec<_> =
        granted.chain(observations.iter().map(|it| (it.returned, it.token, it.op))).collect();
    seen.sort_by_key(|(at, ..)| *at);
    // Each entry gets the highest token up to its time.
    for index in 1..seen.len() {
        let (_, token, op) = seen[index - 1];
        if token > seen[index].1 {
            seen[index] = (seen[index].0, token, op);
        }
    }
    for &Observation { op, token, .. } in observations.iter().filter(|it| it.token != 0) {
        let latest = seen[..seen.partition_point(|(at, ..)| *at < op.invoked)].last();
        let is_earlier = |release: &&Op| release.returned.is_some_and(|it| it.at < op.invoked);
        if let Some(&(_, later, other)) = latest.filter(|(_, latest, _)| *latest > token) {
            found.add(
                Rule::Observation,
                &[other, op],
                format!("token {token} was observed after token {later}"),
            );
        } else if let Some(release) = key.confirmed_release(token).filter(is_earlier) {
            found.add(
                Rule::Observation,
                &[release, op],
                format!("token {token} was observed after its release"),
            );
        }
    }
}

/// Only a confirmed release proves that a value lasted: a late attach can end it within the lease.
fn misses_no_leader(key: &KeyFacts<'_>, observations: &[Observation<'_>], found: &mut Findings<'_>) {
    let mut terms: Vec<_> = key
        .grants
        .iter()
        .filter(|grant| grant.op.call.value().is_some())
        .filter_map(|grant| Some((grant, key.confirmed_release(grant.token)?.invoked)))
        .collect();
    terms.sort_by_key(|(grant, _)| grant.returned);
    for &Observation { op, returned, token, .. } in observations {
        let latest = terms[..terms.partition_point(|(grant, _)| grant.returned < op.invoked)].last();
        if let Some((leader, _)) = latest.filter(|(leader, until)| returned < *until && leader.token != token)
        {
            let seen = format!("token {} was the leader throughout the request", leader.token);
            found.add(Rule::Observation, &[leader.op, op], seen);
        }
    }
}
