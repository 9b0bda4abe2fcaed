//! Waits that a client extends.

use ticketing_engine::{Effect, Input, Request, SECOND};

use crate::fixture::{Fixture, K, LEASE_SECS, NOTHING, high_limits};
use crate::state_machine::StateMachine;

scenarios![
    extended_wait_keeps_its_position_for_an_hour,
    extension_never_shortens_a_wait,
    extension_after_a_grant_or_timeout_finds_nothing,
    extension_needs_a_limit_and_the_same_connection,
    extension_changes_only_a_shared_limit,
    new_leader_restarts_only_extendable_waits,
];

/// Owner 1 holds the key for 250 s, and owner 2 waits for 30 s with limit 1.
fn one_holds_and_one_waits<M: StateMachine>() -> Fixture<M> {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    fixture.acquire_with_limit(2, K, 2, 1, 30);
    fixture.settle();
    fixture.renew(1, K, 1, 250);
    fixture.settle();
    fixture
}

fn extended_wait_keeps_its_position_for_an_hour<M: StateMachine>() {
    let mut fixture = one_holds_and_one_waits::<M>();
    fixture.acquire_with_limit(3, K, 3, 1, 30);
    fixture.handle(Input::WriteAllPlaces);
    assert_eq!(
        fixture.seal(),
        "2 waits for k at 1 with limit 1, lease 10 s; 3 waits for k at 2 with limit 1, lease 10 s"
    );
    for _ in 0..60 {
        fixture.extend(3, K, 3, 255, 0);
        fixture.extend(2, K, 2, 255, 0);
        assert_eq!(fixture.seal(), NOTHING, "an extension is not logged");
        assert_eq!(fixture.responses(), "c3: extended 2 of 2 in k for 3; c2: extended 1 of 2 in k for 2");
        fixture.advance(60 * SECOND);
        fixture.tick();
        fixture.renew(1, K, 1, 250);
        assert_eq!(fixture.settle(), "c1: renewed k 1 for 250000 ms");
    }
    fixture.release(1, K, 1);
    assert_eq!(
        fixture.settle(),
        "c1: released k 1; c2: granted k to 2 under 2 for 70000 ms",
        "the lease end counts from the last extension"
    );
}

fn extension_never_shortens_a_wait<M: StateMachine>() {
    let mut fixture = one_holds_and_one_waits::<M>();
    let deadline = fixture.now + 30 * SECOND;
    fixture.advance(10 * SECOND);
    for (wait_secs, expected) in [(0, deadline), (19, deadline), (21, deadline + SECOND)] {
        fixture.extend(2, K, 2, wait_secs, 0);
        assert_eq!(fixture.next_deadline(), Some(expected));
    }
}

pub(crate) fn extension_after_a_grant_or_timeout_finds_nothing<M: StateMachine>() {
    let mut fixture = one_holds_and_one_waits::<M>();
    fixture.acquire_with_limit(3, K, 3, 1, 5);
    fixture.advance(5 * SECOND);
    fixture.tick();
    fixture.release(1, K, 1);
    fixture.advance(SECOND);
    fixture.extend(2, K, 2, 255, 0);
    fixture.extend(3, K, 3, 255, 0);
    assert_eq!(fixture.responses(), "c3: timed out k for 3; c3: extended 0 of 0 in k for 3");
    assert_eq!(
        fixture.settle(),
        "c1: released k 1; c2: granted k to 2 under 2 for 15000 ms; c2: extended 0 of 0 in k for 2"
    );
}

fn extension_needs_a_limit_and_the_same_connection<M: StateMachine>() {
    let mut fixture = one_holds_and_one_waits::<M>();
    fixture.acquire(3, K, 3, 30);
    fixture.extend(9, K, 2, 255, 0);
    fixture.extend(3, K, 3, 255, 0);
    assert_eq!(fixture.responses(), "c9: extended 0 of 2 in k for 2; c3: extended 0 of 2 in k for 3");
    fixture.advance(30 * SECOND);
    fixture.tick();
    assert_eq!(fixture.responses(), "c2: timed out k for 2; c3: timed out k for 3");
}

fn extension_changes_only_a_shared_limit<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    (1..=2).for_each(|id| fixture.acquire_with_limit(id, K, id, 9, 0));
    fixture.acquire_with_limit(3, K, 3, 2, 30);
    fixture.acquire_with_limit(4, K, 4, 1, 30);
    fixture.settle();
    fixture.extend(4, K, 4, 30, 9);
    (0..=2).for_each(|limit| fixture.extend(3, K, 3, 30, limit));
    assert_eq!(fixture.seal(), NOTHING);
    fixture.extend(3, K, 3, 30, 9);
    assert_eq!(
        fixture.seal(),
        "grant k 3 to 3 for 10 s, slot 2 of 9, generation 1",
        "owner 4 is still exclusive"
    );
}

pub(crate) fn new_leader_restarts_only_extendable_waits<M: StateMachine>() {
    let (key, lease_secs) = (K, LEASE_SECS);
    let applied = [
        (900 * SECOND, Effect::Grant { key, owner: 1, token: 1, lease_secs }),
        (900 * SECOND, Effect::WaitWithLimit { key, owner: 2, place: 1, lease_secs, limit: 1 }),
        (20 * SECOND, Effect::Wait { key, owner: 3, place: 2, wait_secs: 30, waited_ms: 0, lease_secs }),
        (0, Effect::Renew { key, token: 1, lease_secs: 250, held_secs: 900 }),
    ];
    let mut fixture = Fixture::<M>::after(&high_limits(), &applied);
    (2..=3).for_each(|id| fixture.attach(id, K, id, LEASE_SECS));
    fixture.advance(10 * SECOND);
    fixture.tick();
    assert_eq!(fixture.settle(), "c3: timed out k for 3");
    fixture.advance(239 * SECOND);
    fixture.tick();
    fixture.send(2, Request::Place { owner: 2, key });
    assert_eq!(fixture.responses(), "c2: place 1 of 1 in k for 2");
}
