//! Mutual exclusion.
//!
//! A higher token is a later grant, and a key is granted only after its previous grant has ended.
//! No grant may therefore return while an earlier one is certainly held, even if the earlier
//! grant's response arrived later.

use crate::facts::{Facts, Grant};
use crate::report::{Findings, Rule};

pub(crate) fn check(facts: &Facts<'_>, found: &mut Findings<'_>) {
    for key in facts.keys.values() {
        let mut longest: Option<(&Grant<'_>, u64)> = None;
        for grant in &key.grants {
            if let Some((before, end)) = longest
                && grant.returned < end
            {
                let seen = format!(
                    "token {} was granted by {} while token {} was held until {}",
                    grant.token,
                    found.time(grant.returned),
                    before.token,
                    found.time(end),
                );
                found.add(Rule::Exclusion, &[before.op, grant.op], seen);
            }
            let end = key.certain_end(grant);
            if longest.is_none_or(|(_, latest)| latest < end) {
                longest = Some((grant, end));
            }
        }
    }
    for grant in facts.grants() {
        if let Some(claimed) = grant.claimed
            && claimed > grant.returned.saturating_add(grant.lease)
        {
            let seen = format!("the client claims to hold it until {}", found.time(claimed));
            found.add(Rule::Overclaim, &[grant.op], seen);
        }
    }
}
