//! Connections that end before their response, and clients that verify the outcome.

use ticketing_engine::{Input, SECOND};

use super::{OTHER, one_holds_and_three_wait};
use crate::fixture::{Fixture, K, NOTHING, high_limits};
use crate::state_machine::StateMachine;

scenarios![
    in_flight_grant_of_a_closed_connection_passes_to_the_next_waiter,
    committed_but_unsent_grant_passes_to_the_next_waiter,
    verified_grant_survives_its_connection,
    verified_grant_survives_failed_delivery,
    undelivered_grant_is_revoked_only_if_the_token_matches,
    tombstone_rejects_late_acquires_for_ten_minutes_after_commit,
    a_second_verify_needs_no_second_tombstone,
    without_room_for_a_tombstone_a_verify_changes_nothing,
    no_connection_takes_all_tombstones,
    verify_dequeues_the_owner_on_all_connections,
];

fn in_flight_grant_of_a_closed_connection_passes_to_the_next_waiter<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    fixture.acquire(2, K, 2, 30);
    fixture.acquire(1, OTHER, 3, 0);
    fixture.seal();
    fixture.close(1);
    assert_eq!(fixture.seal(), NOTHING);
    fixture.commit();
    assert_eq!(fixture.seal(), "release k 1 and grant 3 to 2 for 10 s; release other 2");
    assert_eq!(fixture.responses(), NOTHING);
    fixture.commit();
    assert_eq!(fixture.responses(), "c2: granted k to 2 under 3 for 10000 ms");
}

fn committed_but_unsent_grant_passes_to_the_next_waiter<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    fixture.acquire(2, K, 2, 30);
    fixture.seal();
    fixture.commit();
    fixture.close(1);
    assert_eq!(fixture.seal(), "release k 1 and grant 2 to 2 for 10 s");
    fixture.commit();
    assert_eq!(fixture.responses(), "c2: granted k to 2 under 2 for 10000 ms");
}

/// A client that lost its connection sends a verify on another one. The server may notice the loss
/// before or after the verify.
fn verified_grant_survives_its_connection<M: StateMachine>() {
    for closed_first in [true, false] {
        let mut fixture = Fixture::<M>::new(&high_limits());
        fixture.acquire(1, K, 1, 0);
        fixture.acquire(2, K, 2, 30);
        fixture.seal();
        if closed_first {
            fixture.close(1);
            fixture.verify(9, K, 1);
        } else {
            fixture.verify(9, K, 1);
            fixture.close(1);
        }
        assert_eq!(fixture.seal(), "barrier");
        fixture.commit();
        assert_eq!(fixture.responses(), "c9: verified k of 1 under 1");
        assert_eq!(fixture.seal(), NOTHING, "the lock stays");
        fixture.release(9, K, 1);
        assert_eq!(fixture.settle(), "c9: released k 1; c2: granted k to 2 under 2 for 10000 ms");
    }
}

fn verified_grant_survives_failed_delivery<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    fixture.settle();
    fixture.verify(9, K, 1);
    fixture.close(1);
    fixture.handle(Input::Undelivered { token: 1, key: K });
    assert_eq!(fixture.seal(), "barrier");
    fixture.commit();
    assert_eq!(fixture.responses(), "c9: verified k of 1 under 1");
    fixture.handle(Input::Undelivered { token: 1, key: K });
    assert_eq!(fixture.seal(), NOTHING);
}

fn undelivered_grant_is_revoked_only_if_the_token_matches<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    fixture.handle(Input::Undelivered { token: 1, key: K });
    assert_eq!(fixture.seal(), "release k 1 and grant 2 to 2 for 10 s");
    for (token, key) in [(1, K), (3, K), (2, OTHER)] {
        fixture.handle(Input::Undelivered { token, key });
    }
    assert_eq!(fixture.seal(), NOTHING);
}

fn tombstone_rejects_late_acquires_for_ten_minutes_after_commit<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.verify(9, K, 1);
    assert_eq!(fixture.seal(), "add tombstone 1 for k");
    fixture.acquire(1, K, 1, 30);
    assert_eq!(fixture.responses(), "c1: busy k for 1", "the tombstone applies before it has committed");
    fixture.advance(1_000 * SECOND);
    fixture.commit();
    assert_eq!(fixture.responses(), "c9: verified k never granted to 1");
    fixture.acquire(2, K, 2, 0);
    fixture.acquire(2, OTHER, 1, 0);
    fixture.acquire(2, K, 1, 0);
    assert_eq!(
        fixture.settle(),
        "c2: granted k to 2 under 1 for 10000 ms; c2: granted other to 1 under 2 for 10000 ms; \
         c2: busy k for 1"
    );
    fixture.advance(600 * SECOND - 1);
    fixture.tick();
    assert_eq!(fixture.seal(), "expire k 1; expire other 2");
    fixture.acquire(2, K, 1, 0);
    assert_eq!(fixture.settle(), "c2: busy k for 1");
    fixture.advance(1);
    fixture.tick();
    assert_eq!(fixture.seal(), "remove tombstone 1 for k");
    fixture.acquire(2, K, 1, 0);
    assert_eq!(fixture.settle(), "c2: granted k to 1 under 3 for 10000 ms");
}

fn a_second_verify_needs_no_second_tombstone<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.verify(9, K, 1);
    fixture.settle();
    fixture.advance(300 * SECOND);
    fixture.verify(8, K, 1);
    assert_eq!(fixture.seal(), "barrier");
    fixture.commit();
    assert_eq!(fixture.responses(), "c8: verified k never granted to 1");
    fixture.advance(300 * SECOND);
    fixture.tick();
    assert_eq!(fixture.seal(), "remove tombstone 1 for k");
}

fn without_room_for_a_tombstone_a_verify_changes_nothing<M: StateMachine>() {
    let mut config = high_limits();
    config.limits.tombstones = 1;
    let mut fixture = Fixture::<M>::new(&config);
    fixture.acquire(1, K, 1, 0);
    fixture.acquire(2, K, 2, 30);
    fixture.settle();
    fixture.verify(9, OTHER, 7);
    fixture.verify(9, K, 2);
    fixture.verify(9, OTHER, 7);
    assert_eq!(fixture.seal(), "add tombstone 7 for other");
    assert_eq!(fixture.responses(), "c9: no capacity to verify k for 2");
    fixture.commit();
    assert_eq!(
        fixture.responses(),
        "c9: verified other never granted to 7; c9: verified other never granted to 7"
    );
    fixture.release(1, K, 1);
    assert!(fixture.settle().contains("c2: granted k to 2"));
}

/// A flood of verifies exhausts the quota of its own connection, and each later connection gets a smaller quota.
fn no_connection_takes_all_tombstones<M: StateMachine>() {
    let mut config = high_limits();
    config.limits.tombstones = 64;
    let mut fixture = Fixture::<M>::new(&config);
    let mut owner = 0;
    // Each connection gets a quarter of what remains.
    for (conn, share) in [(1, 16), (2, 12), (3, 9)] {
        for _ in 0..share {
            owner += 1;
            fixture.verify(conn, K, owner);
            assert!(!fixture.settle().contains("no capacity"), "the verify of {owner}");
        }
        owner += 1;
        fixture.verify(conn, K, owner);
        assert_eq!(fixture.responses(), format!("c{conn}: no capacity to verify k for {owner}"));
    }
    fixture.verify(9, OTHER, 7);
    assert_eq!(fixture.settle(), "c9: verified other never granted to 7");
    // The quota is restored when the tombstones expire.
    fixture.advance(600 * SECOND);
    fixture.tick();
    fixture.settle();
    fixture.verify(1, OTHER, 8);
    assert_eq!(fixture.settle(), "c1: verified other never granted to 8");
}

fn verify_dequeues_the_owner_on_all_connections<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    for (conn, owner) in [(2, 7), (3, 8), (4, 7), (2, 7)] {
        fixture.acquire(conn, K, owner, 30);
    }
    fixture.acquire(2, OTHER, 6, 0);
    fixture.acquire(2, OTHER, 7, 30);
    fixture.settle();
    fixture.verify(9, K, 7);
    assert_eq!(fixture.responses(), "c2: busy k for 7; c4: busy k for 7; c2: busy k for 7");
    assert_eq!(fixture.settle(), "c9: verified k never granted to 7");
    fixture.release(1, K, 1);
    fixture.release(2, OTHER, 2);
    assert_eq!(
        fixture.settle(),
        "c1: released k 1; c3: granted k to 8 under 3 for 10000 ms; \
         c2: released other 2; c2: granted other to 7 under 4 for 10000 ms"
    );
}
