//! How it stops.

use std::time::{Duration, Instant};

use ticketing_test_support::{Raw, Reply, Server, Signal, wait_until};

/// What the contract allows, and something for a busy machine.
const STOPPED: Duration = Duration::from_secs(5 + 3);

#[test]
fn an_idle_server_stops_at_once() {
    for signal in [Signal::TERM, Signal::INT] {
        let mut server = Server::start(&[]);
        server.signal(signal);
        assert!(server.wait_exit().success(), "{}", server.log());
        server.wait_log("stopped");
    }
}

#[test]
fn a_draining_server_refuses_acquires_and_serves_releases() {
    let mut server = Server::builder().admin().start();
    let [mut holder, mut waiter, mut idle] = [(); 3].map(|()| Raw::open(server.addr()));
    let [token, other] = ["k", "other"].map(|key| holder.take(key, 1, 60));
    waiter.acquire("k", 2, 60, 10);
    waiter.acquire("k", 3, 60, 10);
    wait_until("two waiters", STOPPED, || server.metric("ticketing_waiters") == Some(2.0));
    let start = Instant::now();
    server.signal(Signal::TERM);
    let mut refused = [waiter.read(), waiter.read()];
    refused.sort();
    assert_eq!(refused, [Reply::busy(2, "k"), Reply::busy(3, "k")]);
    for key in ["free", "k"] {
        holder.acquire(key, 4, 60, 10);
        holder.expect(&Reply::busy(4, key));
    }
    assert_eq!(server.admin_get("/readyz").0, 503);
    assert_eq!(server.admin_get("/healthz").0, 200);
    Raw::connect(server.addr()).expect_error("shutting_down");
    holder.release("other", other + 1);
    holder.expect(&Reply::not_held(other + 1, "other"));
    holder.give_back("k", token);
    holder.give_back("other", other);
    for raw in [&mut holder, &mut waiter, &mut idle] {
        raw.expect_error("shutting_down");
    }
    drop((holder, waiter, idle));
    assert!(server.wait_exit().success(), "{}", server.log());
    assert!(start.elapsed() < STOPPED, "{:?}", start.elapsed());
}

#[test]
fn it_does_not_wait_for_a_holder_for_ever() {
    let mut server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    holder.take("k", 1, 250);
    let start = Instant::now();
    server.signal(Signal::TERM);
    holder.expect_error("shutting_down");
    // This client neither reads on nor closes.
    assert!(server.wait_exit().success());
    assert!(start.elapsed() < STOPPED, "{:?}", start.elapsed());
}

#[test]
fn a_second_signal_hurries() {
    let mut server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    holder.take("k", 1, 250);
    let start = Instant::now();
    server.signal(Signal::TERM);
    server.wait_log("stopping");
    server.signal(Signal::TERM);
    holder.expect_error("shutting_down");
    drop(holder);
    assert!(server.wait_exit().success());
    // It would wait that long for the lock.
    assert!(start.elapsed() < Duration::from_secs(2), "{:?}", start.elapsed());
}
