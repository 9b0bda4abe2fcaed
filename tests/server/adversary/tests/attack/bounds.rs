//! Each limit, at its value and one above it.

use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::net::sockopt::set_socket_recv_buffer_size;
use ticketing_test_support::{Raw, Reply, Server, TIMEOUT, wait_until, wire};

use crate::closing::fill_with_unread_responses;
use crate::timed;

#[test]
fn max_waiters_per_key() {
    let server = Server::start(&["--max-waiters-per-key", "3"]);
    let mut holder = Raw::open(server.addr());
    let mut raw = Raw::open(server.addr());
    let token = holder.take("k", 1, 60);
    let other = holder.take("other", 1, 60);
    for owner in 10..13 {
        raw.acquire("k", owner, 60, 60);
    }
    for _ in 0..3 {
        raw.acquire("k", 13, 60, 60);
        raw.expect(&Reply::busy(13, "k"));
        // An acquire that does not wait is unaffected by the queue limit.
        raw.acquire("k", 14, 0, 60);
        raw.expect(&Reply::timed_out(14, "k"));
    }
    // The limit is per key.
    raw.acquire("other", 20, 60, 60);
    holder.release_held("other", other);
    let _ = raw.expect_granted("other", 20);
    // Freed capacity is available immediately.
    holder.release_held("k", token);
    let _ = raw.expect_granted("k", 10);
    raw.acquire("k", 15, 60, 60);
    raw.acquire("k", 16, 60, 60);
    raw.expect(&Reply::busy(16, "k"));
}

#[test]
fn max_waiters() {
    let server = Server::start(&["--max-waiters", "4"]);
    let mut holder = Raw::open(server.addr());
    let tokens = [0, 1, 2].map(|number| holder.take(format!("k-{number}"), 1, 60));
    let mut raws = [Raw::open(server.addr()), Raw::open(server.addr())];
    for (number, raw) in [(0, 0), (1, 1), (2, 0), (0, 1)] {
        raws[raw].acquire(format!("k-{number}"), 10, 3, 60);
        // A round trip, so that the server sees the acquires in this order.
        raws[raw].release("fence", 1);
        raws[raw].expect(&Reply::not_held(1, "fence"));
    }
    for number in 0..3 {
        raws[0].acquire(format!("k-{number}"), 11, 60, 60);
        raws[0].expect(&Reply::busy(11, format!("k-{number}")));
    }
    // An acquire of a free key does not queue.
    let _ = raws[0].take("free", 12, 60);
    // The acquires time out, which frees their capacity.
    raws[0].expect(&Reply::timed_out(10, "k-0"));
    raws[0].expect(&Reply::timed_out(10, "k-2"));
    raws[1].expect(&Reply::timed_out(10, "k-1"));
    raws[1].expect(&Reply::timed_out(10, "k-0"));
    for number in 0..3 {
        raws[0].acquire(format!("k-{number}"), 13, 60, 60);
    }
    for (number, token) in tokens.into_iter().enumerate() {
        holder.release_held(format!("k-{number}"), token);
        let _ = raws[0].expect_granted(format!("k-{number}"), 13);
    }
}

#[test]
fn max_held() {
    let server = Server::start(&["--max-held", "3"]);
    let mut raw = Raw::open(server.addr());
    let tokens = ["a", "b", "c"].map(|key| raw.take(key, 1, 60));
    for wait in [0, 60] {
        raw.acquire("d", 2, wait, 60);
        raw.expect(&Reply::busy(2, "d"));
    }
    // A hand-off does not increase the number of held locks.
    raw.acquire("a", 3, 60, 3);
    raw.release_held("a", tokens[0]);
    let _ = raw.expect_granted("a", 3);
    raw.acquire("d", 4, 0, 60);
    raw.expect(&Reply::busy(4, "d"));
    raw.send([wire::release("b", tokens[1]), wire::acquire("d", 5, 0, 60)].concat());
    raw.expect(&Reply::released(tokens[1], "b"));
    let _ = raw.expect_granted("d", 5);
    // An expiry frees capacity, as a release does.
    wait_until("the lease of a to expire", TIMEOUT, || {
        raw.acquire("e", 6, 0, 60);
        matches!(raw.read(), Reply::Granted { .. })
    });
    raw.acquire("f", 7, 0, 60);
    raw.expect(&Reply::busy(7, "f"));
}

#[test]
fn max_in_flight() {
    let server = Server::start(&["--max-in-flight", "4"]);
    let mut holder = Raw::open(server.addr());
    let tokens: Vec<u64> = (0..5).map(|number| holder.take(format!("k-{number}"), 1, 60)).collect();
    let mut raw = Raw::open(server.addr());
    for number in 0..4 {
        raw.acquire(format!("k-{number}"), 10 + number, 60, 60);
    }
    raw.acquire("k-4", 14, 60, 60);
    raw.expect(&Reply::busy(14, "k-4"));
    raw.acquire("free", 15, 60, 60);
    raw.expect(&Reply::busy(15, "free"));
    // The limit is per connection.
    let mut other = Raw::open(server.addr());
    other.acquire("k-4", 20, 60, 60);
    // A release gets its response no later than when capacity frees up.
    raw.release("k-3", 1);
    holder.release_held("k-0", tokens[0]);
    let mut replies = [raw.read(), raw.read()];
    replies.sort();
    assert!(matches!(&replies[0], Reply::Granted { owner: 10, .. }), "{replies:?}");
    assert_eq!(replies[1], Reply::not_held(1, "k-3"));
    raw.acquire("free", 16, 60, 60);
    let _ = raw.expect_granted("free", 16);
    raw.acquire("k-4", 17, 60, 60);
    raw.acquire("k-4", 18, 60, 60);
    raw.expect(&Reply::busy(18, "k-4"));
}

#[test]
fn max_connections() {
    let server = Server::start(&["--max-connections", "5"]);
    let mut raws: Vec<Raw> = (0..5).map(|_| Raw::open(server.addr())).collect();
    for _ in 0..20 {
        let mut rejected = Raw::connect(server.addr());
        // The error replaces the greeting.
        rejected.expect_error("too_many_connections");
    }
    let token = raws[4].take("k", 1, 60);
    raws.remove(0);
    let mut next = None;
    wait_until("capacity for a new connection", TIMEOUT, || {
        let mut raw = Raw::connect(server.addr());
        let greeted = raw.read_line().starts_with("TICKETING");
        next = greeted.then_some(raw);
        greeted
    });
    raws[3].release_held("k", token);
}

#[test]
fn max_unauthenticated() {
    let server = Server::builder().args(["--max-unauthenticated", "3"]).admin().start();
    let mut sessions: Vec<Raw> = (0..6).map(|_| Raw::open(server.addr())).collect();
    let mut unauthenticated: Vec<Raw> = (0..3).map(|_| Raw::connect(server.addr())).collect();
    for raw in &mut unauthenticated {
        raw.read_greeting();
    }
    assert_eq!(server.metric("ticketing_unauthenticated_connections"), Some(3.0));
    Raw::connect(server.addr()).expect_error("too_many_connections");
    // Authenticated connections do not count, and a failed handshake frees its capacity.
    unauthenticated[0].send("wrong\n");
    unauthenticated[0].expect_error("auth_failed");
    wait_until("capacity for a new connection", TIMEOUT, || {
        Raw::connect(server.addr()).read_line().starts_with("TICKETING")
    });
    let _ = sessions[5].take("k", 1, 60);
}

#[test]
#[cfg(target_os = "linux")]
fn stalled_handshakes_of_one_host_do_not_lock_out_another() {
    use std::io::Read as _;
    use std::net::{SocketAddr, TcpStream};

    use rustix::net::{AddressFamily, SocketType, bind, connect, socket};
    use ticketing_protocol::handshake::digest;

    let server = Server::start(&["--max-unauthenticated", "3"]);
    let stall = |_| {
        let socket = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
        bind(&socket, &SocketAddr::from(([127, 0, 0, 2], 0))).unwrap();
        connect(&socket, &server.addr()).unwrap();
        let mut stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.read_exact(&mut [0]).unwrap();
        stream
    };
    let _stalled: Vec<TcpStream> = (0..3).map(stall).collect();
    let mut client = Raw::connect(server.addr());
    let nonce = client.read_greeting();
    // The stalling host cannot take the capacity back.
    let _rejected: Vec<TcpStream> = (0..3).map(stall).collect();
    client.send(format!("{}\n", digest(b"", &nonce)));
    assert!(client.read_line().starts_with('L'));
}

/// After a restart, all clients reconnect at once.
#[test]
fn a_connection_burst_is_admitted_gradually() {
    let server = Server::builder().args(["--max-unauthenticated", "10"]).admin().start();
    let addr = server.addr();
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let mut raws: Vec<Raw> = (0..50).map(|_| Raw::connect(addr)).collect();
                for raw in &mut raws {
                    raw.handshake(b"", false);
                }
            });
        }
    });
    assert_eq!(server.metric("ticketing_sessions_total"), Some(400.0));
    assert_eq!(server.metric("ticketing_errors_total"), Some(0.0));
}

/// The client stops reading for longer than the server's write timeout.
#[test]
#[ignore = "slow: waits for the 5 s write timeout"]
fn unread_responses_are_bounded_and_close_the_connection() {
    let server = Server::start(&["--max-unread-output", "65536"]);
    let before = server.usage();
    let mut non_reader = Raw::open(server.addr());
    let mut writer = non_reader.tcp().try_clone().unwrap();
    writer.set_write_timeout(Some(2 * TIMEOUT)).unwrap();
    let start = Instant::now();
    let requests = wire::release("k".repeat(128), 1).repeat(10_000);
    // The write fails when the server closes the connection.
    while std::io::Write::write_all(&mut writer, &requests).is_ok() {
        assert!(start.elapsed() < TIMEOUT, "the server did not close the connection");
    }
    let took = start.elapsed();
    assert!(took >= Duration::from_secs(5), "closed after only {took:?}");
    let grown = server.usage().rss.saturating_sub(before.rss);
    assert!(grown < 4 * 1024 * 1024, "{grown} bytes for one client that does not read");
    // Everything that the server sent consists of complete frames.
    while let Some(reply) = non_reader.read_within(TIMEOUT) {
        assert!(matches!(reply, Reply::NotHeld { .. } | Reply::Error(_)), "{reply:?}");
    }
    assert!(non_reader.closed().is_some());
}

/// A client that resumes reading soon enough learns why the connection was closed.
#[test]
#[ignore = "slow: waits for the 5 s write timeout"]
fn unread_responses_end_with_an_overloaded_error() {
    let server = Server::builder().args(["--max-unread-output", "65536"]).admin().start();
    let mut non_reader = Raw::open(server.addr());
    fill_with_unread_responses(&non_reader);
    wait_until("the write timeout", TIMEOUT, || server.metric("ticketing_errors_total") == Some(1.0));
    let (last, took) = timed(|| {
        let mut last = None;
        while let Some(reply) = non_reader.read_within(TIMEOUT) {
            last = Some(reply);
        }
        last
    });
    // The server lingers for two seconds. A reader that was delayed for longer may miss the error.
    let too_late = took > Duration::from_millis(1500);
    assert!(
        last == Some(Reply::error("overloaded")) || too_late,
        "{last:?} after {took:?}: {:?}",
        non_reader.closed()
    );
}

/// A slow reader is not disconnected, and other clients are served meanwhile.
#[test]
#[ignore = "slow: reads slowly for 10 s"]
fn a_slow_reader_is_served() {
    let server = Server::start(&["--max-unread-output", "65536"]);
    let mut slow = Raw::open(server.addr());
    let count = 100_000;
    let mut writer = slow.tcp().try_clone().unwrap();
    let stream = wire::release("k".repeat(128), 1).repeat(count);
    let sender = std::thread::spawn(move || std::io::Write::write_all(&mut writer, &stream));
    let mut witness = Raw::open(server.addr());
    for number in 0..count {
        slow.expect(&Reply::not_held(1, "k".repeat(128)));
        if number % 10_000 == 0 {
            sleep(Duration::from_secs(1));
            witness.acquire_and_release("witness");
        }
    }
    sender.join().unwrap().unwrap();
}

/// The server disconnects only a client that makes no progress at all. It keeps its socket buffer small,
/// so that it notices even slow progress.
#[test]
#[ignore = "slow: reads slowly for 14 s"]
fn a_very_slow_reader_is_served() {
    let server = Server::builder().args(["--max-unread-output", "65536"]).admin().start();
    let mut slow = Raw::open(server.addr());
    set_socket_recv_buffer_size(slow.tcp(), 64 * 1024).unwrap();
    let mut writer = slow.tcp().try_clone().unwrap();
    let stream = wire::release("k".repeat(128), 1).repeat(100_000);
    let sender = std::thread::spawn(move || std::io::Write::write_all(&mut writer, &stream));
    // About 200 KB a second.
    for _ in 0..28 {
        for _ in 0..730 {
            slow.expect(&Reply::not_held(1, "k".repeat(128)));
        }
        sleep(Duration::from_millis(500));
    }
    assert_eq!(server.metric("ticketing_errors_total"), Some(0.0));
    slow.reset();
    assert!(sender.join().unwrap().is_err(), "the server read far more requests than it could respond to");
}
