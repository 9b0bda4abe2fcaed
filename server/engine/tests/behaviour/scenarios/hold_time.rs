//! The maximum hold time applies across attaches, leader changes and reboots.

use ticketing_engine::{Config, ConnId, Effect, Input, Nanos, Request, SECOND};

use crate::fixture::{Fixture, K, LEASE_SECS, high_limits};
use crate::state_machine::StateMachine;

scenarios![
    repeated_attaches_do_not_extend_a_hold,
    attaches_with_undelivered_responses_do_not_extend_a_hold,
    attaches_that_overtake_their_commits_do_not_extend_a_hold,
    a_renewal_after_an_attach_counts_from_the_first_grant,
    an_undelivered_grant_gets_a_full_lease_at_any_limit,
    a_hold_that_started_before_the_clock_counts_in_full,
];

fn attach<M: StateMachine>(fixture: &mut Fixture<M>, conn: u64, lease_secs: u8) {
    let received = fixture.now;
    fixture.send(conn, Request::Attach { lease_secs, owner: 1, key: K, received });
}

fn renew<M: StateMachine>(fixture: &mut Fixture<M>, token: u64) {
    let received = fixture.now;
    fixture.send(1, Request::Renew { lease_secs: 250, token, key: K, received });
}

fn held<M: StateMachine>(max_hold_secs: u32) -> Fixture<M> {
    let mut fixture = Fixture::<M>::new(&Config { max_hold_secs, ..high_limits() });
    fixture.acquire(1, K, 1, 0);
    fixture.settle();
    fixture
}

/// Runs `step` with a new connection at several intervals and limits. A waiter must get the key no later
/// than `slack_secs` after the limit.
fn assert_bounded<M: StateMachine>(slack_secs: u64, step: impl Fn(&mut Fixture<M>, u64)) {
    for max_hold_secs in [0, 3, 25] {
        for interval in [SECOND / 10, SECOND * 7 / 10, 2 * SECOND] {
            let mut fixture = held::<M>(max_hold_secs);
            fixture.acquire(2, K, 2, 250);
            let limit = Nanos::from(max_hold_secs.max(LEASE_SECS.into())) + slack_secs;
            let deadline = fixture.now + limit * SECOND + 2 * interval;
            for conn in 10.. {
                fixture.advance(interval);
                assert!(fixture.now <= deadline, "limit {max_hold_secs} s, every {interval} ns");
                fixture.tick();
                step(&mut fixture, conn);
                if fixture.responses().contains("granted k to 2") {
                    break;
                }
            }
        }
    }
}

fn repeated_attaches_do_not_extend_a_hold<M: StateMachine>() {
    for lease_secs in [1, LEASE_SECS, 250] {
        assert_bounded::<M>(1, |fixture, conn| {
            attach(fixture, conn, lease_secs);
            fixture.seal();
            fixture.commit();
        });
    }
}

fn attaches_with_undelivered_responses_do_not_extend_a_hold<M: StateMachine>() {
    let grace_secs = u64::from(high_limits().place_grace_secs);
    assert_bounded::<M>(1 + grace_secs, |fixture, conn| {
        attach(fixture, conn, 1);
        fixture.handle(Input::Detached(ConnId(conn)));
        fixture.seal();
        fixture.commit();
    });
}

fn attaches_that_overtake_their_commits_do_not_extend_a_hold<M: StateMachine>() {
    assert_bounded::<M>(4, |fixture, conn| {
        attach(fixture, conn, LEASE_SECS);
        fixture.commit();
        fixture.seal();
    });
}

fn a_renewal_after_an_attach_counts_from_the_first_grant<M: StateMachine>() {
    let mut fixture = held::<M>(25);
    fixture.advance(9 * SECOND);
    attach(&mut fixture, 9, 10);
    assert_eq!(fixture.seal(), "release k 1 and grant 2 to 1 for 10 s; renew k 2 for 10 s after 9 s");
    fixture.commit();
    renew(&mut fixture, 2);
    assert_eq!(fixture.seal(), "renew k 2 for 16 s after 9 s");
}

fn an_undelivered_grant_gets_a_full_lease_at_any_limit<M: StateMachine>() {
    let mut fixture = held::<M>(0);
    fixture.handle(Input::Unclaimed { connection: ConnId(1), token: 1, key: K });
    fixture.handle(Input::Detached(ConnId(1)));
    fixture.advance(2 * SECOND);
    attach(&mut fixture, 8, 10);
    assert_eq!(fixture.settle(), "c8: claimed k for 1 under 2 for 10000 ms");
    fixture.advance(4 * SECOND);
    attach(&mut fixture, 9, 10);
    assert_eq!(fixture.settle(), "c9: claimed k for 1 under 3 for 6000 ms", "the rest of the lease");
    attach(&mut fixture, 10, 10);
    assert!(fixture.settle().contains("unknown"));
}

/// The clock shows 1,000 s here, as it does right after a boot.
fn a_hold_that_started_before_the_clock_counts_in_full<M: StateMachine>() {
    let applied = [
        (9 * SECOND, Effect::Grant { key: K, owner: 1, token: 1, lease_secs: 10 }),
        (4 * SECOND, Effect::Renew { key: K, token: 1, lease_secs: 10, held_secs: 3_370 }),
    ];
    let mut fixture = Fixture::<M>::after(&Config { max_hold_secs: 3_400, ..high_limits() }, &applied);
    renew(&mut fixture, 1);
    assert_eq!(fixture.seal(), "renew k 1 for 26 s after 3374 s");
}
