//! The declared leaders in the committed log, compared with what clients observe.

use super::{Ledger, Term};
use crate::time::Time;

impl Ledger {
    /// A declaration has committed.
    pub(super) fn start_term(&mut self, now: Time, key: &[u8], token: u64, value: &[u8]) {
        self.count.declared += 1;
        if self.is_declared(token) || self.grants.get(&token).is_none_or(|grant| grant.share.is_some()) {
            self.fail("Value", format!("{token} gets a value, but is a share or already has one"));
        }
        self.terms.entry(key.into()).or_default().push(Term { since: now, token, value: value.into() });
    }

    /// A grant has ended, and its value with it.
    pub(super) fn end_term(&mut self, now: Time, key: &[u8], token: u64) {
        if let Some(terms) =
            self.terms.get_mut(key).filter(|terms| terms.last().is_some_and(|it| it.token == token))
        {
            terms.push(Term { since: now, token: 0, value: Box::default() });
        }
    }

    fn is_declared(&self, token: u64) -> bool {
        let terms = self.grants.get(&token).and_then(|grant| self.terms.get(&grant.key));
        terms.is_some_and(|terms| terms.iter().rev().any(|term| term.token == token))
    }

    /// A client received the confirmation of a declaration.
    pub(crate) fn declared(&mut self, token: u64) {
        if !self.is_declared(token) {
            self.fail("Commit", format!("the value of {token} was confirmed, but has not committed"));
        }
    }

    /// A client received the result of an observation that it sent at `sent`.
    pub(crate) fn observed(&mut self, sent: Time, key: &[u8], token: u64, value: &[u8]) {
        self.count.observed += 1;
        let terms = self.terms.get(key).map_or(&[][..], Vec::as_slice);
        let earlier = terms.partition_point(|term| term.since < sent);
        let mut current = terms.iter().skip(earlier.saturating_sub(1));
        let was_current =
            earlier == 0 && token == 0 || current.any(|term| (term.token, &*term.value) == (token, value));
        if !was_current {
            let value = String::from_utf8_lossy(value);
            self.fail(
                "Observation",
                format!("{token} with the value {value:?} was not the leader during the request"),
            );
        }
    }
}
