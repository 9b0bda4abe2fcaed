//! Keep-alives, probes and failure detection.

use super::*;

/// Advances the clock and returns the times, in ms, at which keep-alives were sent.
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
fn idle_session_sends_a_keep_alive_every_15_seconds() {
    let mut rig = Rig::new(true);
    assert_eq!(keep_alives(&mut rig, 50), [15_000, 30_000, 45_000]);
}

#[test]
fn busy_session_sends_a_keep_alive_every_2_seconds() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 30);
    rig.write_all();
    // The first is sent early, so that the server starts to expect them.
    assert_eq!(keep_alives(&mut rig, 5), [100, 2100, 4100]);
    rig.receive(busy(1)).unwrap();
    assert_eq!(keep_alives(&mut rig, 20), [14_100]);
    rig.session.read(rig.now, b"\n").unwrap();
    rig.acquire(2, 30);
    rig.write_all();
    assert_eq!(keep_alives(&mut rig, 5), [2000, 4000]);
}

#[test]
fn tombstones_count_as_pending() {
    let mut rig = Rig::new(false);
    rig.acquire(1, 30);
    rig.write_all();
    rig.session.abandon(1, KEY);
    assert_eq!(keep_alives(&mut rig, 5), [100, 2100, 4100]);
}

#[test]
fn redirected_release_is_not_outstanding() {
    let moved = Response::Moved { address: "b:1" };
    for overdue in [false, true] {
        let mut rig = Rig::new(true);
        rig.session.read(rig.now, b"\n").unwrap();
        rig.release(1, 11);
        rig.verify(2, 22, START);
        rig.write_all();
        if overdue {
            rig.advance(5 * SEC).unwrap();
        }
        rig.receive(moved).unwrap();
        // The server may stay silent indefinitely, and later become the leader.
        rig.advance(3600 * SEC).unwrap();
        rig.session.read(rig.now, b"\n").unwrap();
        rig.acquire(3, 30);
        rig.write_all();
        rig.advance(6 * SEC - 1).unwrap();
        assert!(matches!(rig.advance(1), Err(ConnectionError::ReadTimeout)), "overdue: {overdue}");
    }
}

#[test]
fn other_traffic_replaces_keep_alives() {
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
fn next_deadline_covers_keep_alives_and_timers() {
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
fn read_timeout_applies_only_after_a_server_keep_alive() {
    let cases: [(&[u8], bool); 6] = [
        (b"", false),
        (b"L\n", false),
        (b"L\nLa:1\n", false),
        (b"\n", true),
        (b"\nLa:1\n", true),
        (b"L\n\n", true),
    ];
    for (bytes, silent) in cases {
        let mut rig = Rig::new(true);
        rig.session.read(rig.now, bytes).unwrap();
        rig.acquire(1, 30);
        rig.write_all();
        rig.advance(6 * SEC - 1).unwrap();
        assert_eq!(matches!(rig.advance(1), Err(ConnectionError::ReadTimeout)), silent, "{bytes:?}");
    }
}

#[test]
fn newline_inside_a_frame_is_not_a_keep_alive() {
    let mut rig = Rig::new(true);
    rig.acquire(10, 30);
    rig.write_all();
    // A T frame with owner 10 (0x0a), split just before that byte.
    let mut frame = Vec::new();
    timed_out(10).encode(&mut frame);
    rig.session.read(rig.now, &frame[..8]).unwrap();
    rig.session.read(rig.now, &frame[8..]).unwrap();
    assert_eq!(rig.outcomes(), ["10 timed out"]);
    rig.acquire(1, 30);
    rig.write_all();
    rig.advance(7 * SEC).unwrap();
}

#[test]
fn read_timeout_starts_with_the_first_pending_request() {
    let mut rig = Rig::new(true);
    rig.session.read(rig.now, b"\n").unwrap();
    // With nothing pending, there is no read timeout.
    rig.advance(3600 * SEC).unwrap();
    rig.session.read(rig.now, b"\n").unwrap();
    rig.acquire(1, 30);
    rig.write_all();
    rig.advance(5 * SEC).unwrap();
    // Any byte resets the read timeout.
    rig.session.read(rig.now, b"\n").unwrap();
    rig.advance(6 * SEC - 1).unwrap();
    assert!(matches!(rig.advance(1), Err(ConnectionError::ReadTimeout)));
    rig.end();
    assert_eq!(rig.outcomes(), [format!("1 lost sent {}", 3_600_000)]);
}

#[test]
fn unsent_request_does_not_start_the_read_timeout() {
    let mut rig = Rig::new(true);
    rig.session.read(rig.now, b"\n").unwrap();
    rig.acquire(1, 30);
    rig.advance(20 * SEC).unwrap();
}

/// Sends a request at `sent_ms` and reports another leader at 10 s. Returns how many ms after that the
/// session closes.
fn closed_after(leadership: LeaderStatus, sent_ms: u64, receives: impl Fn(u64) -> bool) -> Option<u64> {
    let mut rig = Rig::new(true);
    let known = START + 10 * SEC;
    for ms in (0..20_000).step_by(100) {
        rig.now = START + ms * MILLISECOND;
        if ms == sent_ms {
            rig.acquire(1, 200);
        }
        if rig.now == known {
            rig.session.set_leadership(rig.now, leadership);
        }
        if receives(ms) {
            rig.session.read(rig.now, b"\n").unwrap();
        }
        if let Err(error) = rig.session.handle_timeout(rig.now) {
            assert!(
                matches!(error, ConnectionError::LeaderChanged | ConnectionError::ReadTimeout),
                "{error}"
            );
            rig.end();
            assert_eq!(rig.outcomes(), [format!("1 lost sent {sent_ms}")]);
            return Some(rig.now.saturating_sub(known) / MILLISECOND);
        }
        rig.write_all();
    }
    None
}

#[test]
fn deposed_leader_times_out_despite_keep_alives() {
    for sent_ms in [0, 5000, 9900] {
        assert_eq!(
            closed_after(LeaderStatus::Elsewhere, sent_ms, |_| false),
            Some(2000),
            "paused at {sent_ms}"
        );
        let cut_off = closed_after(LeaderStatus::Elsewhere, sent_ms, |ms| ms % 2000 == 0);
        assert_eq!(cut_off, Some(2000), "alive, but partitioned from its peers");
    }
}

#[test]
fn disputed_leader_must_send_keep_alives() {
    for sent_ms in [0, 9900] {
        assert_eq!(closed_after(LeaderStatus::Disputed, sent_ms, |_| false), Some(2500));
        assert_eq!(closed_after(LeaderStatus::Disputed, sent_ms, |ms| ms % 2000 == 0), None);
    }
    assert_eq!(closed_after(LeaderStatus::Undisputed, 0, |_| false), None);
}

#[test]
fn idle_session_with_a_deposed_leader_stays_open() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 30);
    rig.write_all();
    rig.session.set_leadership(rig.now, LeaderStatus::Elsewhere);
    rig.receive(busy(1)).unwrap();
    rig.advance(3600 * SEC).unwrap();
}

/// A session that has received nothing for `ms` milliseconds.
fn quiet_for(ms: u64, extension: bool) -> Rig {
    let mut rig = Rig::new(extension);
    rig.advance(ms * MILLISECOND).unwrap();
    if ms >= 15_000 {
        assert_eq!(rig.session.transmit(rig.now), b"\n");
        rig.session.wrote(1);
    }
    rig
}

#[test]
fn quiet_session_is_probed_before_an_acquire() {
    for extension in [true, false] {
        let mut rig = quiet_for(60_000, extension);
        rig.acquire(1, 30);
        rig.acquire(2, 30);
        assert_eq!(rig.write_all(), [if extension { "P 0" } else { "R 0" }]);
        rig.acquire(3, 30);
        assert_eq!(rig.write_all(), [""; 0], "all acquires wait for one probe");
        rig.advance(SEC).unwrap();
        let response = Response::Place { owner: 0, place: 0, waiters: 0, key: key() };
        rig.receive(if extension { response } else { not_held(0) }).unwrap();
        let sent = rig.write_all();
        assert_eq!(sent, ["A 1 wait 29 lease 10", "A 2 wait 29 lease 10", "A 3 wait 29 lease 10"]);
        rig.receive(busy(1)).unwrap();
        assert_eq!(rig.outcomes(), ["1 busy"], "the probe has no caller");
    }
}

#[test]
fn recently_active_session_is_not_probed() {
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
fn acquire_stays_unsent_on_a_dead_connection_after_a_freeze() {
    let mut rig = quiet_for(3_600_000, true);
    rig.acquire(1, 30);
    rig.acquire(2, 30);
    rig.write_all();
    assert!(rig.session.next_deadline() <= rig.now + 2 * SEC);
    rig.advance(2 * SEC - 1).unwrap();
    assert!(matches!(rig.advance(1), Err(ConnectionError::ProbeTimeout)));
    rig.end();
    assert_eq!(rig.outcomes(), ["1 unsent", "2 unsent"]);
}

#[test]
fn retryable_request_does_not_wait_for_a_probe() {
    let mut rig = quiet_for(60_000, true);
    rig.release(1, 9);
    rig.acquire(2, 30);
    assert_eq!(rig.write_all(), ["R 9"]);
    assert_eq!(rig.write_all(), ["P 0"]);
    rig.receive(released(9)).unwrap();
    assert_eq!(rig.write_all(), ["A 2 wait 30 lease 10"], "any response completes the probe");
    assert_eq!(rig.outcomes(), ["1 released"]);
}

#[test]
fn unsent_probe_does_not_time_out() {
    let mut rig = quiet_for(60_000, true);
    rig.acquire(1, 30);
    assert!(!rig.session.transmit(rig.now).is_empty());
    rig.session.write_blocked(rig.now);
    rig.session.set_leadership(rig.now, LeaderStatus::Elsewhere);
    assert!(rig.session.transmit(rig.now).is_empty());
    rig.session.write_idle();
    rig.advance(5 * SEC).unwrap();
    assert_eq!(rig.outcomes(), ["1 unsent"]);
}

#[test]
fn stalled_write_closes_the_session() {
    let mut rig = Rig::new(false);
    rig.acquire(1, 30);
    rig.acquire(2, 30);
    rig.write(3);
    rig.session.write_blocked(rig.now);
    rig.advance(4 * SEC).unwrap();
    rig.session.write_blocked(rig.now);
    // One byte is progress.
    rig.write(1);
    rig.session.write_blocked(rig.now);
    rig.advance(5 * SEC - 1).unwrap();
    assert!(matches!(rig.advance(1), Err(ConnectionError::WriteTimeout)));
    rig.end();
    assert_eq!(rig.outcomes(), ["1 lost sent 0", "2 unsent"]);
}

#[test]
fn empty_outbox_clears_the_write_timeout() {
    let mut rig = Rig::new(true);
    rig.acquire(1, 30);
    rig.session.write_blocked(rig.now);
    rig.session.abandon(1, KEY);
    assert!(rig.session.transmit(rig.now).is_empty());
    rig.session.write_idle();
    rig.advance(10 * SEC).unwrap();
}

#[test]
fn a_frame_must_be_complete_5_seconds_after_its_first_byte() {
    let mut rig = Rig::new(false);
    // Each frame has its own limit, and further bytes do not extend it.
    for bytes in [&b"La"[..], b":1\nLb", b":1\n", b"\n", b"Lc"] {
        rig.session.read(rig.now, bytes).unwrap();
        rig.advance(4 * SEC).unwrap();
    }
    rig.session.read(rig.now, b":").unwrap();
    rig.write_all();
    assert!(rig.session.next_deadline() <= rig.now + SEC);
    rig.advance(SEC - 1).unwrap();
    assert!(matches!(rig.advance(1), Err(ConnectionError::FrameTimeout)));
}
