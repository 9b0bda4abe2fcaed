//! A new leader continues from what the previous one has logged: limits, reservations and hold times.

use ticketing_engine::{Config, ConnId, Effect, Input, Request, SECOND, Table};

use crate::fixture::{Fixture, K, LEASE_SECS, NOTHING, high_limits};
use crate::state_machine::StateMachine;

scenarios![
    changed_limit_survives_a_failover,
    limit_change_is_acknowledged_after_its_commit,
    extensions_stay_in_order_when_the_epoch_ends,
    limit_change_does_not_prolong_other_waits,
    grace_period_does_not_prevent_a_renewal,
    dead_waiter_delays_a_new_leader_by_the_grace_period,
    reserved_grant_can_be_claimed_after_a_long_election,
    grant_in_use_is_not_revoked_by_a_new_leader,
    reservation_is_an_entry_that_an_earlier_release_removes,
    hold_time_does_not_drift_across_failovers,
];

const GRACE: u64 = 3 * SECOND;

/// Owners 1 to 3 hold shares with limit 9. Owners 4 and 5 wait behind a writer that is not replicated.
fn waiters_with_limit<M: StateMachine>(limit: u16) -> Fixture<M> {
    let mut fixture = Fixture::<M>::new(&high_limits());
    (1..=3).for_each(|id| fixture.acquire_with_limit(id, K, id, 9, 0));
    fixture.acquire(9, K, 9, 30);
    (4..=5).for_each(|id| fixture.acquire_with_limit(id, K, id, limit, 30));
    fixture.handle(Input::WriteAllPlaces);
    fixture.settle();
    fixture
}

pub(crate) fn changed_limit_survives_a_failover<M: StateMachine>() {
    let admitted = "c4: claimed k for 4 under 5 for 10000 ms, slot 3 of 5, generation 1";
    for (before, after, expected) in [(5, 2, NOTHING), (2, 5, admitted)] {
        let mut fixture = waiters_with_limit::<M>(before);
        fixture.extend(4, K, 4, 0, after);
        assert_eq!(fixture.settle(), "c4: extended 2 of 3 in k for 4");
        fixture.fail_over(&high_limits());
        fixture.tick();
        assert_eq!(fixture.seal() == NOTHING, expected == NOTHING, "owner 4 is still the first");
        fixture.attach(4, K, 4, LEASE_SECS);
        assert_eq!(fixture.settle(), expected);
    }
}

fn limit_change_is_acknowledged_after_its_commit<M: StateMachine>() {
    let mut fixture = waiters_with_limit::<M>(5);
    fixture.extend(4, K, 4, 0, 2);
    fixture.handle(Input::Detached(ConnId(4)));
    fixture.attach(6, K, 4, LEASE_SECS);
    fixture.extend(6, K, 4, 0, 2);
    fixture.extend(5, K, 5, 0, 2);
    assert_eq!(fixture.responses(), NOTHING);
    fixture.handle(Input::Retire);
    assert!(fixture.responses().starts_with("c6: extended 0 of 3 in k for 4; c5: extended 0 of 3"));
}

/// A client matches them by order, and would otherwise measure a lease from too late an extension.
fn extensions_stay_in_order_when_the_epoch_ends<M: StateMachine>() {
    for ends_at in 0..3 {
        let mut fixture = waiters_with_limit::<M>(5);
        fixture.extend(4, K, 4, 0, 6);
        fixture.seal();
        if ends_at == 0 {
            fixture.handle(Input::Retire);
        }
        fixture.extend(4, K, 4, 0, 2);
        if ends_at == 2 {
            fixture.seal();
            fixture.handle(Input::Refused(3));
        }
        fixture.handle(Input::Retire);
        assert!(!fixture.responses().contains("extended"));
        fixture.commit();
        assert!(fixture.responses().starts_with("c4: extended 2 of 3 in k for 4; c4: extended 0 of"));
    }
}

fn limit_change_does_not_prolong_other_waits<M: StateMachine>() {
    let mut fixture = waiters_with_limit::<M>(2);
    let (lease_secs, received, keeps_place) = (LEASE_SECS, fixture.now, true);
    fixture.send(6, Request::Acquire { wait_secs: 6, lease_secs, owner: 6, key: K, received, keeps_place });
    fixture.handle(Input::WriteAllPlaces);
    fixture.settle();
    fixture.advance(5 * SECOND);
    fixture.extend(4, K, 4, 0, 3);
    fixture.settle();
    fixture.fail_over(&high_limits());
    assert_eq!(fixture.next_deadline(), Some(received + 6 * SECOND));
}

fn grace_period_does_not_prevent_a_renewal<M: StateMachine>() {
    for mut fixture in unclaimed_grants::<M>() {
        fixture.fail_over(&Config { place_grace_secs: 30, ..high_limits() });
        fixture.verify(7, K, 2);
        fixture.settle();
        // No renewal may shorten a lease that the client knows.
        for (lease_secs, is_renewed) in [(1, false), (LEASE_SECS, true), (20, true), (LEASE_SECS, false)] {
            fixture.advance(SECOND);
            fixture.renew(7, K, 2, lease_secs);
            assert_eq!(fixture.seal() != "barrier", is_renewed, "{lease_secs} s");
        }
    }
}

/// Token 2 is granted to owner 2, who never receives it, and owner 3 waits. There is one fixture for each
/// kind of grant and each point at which the connection can end.
fn unclaimed_grants<M: StateMachine>() -> impl Iterator<Item = Fixture<M>> {
    [1, 2].into_iter().flat_map(|limit| (0..4).map(move |at| (limit, at))).map(|(limit, detach_at)| {
        let mut fixture = Fixture::<M>::new(&high_limits());
        fixture.acquire(1, K, 1, 0);
        fixture.acquire_with_limit(2, K, 2, limit, 250);
        fixture.acquire_with_limit(3, K, 3, 1, 250);
        fixture.handle(Input::WriteAllPlaces);
        fixture.settle();
        let reach = |fixture: &mut Fixture<M>, point| {
            if point == detach_at {
                fixture.handle(Input::Detached(ConnId(2)));
            }
        };
        reach(&mut fixture, 0);
        fixture.release(1, K, 1);
        fixture.seal();
        reach(&mut fixture, 1);
        fixture.commit();
        reach(&mut fixture, 2);
        if fixture.responses().contains("granted") {
            fixture.handle(Input::Unclaimed { connection: ConnId(2), token: 2, key: K });
        }
        reach(&mut fixture, 3);
        assert!(fixture.seal() == NOTHING || detach_at > 0, "a known disconnect is logged with the grant");
        fixture.commit();
        fixture
    })
}

/// Asserts that owner 3 gets the key exactly `delay` after a failover.
fn assert_passes_after<M: StateMachine>(mut fixture: Fixture<M>, delay: u64) {
    fixture.fail_over(&high_limits());
    fixture.attach(3, K, 3, LEASE_SECS);
    for (step, is_granted) in [(delay - 1, false), (1, true)] {
        fixture.advance(step);
        fixture.tick();
        assert_eq!(fixture.settle().contains("granted k to 3"), is_granted);
    }
}

pub(crate) fn dead_waiter_delays_a_new_leader_by_the_grace_period<M: StateMachine>() {
    for mut fixture in unclaimed_grants::<M>() {
        fixture.fail_over(&high_limits());
        fixture.settle();
        assert_passes_after(fixture, GRACE);
    }
}

fn reserved_grant_can_be_claimed_after_a_long_election<M: StateMachine>() {
    for mut fixture in unclaimed_grants::<M>() {
        fixture.advance(60 * SECOND);
        fixture.fail_over(&Config { max_hold_secs: 0, ..high_limits() });
        fixture.advance(GRACE - 1);
        fixture.tick();
        fixture.attach(7, K, 2, LEASE_SECS);
        assert!(fixture.settle().starts_with("c7: claimed k for 2 under 3 for 10000 ms"));
    }
}

pub(crate) fn grant_in_use_is_not_revoked_by_a_new_leader<M: StateMachine>() {
    let uses: [fn(&mut Fixture<M>); 5] = [
        |it| it.verify(7, K, 2),
        |it| it.attach(7, K, 2, LEASE_SECS),
        |it| it.renew(7, K, 2, 1),
        |it| it.declare(7, K, 2, b"a"),
        // A delayed attach replaces a grant that is in use, and its response is never sent.
        |it| {
            it.verify(7, K, 2);
            it.attach(8, K, 2, 1);
            it.handle(Input::Detached(ConnId(8)));
            it.settle();
        },
    ];
    for (start_using, is_restored) in uses.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        for mut fixture in unclaimed_grants::<M>() {
            if is_restored {
                fixture.fail_over(&high_limits());
            }
            start_using(&mut fixture);
            // A share cannot have a value.
            if !fixture.settle().contains("Conflict") {
                assert_passes_after(fixture, u64::from(LEASE_SECS) * SECOND);
            }
        }
    }
}

/// Such a release removes the entries of keys that are not held. A reservation without a grant is removed too.
fn reservation_is_an_entry_that_an_earlier_release_removes<M: StateMachine>() {
    for fixture in unclaimed_grants::<M>() {
        let entries = fixture.table.places().map(|entry| (entry.key, entry.owner));
        assert!(entries.eq([(K, 3), (b"".as_slice(), 2)]));
    }
    let orphan = Effect::Wait { key: b"", owner: 2, place: 7, wait_secs: 0, waited_ms: 0, lease_secs: 0 };
    let mut fixture = Fixture::<M>::after(&high_limits(), &[(0, orphan)]);
    fixture.settle();
    assert_eq!(fixture.table.queued(), 0);
}

fn hold_time_does_not_drift_across_failovers<M: StateMachine>() {
    let held_secs =
        |table: &Table| table.locks().chain(table.shares().map(|it| it.0)).next().unwrap().held_secs;
    for (limit, claims) in [(1, false), (1, true), (2, false), (2, true)] {
        let mut fixture = Fixture::<M>::new(&high_limits());
        let start = fixture.now;
        fixture.acquire_with_limit(1, K, 1, limit, 0);
        fixture.settle();
        for _ in 0..50 {
            fixture.fail_over(&high_limits());
            fixture.advance(SECOND * 13 / 10);
            if claims {
                fixture.attach(1, K, 1, LEASE_SECS);
            } else {
                fixture.renew(1, K, 1, LEASE_SECS);
            }
            fixture.settle();
        }
        assert_eq!(u64::from(held_secs(&fixture.table)), (fixture.now - start) / SECOND);
    }
}
