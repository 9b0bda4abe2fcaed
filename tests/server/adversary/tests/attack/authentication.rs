//! No request is executed before the handshake, and the handshake requires the secret.

use std::collections::HashSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ticketing_protocol::handshake::digest;
use ticketing_test_support::{Raw, Reply, Server, TIMEOUT, wait_until, wire};

use crate::{concurrently, raise_descriptor_limit, trickle};

const SECRET: &str = "a secret of only thirty bytes.";
const REJECTION_DELAY: Duration = Duration::from_millis(500);

/// Responds to the greeting with `line`, and asserts that the server rejects it after the delay.
#[track_caller]
fn expect_rejected(server: &Server, line: impl FnOnce(&str) -> Vec<u8>) {
    let mut raw = Raw::connect(server.addr());
    let nonce = raw.read_greeting();
    let start = Instant::now();
    raw.send(line(&nonce));
    raw.expect_error("auth_failed");
    let took = start.elapsed();
    assert!(took >= REJECTION_DELAY, "rejected after only {took:?}");
}

#[test]
fn wrong_digests_are_rejected() {
    let server = Server::builder().secret(SECRET).start();
    let right = |nonce: &str| digest(SECRET.as_bytes(), nonce);
    let near_miss = move |nonce: &str| {
        let mut digest = right(nonce).into_bytes();
        digest[42] ^= 1;
        digest
    };
    let line = |text: Vec<u8>| [text, b"\n".to_vec()].concat();
    let server = &server;
    concurrently([
        Box::new(move || expect_rejected(server, |nonce| line(digest(b"", nonce).into_bytes()))),
        Box::new(move || {
            expect_rejected(server, |nonce| line(digest(b"another secret", nonce).into_bytes()));
        }),
        Box::new(move || expect_rejected(server, |nonce| line(near_miss(nonce)))),
        Box::new(move || expect_rejected(server, |nonce| line(right(nonce).to_lowercase().into_bytes()))),
        Box::new(move || {
            expect_rejected(server, |nonce| line([right(nonce), "=".into()].concat().into_bytes()));
        }),
        Box::new(move || {
            expect_rejected(server, |nonce| line([right(nonce), "\r".into()].concat().into_bytes()));
        }),
        Box::new(move || expect_rejected(server, |nonce| line(right(nonce)[..42].into()))),
        Box::new(move || expect_rejected(server, |_| b"\n".to_vec())),
        Box::new(move || expect_rejected(server, |_| line(vec![0xff; 43]))),
        Box::new(move || expect_rejected(server, |_| line(SECRET.as_bytes().to_vec()))),
        // The line above is the secret in plain text. This one is the digest for another connection's
        // nonce.
        Box::new(move || {
            let other = Raw::connect(server.addr()).read_greeting();
            expect_rejected(server, |_| line(right(&other).into_bytes()));
        }),
        // The limit is 128 bytes. The server drains the excess, so that the client can read the error.
        Box::new(move || {
            expect_rejected(server, |nonce| line(format!("{};{}", right(nonce), "x".repeat(85)).into()));
        }),
        Box::new(move || expect_rejected(server, |_| vec![b'x'; 129])),
        Box::new(move || expect_rejected(server, |_| vec![b'x'; 4096])),
        Box::new(move || expect_rejected(server, |_| vec![b'x'; 4 * 1024 * 1024])),
        Box::new(move || expect_rejected(server, |nonce| line(format!("{}ext=1", right(nonce)).into()))),
    ]);
    let _ = Raw::open_with(server.addr(), SECRET.as_bytes(), false);
}

#[test]
fn correct_digests_with_fields_are_accepted() {
    let long_secret = "τ".repeat(2048);
    let server = Server::builder().secret(&long_secret).start();
    for (number, (fields, extension)) in (0..).zip([
        (String::new(), false),
        (";".into(), false),
        (";ext=1".into(), true),
        (";ext=2".into(), false),
        (";ext=10".into(), false),
        (";later=field;ext=1;flag".into(), true),
        (format!(";ext=1;{}", "x".repeat(77)), true),
    ]) {
        let mut raw = Raw::connect(server.addr());
        let nonce = raw.read_greeting();
        raw.send(format!("{}{fields}\n", digest(long_secret.as_bytes(), &nonce)));
        assert!(matches!(raw.read(), Reply::Leader(_)), "{fields:?}");
        let key = format!("k-{number}");
        raw.acquire(&key, number, 0, 10);
        if extension {
            let _ = raw.expect_granted_until(&key, number);
        } else {
            let _ = raw.expect_granted(&key, number);
        }
    }
}

#[test]
#[ignore = "slow: waits for the 5 s handshake timeout"]
fn the_handshake_times_out() {
    let server = Server::builder().secret(SECRET).start();
    let addr = server.addr();
    let five_seconds = Duration::from_secs(5);
    let rejected = move |start: Instant, mut raw: Raw| {
        raw.expect_error("auth_failed");
        let took = start.elapsed();
        assert!(took >= five_seconds, "rejected after only {took:?}");
    };
    concurrently([
        Box::new(move || {
            let start = Instant::now();
            let mut raw = Raw::connect(addr);
            raw.read_greeting();
            rejected(start, raw);
        }),
        // The timeout runs from the accept, not from the latest byte.
        Box::new(move || {
            let start = Instant::now();
            let mut raw = Raw::connect(addr);
            raw.read_greeting();
            assert_eq!(trickle(&mut raw, b""), Reply::error("auth_failed"));
            assert!(start.elapsed() >= five_seconds, "rejected after only {:?}", start.elapsed());
        }),
        // A slow handshake that finishes in time is accepted.
        Box::new(move || {
            let mut raw = Raw::connect(addr);
            let nonce = raw.read_greeting();
            raw.send_in_pieces(
                format!("{}\n", digest(SECRET.as_bytes(), &nonce)),
                1,
                Duration::from_millis(10),
            );
            assert!(matches!(raw.read(), Reply::Leader(_)));
        }),
    ]);
}

#[test]
fn nonces_are_fresh() {
    let servers = [Server::start(&[]), Server::start(&[])];
    let mut nonces = HashSet::new();
    let mut ones = 0_u64;
    let count = 3000;
    for number in 0..count {
        let mut raw = Raw::connect(servers[number % 2].addr());
        let nonce = raw.read_greeting();
        assert_eq!(nonce.len(), 22);
        for (index, character) in nonce.bytes().enumerate() {
            let alphabet = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
            let value = alphabet.iter().position(|&letter| letter == character).expect("base64url");
            // The last character encodes the remaining two of the 128 bits.
            let bits = if index == 21 { value >> 4 } else { value };
            ones += u64::from(bits.count_ones());
        }
        assert!(nonces.insert(nonce), "a nonce was repeated");
        // The server limits the number of unauthenticated connections.
        raw.reset();
    }
    // Of 384,000 fair bits, six standard deviations are 1,859.
    let bits = 128 * count as u64;
    assert!(ones.abs_diff(bits / 2) < 1859, "{ones} ones of {bits}");
}

#[test]
fn nothing_is_executed_before_the_handshake() {
    let server = Server::builder().secret(SECRET).start();
    let acquire = wire::acquire("k", 1, 0, 250);
    // An acquire in place of the digest, after an empty line, and after a wrong digest.
    for before in [&b""[..], b"\n", b"x\n"] {
        let mut raw = Raw::connect(server.addr());
        raw.read_greeting();
        raw.send([before, &*acquire, &*acquire].concat());
        raw.expect_error("auth_failed");
    }
    let mut raw = Raw::connect(server.addr());
    let nonce = raw.read_greeting();
    raw.send([format!("{}\n", digest(b"wrong", &nonce)).as_bytes(), &*acquire].concat());
    raw.expect_error("auth_failed");
    let mut witness = Raw::open_with(server.addr(), SECRET.as_bytes(), false);
    witness.acquire_and_release("k");
    // An acquire that directly follows a correct digest is served, wherever the bytes are split.
    for cut in [1, 20, 42, 43, 44, 45, 60] {
        let mut raw = Raw::connect(server.addr());
        let nonce = raw.read_greeting();
        let key = format!("cut-{cut}");
        let both =
            [format!("{}\n", digest(SECRET.as_bytes(), &nonce)).into_bytes(), wire::acquire(&key, 3, 0, 10)];
        let bytes = both.concat();
        raw.send(&bytes[..cut]);
        sleep(Duration::from_millis(5));
        raw.send(&bytes[cut..]);
        assert!(matches!(raw.read(), Reply::Leader(_)));
        let _ = raw.expect_granted(&key, 3);
    }
}

#[test]
#[ignore = "slow: waits for the 5 s handshake timeout"]
fn idle_unauthenticated_connections_are_limited_and_closed() {
    raise_descriptor_limit();
    let server = Server::start(&[]);
    let mut witness = Raw::open(server.addr());
    let start = Instant::now();
    let mut idle: Vec<Raw> = (0..3000).map(|_| Raw::connect(server.addr())).collect();
    let mut greeted = 0;
    for raw in &mut idle {
        // The line is either a greeting or this error frame.
        greeted += u64::from(raw.read_line() != "Etoo_many_connections");
    }
    // The limit is 1,024 at a time, and each admitted connection occupies its share for 5 s.
    let periods = 1 + start.elapsed().as_secs() / 5;
    assert!((1024..=1024 * periods).contains(&greeted), "{greeted} admitted in {:?}", start.elapsed());
    witness.acquire_and_release("k");
    for raw in &mut idle {
        while raw.read_within(TIMEOUT).is_some() {}
        raw.expect_closed();
    }
    drop(idle);
    wait_until("capacity for a new connection", TIMEOUT, || {
        Raw::connect(server.addr()).read_line().starts_with("TICKETING")
    });
}

#[test]
fn the_greeting_has_the_required_fields() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    let nonce = raw.read_greeting();
    let greeting = raw.greeting().to_owned();
    let fields: Vec<&str> = greeting.strip_suffix(&format!(" {nonce}")).unwrap().split(';').collect();
    assert_eq!(fields[0], "TICKETING/1");
    let domain = format!("domain={}", "0".repeat(32));
    let own = format!("self={}", server.addr());
    for field in [&*domain, &own, "ext=1"] {
        assert!(fields.contains(&field), "{field} is missing in {greeting:?}");
    }
    let mut raw = Raw::connect(server.addr());
    assert_eq!(raw.handshake(b"", false), server.addr().to_string());
    let server = Server::start(&["--advertise", "locks.example:5225"]);
    let mut raw = Raw::connect(server.addr());
    assert_eq!(raw.handshake(b"", true), "locks.example:5225");
    assert!(raw.greeting().contains(";self=locks.example:5225"), "{:?}", raw.greeting());
}
