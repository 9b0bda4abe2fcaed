//! Grant order and response order.

use ticketing_engine::{Request, SECOND};

use super::{LEASE, OTHER, one_holds_and_three_wait};
use crate::fixture::{Fixture, K, NOTHING, high_limits};
use crate::state_machine::{StateMachine, name};

scenarios![
    release_hands_off_to_the_head_without_barging,
    only_one_release_of_a_token_succeeds,
    a_stale_token_does_not_touch_the_next_holder,
    equal_owners_are_two_waiters_with_two_tokens,
    keys_with_a_common_prefix_are_distinct,
    reacquire_after_release_joins_the_tail,
    immediate_response_does_not_overtake_an_earlier_one_for_the_key,
    rejection_follows_an_earlier_response_for_the_key,
    timeout_does_not_wait_for_a_commit,
    cancel_matches_connection_owner_and_key,
];

fn release_hands_off_to_the_head_without_barging<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    fixture.release(1, K, 1);
    fixture.acquire(5, K, 5, 0);
    assert_eq!(fixture.seal(), "release k 1 and grant 2 to 2 for 10 s");
    assert_eq!(fixture.responses(), "c5: timed out k for 5");
    fixture.commit();
    assert_eq!(fixture.responses(), "c1: released k 1; c2: granted k to 2 under 2 for 10000 ms");
}

fn only_one_release_of_a_token_succeeds<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    fixture.settle();
    fixture.release(2, K, 1);
    fixture.release(1, K, 1);
    fixture.seal();
    fixture.release(2, K, 1);
    assert_eq!(fixture.settle(), "c2: released k 1; c1: not held k 1; c2: not held k 1");
}

fn a_stale_token_does_not_touch_the_next_holder<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    fixture.advance(LEASE);
    fixture.tick();
    assert_eq!(fixture.settle(), "c2: granted k to 2 under 2 for 20000 ms");
    fixture.release(1, K, 1);
    assert_eq!(fixture.settle(), "c1: not held k 1");
    fixture.release(2, K, 2);
    assert_eq!(fixture.settle(), "c2: released k 2; c3: granted k to 3 under 3 for 20000 ms");
}

fn equal_owners_are_two_waiters_with_two_tokens<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 7, 0);
    fixture.acquire(1, K, 7, 30);
    fixture.acquire(2, K, 7, 30);
    fixture.acquire(2, OTHER, 7, 30);
    assert_eq!(
        fixture.settle(),
        "c1: granted k to 7 under 1 for 10000 ms; c2: granted other to 7 under 2 for 10000 ms"
    );
    fixture.release(1, K, 1);
    assert_eq!(fixture.settle(), "c1: released k 1; c1: granted k to 7 under 3 for 10000 ms");
    fixture.release(1, K, 3);
    assert_eq!(fixture.settle(), "c1: released k 3; c2: granted k to 7 under 4 for 10000 ms");
}

fn reacquire_after_release_joins_the_tail<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    fixture.release(1, K, 1);
    fixture.acquire(1, K, 9, 30);
    assert_eq!(fixture.settle(), "c1: released k 1; c2: granted k to 2 under 2 for 10000 ms");
    fixture.send(1, Request::Place { owner: 9, key: K });
    assert_eq!(fixture.responses(), "c1: place 3 of 3 in k for 9");
}

fn immediate_response_does_not_overtake_an_earlier_one_for_the_key<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    fixture.send(1, Request::Place { owner: 1, key: K });
    assert_eq!(fixture.responses(), NOTHING);
    fixture.seal();
    fixture.acquire(1, K, 2, 0);
    fixture.send(1, Request::Place { owner: 2, key: K });
    fixture.send(1, Request::Place { owner: 1, key: OTHER });
    fixture.acquire(2, K, 3, 0);
    assert_eq!(fixture.seal(), NOTHING);
    assert_eq!(fixture.responses(), "c1: place 0 of 0 in other for 1; c2: timed out k for 3");
    fixture.commit();
    assert_eq!(
        fixture.responses(),
        "c1: granted k to 1 under 1 for 10000 ms; c1: place 0 of 0 in k for 1; \
         c1: timed out k for 2; c1: place 0 of 0 in k for 2"
    );
}

fn timeout_does_not_wait_for_a_commit<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    fixture.acquire(1, K, 2, 5);
    fixture.seal();
    fixture.advance(5 * SECOND);
    fixture.tick();
    assert_eq!(fixture.responses(), "c1: timed out k for 2");
}

fn rejection_follows_an_earlier_response_for_the_key<M: StateMachine>() {
    for verifies in [false, true] {
        let mut fixture = Fixture::<M>::new(&high_limits());
        fixture.acquire(1, K, 1, 0);
        fixture.acquire(1, K, 2, 5);
        fixture.seal();
        match verifies {
            false => fixture.send(1, Request::Cancel { owner: 2, key: K }),
            true => fixture.send(3, Request::Verify { owner: 2, key: K }),
        }
        assert_eq!(fixture.responses(), NOTHING);
        fixture.commit();
        assert_eq!(fixture.responses(), "c1: granted k to 1 under 1 for 10000 ms; c1: busy k for 2");
    }
}

fn cancel_matches_connection_owner_and_key<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    fixture.acquire(1, OTHER, 1, 0);
    for (conn, key, owner) in [(2, K, 7), (3, K, 7), (2, K, 8), (2, OTHER, 7), (2, K, 7)] {
        fixture.acquire(conn, key, owner, 30);
    }
    fixture.settle();
    fixture.send(2, Request::Cancel { owner: 7, key: K });
    assert_eq!(fixture.responses(), "c2: busy k for 7; c2: busy k for 7");
    fixture.send(2, Request::Cancel { owner: 7, key: K });
    assert_eq!(fixture.responses(), NOTHING);
    fixture.send(9, Request::Place { owner: 8, key: K });
    fixture.send(9, Request::Place { owner: 7, key: K });
    fixture.send(9, Request::Place { owner: 7, key: OTHER });
    assert_eq!(
        fixture.responses(),
        "c9: place 2 of 2 in k for 8; c9: place 1 of 2 in k for 7; c9: place 1 of 1 in other for 7"
    );
}

fn keys_with_a_common_prefix_are_distinct<M: StateMachine>() {
    static ALIKE: [u8; 128] = [b'k'; 128];
    let mut fixture = Fixture::<M>::new(&high_limits());
    for length in 1..=128 {
        fixture.acquire(1, &ALIKE[..length], 1, 0);
    }
    assert!(!fixture.settle().contains("timed out"));
    for length in (1..=128).rev() {
        let token = length as u64;
        fixture.release(1, &ALIKE[..length], token);
        assert_eq!(fixture.seal(), format!("release {} {token}", name(&ALIKE[..length])));
    }
    fixture.commit();
    assert_eq!(fixture.next_deadline(), None);
}
