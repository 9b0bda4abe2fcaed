//! The rules for campaigns and observations, each with valid and violating histories.

use ticketing_history::{Call, Outcome, Rule, SECOND};

use crate::example::Example;

/// The values of the two candidates.
const ALICE: u64 = 101;
const BOB: u64 = 102;

impl Example {
    /// A campaign with a lease of 2 s that leads until `until`.
    fn campaign(self, times: (u64, u64), value: u64, token: u64, until: u64) -> Self {
        self.with(Call::campaign(100, 2, value), times, Outcome::grant(token, until * SECOND, None))
    }

    fn observe(self, times: (u64, u64), token: u64, value: u64) -> Self {
        self.with(Call::Observe, times, Outcome::Observed { token, value })
    }
}

/// Token 1 leads from 10 until it resigns at 50. Token 3 leads from 60 until it is lost at 90.
fn two_terms() -> Example {
    Example::default().campaign((5, 10), ALICE, 1, 50).release(1, 50).campaign((20, 60), BOB, 3, 90)
}

#[test]
fn a_leader_stops_before_its_successor_is_elected() {
    assert_eq!(two_terms().campaign((70, 90), 103, 4, 99).violated(), []);
    assert_eq!(two_terms().campaign((70, 89), 103, 4, 99).violated(), [Rule::Exclusion]);
}

#[test]
fn valid_observations() {
    for (times, token, value) in [
        ((6, 9), 0, 0),
        ((6, 9), 1, ALICE),
        ((20, 30), 1, ALICE),
        ((20, 70), 0, 0),
        ((20, 70), 1, ALICE),
        ((20, 70), 3, BOB),
        // The second campaign released a grant whose declaration was not confirmed.
        ((52, 53), 2, BOB),
        ((95, 96), 0, 0),
    ] {
        assert_eq!(two_terms().observe(times, token, value).violated(), [], "{times:?}, token {token}");
    }
}

#[test]
fn invalid_observations() {
    for (why, times, token, value) in [
        ("an unknown value", (52, 53), 2, 999),
        ("a value before its campaign", (6, 9), 2, BOB),
        ("the predecessor's value", (70, 71), 3, ALICE),
        ("a leader that has resigned", (52, 53), 1, ALICE),
        ("a token below the current one", (70, 71), 2, BOB),
        ("no leader during a term", (20, 30), 0, 0),
        ("the successor during a term", (20, 30), 3, BOB),
    ] {
        assert_eq!(two_terms().observe(times, token, value).violated(), [Rule::Observation], "{why}");
    }
}

#[test]
fn observers_agree_with_each_other() {
    let earlier = two_terms().observe((52, 53), 2, BOB);
    assert_eq!(earlier.clone().observe((54, 55), 3, BOB).violated(), []);
    assert_eq!(earlier.observe((52, 53), 2, ALICE).violated(), [Rule::Observation]);
    let later = two_terms().observe((52, 53), 3, BOB);
    assert_eq!(later.observe((54, 55), 2, BOB).violated(), [Rule::Observation]);
}

#[test]
fn a_plain_lock_has_no_value() {
    let history = two_terms().with(Call::acquire(0, 9), (95, 95), Outcome::grant(4, 99 * SECOND, None));
    assert_eq!(history.clone().observe((96, 97), 0, 0).violated(), []);
    assert_eq!(history.observe((96, 97), 4, BOB).violated(), [Rule::Observation]);
}
