//! Lease and wait deadlines, to the nanosecond.

use ticketing_engine::{Input, Request, SECOND};

use super::{LEASE, OTHER, THIRD, one_holds_and_three_wait};
use crate::fixture::{Fixture, K, NOTHING, high_limits};
use crate::state_machine::StateMachine;

scenarios![
    waiter_at_its_deadline_is_not_granted,
    waiter_before_its_deadline_is_granted_and_never_times_out,
    a_release_that_comes_before_the_expiry_wins,
    an_expiry_that_comes_before_the_release_wins,
    a_lease_starts_when_its_grant_commits,
    a_lease_that_was_released_before_its_grant_committed_never_starts,
    a_wait_is_counted_from_the_arrival_of_the_frame,
    timed_out_waiters_are_skipped,
    tick_fires_a_bounded_number_of_timers,
    the_next_deadline_is_the_earliest_of_all,
];

/// The holder's lease outlasts the wait.
fn one_waits_for_five_seconds<M: StateMachine>() -> Fixture<M> {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    fixture.acquire(2, K, 2, 5);
    fixture.settle();
    fixture
}

fn waiter_at_its_deadline_is_not_granted<M: StateMachine>() {
    for tick_first in [true, false] {
        let mut fixture = one_waits_for_five_seconds::<M>();
        fixture.advance(5 * SECOND);
        if tick_first {
            fixture.tick();
        }
        fixture.release(1, K, 1);
        fixture.tick();
        assert_eq!(fixture.seal(), "release k 1");
        assert_eq!(fixture.responses(), "c2: timed out k for 2");
        fixture.commit();
        assert_eq!(fixture.responses(), "c1: released k 1");
        assert_eq!(fixture.next_deadline(), None, "the waiter's timer is gone");
    }
}

fn waiter_before_its_deadline_is_granted_and_never_times_out<M: StateMachine>() {
    let mut fixture = one_waits_for_five_seconds::<M>();
    fixture.advance(5 * SECOND - 1);
    fixture.tick();
    fixture.release(1, K, 1);
    assert_eq!(fixture.seal(), "release k 1 and grant 2 to 2 for 10 s");
    fixture.advance(1);
    fixture.tick();
    fixture.send(2, Request::Cancel { owner: 2, key: K });
    assert_eq!(fixture.responses(), NOTHING);
    fixture.commit();
    assert_eq!(fixture.responses(), "c1: released k 1; c2: granted k to 2 under 2 for 14999 ms");
}

fn a_release_that_comes_before_the_expiry_wins<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    fixture.advance(LEASE);
    fixture.release(1, K, 1);
    fixture.tick();
    assert_eq!(fixture.seal(), "release k 1 and grant 2 to 2 for 10 s");
    fixture.commit();
    assert_eq!(fixture.responses(), "c1: released k 1; c2: granted k to 2 under 2 for 20000 ms");
}

fn an_expiry_that_comes_before_the_release_wins<M: StateMachine>() {
    let mut fixture = one_holds_and_three_wait::<M>();
    fixture.advance(LEASE);
    fixture.tick();
    fixture.release(1, K, 1);
    assert_eq!(fixture.seal(), "expire k 1 and grant 2 to 2 for 10 s");
    fixture.commit();
    assert_eq!(fixture.responses(), "c2: granted k to 2 under 2 for 20000 ms; c1: not held k 1");
}

fn a_lease_starts_when_its_grant_commits<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    fixture.seal();
    fixture.advance(100 * SECOND);
    fixture.tick();
    assert_eq!((fixture.seal().as_str(), fixture.next_deadline()), (NOTHING, None));
    fixture.commit();
    assert_eq!(fixture.responses(), "c1: granted k to 1 under 1 for 10000 ms");
    let lease_end = fixture.now + LEASE;
    assert_eq!(fixture.next_deadline(), Some(lease_end));
    fixture.now = lease_end - 1;
    fixture.tick();
    assert_eq!(fixture.seal(), NOTHING);
    fixture.now = lease_end;
    fixture.tick();
    assert_eq!(fixture.seal(), "expire k 1");
    assert_eq!(fixture.next_deadline(), None);
}

fn a_lease_that_was_released_before_its_grant_committed_never_starts<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    fixture.release(1, K, 1);
    fixture.acquire(2, K, 2, 0);
    fixture.release(2, K, 2);
    assert_eq!(fixture.seal(), "grant k 1 to 1 for 10 s; release k 1; grant k 2 to 2 for 10 s; release k 2");
    fixture.commit();
    assert_eq!(fixture.next_deadline(), None);
}

fn a_wait_is_counted_from_the_arrival_of_the_frame<M: StateMachine>() {
    let mut fixture = one_waits_for_five_seconds::<M>();
    let received = fixture.now;
    fixture.advance(3 * SECOND);
    for (owner, wait_secs) in [(3, 3), (4, 4)] {
        fixture.send(
            3,
            Request::Acquire { wait_secs, lease_secs: 1, owner, key: K, received, keeps_place: false },
        );
    }
    assert_eq!(
        fixture.responses(),
        "c3: timed out k for 3",
        "the wait had expired before the request was handled"
    );
    fixture.send(
        3,
        Request::Acquire { wait_secs: 0, lease_secs: 1, owner: 5, key: OTHER, received, keeps_place: false },
    );
    assert_eq!(fixture.settle(), "c3: granted other to 5 under 2 for 4000 ms");
    assert_eq!(fixture.next_deadline(), Some(received + 4 * SECOND));
}

fn timed_out_waiters_are_skipped<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    for (id, wait_secs) in [(2, 3), (3, 5), (4, 20), (5, 3)] {
        fixture.acquire(id, K, id, wait_secs);
    }
    fixture.settle();
    fixture.advance(6 * SECOND);
    fixture.release(1, K, 1);
    assert_eq!(fixture.seal(), "release k 1 and grant 2 to 4 for 10 s");
    fixture.commit();
    assert_eq!(
        fixture.responses(),
        "c1: released k 1; c2: timed out k for 2; c3: timed out k for 3; c4: granted k to 4 under 2 for 16000 ms"
    );
    fixture.tick();
    assert_eq!(fixture.responses(), "c5: timed out k for 5");
}

fn tick_fires_a_bounded_number_of_timers<M: StateMachine>() {
    let mut config = high_limits();
    config.limits.timers_per_tick = 2;
    let mut fixture = Fixture::<M>::new(&config);
    for key in [K, OTHER, THIRD] {
        fixture.acquire(1, key, 1, 0);
    }
    fixture.settle();
    fixture.advance(LEASE);
    fixture.tick();
    assert_eq!(fixture.seal(), "expire k 1; expire other 2");
    assert_eq!(fixture.next_deadline(), Some(fixture.now), "there is more to do");
    fixture.tick();
    assert_eq!(fixture.seal(), "expire third 3");
    assert_eq!(fixture.next_deadline(), None);
}

fn the_next_deadline_is_the_earliest_of_all<M: StateMachine>() {
    let mut fixture = Fixture::<M>::new(&high_limits());
    assert_eq!(fixture.next_deadline(), None);
    let start = fixture.now;
    fixture.verify(1, K, 1);
    fixture.settle();
    assert_eq!(fixture.next_deadline(), Some(start + 600 * SECOND));
    fixture.acquire(1, K, 2, 0);
    fixture.settle();
    assert_eq!(fixture.next_deadline(), Some(start + LEASE));
    fixture.acquire(2, K, 3, 9);
    assert_eq!(fixture.next_deadline(), Some(start + 9 * SECOND));
    fixture.close(2);
    assert_eq!(fixture.next_deadline(), Some(start + LEASE));
    fixture.release(1, K, 1);
    assert_eq!(fixture.next_deadline(), Some(start + 600 * SECOND));
    fixture.handle(Input::Retire);
    assert_eq!(fixture.next_deadline(), None);
}
