//! Extension 3: a holder, and nobody else, makes its lease longer, up to a limit.

use std::thread::sleep;
use std::time::{Duration, Instant};

use ticketing_test_support::{Cluster, PATIENCE, Raw, Reply, Server, wait_for_queue, wait_until, wire};

use crate::in_every_mode;

const SECOND: Duration = Duration::from_secs(1);

/// The end that the server tells of a renewal, in milliseconds.
#[track_caller]
fn renew(raw: &mut Raw, key: &str, token: u64, lease_secs: u8) -> u32 {
    raw.send(wire::renew(key, token, lease_secs));
    match raw.read() {
        Reply::Renewed { token: of, ends_ms, .. } if of == token => ends_ms,
        other => panic!("{other:?} instead of a renewal"),
    }
}

fn take(raw: &mut Raw, key: &str, lease_secs: u8) -> u64 {
    raw.acquire(key, 9, 0, lease_secs);
    raw.expect_granted_until(key, 9).0
}

#[test]
fn a_lock_outlasts_its_lease_as_long_as_it_is_renewed() {
    in_every_mode(|server| {
        let mut holder = Raw::open_renewing(server.addr());
        let token = take(&mut holder, "k", 2);
        let mut next = Raw::open_extended(server.addr());
        next.acquire("k", 2, 60, 20);
        wait_for_queue(&mut holder, "k", 1);
        let mut asked = Instant::now();
        // Longer than the lease, with room for a pause of a busy machine.
        for _ in 0..6 {
            sleep(SECOND / 2);
            // A renewal counts from its decision, and its answer waits for the disk.
            asked = Instant::now();
            let ends_ms = renew(&mut holder, "k", token, 2);
            assert!((2_000..4_000).contains(&ends_ms), "{ends_ms} ms");
        }
        next.expect_granted_until("k", 2);
        let took = asked.elapsed();
        assert!((SECOND * 2..SECOND * 5).contains(&took), "{took:?} after the last renewal");
        holder.send(wire::renew("k", token, 2));
        holder.expect(&Reply::not_held(token, "k"));
    });
}

#[test]
fn a_renewed_lease_outlives_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let builder = Server::builder().data_dir(folder.path());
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
    holder.give_back("k", token);
}

#[test]
fn nobody_else_renews_it_and_no_end_comes_earlier() {
    let server = Server::start(&["--max-hold", "30"]);
    let mut holder = Raw::open_renewing(server.addr());
    let start = Instant::now();
    let token = take(&mut holder, "k", 20);
    for (key, stranger) in [("k", token + 1), ("k", 0), ("other", token)] {
        holder.send(wire::renew(key, stranger, 20));
        holder.expect(&Reply::not_held(stranger, key));
    }
    assert_eq!(renew(&mut holder, "k", token, 5), 0, "the old end stands");
    // Anybody who knows the token may, on any connection, up to the limit.
    let mut other = Raw::open_renewing(server.addr());
    let ends_ms = renew(&mut other, "k", token, 250);
    // Each second of the server's clock in which it was held counts whole: a moment can lie in two.
    let least = 28_000 - 1_000 * start.elapsed().as_secs() as u32;
    assert!((least..=30_100).contains(&ends_ms), "{ends_ms} ms");
    sleep(SECOND * 2);
    let ends_ms = renew(&mut other, "k", token, 250);
    assert!(ends_ms <= 28_100, "{ends_ms} ms: it is no more");
}

#[test]
fn without_the_extension_there_is_none() {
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
fn a_renewed_lease_outlives_the_leader() {
    let mut cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let mut holder = Raw::open_renewing(cluster.node(leader).addr());
    let token = take(&mut holder, "k", 60);
    // At first the nodes find out whether all of them know what a renewal is.
    wait_until("a renewal", PATIENCE, || renew(&mut holder, "k", token, 200) > 0);
    cluster.kill(leader);
    let next = cluster.leader();
    let mut holder = Raw::open_renewing(cluster.node(next).addr());
    let mut other = Raw::open_extended(cluster.node(next).addr());
    other.acquire("k", 2, 0, 20);
    other.expect(&Reply::timed_out(2, "k"));
    assert_eq!(renew(&mut holder, "k", token, 100), 0, "more than that is left");
    holder.give_back("k", token);
}
