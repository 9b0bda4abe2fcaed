//! Extension 3: a lease can be renewed with its token, up to the maximum hold time.

use std::thread::sleep;
use std::time::Duration;

use ticketing_test_support::{Cluster, Raw, Reply, Server, TIMEOUT, wait_until, wire};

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
fn a_renewed_lease_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Server::builder().data_dir(dir.path());
    let server = builder.start();
    let mut holder = Raw::open_renewing(server.addr());
    let token = take(&mut holder, "k", 2);
    assert!(renew(&mut holder, "k", token, 60) >= 60_000);
    server.kill();
    let server = builder.start();
    sleep(Duration::from_millis(2_500));
    let mut holder = Raw::open_renewing(server.addr());
    holder.acquire("k", 2, 0, 20);
    holder.expect(&Reply::timed_out(2, "k"));
    assert!(renew(&mut holder, "k", token, 61) >= 61_000);
    holder.release_held("k", token);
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
