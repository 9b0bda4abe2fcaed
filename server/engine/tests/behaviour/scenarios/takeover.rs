//! A new leader's engine, restored from replicated state.

use ticketing_engine::{Config, Effect, Input, SECOND};

use super::{LEASE, OTHER, THIRD};
use crate::fixture::{Fixture, K, LEASE_SECS, NOTHING, high_limits};
use crate::model::Key;
use crate::state_machine::StateMachine;

scenarios![
    restored_lease_runs_from_its_grant,
    overdue_leases_expire_in_order_at_the_first_tick,
    simultaneous_leases_expire_in_token_order,
    restored_tombstone_keeps_its_age,
    tokens_continue_after_the_last_one,
    restored_lock_is_not_revoked,
    restored_lock_supports_release_verify_and_queueing,
    restored_locks_and_tombstones_count_against_the_limits,
];

fn grant(key: Key, owner: u64, token: u64) -> Effect<'static> {
    Effect::Grant { key, owner, token, lease_secs: LEASE_SECS }
}

fn restored_lease_runs_from_its_grant<M: StateMachine>() {
    let hand_off =
        Effect::HandOff { key: OTHER, ended: 2, expired: false, owner: 3, token: 3, lease_secs: LEASE_SECS };
    let applied = [(LEASE - 1, grant(K, 1, 1)), (LEASE, grant(OTHER, 2, 2)), (LEASE - 2, hand_off)];
    let mut fixture = Fixture::<M>::after(&high_limits(), &applied);
    fixture.tick();
    assert_eq!((fixture.seal().as_str(), fixture.next_deadline()), (NOTHING, Some(fixture.now + 1)));
    fixture.advance(1);
    fixture.tick();
    assert_eq!((fixture.seal().as_str(), fixture.next_deadline()), ("expire k 1", Some(fixture.now + 1)));
    fixture.advance(1);
    fixture.tick();
    assert_eq!((fixture.seal().as_str(), fixture.next_deadline()), ("expire other 3", None));
}

fn overdue_leases_expire_in_order_at_the_first_tick<M: StateMachine>() {
    let long = Effect::Grant { key: THIRD, owner: 3, token: 3, lease_secs: 200 };
    let applied = [(LEASE + 9, grant(K, 1, 1)), (LEASE + 7, grant(OTHER, 2, 2)), (LEASE, long)];
    let mut fixture = Fixture::<M>::after(&high_limits(), &applied);
    // Here the start times are in grant order, but after a snapshot they need not be.
    fixture.tick();
    assert_eq!(fixture.seal(), "expire k 1; expire other 2");
    assert_eq!(fixture.next_deadline(), Some(fixture.now + 190 * SECOND));
}

fn simultaneous_leases_expire_in_token_order<M: StateMachine>() {
    let keys: [Key; 4] = [THIRD, K, OTHER, b"a"];
    let applied = (1u64..).zip(keys).map(|(token, key)| (LEASE, grant(key, 9, token))).collect::<Vec<_>>();
    let mut fixture = Fixture::<M>::after(&high_limits(), &applied);
    fixture.tick();
    assert_eq!(fixture.seal(), "expire third 1; expire k 2; expire other 3; expire a 4");
}

fn restored_tombstone_keeps_its_age<M: StateMachine>() {
    let add_tombstone = |owner| Effect::AddTombstone { key: K, owner };
    let applied = [(599 * SECOND, add_tombstone(1)), (1, add_tombstone(2))];
    let mut fixture = Fixture::<M>::after(&high_limits(), &applied);
    fixture.acquire(1, K, 1, 30);
    fixture.acquire(1, K, 2, 30);
    fixture.verify(2, K, 1);
    assert_eq!(fixture.responses(), "c1: busy k for 1; c1: busy k for 2");
    assert_eq!(fixture.seal(), "barrier", "the tombstone already exists");
    fixture.advance(SECOND);
    fixture.tick();
    assert_eq!(fixture.seal(), "remove tombstone 1 for k");
    assert_eq!(fixture.next_deadline(), Some(fixture.now + 599 * SECOND - 1));
    fixture.acquire(1, K, 1, 30);
    assert_eq!(fixture.seal(), "grant k 1 to 1 for 10 s");
}

fn tokens_continue_after_the_last_one<M: StateMachine>() {
    let of = |next_token, last: u64| {
        let applied = [(0, grant(K, 1, last)), (0, Effect::Release { key: K, token: last })];
        let mut fixture = Fixture::<M>::after(&Config { next_token, ..high_limits() }, &applied);
        fixture.acquire(1, K, 1, 0);
        fixture.seal()
    };
    assert_eq!(of(1, 7), "grant k 8 to 1 for 10 s");
    assert_eq!(of(8, 7), "grant k 8 to 1 for 10 s");
    assert_eq!(of(100, 7), "grant k 100 to 1 for 10 s");
    assert_eq!(of(1, u64::MAX - 1), format!("grant k {} to 1 for 10 s", u64::MAX));
    assert_eq!(of(1, u64::MAX), NOTHING);
    let mut fixture = Fixture::<M>::after(&high_limits(), &[(0, grant(K, 1, u64::MAX))]);
    fixture.acquire(1, OTHER, 1, 0);
    assert_eq!(fixture.responses(), "c1: busy other for 1");
}

fn restored_lock_is_not_revoked<M: StateMachine>() {
    let mut fixture = Fixture::<M>::after(&high_limits(), &[(SECOND, grant(K, 1, 1))]);
    fixture.acquire(2, K, 2, 30);
    fixture.handle(Input::Undelivered { token: 1, key: K });
    fixture.close(1);
    assert_eq!(fixture.seal(), NOTHING, "a previous leader may have acknowledged it");
    fixture.advance(LEASE - SECOND);
    fixture.tick();
    assert_eq!(fixture.seal(), "expire k 1 and grant 2 to 2 for 10 s");
    fixture.handle(Input::Undelivered { token: 2, key: K });
    assert_eq!(fixture.seal(), "release k 2", "this grant is from the current epoch");
}

fn restored_lock_supports_release_verify_and_queueing<M: StateMachine>() {
    let mut fixture = Fixture::<M>::after(&high_limits(), &[(SECOND, grant(K, 1, 1))]);
    fixture.acquire(2, K, 2, 0);
    fixture.acquire(2, K, 3, 30);
    fixture.verify(2, K, 1);
    fixture.release(2, K, 2);
    fixture.release(2, K, 1);
    fixture.release(2, K, 1);
    assert_eq!(
        fixture.settle(),
        "c2: timed out k for 2; c2: verified k of 1 under 1; c2: not held k 2; c2: released k 1; \
         c2: granted k to 3 under 2 for 10000 ms; c2: not held k 1"
    );
}

fn restored_locks_and_tombstones_count_against_the_limits<M: StateMachine>() {
    let mut config = high_limits();
    (config.limits.held, config.limits.tombstones) = (1, 1);
    let tombstone = Effect::AddTombstone { key: OTHER, owner: 9 };
    let mut fixture = Fixture::<M>::after(&config, &[(SECOND, grant(K, 1, 1)), (SECOND, tombstone)]);
    fixture.acquire(2, OTHER, 2, 30);
    fixture.verify(2, OTHER, 3);
    assert_eq!(fixture.responses(), "c2: busy other for 2; c2: no capacity to verify other for 3");
}
