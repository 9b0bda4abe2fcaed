//! Concurrent holders: they stay within their limits, and have distinct slots and one generation.
//!
//! A higher token is a later grant. An earlier grant that is certainly still held when a later one
//! returns was therefore a holder when the later one was made, even if its own response arrived
//! afterwards. An exclusive grant has a limit of 1.

use std::collections::BTreeSet;

use crate::facts::{Facts, Grant, KeyFacts};
use crate::model::Nanos;
use crate::report::{Findings, Rule};

pub(crate) fn check(facts: &Facts<'_>, found: &mut Findings<'_>) {
    for key in facts.keys.values() {
        let mut holders =
            Holders { key, by_end: BTreeSet::new(), by_limit: BTreeSet::new(), by_slot: BTreeSet::new() };
        for (index, (grant, granted_by)) in key.grants.iter().zip(granted_by(key)).enumerate() {
            holders.advance(granted_by);
            holders.check_admission(grant, granted_by, found);
            holders.insert(index);
        }
    }
    for grant in facts.grants() {
        if let Some(claimed) = grant.claimed
            && claimed > grant.returned.saturating_add(grant.lease)
        {
            let seen = format!("the client claims to hold it until {}", found.time(claimed));
            found.add(Rule::Overclaim, &[grant.op], seen);
        }
        if grant.slot() >= grant.limit() {
            found.add(
                Rule::Slot,
                &[grant.op],
                format!("slot {} with a limit of {}", grant.slot(), grant.limit()),
            );
        }
    }
}

/// The latest time at which each grant was made: the earliest return of it or of a later grant.
fn granted_by(key: &KeyFacts<'_>) -> Vec<Nanos> {
    let mut times: Vec<Nanos> = key.grants.iter().map(|grant| grant.returned).collect();
    for index in (1..times.len()).rev() {
        times[index - 1] = times[index - 1].min(times[index]);
    }
    times
}

/// The grants that are certainly held, as indices into the key's grants.
struct Holders<'f, 'h> {
    key: &'f KeyFacts<'h>,
    by_end: BTreeSet<(Nanos, usize)>,
    by_limit: BTreeSet<(u16, usize)>,
    by_slot: BTreeSet<(u16, usize)>,
}

impl Holders<'_, '_> {
    fn insert(&mut self, index: usize) {
        let grant = &self.key.grants[index];
        self.by_end.insert((self.key.certain_end(grant), index));
        self.by_limit.insert((grant.limit(), index));
        self.by_slot.insert((grant.slot(), index));
    }

    /// Removes the grants that may have ended by `now`.
    fn advance(&mut self, now: Nanos) {
        while let Some(&(end, index)) = self.by_end.first().filter(|(end, _)| *end <= now) {
            let grant = &self.key.grants[index];
            self.by_end.remove(&(end, index));
            self.by_limit.remove(&(grant.limit(), index));
            self.by_slot.remove(&(grant.slot(), index));
        }
    }

    fn check_admission(&self, grant: &Grant<'_>, granted_by: Nanos, found: &mut Findings<'_>) {
        let Some(&(limit, strictest)) = self.by_limit.first() else { return };
        let mut report = |rule, index: usize, detail: &str| {
            let holder = &self.key.grants[index];
            let seen = format!(
                "token {} was granted by {} while token {} was held until {}{detail}",
                grant.token,
                found.time(granted_by),
                holder.token,
                found.time(self.key.certain_end(holder)),
            );
            found.add(rule, &[holder.op, grant.op], seen);
        };
        let (holders, limit) = (self.by_end.len() + 1, limit.min(grant.limit()));
        if limit == 1 {
            return report(Rule::Exclusion, strictest, "");
        }
        if holders > usize::from(limit) {
            return report(
                Rule::Exclusion,
                strictest,
                &format!(": {holders} holders with a limit of {limit}"),
            );
        }
        if let Some(&(slot, other)) =
            self.by_slot.range((grant.slot(), 0)..=(grant.slot(), usize::MAX)).next()
        {
            report(Rule::Slot, other, &format!(", both in slot {slot}"));
        }
        if self.key.grants[strictest].generation() != grant.generation() {
            report(Rule::Generation, strictest, ", in another generation");
        }
    }
}
