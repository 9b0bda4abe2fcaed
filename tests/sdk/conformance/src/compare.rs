//! Compares an actual outcome with the expected one.

use std::fmt::Debug;

use serde_json::{Value, json};

use crate::frames::Owners;
use crate::runner::Reply;
use crate::scenario::{DOMAIN, Detail, GrantPattern, Kind, Number, Owner};

impl Detail {
    /// The owner that the outcome must report. For a ticket, this defaults to `o`.
    pub(crate) fn expected_owner(&self) -> Option<Owner> {
        self.owner.clone().or((self.kind == Kind::Ticket).then(Owner::default))
    }

    /// Lists the mismatches in an outcome of the expected kind.
    pub(crate) fn differences(&self, owners: &Owners, reply: &Reply) -> Vec<String> {
        let is_ticket = self.kind == Kind::Ticket;
        let mut mismatches = Vec::new();

        let token = self.token.or(is_ticket.then(Number::default)).map(|token| token.0.to_string());
        compare(&mut mismatches, "token", &token, &reply.token);
        if is_ticket {
            let generation = self.generation.map(|generation| generation.0.to_string()).or(token);
            compare(&mut mismatches, "generation", &generation, &reply.generation);
            compare(&mut mismatches, "slot", &self.slot.or(Some(0)), &reply.slot);
        } else if matches!(self.kind, Kind::Status | Kind::Leader) {
            let (expected, got) = ((&token, &self.value), (&reply.token, &reply.value));
            compare(&mut mismatches, "leader", &Some(expected), &Some(got));
        }
        compare(&mut mismatches, "holders", &self.holders, &reply.holders);
        let owner = self.expected_owner().and_then(|owner| owners.get(&owner));
        compare(&mut mismatches, "owner", &owner.map(|owner| owner.to_string()), &reply.owner);
        let transient = self.kind.is_error().then(|| self.kind.is_transient());
        compare(&mut mismatches, "transient", &transient, &reply.transient);
        compare(&mut mismatches, "reason", &self.reason, &reply.reason);
        compare(&mut mismatches, "key", &self.key, &reply.key);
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
        for text in self.omits.iter().filter(|text| message.contains(text.as_str())) {
            mismatches.push(format!("message: {message:?} contains {text:?}"));
        }
        if !self.matches_json(owners, reply.json.as_deref()) {
            let expected: Vec<_> = self.grant.iter().chain(self.grants.iter().flatten()).collect();
            let shape = if self.grant.is_some() { "an object" } else { "an array" };
            mismatches.push(format!("json: expected {shape} with {expected:?}, got {:?}", reply.json));
        }
        mismatches
    }

    /// Compares the values in the JSON text of a detach. Field order, spacing and escapes may vary.
    fn matches_json(&self, owners: &Owners, text: Option<&str>) -> bool {
        let value: Value = text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        let matches = |(pattern, value): (&GrantPattern, &Value)| pattern.matches(owners, value);
        self.grant.as_ref().is_none_or(|pattern| matches((pattern, &value)))
            && self.grants.as_ref().is_none_or(|patterns| {
                let values = value.as_array().filter(|values| values.len() == patterns.len());
                values.is_some_and(|values| patterns.iter().zip(values).all(matches))
            })
    }
}

impl GrantPattern {
    /// Whether `value` has exactly the fields of a grant, with the expected types and values.
    fn matches(&self, owners: &Owners, value: &Value) -> bool {
        let mut expected = json!({
            "key": self.key,
            "token": self.token.0.to_string(),
            "owner": owners.get(&self.owner).map(|owner| owner.to_string()),
            "domain": self.domain,
            "remaining": value["remaining"],
        });
        self.share.iter().for_each(|(name, field)| expected[name] = field.clone());
        let is_in_range = |secs: f64| self.remaining_ms.contains_ms(secs * 1000.0);
        *value == expected && value["remaining"].as_f64().is_some_and(is_in_range)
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
