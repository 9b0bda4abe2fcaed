//! Runs every rule on a history.

use crate::facts::Facts;
use crate::model::History;
use crate::report::{Findings, Violation};
use crate::rules::{self, Rules};

/// Returns the invariants that the history violates: at most 20 violations per rule, sorted by rule.
///
/// Runs in O(n log n). If the history is [malformed](crate::Rule::Malformed), no other rule is checked.
#[must_use]
pub fn check(history: &History, rules: &Rules) -> Vec<Violation> {
    let mut found = Findings::new(history);
    rules::form::check(history, &mut found);
    if found.is_empty() {
        let facts = Facts::of(history, *rules);
        rules::responses::check(&facts, &mut found);
        rules::tokens::check(&facts, &mut found);
        rules::gaps::check(&facts, &mut found);
        rules::holds::check(&facts, &mut found);
        rules::generations::check(&facts, &mut found);
        rules::releases::check(&facts, &mut found);
        rules::verdicts::check(&facts, &mut found);
        rules::queue::check(&facts, &mut found);
        rules::observations::check(&facts, &mut found);
        rules::stuck::check(&facts, &mut found);
    }
    found.finish()
}
