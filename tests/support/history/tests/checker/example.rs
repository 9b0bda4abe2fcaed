//! A small history that a test writes out in full. Times are in seconds, and the key is always the same.

use ticketing_history::{Call, History, Op, Outcome, Returned, Rule, Rules, SECOND, check};

#[derive(Clone, Default)]
pub(crate) struct Example(History);

impl Example {
    /// Adds a request with the times of its invocation and its return.
    pub(crate) fn with(mut self, call: Call, (invoked, at): (u64, u64), outcome: Outcome) -> Self {
        let (id, key) = (self.0.ops.len() as u64, "k".to_owned());
        let returned = Some(Returned { at: at * SECOND, outcome });
        self.0.ops.push(Op { id, process: id, sent: None, key, call, invoked: invoked * SECOND, returned });
        self
    }

    /// Adds a confirmed release.
    pub(crate) fn release(self, token: u64, at: u64) -> Self {
        self.with(Call::Release { token }, (at, at), Outcome::Released)
    }

    /// Changes the last request.
    pub(crate) fn edit(mut self, edit: impl FnOnce(&mut Op)) -> Self {
        edit(self.0.ops.last_mut().unwrap());
        self
    }

    pub(crate) fn violated(&self) -> Vec<Rule> {
        self.violated_under(&Rules { dense: false, ..Rules::default() })
    }

    pub(crate) fn violated_under(&self, rules: &Rules) -> Vec<Rule> {
        let mut rules: Vec<Rule> = check(&self.0, rules).iter().map(|violation| violation.rule).collect();
        rules.dedup();
        rules
    }
}
