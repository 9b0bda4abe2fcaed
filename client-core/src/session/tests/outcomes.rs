//! Request outcomes on a healthy connection: responses, deadlines and cancellation.

use super::*;

#[test]
fn lease_expiry_is_measured_from_send_time_with_a_margin() {
    let mut rig = Rig::new(true);
    for owner in 1..=3 {
        rig.acquire(owner, 30);
    }
    rig.now += 250 * MILLISECOND;
    rig.write_all();
    rig.now += 20 * SEC;
    // G: 0.995 of the duration that the server reports, measured from the send time.
    rig.receive(granted_until(1, 71, 30_000)).unwrap();
    // A, or G without an expiry: 0.995 of the lease.
    rig.receive(granted(2, 72)).unwrap();
    rig.receive(granted_until(3, 73, 0)).unwrap();
    assert_eq!(
        rig.outcomes(),
        ["1 granted 71 ends 30100", "2 granted 72 ends 10200", "3 granted 73 ends 10200"]
    );
}

#[test]
fn send_time_is_taken_before_the_write() {
    let mut rig = Rig::new(false);
    rig.acquire(1, 30);
    let bytes = rig.session.transmit(START).len();
    // The write itself took a second.
    rig.now += SEC;
    rig.session.wrote(bytes);
    rig.receive(granted(1, 7)).unwrap();
    assert_eq!(rig.outcomes(), ["1 granted 7 ends 9950"]);
}

#[test]
fn each_response_completes_its_request_once() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 30);
    rig.acquire(2, 0);
    rig.acquire(3, 30);
    rig.release(4, 44);
    rig.release(5, 55);
    rig.submit(6, Kind::Place { owner: 1 }, START + 5 * SEC);
    let sent = rig.write_all();
    assert_eq!(
        sent,
        ["A 1 wait 30 lease 10", "A 2 wait 0 lease 10", "A 3 wait 30 lease 10", "R 44", "R 55", "P 1"]
    );
    // Responses may arrive in any order.
    rig.receive(not_held(55)).unwrap();
    rig.receive(Response::Place { owner: 1, place: 2, waiters: 9, key: key() }).unwrap();
    rig.receive(busy(3)).unwrap();
    rig.receive(timed_out(2)).unwrap();
    rig.receive(released(44)).unwrap();
    rig.receive(granted_until(1, 9, 1)).unwrap();
    rig.end();
    assert_eq!(
        rig.outcomes(),
        ["5 not held", "6 place 2/9", "3 busy", "2 timed out", "4 released", "1 granted 9 ends 0"]
    );
}

#[test]
fn unsent_acquire_expires_at_its_deadline() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 2);
    rig.acquire(2, 0);
    rig.release(3, 33);
    rig.session.write_blocked(rig.now);
    rig.advance(SEC - 1).unwrap();
    assert_eq!(rig.outcomes(), [""; 0]);
    rig.advance(1).unwrap();
    assert_eq!(rig.outcomes(), ["2 unsent"]);
    rig.advance(SEC).unwrap();
    assert_eq!(rig.outcomes(), ["1 unsent"]);
    // Expired requests are not sent.
    assert_eq!(rig.write_all(), ["R 33"]);
}

#[test]
fn unanswered_acquire_is_overdue_five_seconds_after_its_wait() {
    for (wait, lost_after) in [(0, 5), (30, 35), (255, 260)] {
        let mut rig = Rig::new(true);
        rig.acquire(1, wait);
        rig.write_all();
        rig.advance(lost_after * SEC - 1).unwrap();
        assert_eq!(rig.outcomes(), [""; 0]);
        rig.advance(1).unwrap();
        assert_eq!(rig.outcomes(), ["1 overdue sent 0"]);
        // The tombstone matches the late grant, which the client must release.
        rig.receive(granted_until(1, 7, 1000)).unwrap();
        assert_eq!(rig.outcomes(), ["1 granted 7 ends 995"]);
        assert!(matches!(rig.receive(granted_until(1, 7, 1000)), Err(ConnectionError::Unsolicited(_))));
    }
}

#[test]
fn release_times_out_after_five_seconds_whether_sent_or_not() {
    let mut rig = Rig::new(false);
    rig.release(1, 11);
    rig.release(2, 22);
    rig.advance(3 * SEC).unwrap();
    rig.write(17); // The first one only.
    rig.advance(2 * SEC - 1).unwrap();
    assert_eq!(rig.outcomes(), [""; 0]);
    rig.advance(1).unwrap();
    assert_eq!(rig.outcomes(), ["1 overdue sent 3000", "2 unsent"]);
}

#[test]
fn wire_wait_is_the_remaining_time_rounded_up() {
    for (late_ms, expected) in [(0, 30), (1, 30), (999, 30), (1000, 29), (1001, 29), (29_900, 1)] {
        let mut rig = Rig::new(false);
        rig.acquire(1, 30);
        rig.now += late_ms * MILLISECOND;
        rig.session.read(rig.now, b"\n").unwrap();
        assert_eq!(rig.write_all(), [format!("A 1 wait {expected} lease 10")], "{late_ms} ms late");
    }
}

#[test]
fn longer_wire_wait_is_cancelled_at_the_callers_deadline() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 3);
    rig.acquire(2, 3);
    rig.now += 1500 * MILLISECOND;
    assert_eq!(rig.write_all(), ["A 1 wait 2 lease 10", "A 2 wait 2 lease 10"]);
    rig.advance(1500 * MILLISECOND - 1).unwrap();
    assert_eq!(rig.write_all(), [""; 0]);
    rig.advance(1).unwrap();
    assert_eq!(rig.write_all(), ["C 1", "C 2"]);
    // Dequeued by the cancel: reported as a timeout.
    rig.receive(busy(1)).unwrap();
    // Granted before the cancel arrived: the grant is accepted.
    rig.receive(granted_until(2, 8, 10_000)).unwrap();
    assert_eq!(rig.outcomes(), ["1 timed out", "2 granted 8 ends 11450"]);
}

#[test]
fn no_cutoff_within_100_ms_or_without_the_extension() {
    for (extension, late_ms) in [(true, 0), (true, 50), (false, 500)] {
        let mut rig = Rig::new(extension);
        rig.acquire(1, 3);
        rig.now += late_ms * MILLISECOND;
        rig.write_all();
        rig.advance(3 * SEC - late_ms * MILLISECOND).unwrap();
        assert_eq!(rig.write_all(), [""; 0], "{extension} {late_ms}");
        // Without a cutoff, B means busy.
        rig.receive(busy(1)).unwrap();
        assert_eq!(rig.outcomes(), ["1 busy"]);
    }
}

#[test]
fn unanswered_cutoff_becomes_overdue() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 1);
    rig.now += 500 * MILLISECOND;
    rig.write_all();
    rig.advance(500 * MILLISECOND).unwrap();
    assert_eq!(rig.write_all(), ["C 1"]);
    rig.advance(5500 * MILLISECOND - 1).unwrap();
    assert_eq!(rig.outcomes(), [""; 0]);
    rig.advance(1).unwrap();
    assert_eq!(rig.outcomes(), ["1 overdue sent 500"]);
}

#[test]
fn acquire_abandoned_before_the_first_byte_is_not_sent() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 30);
    rig.acquire(2, 30);
    // Encoded, but not accepted by the socket.
    assert!(!rig.session.transmit(rig.now).is_empty());
    rig.session.write_blocked(rig.now);
    rig.session.abandon(1, KEY);
    assert_eq!(rig.write_all(), ["A 2 wait 30 lease 10"]);
    rig.end();
    assert_eq!(rig.outcomes(), ["2 lost sent 0"]);
}

#[test]
fn acquire_abandoned_after_the_first_byte_is_cancelled() {
    for taken in 1..=18 {
        let mut rig = Rig::new(true);
        rig.acquire(1, 30);
        rig.write(taken);
        rig.session.abandon(1, KEY);
        let last = rig.write_all().pop();
        assert_eq!(last.as_deref(), Some("C 1"), "{taken} bytes taken");
        assert_eq!(rig.outcomes(), [""; 0]);
        rig.receive(busy(1)).unwrap();
        assert!(matches!(rig.receive(busy(1)), Err(ConnectionError::Unsolicited(_))));
    }
}

#[test]
fn abandoned_acquire_leaves_a_tombstone_without_the_extension() {
    let mut rig = Rig::new(false);
    rig.acquire(1, 30);
    rig.acquire(2, 30);
    rig.write_all();
    rig.session.abandon(1, KEY);
    assert_eq!(rig.write_all(), [""; 0]);
    // The tombstone has no deadline and does not affect the other acquire.
    rig.receive(granted(2, 8)).unwrap();
    rig.advance(100 * SEC).unwrap();
    rig.receive(granted(1, 9)).unwrap();
    assert_eq!(rig.outcomes(), ["2 granted 8 ends 9950", "1 granted 9 ends 9950"]);
}

#[test]
fn abandoning_an_unknown_acquire_is_a_no_op() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 30);
    rig.session.abandon(2, KEY);
    rig.session.abandon(1, "another");
    rig.write_all();
    rig.receive(granted_until(1, 7, 1000)).unwrap();
    rig.session.abandon(1, KEY);
    assert_eq!(rig.write_all(), [""; 0]);
    assert_eq!(rig.outcomes(), ["1 granted 7 ends 995"]);
}

#[test]
fn abandoned_unsent_acquires_are_swept() {
    let mut rig = Rig::new(true);
    rig.session.write_blocked(rig.now);
    for owner in 0..10_000 {
        rig.acquire(owner, 30);
        rig.session.abandon(owner, KEY);
        assert!(rig.session.state.outbox.entries().count() <= 200);
    }
    rig.acquire(10_000, 30);
    assert_eq!(rig.write_all(), ["A 10000 wait 30 lease 10"]);
    assert_eq!(rig.outcomes(), [""; 0]);
}

#[test]
fn drain_cancels_waiters_and_allows_releases() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 30);
    rig.release(2, 22);
    rig.write_all();
    rig.acquire(3, 30);
    rig.release(4, 44);
    rig.verify(5, 77, START);
    rig.session.drain();
    assert_eq!(rig.outcomes(), ["3 unsent", "5 unsent"]);
    assert_eq!(rig.write_all(), ["R 44", "C 1"]);
    rig.receive(busy(1)).unwrap();
    rig.receive(released(22)).unwrap();
    rig.receive(released(44)).unwrap();
    assert_eq!(rig.outcomes(), ["1 busy", "2 released", "4 released"]);
    // Requests that raced with the drain command.
    rig.acquire(6, 30);
    rig.release(7, 77);
    assert_eq!((rig.outcomes(), rig.write_all()), (vec!["6 unsent".to_owned()], vec!["R 77".to_owned()]));
}

#[test]
fn wire_wait_never_exceeds_the_requested_wait() {
    let mut rig = Rig::new(true);
    // The session read its clock slightly before the acquire started.
    let kind = Kind::Acquire { owner: 1, wait_secs: 20, lease_secs: 10, limit: None };
    rig.submit(1, kind, rig.now + 20 * SEC + MILLISECOND);
    let wait = rig.session.transmit(START)[1];
    assert_eq!(wait, 20);
}
