//! A client that lost its connection, and comes back for its place, or does not.

use ticketing_engine::{ConnId, Input, Request, SECOND};

use super::one_holds_and_three_wait;
use crate::scene::{K, NOTHING, Scene};
use crate::state_machine::StateMachine;

stories![
    a_place_is_kept_and_taken_up_again,
    a_grant_waits_for_its_owner_and_is_given_anew,
    at_the_end_of_the_grace_all_of_a_client_leaves_at_once,
    a_short_lease_lasts_as_long_as_the_grace,
    an_answer_that_never_left_waits_for_its_owner,
    a_claim_that_the_log_refuses_says_nothing_about_the_place,
    a_late_attach_lets_nobody_in_before_the_end_that_was_told,
    a_late_attach_keeps_a_renewal,
];

fn part<M: StateMachine>(scene: &mut Scene<M>, conn: u64) {
    scene.handle(Input::Parted(ConnId(conn)));
}

fn attach<M: StateMachine>(scene: &mut Scene<M>, conn: u64, owner: u64) {
    let received = scene.now;
    scene.ask(conn, Request::Attach { lease_secs: 20, owner, key: K, received });
}

fn a_place_is_kept_and_taken_up_again<M: StateMachine>() {
    let mut scene = one_holds_and_three_wait::<M>();
    part(&mut scene, 2);
    attach(&mut scene, 9, 2);
    assert_eq!(scene.settle(), NOTHING);
    // The connection is over, the place is not.
    scene.pass(4 * SECOND);
    scene.tick();
    scene.release(1, K, 1);
    assert_eq!(scene.settle(), "c1: released k 1; c9: granted k to 2 under 2 for 24000 ms");
}

fn a_grant_waits_for_its_owner_and_is_given_anew<M: StateMachine>() {
    let mut scene = one_holds_and_three_wait::<M>();
    part(&mut scene, 2);
    scene.release(1, K, 1);
    assert_eq!(scene.settle(), "c1: released k 1");
    scene.pass(2 * SECOND);
    attach(&mut scene, 9, 2);
    assert_eq!(scene.seal(), "release k 2 and grant 3 to 2 for 20 s");
    scene.commit();
    assert_eq!(scene.said(), "c9: claimed k for 2 under 3 for 20000 ms");
    scene.pass(2 * SECOND);
    scene.tick();
    assert_eq!(scene.seal(), NOTHING, "the grace ends, the lease goes on");
}

fn at_the_end_of_the_grace_all_of_a_client_leaves_at_once<M: StateMachine>() {
    let mut scene = one_holds_and_three_wait::<M>();
    scene.acquire(2, K, 5, 30);
    part(&mut scene, 2);
    scene.release(1, K, 1);
    assert_eq!(scene.settle(), "c1: released k 1");
    scene.pass(3 * SECOND - 1);
    scene.tick();
    assert_eq!(scene.seal(), NOTHING);
    scene.pass(1);
    scene.tick();
    assert_eq!(scene.settle(), "c3: granted k to 3 under 3 for 13000 ms");
    scene.release(3, K, 3);
    scene.settle();
    scene.release(4, K, 4);
    assert_eq!(scene.seal(), "release k 4", "the second place of the client is gone, too");
}

fn a_short_lease_lasts_as_long_as_the_grace<M: StateMachine>() {
    let mut scene = one_holds_and_three_wait::<M>();
    let received = scene.now;
    scene.ask(
        5,
        Request::Acquire { wait_secs: 30, lease_secs: 1, owner: 5, key: K, received, keeps_place: false },
    );
    for conn in 2..=4 {
        scene.close(conn);
    }
    part(&mut scene, 5);
    scene.release(1, K, 1);
    scene.settle();
    scene.pass(2 * SECOND);
    scene.tick();
    assert_eq!(scene.seal(), NOTHING);
    attach(&mut scene, 9, 5);
    assert_eq!(scene.settle(), "c9: claimed k for 5 under 3 for 20000 ms");
}

fn an_answer_that_never_left_waits_for_its_owner<M: StateMachine>() {
    let mut scene = one_holds_and_three_wait::<M>();
    scene.release(1, K, 1);
    assert_eq!(scene.settle(), "c1: released k 1; c2: granted k to 2 under 2 for 10000 ms");
    scene.handle(Input::Unclaimed { connection: ConnId(2), token: 2, key: K });
    part(&mut scene, 2);
    assert_eq!(scene.settle(), NOTHING);
    scene.pass(3 * SECOND);
    scene.tick();
    assert_eq!(scene.settle(), "c3: granted k to 3 under 3 for 13000 ms");
}

fn a_claim_that_the_log_refuses_says_nothing_about_the_place<M: StateMachine>() {
    let mut scene = one_holds_and_three_wait::<M>();
    attach(&mut scene, 9, 1);
    assert_eq!(scene.seal(), "release k 1 and grant 2 to 1 for 20 s");
    scene.handle(Input::Refused(2));
    let said = scene.said();
    assert!(said.contains("c9: elsewhere k for 1"), "{said}");
    assert!(said.contains("c2: busy k for 2"), "{said}");
    attach(&mut scene, 9, 2);
    assert_eq!(scene.said(), "c9: elsewhere k for 2");
}

/// Nothing happens for so long; then the next one gets the key.
fn is_held_for<M: StateMachine>(scene: &mut Scene<M>, secs: u64) {
    scene.pass(secs * SECOND - 1);
    scene.tick();
    assert_eq!(scene.seal(), NOTHING);
    scene.pass(1);
    scene.tick();
    assert!(scene.settle().contains("granted k to 2"));
}

/// The client has given connection 8 up, and has its lock from connection 9.
fn a_late_attach_lets_nobody_in_before_the_end_that_was_told<M: StateMachine>() {
    let (connection, token) = (ConnId(8), 3);
    let unsent = [Input::Unclaimed { connection, token, key: K }, Input::Undelivered { token, key: K }];
    for end in [Input::Parted(connection), Input::Closed(connection)] {
        for unsent in unsent.map(Some).into_iter().chain([None]) {
            let mut scene = one_holds_and_three_wait::<M>();
            attach(&mut scene, 9, 1);
            assert_eq!(scene.settle(), "c9: claimed k for 1 under 2 for 20000 ms");
            attach(&mut scene, 8, 1);
            if let Some(unsent) = unsent {
                scene.settle();
                scene.handle(unsent);
            }
            scene.handle(end);
            assert_eq!(scene.settle(), NOTHING);
            is_held_for(&mut scene, 20);
        }
    }
}

fn a_late_attach_keeps_a_renewal<M: StateMachine>() {
    let mut scene = one_holds_and_three_wait::<M>();
    let received = scene.now;
    scene.ask(1, Request::Renew { lease_secs: 25, token: 1, key: K, received });
    scene.settle();
    // The second one finds a grant that has no end yet.
    attach(&mut scene, 8, 1);
    attach(&mut scene, 9, 1);
    assert!(
        scene.settle().ends_with("c9: claimed k for 1 under 3 for 20000 ms"),
        "no more than it asked for"
    );
    is_held_for(&mut scene, 25);
}
