//! Signs of life: sent, expected, and missed.

use super::*;

/// Steps through time and counts the empty frames that go out.
fn keep_alives(rig: &mut Rig, secs: u64) -> Vec<u64> {
    let mut at = Vec::new();
    for step in 1..=secs * 10 {
        rig.now += 100 * MILLISECOND;
        rig.session.handle_timeout(rig.now).unwrap();
        let bytes = rig.session.transmit(rig.now).to_vec();
        if !bytes.is_empty() {
            assert_eq!(bytes, b"\n");
            rig.session.wrote(1);
            at.push(step * 100);
        }
    }
    at
}

#[test]
fn an_idle_session_sends_one_every_15_seconds() {
    let mut rig = Rig::new(true);
    assert_eq!(keep_alives(&mut rig, 50), [15_000, 30_000, 45_000]);
}

#[test]
fn with_requests_pending_one_goes_out_every_2_seconds() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 30);
    rig.write_all();
    // The first one at once, so that the server expects more.
    assert_eq!(keep_alives(&mut rig, 5), [100, 2100, 4100]);
    rig.hear(busy(1)).unwrap();
    assert_eq!(keep_alives(&mut rig, 20), [14_100]);
    rig.session.read(rig.now, b"\n").unwrap();
    rig.acquire(2, 30);
    rig.write_all();
    assert_eq!(keep_alives(&mut rig, 5), [2000, 4000]);
}

#[test]
fn records_count_as_pending_since_the_server_still_has_them() {
    let mut rig = Rig::new(false);
    rig.acquire(1, 30);
    rig.write_all();
    rig.session.abandon(1, KEY);
    assert_eq!(keep_alives(&mut rig, 5), [100, 2100, 4100]);
}

#[test]
fn a_server_that_does_not_lead_owes_no_answer_to_a_release() {
    let moved = ServerFrame::Moved { address: "b:1" };
    for overdue in [false, true] {
        let mut rig = Rig::new(true);
        rig.session.read(rig.now, b"\n").unwrap();
        rig.release(1, 11);
        rig.verify(2, 22, START);
        rig.write_all();
        if overdue {
            rig.pass(5 * SEC).unwrap();
        }
        rig.hear(moved).unwrap();
        // It may be silent for as long as it likes, and then lead.
        rig.pass(3600 * SEC).unwrap();
        rig.session.read(rig.now, b"\n").unwrap();
        rig.acquire(3, 30);
        rig.write_all();
        rig.pass(6 * SEC - 1).unwrap();
        assert!(matches!(rig.pass(1), Err(ConnectionError::Silent)), "overdue: {overdue}");
    }
}

#[test]
fn other_traffic_takes_its_place() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 255);
    rig.write_all();
    assert_eq!(keep_alives(&mut rig, 1), [100]);
    for id in 2..8 {
        assert_eq!(keep_alives(&mut rig, 1), [0; 0]);
        rig.release(id, id);
        rig.write_all();
    }
}

#[test]
fn the_next_deadline_is_never_behind_a_keep_alive_or_a_timer() {
    let mut rig = Rig::new(true);
    assert_eq!(rig.session.next_deadline(), START + 15 * SEC);
    rig.acquire(1, 1);
    assert_eq!(rig.session.next_deadline(), START + SEC);
    rig.write_all();
    assert_eq!(rig.session.next_deadline(), START + 100 * MILLISECOND);
    rig.session.write_blocked(rig.now);
    assert_eq!(rig.session.next_deadline(), START + 5 * SEC);
}

#[test]
fn silence_counts_only_where_the_server_has_sent_a_keep_alive() {
    let spoken: [(&[u8], bool); 6] = [
        (b"", false),
        (b"L\n", false),
        (b"L\nLa:1\n", false),
        (b"\n", true),
        (b"\nLa:1\n", true),
        (b"L\n\n", true),
    ];
    for (bytes, silent) in spoken {
        let mut rig = Rig::new(true);
        rig.session.read(rig.now, bytes).unwrap();
        rig.acquire(1, 30);
        rig.write_all();
        rig.pass(6 * SEC - 1).unwrap();
        assert_eq!(matches!(rig.pass(1), Err(ConnectionError::Silent)), silent, "{bytes:?}");
    }
}

#[test]
fn a_newline_inside_a_frame_is_no_keep_alive() {
    let mut rig = Rig::new(true);
    rig.acquire(10, 30);
    rig.write_all();
    // T with the owner 10 = 0x0a, cut just before that byte.
    let mut frame = Vec::new();
    timed_out(10).encode(&mut frame);
    rig.session.read(rig.now, &frame[..8]).unwrap();
    rig.session.read(rig.now, &frame[8..]).unwrap();
    assert_eq!(rig.told(), ["10 timed out"]);
    rig.acquire(1, 30);
    rig.write_all();
    rig.pass(7 * SEC).unwrap();
}

#[test]
fn silence_begins_when_there_is_something_to_answer() {
    let mut rig = Rig::new(true);
    rig.session.read(rig.now, b"\n").unwrap();
    // Nothing pending: silent for as long as it likes.
    rig.pass(3600 * SEC).unwrap();
    rig.session.read(rig.now, b"\n").unwrap();
    rig.acquire(1, 30);
    rig.write_all();
    rig.pass(5 * SEC).unwrap();
    // Any byte is a sign of life.
    rig.session.read(rig.now, b"\n").unwrap();
    rig.pass(6 * SEC - 1).unwrap();
    assert!(matches!(rig.pass(1), Err(ConnectionError::Silent)));
    rig.end();
    assert_eq!(rig.told(), [format!("1 lost sent {}", 3_600_000)]);
}

#[test]
fn a_request_that_waits_to_be_sent_makes_no_silence() {
    let mut rig = Rig::new(true);
    rig.session.read(rig.now, b"\n").unwrap();
    rig.acquire(1, 30);
    rig.pass(20 * SEC).unwrap();
}

/// What a session does with a request that was sent after `sent_ms`, when another leader
/// is known after 10 s: when it is given up, counted from there.
fn left_after(leadership: Leadership, sent_ms: u64, hears: impl Fn(u64) -> bool) -> Option<u64> {
    let mut rig = Rig::new(true);
    let known = START + 10 * SEC;
    for ms in (0..20_000).step_by(100) {
        rig.now = START + ms * MILLISECOND;
        if ms == sent_ms {
            rig.acquire(1, 200);
        }
        if rig.now == known {
            rig.session.learn(rig.now, leadership);
        }
        if hears(ms) {
            rig.session.read(rig.now, b"\n").unwrap();
        }
        if let Err(error) = rig.session.handle_timeout(rig.now) {
            assert!(matches!(error, ConnectionError::Outdated | ConnectionError::Silent), "{error}");
            rig.end();
            assert_eq!(rig.told(), [format!("1 lost sent {sent_ms}")]);
            return Some(rig.now.saturating_sub(known) / MILLISECOND);
        }
        rig.write_all();
    }
    None
}

#[test]
fn a_deposed_leader_is_not_waited_for_whatever_it_said_before_and_says() {
    for sent_ms in [0, 5000, 9900] {
        assert_eq!(left_after(Leadership::Elsewhere, sent_ms, |_| false), Some(2000), "paused at {sent_ms}");
        let cut_off = left_after(Leadership::Elsewhere, sent_ms, |ms| ms % 2000 == 0);
        assert_eq!(cut_off, Some(2000), "it lives, without its peers");
    }
}

#[test]
fn a_disputed_leader_needs_to_show_signs_of_life() {
    for sent_ms in [0, 9900] {
        assert_eq!(left_after(Leadership::Disputed, sent_ms, |_| false), Some(2500));
        assert_eq!(left_after(Leadership::Disputed, sent_ms, |ms| ms % 2000 == 0), None);
    }
    assert_eq!(left_after(Leadership::Undisputed, 0, |_| false), None);
}

#[test]
fn a_deposed_leader_that_owes_nothing_may_stay() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 30);
    rig.write_all();
    rig.session.learn(rig.now, Leadership::Elsewhere);
    rig.hear(busy(1)).unwrap();
    rig.pass(3600 * SEC).unwrap();
}

/// A session on which nothing was heard for so many milliseconds.
fn quiet_for(ms: u64, extension: bool) -> Rig {
    let mut rig = Rig::new(extension);
    rig.pass(ms * MILLISECOND).unwrap();
    if ms >= 15_000 {
        assert_eq!(rig.session.transmit(rig.now), b"\n");
        rig.session.wrote(1);
    }
    rig
}

#[test]
fn a_quiet_session_is_tried_before_an_acquire_goes_over_it() {
    for extension in [true, false] {
        let mut rig = quiet_for(60_000, extension);
        rig.acquire(1, 30);
        rig.acquire(2, 30);
        assert_eq!(rig.write_all(), [if extension { "P 0" } else { "R 0" }]);
        rig.acquire(3, 30);
        assert_eq!(rig.write_all(), [""; 0], "all wait for one answer");
        rig.pass(SEC).unwrap();
        let answer = ServerFrame::Place { owner: 0, place: 0, waiters: 0, key: key() };
        rig.hear(if extension { answer } else { not_held(0) }).unwrap();
        let sent = rig.write_all();
        assert_eq!(sent, ["A 1 wait 29 lease 10", "A 2 wait 29 lease 10", "A 3 wait 29 lease 10"]);
        rig.hear(busy(1)).unwrap();
        assert_eq!(rig.told(), ["1 busy"], "and nobody else hears of it");
    }
}

#[test]
fn a_session_that_was_heard_of_lately_is_not_tried() {
    let mut rig = quiet_for(10_000, true);
    rig.acquire(1, 30);
    assert_eq!(rig.write_all(), ["A 1 wait 30 lease 10"]);
    rig.now += 9 * SEC;
    rig.session.read(rig.now, b"\n").unwrap();
    rig.now += 9 * SEC;
    rig.acquire(2, 30);
    assert_eq!(rig.write_all(), ["A 2 wait 30 lease 10"]);
}

#[test]
fn after_a_freeze_an_acquire_is_not_lost_with_a_dead_connection() {
    let mut rig = quiet_for(3_600_000, true);
    rig.acquire(1, 30);
    rig.acquire(2, 30);
    rig.write_all();
    assert!(rig.session.next_deadline() <= rig.now + 2 * SEC);
    rig.pass(2 * SEC - 1).unwrap();
    assert!(matches!(rig.pass(1), Err(ConnectionError::Gone)));
    rig.end();
    assert_eq!(rig.told(), ["1 unsent", "2 unsent"]);
}

#[test]
fn what_can_be_asked_twice_waits_for_no_trial() {
    let mut rig = quiet_for(60_000, true);
    rig.release(1, 9);
    rig.acquire(2, 30);
    assert_eq!(rig.write_all(), ["R 9"]);
    assert_eq!(rig.write_all(), ["P 0"]);
    rig.hear(released(9)).unwrap();
    assert_eq!(rig.write_all(), ["A 2 wait 30 lease 10"], "any answer will do");
    assert_eq!(rig.told(), ["1 released"]);
}

#[test]
fn a_trial_that_was_not_sent_is_not_waited_for() {
    let mut rig = quiet_for(60_000, true);
    rig.acquire(1, 30);
    assert!(!rig.session.transmit(rig.now).is_empty());
    rig.session.write_blocked(rig.now);
    rig.session.learn(rig.now, Leadership::Elsewhere);
    assert!(rig.session.transmit(rig.now).is_empty());
    rig.session.write_idle();
    rig.pass(5 * SEC).unwrap();
    assert_eq!(rig.told(), ["1 unsent"]);
}

#[test]
fn a_write_without_progress_ends_the_session() {
    let mut rig = Rig::new(false);
    rig.acquire(1, 30);
    rig.acquire(2, 30);
    rig.write(3);
    rig.session.write_blocked(rig.now);
    rig.pass(4 * SEC).unwrap();
    rig.session.write_blocked(rig.now);
    // One byte is progress.
    rig.write(1);
    rig.session.write_blocked(rig.now);
    rig.pass(5 * SEC - 1).unwrap();
    assert!(matches!(rig.pass(1), Err(ConnectionError::Stuck)));
    rig.end();
    assert_eq!(rig.told(), ["1 lost sent 0", "2 unsent"]);
}

#[test]
fn a_socket_with_nothing_to_take_is_not_stuck() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 30);
    rig.session.write_blocked(rig.now);
    rig.session.abandon(1, KEY);
    assert!(rig.session.transmit(rig.now).is_empty());
    rig.session.write_idle();
    rig.pass(10 * SEC).unwrap();
}
