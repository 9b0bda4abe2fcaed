//! Response matching and fatal frames.

use super::*;

#[test]
fn unmatched_response_is_fatal() {
    let other = Key::new("seat:13").unwrap();
    let wrong: [Response<'_>; 10] = [
        granted_until(2, 7, 1),
        granted(2, 7),
        Response::Granted { token: 7, owner: 1, key: other },
        Response::TimedOut { owner: 1, key: other },
        busy(44),
        timed_out(2),
        released(1),
        not_held(45),
        Response::Released { token: 44, key: other },
        Response::Place { owner: 1, place: 1, waiters: 1, key: key() },
    ];
    for frame in wrong {
        let mut rig = Rig::new(true);
        rig.acquire(1, 30);
        rig.release(4, 44);
        rig.write_all();
        assert!(matches!(rig.receive(frame), Err(ConnectionError::Unsolicited(_))), "{frame:?}");
        rig.end();
        assert_eq!(rig.outcomes(), ["1 lost sent 0", "4 lost sent 0"], "{frame:?}");
    }
}

#[test]
fn response_to_an_unsent_request_is_fatal() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 30);
    assert!(matches!(rig.receive(granted_until(1, 7, 1)), Err(ConnectionError::Unsolicited(_))));
    rig.end();
    assert_eq!(rig.outcomes(), ["1 unsent"]);
}

#[test]
fn frames_after_a_fatal_frame_are_ignored() {
    let fatal: [&[u8]; 7] = [
        b"Eoverloaded\n",
        b"Esomething_new\n",
        b"E\n",
        b"Zwhat\n",
        b"T12345678two words\n",
        b"M\xff\n",
        &[b'L'; 193],
    ];
    for frame in fatal {
        let mut rig = Rig::new(true);
        rig.acquire(1, 30);
        rig.acquire(2, 30);
        rig.write_all();
        let mut bytes = Vec::new();
        granted_until(1, 7, 1000).encode(&mut bytes);
        bytes.extend_from_slice(frame);
        granted_until(2, 8, 1000).encode(&mut bytes);
        let outcome = rig.session.read(rig.now, &bytes);
        assert!(outcome.is_err(), "{}", String::from_utf8_lossy(frame));
        rig.end();
        assert_eq!(rig.outcomes(), ["1 granted 7 ends 995", "2 lost sent 0"]);
    }
}

#[test]
fn error_frame_reason_is_preserved() {
    let mut rig = Rig::new(true);
    let outcome = rig.receive(Response::Error { reason: "shutting_down" });
    assert!(matches!(outcome, Err(ConnectionError::Refused(reason)) if &*reason == "shutting_down"));
    let outcome = Rig::new(true).receive(Response::Error { reason: "auth_failed" });
    assert!(matches!(outcome, Err(ConnectionError::AuthFailed(_))));
}

#[test]
fn extension_frames_are_malformed_without_the_extension() {
    for frame in [granted_until(1, 7, 1), Response::Place { owner: 1, place: 1, waiters: 1, key: key() }] {
        let mut rig = Rig::new(false);
        rig.acquire(1, 30);
        rig.write_all();
        assert!(matches!(rig.receive(frame), Err(ConnectionError::Malformed(_))));
    }
}

#[test]
fn releases_of_one_lock_complete_in_order() {
    let mut rig = Rig::new(true);
    for id in 1..=4 {
        rig.release(id, 9);
    }
    rig.write_all();
    rig.receive(released(9)).unwrap();
    for _ in 0..3 {
        rig.receive(not_held(9)).unwrap();
    }
    assert_eq!(rig.outcomes(), ["1 released", "2 not held", "3 not held", "4 not held"]);
    assert!(matches!(rig.receive(not_held(9)), Err(ConnectionError::Unsolicited(_))));
}

#[test]
fn one_token_with_two_keys_is_two_requests() {
    let mut rig = Rig::new(true);
    rig.release(1, 9);
    let request = Request::new("other".into(), Kind::Release { token: 9 }, START + 5 * SEC);
    rig.session.submit(rig.now, request, rig.recorder(2));
    rig.write_all();
    rig.receive(Response::NotHeld { token: 9, key: Key::new("other").unwrap() }).unwrap();
    rig.receive(released(9)).unwrap();
    assert_eq!(rig.outcomes(), ["2 not held", "1 released"]);
}

#[test]
fn non_leader_redirects_releases() {
    let mut rig = Rig::new(true);
    rig.release(1, 9);
    rig.verify(2, 77, START);
    rig.acquire(3, 30);
    rig.write_all();
    // An M that follows a B applies only to that acquire.
    rig.receive(busy(3)).unwrap();
    rig.receive(Response::Moved { address: "b:1" }).unwrap();
    assert_eq!(rig.outcomes(), ["3 busy"]);
    assert_eq!(rig.session.take_notice(), Some(LeaderNotice::Moved("b:1".into())));
    rig.receive(Response::Moved { address: "c:1" }).unwrap();
    assert_eq!(rig.outcomes(), ["1 moved sent 0", "2 moved sent 0"]);
    assert_eq!(rig.session.take_notice(), Some(LeaderNotice::Moved("c:1".into())));
    assert_eq!(rig.session.take_notice(), None);
    // After a retry on this session, the response goes to the caller that is still waiting.
    rig.release(4, 9);
    rig.write_all();
    rig.receive(released(9)).unwrap();
    assert_eq!(rig.outcomes(), ["4 released"]);
    // The tombstone of the first attempt matches the second response.
    rig.receive(not_held(9)).unwrap();
    assert_eq!(rig.outcomes(), ["1 not held"]);
}

/// A draining node sends `B` to its waiters while it is still the leader, and `M` for releases that
/// arrive after it has stepped down.
#[test]
fn release_is_redirected_after_a_waiters_busy() {
    for in_one_read in [false, true] {
        let mut rig = Rig::new(true);
        rig.acquire(1, 30);
        rig.release(2, 9);
        rig.write_all();
        let (mut bytes, mut moved) = (Vec::new(), Vec::new());
        busy(1).encode(&mut bytes);
        Response::Moved { address: "b:1" }.encode(&mut moved);
        if in_one_read {
            bytes.append(&mut moved);
        }
        rig.session.read(rig.now, &bytes).unwrap();
        rig.session.read(rig.now, &moved).unwrap();
        if in_one_read {
            // The M may belong to the acquire, in which case the release gets its own response.
            assert_eq!(rig.outcomes(), ["1 busy"]);
            assert!(rig.session.next_deadline() <= rig.now + 100 * MILLISECOND);
            rig.advance(100 * MILLISECOND).unwrap();
            assert_eq!(rig.outcomes(), ["2 moved sent 0"]);
        } else {
            assert_eq!(rig.outcomes(), ["1 busy", "2 moved sent 0"]);
        }
    }
}

#[test]
fn release_that_arrived_in_time_gets_its_own_response() {
    let moved = Response::Moved { address: "b:1" };
    let mut rig = Rig::new(true);
    for id in 1..=3 {
        rig.release(id, id * 11);
    }
    rig.write_all();
    rig.receive(moved).unwrap();
    rig.receive(moved).unwrap();
    assert_eq!(rig.outcomes(), [""; 0], "two redirects for three releases are ambiguous");
    rig.advance(50 * MILLISECOND).unwrap();
    rig.receive(released(22)).unwrap();
    assert_eq!(rig.outcomes(), ["2 released", "1 moved sent 0", "3 moved sent 0"]);
}

#[test]
fn leader_notice_does_not_affect_requests() {
    let mut rig = Rig::new(true);
    rig.release(1, 9);
    rig.acquire(2, 30);
    rig.write_all();
    rig.receive(Response::Leader { address: "b:1" }).unwrap();
    assert_eq!(rig.outcomes(), [""; 0]);
    assert_eq!(rig.session.take_notice(), Some(LeaderNotice::Leader("b:1".into())));
}

#[test]
fn leader_change_returns_only_unsent_requests() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 30);
    rig.write(5);
    rig.acquire(2, 30);
    rig.release(3, 9);
    rig.session.set_leadership(rig.now, LeaderStatus::Elsewhere);
    assert_eq!(rig.outcomes(), ["2 unsent", "3 unsent"]);
    assert_eq!(rig.write_all(), ["A 1 wait 30 lease 10"]);
    rig.receive(granted_until(1, 7, 1000)).unwrap();
    assert_eq!(rig.outcomes(), ["1 granted 7 ends 995"]);
    // While another node is the leader, new requests are rejected.
    rig.release(4, 9);
    assert_eq!(rig.outcomes(), ["4 unsent"]);
    rig.session.set_leadership(rig.now, LeaderStatus::Disputed);
    rig.release(5, 9);
    assert_eq!(rig.write_all(), ["R 9"]);
}

#[test]
fn verified_expiry_is_measured_from_the_acquire() {
    let mut rig = Rig::new(true);
    rig.now += 5 * SEC;
    rig.verify(1, 77, START + SEC);
    rig.verify(2, 78, START + SEC);
    assert_eq!(rig.write_all(), ["V 77", "V 78"]);
    rig.receive(granted_until(77, 7, 0)).unwrap();
    rig.receive(busy(78)).unwrap();
    assert_eq!(rig.outcomes(), ["1 granted 7 ends 10950", "2 busy"]);
}

#[test]
fn timeout_response_does_not_match_a_verify() {
    let mut rig = Rig::new(true);
    rig.verify(1, 77, START);
    rig.write_all();
    assert!(matches!(rig.receive(timed_out(77)), Err(ConnectionError::Unsolicited(_))));
}

#[test]
fn verify_conflicts_with_its_pending_acquire() {
    let mut rig = Rig::new(true);
    rig.acquire(77, 1);
    rig.write_all();
    rig.verify(1, 77, START);
    assert_eq!(rig.outcomes(), ["1 unsent"]);
    // The acquire's tombstone conflicts too.
    rig.advance(6 * SEC).unwrap();
    assert_eq!(rig.outcomes(), ["77 overdue sent 0"]);
    rig.verify(2, 77, START);
    assert_eq!(rig.outcomes(), ["2 unsent"]);
    rig.receive(timed_out(77)).unwrap();
    rig.verify(3, 77, START);
    assert_eq!(rig.outcomes(), ["77 timed out"]);
    assert!(rig.write_all().contains(&"V 77".to_owned()));
}

#[test]
fn expired_request_is_rejected_on_submit() {
    let mut rig = Rig::new(true);
    rig.submit(1, Kind::Release { token: 9 }, rig.now);
    assert_eq!(rig.outcomes(), ["1 unsent"]);
    assert_eq!(rig.write_all(), [""; 0]);
}
