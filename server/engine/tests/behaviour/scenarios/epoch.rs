//! Draining, and the loss of leadership.

use ticketing_engine::{Input, Request};

use super::{LEASE, OTHER, THIRD, one_holds_and_three_wait};
use crate::fixture::{Fixture, K, NOTHING, high_limits};
use crate::state_machine::StateMachine;

scenarios![
    drain_rejects_waiters_and_serves_other_requests,
    retired_engine_makes_no_decisions,
    in_flight_responses_wait_for_the_outcome,
    early_commit_waits_for_earlier_batches,
    commit_after_a_lost_batch_is_indeterminate,
    duplicate_outcome_is_ignored,
    a_batch_that_is_not_applied_ends_the_epoch,
    follower_rejects_leader_only_requests,
];

fn drain_rejects_waiters_and_serves_other_requests<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    fixture.verify(9, K, 7);
    fixture.settle();
    fixture.handle(Input::Drain);
    assert_eq!(fixture.responses(), "c2: busy k for 2; c3: busy k for 3; c4: busy k for 4");
    fixture.acquire(2, K, 2, 30);
    fixture.acquire(2, K, 3, 0);
    fixture.acquire(2, K, 7, 0);
    fixture.acquire(2, OTHER, 4, 0);
    assert_eq!(
        fixture.responses(),
        "c2: busy k for 2; c2: timed out k for 3; c2: busy k for 7; c2: busy other for 4"
    );
    fixture.verify(9, K, 1);
    fixture.release(1, K, 1);
    assert_eq!(fixture.settle(), "c9: verified k of 1 under 1; c1: released k 1");
}

fn retired_engine_makes_no_decisions<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    fixture.acquire(1, OTHER, 5, 0);
    fixture.verify(9, K, 1);
    fixture.handle(Input::Retire);
    assert_eq!(fixture.seal(), NOTHING, "unsealed effects are discarded");
    assert_eq!(
        fixture.responses(),
        "c1: busy other for 5; c9: not leader; c2: busy k for 2; c3: busy k for 3; c4: busy k for 4"
    );
    fixture.advance(LEASE);
    fixture.tick();
    fixture.acquire(1, K, 1, 0);
    fixture.acquire(1, OTHER, 2, 30);
    fixture.release(1, K, 1);
    fixture.verify(9, K, 1);
    fixture.send(2, Request::Cancel { owner: 2, key: K });
    fixture.send(2, Request::Place { owner: 2, key: K });
    fixture.handle(Input::Undelivered { token: 1, key: K });
    fixture.handle(Input::Drain);
    fixture.close(1);
    assert_eq!((fixture.seal().as_str(), fixture.next_deadline()), (NOTHING, None));
    assert_eq!(fixture.responses(), "c9: not leader; c2: place 0 of 0 in k for 2");
}

fn in_flight_responses_wait_for_the_outcome<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    for key in [K, OTHER, THIRD] {
        fixture.acquire(1, key, 1, 0);
        fixture.release(2, key, 99);
        fixture.verify(3, key, 1);
        fixture.verify(3, key, 2);
        fixture.release(4, key, 1);
        fixture.seal();
    }
    fixture.handle(Input::Retire);
    assert_eq!(fixture.responses(), NOTHING);
    fixture.handle(Input::Refused(3));
    assert_eq!(
        fixture.responses(),
        "c1: busy third for 1; c2: not leader; c3: not leader; c3: not leader; c4: not leader"
    );
    fixture.handle(Input::Committed(1));
    assert_eq!(
        fixture.responses(),
        "c1: granted k to 1 under 1 for 10000 ms; c2: not held k 99; c3: verified k of 1 under 1; \
         c3: verified k never granted to 2; c4: released k 1"
    );
    fixture.handle(Input::Unknown(2));
    assert_eq!(
        fixture.responses(),
        "c1: close, unknown; c2: close, unknown; c3: close, unknown; c3: close, unknown; c4: close, unknown"
    );
}

/// SendWhen three batches in flight. Each grants a key to connection 1 and has a `NotHeld` for connection 2.
fn three_in_flight<M: StateMachine>() -> Fixture<M> {
    let mut fixture = Fixture::<M>::new(&high_limits());
    for key in [K, OTHER, THIRD] {
        fixture.acquire(1, key, 1, 0);
        fixture.release(2, key, 99);
        fixture.seal();
    }
    fixture
}

fn early_commit_waits_for_earlier_batches<M: StateMachine>() {
    let mut fixture = three_in_flight::<M>();
    fixture.handle(Input::Committed(3));
    fixture.handle(Input::Committed(2));
    assert_eq!(
        (fixture.responses().as_str(), fixture.next_deadline()),
        (NOTHING, None),
        "no lease has started"
    );
    fixture.advance(5);
    fixture.handle(Input::Committed(1));
    assert_eq!(fixture.next_deadline(), Some(fixture.now + LEASE));
    assert_eq!(
        fixture.responses(),
        "c1: granted k to 1 under 1 for 10000 ms; c2: not held k 99; \
         c1: granted other to 1 under 2 for 10000 ms; c2: not held other 99; \
         c1: granted third to 1 under 3 for 10000 ms; c2: not held third 99"
    );
}

fn commit_after_a_lost_batch_is_indeterminate<M: StateMachine>() {
    for outcome in [Input::Refused, Input::Unknown] {
        for commits_first in [true, false] {
            let mut fixture = three_in_flight::<M>();
            let mut reports = [outcome(2), Input::Committed(3)];
            if commits_first {
                reports.reverse();
            }
            reports.into_iter().for_each(|input| fixture.handle(input));
            fixture.responses();
            fixture.handle(Input::Committed(1));
            assert_eq!(
                fixture.responses(),
                "c1: granted k to 1 under 1 for 10000 ms; c2: not held k 99",
                "batches before the lost one still commit"
            );
            let mut fixture = three_in_flight::<M>();
            fixture.handle(Input::Committed(1));
            fixture.handle(outcome(2));
            fixture.responses();
            fixture.handle(Input::Committed(3));
            assert_eq!(fixture.responses(), "c1: close, unknown; c2: close, unknown");
        }
    }
}

fn duplicate_outcome_is_ignored<M: StateMachine>() {
    let mut fixture = three_in_flight::<M>();
    for unsealed in [0, 4, 5, u64::MAX] {
        for report in [Input::Committed, Input::Refused, Input::Unknown] {
            fixture.handle(report(unsealed));
        }
    }
    fixture.handle(Input::Committed(1));
    fixture.handle(Input::Committed(3));
    for report in [Input::Committed, Input::Refused, Input::Unknown] {
        fixture.handle(report(1));
        fixture.handle(report(3));
    }
    assert_eq!(fixture.responses(), "c1: granted k to 1 under 1 for 10000 ms; c2: not held k 99");
    fixture.handle(Input::Committed(2));
    assert_eq!(
        fixture.responses(),
        "c1: granted other to 1 under 2 for 10000 ms; c2: not held other 99; \
         c1: granted third to 1 under 3 for 10000 ms; c2: not held third 99"
    );
    fixture.acquire(1, b"ab", 1, 0);
    assert_eq!(fixture.seal(), "grant ab 4 to 1 for 10 s", "the engine is still the leader");
    fixture.handle(Input::Refused(4));
    fixture.handle(Input::Committed(4));
    assert_eq!(fixture.responses(), "c1: busy ab for 1");
}

fn a_batch_that_is_not_applied_ends_the_epoch<M: StateMachine>() {
    for (outcome, report) in [(Input::Refused(2), "busy other for 5"), (Input::Unknown(2), "close, unknown")]
    {
        let mut fixture = one_holds_and_three_wait::<M>();
        fixture.acquire(1, OTHER, 5, 0);
        fixture.seal();
        fixture.acquire(1, THIRD, 6, 0);
        fixture.handle(outcome);
        assert_eq!(
            fixture.responses(),
            format!(
                "c1: {report}; c1: busy third for 6; c2: busy k for 2; c3: busy k for 3; c4: busy k for 4"
            )
        );
        assert_eq!((fixture.seal().as_str(), fixture.next_deadline()), (NOTHING, None));
        fixture.acquire(1, THIRD, 7, 0);
        fixture.release(1, K, 1);
        assert_eq!(fixture.responses(), "c1: busy third for 7; c1: not leader");
    }
}

fn follower_rejects_leader_only_requests<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.handle(Input::Retire);
    fixture.acquire(1, K, 1, 0);
    fixture.acquire(1, K, 1, 30);
    fixture.release(1, K, 1);
    fixture.verify(1, K, 1);
    fixture.send(1, Request::Cancel { owner: 1, key: K });
    fixture.send(1, Request::Place { owner: 1, key: K });
    fixture.tick();
    assert_eq!((fixture.seal().as_str(), fixture.next_deadline()), (NOTHING, None));
    assert_eq!(
        fixture.responses(),
        "c1: busy k for 1; c1: busy k for 1; c1: not leader; c1: not leader; c1: place 0 of 0 in k for 1"
    );
}
