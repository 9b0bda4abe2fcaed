//! Closed connections, and the state that is released with them.

use std::io::Write as _;
use std::thread::sleep;
use std::time::Duration;

use rustix::net::sockopt;
use ticketing_test_support::{Raw, Reply, Server, Signal, TIMEOUT, place, wait_for_queue, wait_until, wire};

use crate::in_every_mode;

#[test]
fn half_close_is_a_close() {
    in_every_mode(|server| {
        let mut holder = Raw::open(server.addr());
        let token = holder.take("held", 1, 60);
        let mut raw = Raw::open(server.addr());
        let mut frames = wire::acquire("held", 2, 60, 10);
        for number in 0..500 {
            frames.extend(wire::acquire(format!("free-{number}"), number, 0, 60));
            frames.extend(wire::release("held", 1));
        }
        // A frame without its LF is incomplete.
        frames.extend_from_slice(&wire::acquire("unfinished", 3, 0, 60)[..15]);
        raw.send(frames);
        raw.half_close();
        let replies = raw.read_to_end();
        assert_eq!(replies.len(), 1000, "{:?}", replies.last());
        for (number, pair) in (0..).zip(replies.chunks(2)) {
            assert!(matches!(&pair[0], Reply::Granted { owner, .. } if *owner == number), "{pair:?}");
            assert_eq!(pair[1], Reply::not_held(1, "held"));
        }
        // The disconnected waiter is skipped, and the next one gets the lock.
        let mut next = Raw::open(server.addr());
        next.acquire("held", 4, 60, 10);
        holder.release_held("held", token);
        assert_eq!(next.expect_granted("held", 4), token + 501);
        let _ = next.take("unfinished", 5, 10);
        // Delivered grants stay valid.
        next.acquire("free-7", 6, 0, 10);
        next.expect(&Reply::timed_out(6, "free-7"));
    });
}

/// A request that directly precedes a half-close or an invalid frame still gets its response.
#[test]
fn the_last_request_gets_its_response() {
    in_every_mode(|server| {
        for (number, last) in (0..).zip([&b""[..], b"Z"]) {
            let key = format!("k-{number}");
            let end = |raw: &mut Raw, first: Vec<u8>| {
                raw.send([&first, last].concat());
                if last.is_empty() {
                    raw.half_close();
                }
            };
            let mut raw = Raw::open(server.addr());
            end(&mut raw, wire::acquire(&key, 1, 0, 60));
            let token = raw.expect_granted(&key, 1);
            let mut raw = Raw::open(server.addr());
            end(&mut raw, wire::release(&key, token));
            raw.expect(&Reply::released(token, &key));
            let _ = raw.read_to_end();
        }
    });
}

#[test]
fn an_idle_half_close_closes_the_connection() {
    in_every_mode(|server| {
        let mut raw = Raw::open(server.addr());
        raw.half_close();
        raw.expect_closed();
    });
}

/// A waiter is granted the lock while its connection is not reading, so no byte of the grant is sent.
/// When the connection is reset, the lock passes to the next waiter without waiting for the 250 s lease.
#[test]
fn an_undelivered_grant_is_released() {
    in_every_mode(|server| {
        let mut holder = Raw::open(server.addr());
        let token = holder.take("k", 1, 60);
        let mut non_reader = Raw::open(server.addr());
        non_reader.acquire("k", 2, 250, 250);
        fill_with_unread_responses(&non_reader);
        let mut next = Raw::open(server.addr());
        next.acquire("k", 3, 60, 10);
        holder.release_held("k", token);
        next.expect_silence(Duration::from_millis(300));
        non_reader.reset();
        let second = next.expect_granted("k", 3);
        assert!(second > token + 1, "the undelivered grant consumed a token");
    });
}

/// Sends requests without reading until the server stops reading. Every buffer towards the client is then
/// full.
pub(crate) fn fill_with_unread_responses(non_reader: &Raw) {
    sockopt::set_socket_recv_buffer_size(non_reader.tcp(), 4096).unwrap();
    let requests = wire::release("k".repeat(128), 1).repeat(1000);
    let mut writer = non_reader.tcp().try_clone().unwrap();
    writer.set_write_timeout(Some(Duration::from_millis(700))).unwrap();
    let mut sent = 0;
    // A write that times out may stop in the middle of a frame.
    while let Ok(written) = writer.write(&requests[sent % requests.len()..]) {
        sent += written;
        assert!(sent < 256 * 1024 * 1024, "the server applies no backpressure");
    }
}

#[test]
fn waiters_of_closed_connections_are_skipped() {
    in_every_mode(|server| {
        let mut holder = Raw::open(server.addr());
        for round in 0..50 {
            let key = format!("k-{round}");
            let token = holder.take(&key, 1, 60);
            let dead: Vec<Raw> = (0..6)
                .map(|number| {
                    let mut raw = Raw::open(server.addr());
                    raw.acquire(&key, 10 + number, 250, 250);
                    raw
                })
                .collect();
            let mut last = Raw::open_extended(server.addr());
            wait_for_queue(&mut last, &key, 6);
            last.acquire(&key, 20, 250, 10);
            for (number, raw) in dead.into_iter().enumerate() {
                match number % 3 {
                    0 => raw.reset(),
                    1 => drop(raw),
                    _ => raw.tcp().shutdown(std::net::Shutdown::Write).unwrap(),
                }
            }
            wait_until("one waiter", TIMEOUT, || place(&mut last, &key, 20) == (1, 1));
            holder.release_held(&key, token);
            let (next, _) = last.expect_granted_until(&key, 20);
            assert_eq!(next, token + 1);
            last.release_held(&key, next);
        }
    });
}

/// Races a disconnect against a grant many times. The key is never blocked for longer than one lease.
#[test]
fn a_waiter_disconnects_during_its_grant() {
    in_every_mode(|server| {
        let mut holder = Raw::open(server.addr());
        let mut next = Raw::open(server.addr());
        let keys: Vec<String> = (0..150).map(|round| format!("k-{round}")).collect();
        for (round, key) in (0..).zip(&keys) {
            let token = holder.take(key, 1, 60);
            let mut dying = Raw::open_extended(server.addr());
            dying.acquire(key, 2, 60, 2);
            wait_until("the waiter to be queued", TIMEOUT, || place(&mut dying, key, 2) == (1, 1));
            next.acquire(key, 3 + round, 60, 60);
            std::thread::scope(|scope| {
                scope.spawn(|| holder.release(key, token));
                sleep(Duration::from_micros(10 * (round % 15)));
                if round % 2 == 0 {
                    dying.reset();
                } else {
                    drop(dying);
                }
            });
            holder.expect(&Reply::released(token, key));
        }
        // Delivered grants expire after two seconds.
        for _ in &keys {
            assert!(matches!(next.read(), Reply::Granted { .. }));
        }
    });
}

#[test]
fn a_delivered_grant_outlives_its_connection() {
    in_every_mode(|server| {
        let mut gone = Raw::open(server.addr());
        let token = gone.take("k", 1, 60);
        gone.reset();
        let mut other = Raw::open(server.addr());
        other.acquire("k", 2, 0, 10);
        other.expect(&Reply::timed_out(2, "k"));
        // Any connection can release the lock.
        other.release_held("k", token);
        let _ = other.take("k", 3, 10);
    });
}

#[test]
#[ignore = "slow: waits for four shutdowns"]
fn shutdown_does_not_wait_for_unresponsive_clients() {
    for (unresponsive, durable) in [(false, false), (true, false), (false, true), (true, true)] {
        let dir = tempfile::tempdir().unwrap();
        let builder = Server::builder();
        let builder = if durable { builder.data_dir(dir.path()) } else { builder };
        let mut server = builder.start();
        let mut raws: Vec<Raw> = (0..50).map(|_| Raw::open(server.addr())).collect();
        let _unauthenticated = Raw::connect(server.addr());
        if unresponsive {
            let _ = raws[0].take("k", 1, 250);
            raws[1].send(&wire::acquire("k", 1, 60, 60)[..9]);
            fill_with_unread_responses(&raws[2]);
        }
        server.signal(if unresponsive { Signal::TERM } else { Signal::INT });
        let status = server.wait_exit();
        assert!(status.success(), "{status}: {}", server.log());
    }
}
