//! The result of a verify remains true: the acquire holds the lock, or it never will.

use crate::facts::{Facts, Grant, KeyFacts};
use crate::model::{Op, Outcome, Returned};
use crate::report::{Findings, Rule};

pub(crate) fn check(facts: &Facts<'_>, found: &mut Findings<'_>) {
    for key in facts.keys.values() {
        for grant in &key.grants {
            for &verify in facts.verifies.get(&grant.op.id).map_or(&[][..], Vec::as_slice) {
                let Some(Returned { at, outcome }) = verify.returned else { continue };
                if let Some((token, ..)) = outcome.as_grant() {
                    held(facts, key, grant, verify, token, found);
                } else if outcome == Outcome::NotAcquired && key.surely_held_at(grant, at) {
                    let seen = "not held, though its lease had not expired".to_owned();
                    found.add(Rule::Verdict, &[verify, grant.op], seen);
                }
            }
        }
    }
}

fn held(
    facts: &Facts<'_>,
    key: &KeyFacts<'_>,
    grant: &Grant<'_>,
    verify: &Op,
    token: u64,
    found: &mut Findings<'_>,
) {
    let acquire = grant.op;
    if token != grant.token {
        let seen = format!("held under token {token} and under token {}", grant.token);
        found.add(Rule::Verdict, &[verify, acquire], seen);
    }
    if matches!(
        acquire.outcome(),
        Some(Outcome::TimedOut | Outcome::Busy | Outcome::Unsupported | Outcome::NotSent)
    ) {
        found.add(
            Rule::Verdict,
            &[verify, acquire],
            "held, although the acquire had failed definitively".to_owned(),
        );
    }
    let before = |op: &Op| op.returned.is_some_and(|returned| returned.at < verify.invoked);
    let mut verifies = facts.verifies.get(&acquire.id).into_iter().flatten();
    if let Some(&no) = verifies.find(|op| op.outcome() == Some(Outcome::NotAcquired) && before(op)) {
        found.add(
            Rule::Verdict,
            &[no, verify, acquire],
            "held, although an earlier verify denied it".to_owned(),
        );
    }
    let released = key.confirmed_release(token);
    if let Some(release) = released.filter(|op| before(op)) {
        found.add(Rule::Verdict, &[release, verify, acquire], "held, though it was released".to_owned());
    }
}
