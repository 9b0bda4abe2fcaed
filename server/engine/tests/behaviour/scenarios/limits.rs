//! Limits. A request at the limit is rejected, and freed capacity is available immediately.

use ticketing_engine::{Config, Request, SECOND};

use super::{OTHER, THIRD};
use crate::fixture::{Fixture, K, NOTHING, high_limits};
use crate::state_machine::StateMachine;

scenarios![
    the_queue_of_a_key_is_bounded,
    all_waiters_together_are_bounded,
    held_locks_are_bounded,
    acquires_of_a_connection_are_bounded,
    waiters_of_one_owner_are_bounded,
    last_token_is_issued_once,
    release_rejects_the_queue_when_tokens_are_exhausted,
];

fn the_queue_of_a_key_is_bounded<M: StateMachine>() {
    let mut config = high_limits();
    config.limits.waiters_per_key = 2;
    let mut fixture = Fixture::<M>::new(&config);
    for id in 1..=4 {
        fixture.acquire(id, K, id, 30);
    }
    assert_eq!(fixture.settle(), "c1: granted k to 1 under 1 for 10000 ms; c4: busy k for 4");
    fixture.send(2, Request::Cancel { owner: 2, key: K });
    fixture.acquire(4, K, 4, 30);
    fixture.acquire(5, K, 5, 30);
    assert_eq!(fixture.responses(), "c2: busy k for 2; c5: busy k for 5");
    fixture.close(3);
    fixture.acquire(5, K, 5, 30);
    assert_eq!(fixture.responses(), NOTHING);
    fixture.send(5, Request::Place { owner: 5, key: K });
    assert_eq!(fixture.responses(), "c5: place 2 of 2 in k for 5");
}

fn all_waiters_together_are_bounded<M: StateMachine>() {
    let mut config = high_limits();
    config.limits.waiters = 2;
    let mut fixture = Fixture::<M>::new(&config);
    for key in [K, OTHER, THIRD] {
        fixture.acquire(1, key, 1, 30);
    }
    fixture.settle();
    for (id, key) in [(2, K), (3, OTHER), (4, THIRD)] {
        fixture.acquire(id, key, id, 30);
    }
    assert_eq!(fixture.responses(), "c4: busy third for 4");
    fixture.release(1, K, 1);
    fixture.acquire(4, THIRD, 4, 30);
    assert_eq!(fixture.settle(), "c1: released k 1; c2: granted k to 2 under 4 for 10000 ms");
}

fn held_locks_are_bounded<M: StateMachine>() {
    let mut config = high_limits();
    config.limits.held = 1;
    let mut fixture = Fixture::<M>::new(&config);
    fixture.acquire(1, K, 1, 0);
    fixture.acquire(1, OTHER, 1, 30);
    fixture.acquire(2, K, 2, 30);
    assert_eq!(fixture.settle(), "c1: granted k to 1 under 1 for 10000 ms; c1: busy other for 1");
    fixture.release(1, K, 1);
    fixture.acquire(1, OTHER, 1, 30);
    fixture.release(2, K, 2);
    fixture.acquire(1, OTHER, 1, 30);
    assert_eq!(
        fixture.settle(),
        "c1: released k 1; c2: granted k to 2 under 2 for 10000 ms; c1: busy other for 1; \
         c2: released k 2; c1: granted other to 1 under 3 for 10000 ms"
    );
}

fn acquires_of_a_connection_are_bounded<M: StateMachine>() {
    let mut config = high_limits();
    config.limits.in_flight_per_connection = 2;
    let mut fixture = Fixture::<M>::new(&config);
    fixture.acquire(1, K, 1, 30);
    fixture.acquire(1, K, 2, 30);
    fixture.acquire(1, OTHER, 3, 30);
    fixture.acquire(1, K, 4, 0);
    fixture.acquire(2, OTHER, 5, 30);
    assert_eq!(
        fixture.settle(),
        "c1: granted k to 1 under 1 for 10000 ms; c1: busy other for 3; c1: timed out k for 4; \
         c2: granted other to 5 under 2 for 10000 ms"
    );
    fixture.acquire(1, THIRD, 6, 30);
    fixture.acquire(1, K, 7, 30);
    assert_eq!(fixture.settle(), "c1: granted third to 6 under 3 for 10000 ms; c1: busy k for 7");
}

fn waiters_of_one_owner_are_bounded<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    fixture.settle();
    for conn in 0..64 {
        fixture.acquire(2 + conn % 2, K, 7, 30);
    }
    assert_eq!(fixture.responses(), NOTHING);
    fixture.acquire(4, K, 7, 30);
    assert_eq!(fixture.responses(), "c4: busy k for 7");
    fixture.acquire(4, K, 8, 30);
    fixture.send(4, Request::Place { owner: 8, key: K });
    assert_eq!(fixture.responses(), "c4: place 65 of 65 in k for 8");
    fixture.release(1, K, 1);
    fixture.acquire(4, K, 7, 30);
    assert_eq!(fixture.settle(), "c1: released k 1; c2: granted k to 7 under 2 for 10000 ms");
}

fn last_token_is_issued_once<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&Config { next_token: u64::MAX, ..high_limits() });
    fixture.acquire(1, K, 1, 0);
    fixture.acquire(1, OTHER, 2, 30);
    fixture.acquire(2, K, 3, 30);
    fixture.acquire(2, K, 4, 0);
    assert_eq!(
        fixture.settle(),
        "c1: granted k to 1 under 18446744073709551615 for 10000 ms; c1: busy other for 2; \
         c2: busy k for 3; c2: timed out k for 4"
    );
    fixture.release(1, K, u64::MAX);
    fixture.acquire(2, K, 5, 30);
    fixture.acquire(2, K, 6, 0);
    assert_eq!(fixture.settle(), "c1: released k 18446744073709551615; c2: busy k for 5; c2: busy k for 6");
}

fn release_rejects_the_queue_when_tokens_are_exhausted<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&Config { next_token: u64::MAX - 1, ..high_limits() });
    fixture.acquire(1, K, 1, 0);
    fixture.acquire(2, K, 2, 5);
    fixture.acquire(3, K, 3, 30);
    fixture.acquire(1, OTHER, 4, 0);
    fixture.settle();
    fixture.advance(5 * SECOND);
    let first = u64::MAX - 1;
    fixture.release(1, K, first);
    fixture.acquire(1, K, 5, 30);
    assert_eq!(fixture.seal(), format!("release k {first}"));
    fixture.commit();
    let released = format!("c1: released k {first}; ");
    assert_eq!(fixture.responses(), released + "c2: busy k for 2; c3: busy k for 3; c1: busy k for 5");
}
