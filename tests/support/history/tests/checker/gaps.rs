//! Tokens that are missing because their grants expired before a client received them.

use ticketing_history::{Call, Outcome, Rule, Rules};

use crate::example::Example;

impl Example {
    fn held(self, token: u64, from: u64, until: u64) -> Self {
        self.with(Call::acquire(0, 60), (from, from), Outcome::Granted { token, ends: None })
            .release(token, until)
    }

    fn timed_out(self, lease_secs: u8, invoked: u64) -> Self {
        self.with(Call::acquire(5, lease_secs), (invoked, invoked + 5), Outcome::TimedOut)
    }

    fn violated_with(&self, expirations: u64) -> Vec<Rule> {
        self.violated_under(&Rules { expirations, busy: true, ..Rules::default() })
    }
}

/// These many tokens are missing between the times 10 and 20. The key is free from time 12.
fn gap(missing: u64) -> Example {
    Example::default().held(1, 10, 12).held(2 + missing, 20, 21)
}

#[test]
fn a_grant_that_expired_unseen_explains_its_token() {
    assert_eq!(gap(1).timed_out(2, 10).violated_with(1), []);
    assert_eq!(gap(2).timed_out(2, 10).timed_out(2, 13).violated_with(2), []);
    // The client reconnects before its wait elapses, and finds no queue entry.
    assert_eq!(gap(1).with(Call::acquire(60, 2), (10, 15), Outcome::Busy).violated_with(1), []);
}

#[test]
fn each_token_needs_an_expiration_and_an_acquire() {
    assert_eq!(gap(1).timed_out(2, 10).violated_with(0), [Rule::TokenGap]);
    assert_eq!(gap(1).violated_with(9), [Rule::TokenGap]);
    assert_eq!(gap(2).timed_out(2, 10).violated_with(9), [Rule::TokenGap]);
    assert_eq!(gap(2).timed_out(2, 10).timed_out(2, 13).violated_with(1), [Rule::TokenGap]);
}

#[test]
fn the_lease_must_fit_into_the_call_and_the_gap() {
    for (lease_secs, invoked, reason) in [
        (6, 13, "the lease outlasts the call"),
        (4, 10, "the previous holder leaves too little time"),
        (4, 17, "the next holder leaves too little time"),
        (2, 1, "the call precedes the gap"),
        (2, 22, "the call follows the gap"),
    ] {
        assert_eq!(gap(1).timed_out(lease_secs, invoked).violated_with(9), [Rule::TokenGap], "{reason}");
    }
}
