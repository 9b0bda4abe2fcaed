//! Boundary values of keys, leases and waits.

use std::time::Duration;

use ticketing_test_support::{Raw, Reply, Server, wire};

use crate::timed;

#[test]
fn invalid_keys_are_rejected() {
    let server = Server::start(&[]);
    let invalid: [&[u8]; 17] = [
        b"",
        b" ",
        b"a b",
        b"trailing ",
        b"\r",
        b"a\r",
        b"\xff",
        b"\x80",
        b"a\xc3",
        b"\xc0\x80",
        b"\xc0\xaf",
        b"\xe0\x80\xaf",
        b"\xf0\x80\x80\xaf",
        b"\xed\xa0\x80",
        b"\xed\xbf\xbf",
        b"\xf4\x90\x80\x80",
        b"\xf8\x88\x80\x80\x80",
    ];
    for key in invalid {
        for frame in [wire::acquire(key, 1, 0, 10), wire::acquire(key, 1, 10, 10), wire::release(key, 1)] {
            let mut raw = Raw::open(server.addr());
            raw.send(frame);
            raw.expect_error("bad_key");
        }
        for frame in [wire::cancel(key, 1), wire::place(key, 1), wire::verify(key, 1)] {
            let mut raw = Raw::open_extended(server.addr());
            raw.send(frame);
            raw.expect_error("bad_key");
        }
    }
}

#[test]
fn valid_keys_are_compared_bytewise() {
    let server = Server::start(&[]);
    let mut raw = Raw::open(server.addr());
    let longest = "🎟".repeat(32);
    let valid = [
        "\0",
        "\0\0",
        "\t",
        "\u{b}",
        "\u{1b}[31m",
        "\u{7f}",
        "\u{85}",
        "\u{9f}",
        "\u{a0}",
        "\u{feff}",
        "\u{2028}",
        "\u{e9}",
        "e\u{301}",
        "\u{10ffff}",
        "\u{fffd}",
        "ключ",
        "تذكرة",
        &longest,
        "A",
        "a",
        "..",
        "a/../b",
    ];
    // All keys are held at once, so no two are treated as equal.
    let mut tokens = Vec::new();
    for (owner, key) in (1..).zip(valid) {
        tokens.push(raw.take(key, owner, 60));
        raw.acquire(key, 0, 0, 10);
        raw.expect(&Reply::timed_out(0, key));
    }
    for (key, token) in valid.into_iter().zip(tokens) {
        raw.release_held(key, token);
    }
}

#[test]
fn out_of_range_leases_are_rejected_not_clamped() {
    let server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    let _ = holder.take("held", 1, 60);
    for lease in [0, 251, 252, 254, 255] {
        for (key, wait) in [("free", 0), ("free", 255), ("held", 0), ("held", 1)] {
            let mut raw = Raw::open(server.addr());
            raw.acquire(key, 1, wait, lease);
            raw.expect_error("bad_lease");
        }
    }
    let mut raw = Raw::open(server.addr());
    for lease in [1, 2, 249, 250] {
        let token = raw.take("free", 2, lease);
        raw.release_held("free", token);
    }
}

#[test]
fn a_wait_of_0_never_queues_and_255_is_valid() {
    let server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    let token = holder.take("k", 1, 60);
    let mut raw = Raw::open(server.addr());
    raw.acquire("k", 2, 255, 10);
    raw.acquire("k", 3, 0, 10);
    raw.expect(&Reply::timed_out(3, "k"));
    let ((), took) = timed(|| {
        raw.acquire("k", 4, 1, 10);
        raw.expect(&Reply::timed_out(4, "k"));
    });
    assert!(took >= Duration::from_secs(1), "a wait of 1 s timed out after {took:?}");
    raw.expect_silence(Duration::from_millis(200));
    holder.release_held("k", token);
    let _ = raw.expect_granted("k", 2);
}
