//! Compares an actual outcome with the expected one.

use std::fmt::Debug;

use crate::runner::Reply;
use crate::scenario::{DOMAIN, Detail, Kind, Number, Owner};

impl Detail {
    /// The owner that the outcome must report. For a ticket, this defaults to `o`.
    pub(crate) fn expected_owner(&self) -> Option<Owner> {
        self.owner.clone().or((self.kind == Kind::Ticket).then(Owner::default))
    }

    /// Lists the mismatches in an outcome of the expected kind. `owner` is the expected owner.
    pub(crate) fn differences(&self, owner: Option<u64>, reply: &Reply) -> Vec<String> {
        let is_ticket = self.kind == Kind::Ticket;
        let mut mismatches = Vec::new();

        let token = self.token.or(is_ticket.then(Number::default)).map(|token| token.0.to_string());
        compare(&mut mismatches, "token", &token, &reply.token);
        compare(&mut mismatches, "owner", &owner.map(|owner| owner.to_string()), &reply.owner);
        compare(&mut mismatches, "place", &self.place, &reply.place);
        compare(&mut mismatches, "waiters", &self.waiters, &reply.waiters);
        let tokens = self
            .tokens
            .as_ref()
            .map(|tokens| tokens.iter().map(|(key, token)| (key.clone(), token.0.to_string())).collect());
        compare(&mut mismatches, "tokens", &tokens, &reply.tokens);
        let others =
            self.others.as_ref().map(|tokens| tokens.iter().map(|token| token.0.to_string()).collect());
        compare(&mut mismatches, "others", &others, &reply.others);
        let is_held = is_ticket || self.kind == Kind::Tickets;
        let domain = self.domain.clone().or(is_held.then(|| DOMAIN.into()));
        let reported = reply.domain.clone().or(Some("none".into()));
        compare(&mut mismatches, "domain", &domain, &reported);

        if let Some(range) = self.remaining_ms
            && !reply.remaining_ms.is_some_and(|ms| range.contains_ms(ms))
        {
            mismatches.push(format!("remaining: expected {range}, got {:?} ms", reply.remaining_ms));
        }
        let message = reply.message.as_deref().unwrap_or_default();
        if self.kind.is_error() && message.is_empty() {
            mismatches.push("message: the error message is empty".into());
        }
        for text in self.says.iter().filter(|text| !message.contains(text.as_str())) {
            mismatches.push(format!("message: {message:?} does not contain {text:?}"));
        }
        mismatches
    }
}

/// Records a mismatch unless `expected` is `None`, which matches anything.
fn compare<T: PartialEq + Debug>(
    mismatches: &mut Vec<String>,
    field: &str,
    expected: &Option<T>,
    got: &Option<T>,
) {
    if expected.is_some() && expected != got {
        mismatches.push(format!("{field}: expected {expected:?}, got {got:?}"));
    }
}
