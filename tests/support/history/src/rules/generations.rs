//! Generations are fit for fencing: they never decrease, and differ across an exclusive grant.
//!
//! A generation is the token of the grant that started it. A new one is therefore above all
//! earlier tokens of the key, and not above the token of its first observed share.

use crate::facts::Facts;
use crate::report::{Findings, Rule};

pub(crate) fn check(facts: &Facts<'_>, found: &mut Findings<'_>) {
    for grant in facts.grants().filter(|grant| grant.generation() > grant.token) {
        let seen = format!("generation {} is above token {}", grant.generation(), grant.token);
        found.add(Rule::Generation, &[grant.op], seen);
    }
    for pair in facts.keys.values().flat_map(|key| key.grants.windows(2)) {
        let [before, grant] = pair else { continue };
        let continues = before.share.is_some() && before.generation() == grant.generation();
        if grant.share.is_some() && !continues && grant.generation() <= before.token {
            let seen = format!(
                "token {} has generation {}, after token {} with generation {}",
                grant.token,
                grant.generation(),
                before.token,
                before.generation(),
            );
            found.add(Rule::Generation, &[before.op, grant.op], seen);
        }
    }
}
