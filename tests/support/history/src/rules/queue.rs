//! FIFO order: a queue is served in arrival order, without barging.
//!
//! The arrival order of two acquires is known if they were sent on the same connection, or if one
//! was observed in the queue before the other was sent.
//!
//! The order of grants is inferred from their tokens. A share that is reattached gets a new token while
//! later arrivals already hold the key, so only its generation shows how early it was first granted.

use std::cmp::Reverse;
use std::collections::HashMap;

use crate::facts::{Facts, Grant, KeyFacts};
use crate::model::{Call, Nanos};
use crate::report::{Findings, Rule};

pub(crate) fn check(facts: &Facts<'_>, found: &mut Findings<'_>) {
    for key in facts.keys.values() {
        on_one_connection(key, found);
        behind_the_queue(key, found);
    }
}

/// A lower bound of the token with which the acquire was first granted.
fn first_token(grant: &Grant<'_>) -> u64 {
    if matches!(grant.op.call, Call::Acquire { reattached: true, .. }) {
        grant.generation()
    } else {
        grant.token
    }
}

fn on_one_connection(key: &KeyFacts<'_>, found: &mut Findings<'_>) {
    let mut connections: HashMap<u64, Vec<(u64, &Grant<'_>)>> = HashMap::new();
    for grant in &key.grants {
        if let Some(sent) = grant.op.sent {
            connections.entry(sent.connection).or_default().push((sent.order, grant));
        }
    }
    let mut connections: Vec<_> = connections.into_iter().collect();
    connections.sort_unstable_by_key(|(connection, _)| *connection);
    for (_, mut grants) in connections {
        grants.sort_by_key(|(order, _)| *order);
        let mut greatest: Option<(u64, &Grant<'_>)> = None;
        for (order, grant) in grants {
            match greatest {
                Some((earlier, before)) if first_token(before) > grant.token && earlier < order => {
                    let seen = format!(
                        "token {} went to the earlier of two requests, token {} to the later",
                        before.token, grant.token
                    );
                    found.add(Rule::Fifo, &[before.op, grant.op], seen);
                }
                Some((_, before)) if first_token(before) > first_token(grant) => {}
                _ => greatest = Some((order, grant)),
            }
        }
    }
}

fn behind_the_queue(key: &KeyFacts<'_>, found: &mut Findings<'_>) {
    let seen_at = |grant: &Grant<'_>| match grant.op.call {
        Call::Acquire { queued, .. } => queued,
        Call::Release { .. } | Call::Verify { .. } | Call::Observe => None,
    };
    let mut queued: Vec<(Nanos, &Grant<'_>)> =
        key.grants.iter().filter_map(|grant| Some((seen_at(grant)?, grant))).collect();
    if queued.is_empty() {
        return;
    }
    queued.sort_by_key(|(at, _)| Reverse(*at));
    let mut grants: Vec<&Grant<'_>> = key.grants.iter().collect();
    grants.sort_by_key(|grant| grant.op.invoked);
    let mut greatest: Option<&Grant<'_>> = None;
    for grant in grants {
        while let Some((_, ahead)) = queued.pop_if(|(at, _)| *at < grant.op.invoked) {
            greatest =
                greatest.filter(|greatest| first_token(greatest) >= first_token(ahead)).or(Some(ahead));
        }
        if let Some(ahead) = greatest.filter(|ahead| first_token(ahead) > grant.token) {
            let seen =
                format!("token {} overtook a queued request, which got token {}", grant.token, ahead.token);
            found.add(Rule::Fifo, &[ahead.op, grant.op], seen);
        }
    }
}
