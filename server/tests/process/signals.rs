//! Graceful shutdown.

use ticketing_test_support::{Raw, Reply, Server, Signal, TIMEOUT, wait_until};

#[test]
fn idle_server_stops_on_sigterm_and_sigint() {
    for signal in [Signal::TERM, Signal::INT] {
        let mut server = Server::start(&[]);
        server.signal(signal);
        assert!(server.wait_exit().success(), "{}", server.log());
        server.wait_log("stopped");
    }
}

#[test]
fn draining_server_rejects_acquires_and_serves_releases() {
    let mut server = Server::builder().admin().start();
    let [mut holder, mut waiter, mut idle] = [(); 3].map(|()| Raw::open(server.addr()));
    let [token, other] = ["k", "other"].map(|key| holder.take(key, 1, 60));
    waiter.acquire("k", 2, 60, 10);
    waiter.acquire("k", 3, 60, 10);
    wait_until("two waiters", TIMEOUT, || server.metric("ticketing_waiters") == Some(2.0));
    server.signal(Signal::TERM);
    let mut rejected = [waiter.read(), waiter.read()];
    rejected.sort();
    assert_eq!(rejected, [Reply::busy(2, "k"), Reply::busy(3, "k")]);
    for key in ["free", "k"] {
        holder.acquire(key, 4, 60, 10);
        holder.expect(&Reply::busy(4, key));
    }
    assert_eq!(server.admin_get("/readyz").0, 503);
    assert_eq!(server.admin_get("/healthz").0, 200);
    Raw::connect(server.addr()).expect_error("shutting_down");
    holder.release("other", other + 1);
    holder.expect(&Reply::not_held(other + 1, "other"));
    holder.release_held("k", token);
    holder.release_held("other", other);
    for raw in [&mut holder, &mut waiter, &mut idle] {
        raw.expect_error("shutting_down");
    }
    drop((holder, waiter, idle));
    assert!(server.wait_exit().success(), "{}", server.log());
}

#[test]
fn shutdown_does_not_wait_for_a_long_lease() {
    let mut server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    holder.take("k", 1, 250);
    server.signal(Signal::TERM);
    holder.expect_error("shutting_down");
    // This client neither reads further nor closes.
    assert!(server.wait_exit().success());
    assert!(!server.log().contains("drain skipped"), "{}", server.log());
}

#[test]
fn second_signal_skips_the_drain() {
    let mut server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    holder.take("k", 1, 250);
    // Distinct signals do not coalesce, and both are pending when the process resumes.
    for signal in [Signal::STOP, Signal::TERM, Signal::INT, Signal::CONT] {
        server.signal(signal);
    }
    holder.expect_error("shutting_down");
    drop(holder);
    assert!(server.wait_exit().success());
    server.wait_log("drain skipped");
}
