//! Extension 3: a lease can be renewed with its token, up to the maximum hold time.

use std::thread::sleep;
use std::time::{Duration, Instant};

use ticketing_test_support::{Cluster, Raw, Reply, Server, TIMEOUT, wait_for_queue, wait_until, wire};

use crate::in_every_mode;

const SECOND: Duration = Duration::from_secs(1);

/// Renews a lease and returns the reported `ends_ms`.
#[track_caller]
fn renew(raw: &mut Raw, key: &str, token: u64, lease_secs: u8) -> u32 {
    raw.send(wire::renew(key, token, lease_secs));
    match raw.read() {
        Reply::Renewed { token: of, ends_ms, .. } if of == token => ends_ms,
        other => panic!("expected a renewal, got {other:?}"),
    }
}

fn take(raw: &mut Raw, key: &str, lease_secs: u8) -> u64 {
    raw.acquire(key, 9, 0, lease_secs);
    raw.expect_granted_until(key, 9).0
}

#[test]
fn a_lock_stays_held_while_it_is_renewed() {
    in_every_mode(|server| {
        let mut holder = Raw::open_renewing(server.addr());
        let token = take(&mut holder, "k", 2);
        let mut next = Raw::open_extended(server.addr());
        next.acquire("k", 2, 60, 20);
        wait_for_queue(&mut holder, "k", 1);
        let mut renewed_at = Instant::now();
        // Renew for longer than one lease, at intervals that tolerate a stalled machine.
        for _ in 0..5 {
            sleep(SECOND / 2);
            // A renewal starts when the engine processes it, which is before the fsync and the response.
            renewed_at = Instant::now();
            let ends_ms = renew(&mut holder, "k", token, 2);
            assert!(ends_ms >= 2_000, "{ends_ms} ms");
        }
        next.expect_granted_until("k", 2);
        let took = renewed_at.elapsed();
        assert!(took >= SECOND * 2, "expired {took:?} after the last renewal");
        holder.send(wire::renew("k", token, 2));
        holder.expect(&Reply::not_held(token, "k"));
    });
}

#[test]
fn a_renewed_lease_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Server::builder().data_dir(dir.path());
    let server = builder.start();
    let mut holder = Raw::open_renewing(server.addr());
    let token = take(&mut holder, "k", 2);
    assert!(renew(&mut holder, "k", token, 60) >= 60_000);
    server.kill();
    let server = builder.start();
    sleep(SECOND * 5 / 2);
    let mut holder = Raw::open_renewing(server.addr());
    holder.acquire("k", 2, 0, 20);
    holder.expect(&Reply::timed_out(2, "k"));
    assert!(renew(&mut holder, "k", token, 61) >= 61_000);
    holder.release_held("k", token);
}

#[test]
fn a_renewal_needs_the_token_and_never_shortens_the_lease() {
    let server = Server::start(&["--max-hold", "30"]);
    let mut holder = Raw::open_renewing(server.addr());
    let start = Instant::now();
    let token = take(&mut holder, "k", 20);
    for (key, wrong_token) in [("k", token + 1), ("k", 0), ("other", token)] {
        holder.send(wire::renew(key, wrong_token, 20));
        holder.expect(&Reply::not_held(wrong_token, key));
    }
    assert_eq!(renew(&mut holder, "k", token, 5), 0, "the expiry is unchanged");
    // Any connection that knows the token can renew, up to `--max-hold`.
    let mut other = Raw::open_renewing(server.addr());
    let ends_ms = renew(&mut other, "k", token, 250);
    // The server counts the hold time in whole seconds of its clock, and a short hold can span two of
    // them.
    let least = 28_000 - 1_000 * start.elapsed().as_secs() as u32;
    assert!((least..=30_100).contains(&ends_ms), "{ends_ms} ms");
    sleep(SECOND * 2);
    let ends_ms = renew(&mut other, "k", token, 250);
    assert!(ends_ms <= 28_100, "{ends_ms} ms exceeds --max-hold");
}

#[test]
fn renewal_requires_the_extension() {
    let server = Server::start(&["--max-hold", "0"]);
    let mut raw = Raw::open_renewing(server.addr());
    assert!(!raw.greeting().contains("ext=3"), "{}", raw.greeting());
    raw.send(wire::renew("k", 1, 30));
    raw.expect_error("bad_op");
    let server = Server::start(&[]);
    let mut raw = Raw::open_keeping_places(server.addr());
    assert!(raw.greeting().contains(";ext=1;ext=2;ext=3"), "{}", raw.greeting());
    raw.send(wire::renew("k", 1, 30));
    raw.expect_error("bad_op");
    for lease in [0, 251] {
        let mut raw = Raw::open_renewing(server.addr());
        raw.send(wire::renew("k", 1, lease));
        raw.expect_error("bad_lease");
    }
}

#[test]
fn a_renewed_lease_survives_a_failover() {
    let mut cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let mut holder = Raw::open_renewing(cluster.node(leader).addr());
    let token = take(&mut holder, "k", 60);
    // Renewals are enabled only after the leader has learned that every node supports them.
    wait_until("a renewal", TIMEOUT, || renew(&mut holder, "k", token, 200) > 0);
    cluster.kill(leader);
    let next = cluster.leader();
    let mut holder = Raw::open_renewing(cluster.node(next).addr());
    let mut other = Raw::open_extended(cluster.node(next).addr());
    other.acquire("k", 2, 0, 20);
    other.expect(&Reply::timed_out(2, "k"));
    assert_eq!(renew(&mut holder, "k", token, 100), 0, "more than 100 s remain");
    holder.release_held("k", token);
}
