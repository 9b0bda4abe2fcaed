//! Extension 2: a place outlives its connection, once, for the grace, and for nobody else.

use std::time::{Duration, Instant};

use ticketing_test_support::{PATIENCE, Raw, Reply, Server, Signal, place, wait_for_queue, wait_until, wire};

use crate::{in_every_mode, in_every_mode_with, timed};

/// Owner 9 gets a free key.
fn take(raw: &mut Raw, key: &str, lease_secs: u8) -> u64 {
    raw.acquire(key, 9, 0, lease_secs);
    raw.expect_granted_until(key, 9).0
}

fn cut(server: &Server, raw: Raw) {
    let before = server.usage().descriptors;
    raw.reset();
    // Until the server has seen that, a grant can be written to it, and may have been heard of.
    wait_until("the end of the connection", PATIENCE, || server.usage().descriptors < before);
}

/// Somebody holds `k`, owner 1 and then owner 2 wait for it, and the connection of owner 1 is cut.
fn queue(server: &Server) -> (Raw, u64, Raw) {
    let mut holder = Raw::open_extended(server.addr());
    let token = take(&mut holder, "k", 60);
    let mut first = Raw::open_keeping_places(server.addr());
    first.acquire("k", 1, 60, 20);
    wait_for_queue(&mut holder, "k", 1);
    let mut second = Raw::open_extended(server.addr());
    second.acquire("k", 2, 60, 20);
    wait_for_queue(&mut holder, "k", 2);
    cut(server, first);
    (holder, token, second)
}

#[test]
fn whoever_comes_back_has_the_old_place() {
    in_every_mode(|server| {
        let (mut holder, token, mut second) = queue(server);
        let mut back = Raw::open_keeping_places(server.addr());
        back.send(wire::attach("k", 1, 30));
        assert_eq!(place(&mut back, "k", 1), (1, 2));
        holder.give_back("k", token);
        let (token, ends_ms) = back.expect_granted_until("k", 1);
        assert!(ends_ms >= 30_000, "the lease is that of the attach: {ends_ms} ms");
        second.expect_silence(Duration::from_millis(100));
        back.give_back("k", token);
        second.expect_granted_until("k", 2);
    });
}

#[test]
fn a_grant_that_nobody_heard_of_is_held_anew() {
    in_every_mode_with(&["--place-grace", "15"], |server| {
        let (mut holder, token, mut second) = queue(server);
        holder.give_back("k", token);
        // The first one has the key, and does not know.
        assert_eq!(place(&mut holder, "k", 2), (1, 1));
        let mut back = Raw::open_keeping_places(server.addr());
        let sent = Instant::now();
        back.send(wire::attach("k", 1, 1));
        let (claimed, ends_ms) = back.expect_granted_until("k", 1);
        assert!(claimed > token + 1, "its first token was told to nobody: {claimed} after {token}");
        assert!((1_000..=1_000 + sent.elapsed().as_millis()).contains(&ends_ms.into()), "{ends_ms} ms");
        // From then on the lease counts, not the grace.
        let (_, took) = timed(|| second.expect_granted_until("k", 2));
        assert!(took < Duration::from_secs(6), "{took:?}");
    });
}

/// An attach that the network has held back arrives when its client has the lock from another connection.
#[test]
fn a_late_attach_lets_nobody_in() {
    in_every_mode(|server| {
        let mut holder = Raw::open_keeping_places(server.addr());
        let mut given_up = Raw::open_keeping_places(server.addr());
        let mut next = Raw::open_extended(server.addr());
        let (_, took) = timed(|| {
            take(&mut holder, "k", 5);
            next.acquire("k", 2, 60, 20);
            given_up.send(wire::attach("k", 9, 1));
            given_up.reset();
            next.expect_granted_until("k", 2)
        });
        assert!(took >= Duration::from_secs(5), "{took:?}");
    });
}

#[test]
fn who_stays_away_costs_the_key_one_grace() {
    in_every_mode(|server| {
        // The grace begins with the cut.
        let ((), took) = timed(|| {
            let (mut holder, token, mut second) = queue(server);
            holder.give_back("k", token);
            second.expect_granted_until("k", 2);
        });
        assert!((Duration::from_secs(3)..Duration::from_secs(10)).contains(&took), "{took:?}");
        let mut late = Raw::open_keeping_places(server.addr());
        late.send(wire::attach("k", 1, 30));
        late.expect(&Reply::unknown(1, "k"));
    });
}

#[test]
fn an_attach_finds_a_place_and_never_makes_one() {
    let server = Server::start(&[]);
    let mut holder = Raw::open_extended(server.addr());
    let token = take(&mut holder, "k", 60);
    let mut raw = Raw::open_keeping_places(server.addr());
    for key in ["k", "free"] {
        raw.send(wire::attach(key, 1, 30));
        raw.expect(&Reply::unknown(1, key));
    }
    assert_eq!(place(&mut holder, "k", 1), (0, 0));

    // Who leaves in order leaves nothing behind.
    raw.acquire("k", 2, 60, 20);
    raw.send(wire::cancel("k", 2));
    raw.expect(&Reply::busy(2, "k"));
    drop(raw);
    let mut raw = Raw::open_keeping_places(server.addr());
    raw.send(wire::attach("k", 2, 30));
    raw.expect(&Reply::unknown(2, "k"));

    // Who was told "never" stays without.
    raw.send(wire::verify("k", 3));
    raw.expect(&Reply::busy(3, "k"));
    raw.send(wire::attach("k", 3, 30));
    raw.expect(&Reply::busy(3, "k"));
    holder.give_back("k", token);
}

#[test]
fn a_place_is_on_one_connection_at_a_time() {
    let server = Server::start(&[]);
    let mut holder = Raw::open_extended(server.addr());
    let token = take(&mut holder, "k", 60);
    let mut old = Raw::open_keeping_places(server.addr());
    old.acquire("k", 1, 60, 20);
    wait_for_queue(&mut holder, "k", 1);
    let mut new = Raw::open_keeping_places(server.addr());
    new.send(wire::attach("k", 1, 20));
    old.expect(&Reply::Elsewhere { owner: 1, key: b"k".to_vec() });
    drop(old);
    holder.give_back("k", token);
    new.expect_granted_until("k", 1);
}

#[test]
fn ten_thousand_places_of_a_dead_client_end_together() {
    let server = Server::start(&["--place-grace", "1"]);
    let mut holder = Raw::open_extended(server.addr());
    let tokens: Vec<u64> = (0..100).map(|key| take(&mut holder, &format!("k{key}"), 200)).collect();
    let mut dead = Raw::open_keeping_places(server.addr());
    let acquires =
        (0..10_000).flat_map(|owner| wire::acquire(format!("k{}", owner % 100), 10 + owner, 200, 200));
    dead.send(acquires.collect::<Vec<_>>());
    for key in 0..100 {
        wait_for_queue(&mut holder, &format!("k{key}"), 100);
    }
    cut(&server, dead);
    for (key, token) in tokens.into_iter().enumerate() {
        holder.release(format!("k{key}"), token);
    }
    let mut next = Raw::open_extended(server.addr());
    for key in 0..100 {
        next.acquire(format!("k{key}"), 7, 60, 60);
    }
    let (granted, took) =
        timed(|| (0..100).filter(|_| matches!(next.read(), Reply::GrantedUntil { .. })).count());
    assert_eq!(granted, 100);
    assert!(took < Duration::from_secs(10), "{took:?}");
}

#[test]
fn without_the_extension_a_place_ends_with_its_connection() {
    let server = Server::start(&["--place-grace", "0"]);
    let mut raw = Raw::open_keeping_places(server.addr());
    assert!(!raw.greeting().contains("ext=2"), "{}", raw.greeting());
    raw.send(wire::attach("k", 1, 30));
    raw.expect_error("bad_op");

    let server = Server::start(&[]);
    let mut raw = Raw::open_extended(server.addr());
    assert!(raw.greeting().contains(";ext=1;ext=2"), "{}", raw.greeting());
    raw.send(wire::attach("k", 1, 30));
    raw.expect_error("bad_op");
    for lease in [0, 251] {
        let mut raw = Raw::open_keeping_places(server.addr());
        raw.send(wire::attach("k", 1, lease));
        raw.expect_error("bad_lease");
    }
    let mut holder = Raw::open_extended(server.addr());
    let token = take(&mut holder, "k", 60);
    let mut waits = Raw::open_extended(server.addr());
    waits.acquire("k", 1, 60, 20);
    wait_for_queue(&mut holder, "k", 1);
    drop(waits);
    wait_until("an empty queue", PATIENCE, || place(&mut holder, "k", 1).1 == 0);
    holder.give_back("k", token);
}

#[test]
fn a_queue_outlives_a_restart_on_its_disk() {
    for signal in [Signal::KILL, Signal::TERM] {
        let folder = tempfile::tempdir().unwrap();
        let builder = Server::builder().data_dir(folder.path()).args(["--admin", "127.0.0.1:0"]);
        let mut server = builder.start();
        let mut holder = Raw::open_extended(server.addr());
        let token = take(&mut holder, "k", 60);
        let waiters = [1, 2].map(|owner| {
            let mut raw = Raw::open_keeping_places(server.addr());
            raw.acquire("k", owner, 60, 20);
            wait_for_queue(&mut holder, "k", owner.try_into().unwrap());
            raw
        });
        wait_until("both places are on disk", PATIENCE, || server.metric("ticketing_places") == Some(2.0));
        server.signal(signal);
        server.wait_exit();
        drop((holder, waiters));

        let server = builder.start();
        let mut newcomer = Raw::open_extended(server.addr());
        newcomer.acquire("k", 3, 60, 20);
        let mut back = [2, 1].map(|owner| {
            let mut raw = Raw::open_keeping_places(server.addr());
            raw.send(wire::attach("k", owner, 20));
            (raw, owner)
        });
        wait_for_queue(&mut newcomer, "k", 3);
        newcomer.release("k", token);
        newcomer.expect(&Reply::released(token, "k"));
        back.reverse();
        for (raw, owner) in &mut back {
            newcomer.expect_silence(Duration::from_millis(50));
            let (token, _) = raw.expect_granted_until("k", *owner);
            raw.give_back("k", token);
        }
        newcomer.expect_granted_until("k", 3);
    }
}
