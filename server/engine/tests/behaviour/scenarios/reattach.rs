//! Clients that lose their connection and may reattach.

use ticketing_engine::{ConnId, Input, Request, SECOND};

use super::one_holds_and_three_wait;
use crate::fixture::{Fixture, K, NOTHING};
use crate::state_machine::StateMachine;

scenarios![
    waiter_reattaches_to_its_queue_entry,
    detached_grant_is_claimed_with_a_new_token,
    grace_expiry_removes_all_waiters_and_grants,
    short_lease_is_extended_to_the_grace_period,
    unsent_grant_is_held_for_the_grace_period,
    rejected_claim_redirects_to_the_leader,
    late_attach_does_not_shorten_an_acknowledged_lease,
    a_late_attach_keeps_a_renewal,
];

fn detach<M: StateMachine>(fixture: &mut Fixture<M>, conn: u64) {
    fixture.handle(Input::Detached(ConnId(conn)));
}

fn attach<M: StateMachine>(fixture: &mut Fixture<M>, conn: u64, owner: u64) {
    let received = fixture.now;
    fixture.send(conn, Request::Attach { lease_secs: 20, owner, key: K, received });
}

fn waiter_reattaches_to_its_queue_entry<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    detach(&mut fixture, 2);
    attach(&mut fixture, 9, 2);
    assert_eq!(fixture.settle(), NOTHING);
    // The queue entry outlives the old connection's grace period.
    fixture.advance(4 * SECOND);
    fixture.tick();
    fixture.release(1, K, 1);
    assert_eq!(fixture.settle(), "c1: released k 1; c9: granted k to 2 under 2 for 24000 ms");
}

fn detached_grant_is_claimed_with_a_new_token<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    detach(&mut fixture, 2);
    fixture.release(1, K, 1);
    assert_eq!(fixture.settle(), "c1: released k 1");
    fixture.advance(2 * SECOND);
    attach(&mut fixture, 9, 2);
    assert_eq!(fixture.seal(), "4 leaves; release k 2 and grant 3 to 2 for 20 s");
    fixture.commit();
    assert_eq!(fixture.responses(), "c9: claimed k for 2 under 3 for 20000 ms");
    fixture.advance(2 * SECOND);
    fixture.tick();
    assert_eq!(fixture.seal(), NOTHING, "the lease outlasts the grace period");
}

fn grace_expiry_removes_all_waiters_and_grants<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    fixture.acquire(2, K, 5, 30);
    detach(&mut fixture, 2);
    fixture.release(1, K, 1);
    assert_eq!(fixture.settle(), "c1: released k 1");
    fixture.advance(3 * SECOND - 1);
    fixture.tick();
    assert_eq!(fixture.seal(), NOTHING);
    fixture.advance(1);
    fixture.tick();
    assert_eq!(fixture.settle(), "c3: granted k to 3 under 3 for 13000 ms");
    fixture.release(3, K, 3);
    fixture.settle();
    fixture.release(4, K, 4);
    assert_eq!(fixture.seal(), "release k 4", "the client's second queue entry is also gone");
}

fn short_lease_is_extended_to_the_grace_period<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    let received = fixture.now;
    fixture.send(
        5,
        Request::Acquire { wait_secs: 30, lease_secs: 1, owner: 5, key: K, received, keeps_place: false },
    );
    for conn in 2..=4 {
        fixture.close(conn);
    }
    detach(&mut fixture, 5);
    fixture.release(1, K, 1);
    fixture.settle();
    fixture.advance(2 * SECOND);
    fixture.tick();
    assert_eq!(fixture.seal(), NOTHING);
    attach(&mut fixture, 9, 5);
    assert_eq!(fixture.settle(), "c9: claimed k for 5 under 3 for 20000 ms");
}

fn unsent_grant_is_held_for_the_grace_period<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    fixture.release(1, K, 1);
    assert_eq!(fixture.settle(), "c1: released k 1; c2: granted k to 2 under 2 for 10000 ms");
    fixture.handle(Input::Unclaimed { connection: ConnId(2), token: 2, key: K });
    detach(&mut fixture, 2);
    assert_eq!(fixture.settle(), NOTHING);
    fixture.advance(3 * SECOND);
    fixture.tick();
    assert_eq!(fixture.settle(), "c3: granted k to 3 under 3 for 13000 ms");
}

fn rejected_claim_redirects_to_the_leader<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    attach(&mut fixture, 9, 1);
    assert_eq!(fixture.seal(), "release k 1 and grant 2 to 1 for 20 s");
    fixture.handle(Input::Refused(2));
    let responses = fixture.responses();
    assert!(responses.contains("c9: elsewhere k for 1"), "{responses}");
    assert!(responses.contains("c2: busy k for 2"), "{responses}");
    attach(&mut fixture, 9, 2);
    assert_eq!(fixture.responses(), "c9: elsewhere k for 2");
}

/// Asserts that the lock is held for exactly `secs` and then passes to the next waiter.
fn assert_held_for<M: StateMachine>(fixture: &mut Fixture<M>, secs: u64) {
    fixture.advance(secs * SECOND - 1);
    fixture.tick();
    assert_eq!(fixture.seal(), NOTHING);
    fixture.advance(1);
    fixture.tick();
    assert!(fixture.settle().contains("granted k to 2"));
}

/// The client has abandoned connection 8 and received its lock on connection 9.
fn late_attach_does_not_shorten_an_acknowledged_lease<M: StateMachine>() {
    let (connection, token) = (ConnId(8), 3);
    let unsent = [Input::Unclaimed { connection, token, key: K }, Input::Undelivered { token, key: K }];
    for end in [Input::Detached(connection), Input::Closed(connection)] {
        for unsent in unsent.map(Some).into_iter().chain([None]) {
            let mut fixture = one_holds_and_three_wait::<M>();
            attach(&mut fixture, 9, 1);
            assert_eq!(fixture.settle(), "c9: claimed k for 1 under 2 for 20000 ms");
            attach(&mut fixture, 8, 1);
            if let Some(unsent) = unsent {
                fixture.settle();
                fixture.handle(unsent);
            }
            fixture.handle(end);
            assert_eq!(fixture.settle(), NOTHING);
            assert_held_for(&mut fixture, 20);
        }
    }
}

fn a_late_attach_keeps_a_renewal<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    let received = fixture.now;
    fixture.send(1, Request::Renew { lease_secs: 25, token: 1, key: K, received });
    fixture.settle();
    // The second attach finds an uncommitted grant.
    attach(&mut fixture, 8, 1);
    attach(&mut fixture, 9, 1);
    assert!(
        fixture.settle().ends_with("c9: claimed k for 1 under 3 for 20000 ms"),
        "the reported lease is no longer than requested"
    );
    assert_held_for(&mut fixture, 25);
}
