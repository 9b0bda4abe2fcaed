//! A leader without a quorum: its responses and its resource usage.

use std::io::Write as _;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ticketing_chaos::{Cluster, Host, Load, Partition};
use ticketing_history::{Rules, SECOND};
use ticketing_test_support::{Reply, wait_until, wire};

use super::client::Client;
use super::{
    TIMEOUT, check_history, finish_and_check, finish_and_check_dense, load, note, read_for, rules,
    scaled_duration, wait_converged,
};

fn free(number: u64) -> String {
    format!("free-{number}")
}

/// Acquires one free key after another, from before `cut` until well after it. Some acquires reach the
/// quorum's log, some only the leader's, and some no log. Returns the number sent.
fn acquire_throughout(mut writer: TcpStream, cut: impl FnOnce()) -> u64 {
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let sent = scope.spawn(|| {
            let mut sent = 0;
            while !is_done.load(Ordering::Relaxed) {
                // The connection may already be closed.
                let _ = writer.write_all(&wire::acquire(free(sent), sent, 0, 250));
                sent += 1;
                std::thread::sleep(Duration::from_millis(5));
            }
            sent
        });
        std::thread::sleep(Duration::from_millis(300));
        cut();
        std::thread::sleep(Duration::from_millis(300));
        is_done.store(true, Ordering::Relaxed);
        sent.join().unwrap()
    })
}

/// The isolated leader sends no definite response, and the majority elects a new leader.
#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn the_leader_is_isolated() {
    let cluster = Cluster::builder().start_in_lab();
    let running = cluster.load(&Load { leases: &[1, 2, 5], oversleep: 2, keys: 20, ..load() });
    running.wait_granted(100, TIMEOUT);
    let token = Client::new(&cluster).take("held", 0, 250);
    let leader = cluster.wait_leader();
    let mut session = cluster.session(leader);
    let mut waiter = cluster.session(leader);
    waiter.acquire("held", 3, 2, 5);
    let others: Vec<Host> = cluster.hosts().filter(|&host| host != leader).collect();
    let cut = Partition::isolate(leader, &others);
    let outgoing = others.iter().fold(Partition::none(), |cut, &to| cut | Partition::one_way(leader, to));
    let mut early = Vec::new();
    let sent = acquire_throughout(session.tcp().try_clone().unwrap(), || {
        // At least one acquire is granted before the partition.
        early.extend(session.read_within(TIMEOUT));
        running.annotate(&format!("{cut:?}"), || {
            // Block outgoing traffic first. The leader still receives from a quorum, so it appends
            // entries that cannot be replicated.
            cluster.network().cut(&outgoing);
            std::thread::sleep(Duration::from_millis(50));
            cluster.network().cut(&cut);
        });
    });
    early.extend(read_for(&mut session, Duration::from_millis(1)));
    let _ = session.try_send(wire::acquire("held", u64::MAX, 1, 5));
    let _ = session.try_send(wire::release("held", token));
    let _ = session.try_send(wire::release("held", token + 1_000_000));
    let other = cluster.wait_leader_other_than(leader);
    note(&running, &format!("{other:?} is the leader"));
    running.wait_granted(50, TIMEOUT);
    std::thread::sleep(Duration::from_secs(2));
    running.annotate("healed", || cluster.network().heal());
    let late = read_for(&mut session, TIMEOUT);
    // The releases were sent after the partition, so they cannot have been committed.
    let of_release = |reply: &&Reply| matches!(reply, Reply::Released { .. } | Reply::NotHeld { .. });
    assert_eq!(late.iter().find(of_release), None);
    let waited = read_for(&mut waiter, Duration::from_secs(1));
    let is_rejection =
        |reply: &Reply| matches!(reply, Reply::TimedOut { owner: 3, .. } | Reply::Busy { owner: 3, .. });
    assert_eq!(
        waited.iter().filter(|reply| is_rejection(reply)).count(),
        1,
        "the waiter received {waited:?}"
    );
    // A granted key is held, however late the response, because a quorum committed it. A rejected key
    // was never acquired. All other outcomes are indeterminate, which the server signals by closing the
    // connection.
    let mut client = Client::new(&cluster);
    let (mut granted, mut unanswered) = (0, 0);
    for number in 0..sent {
        let mut replies = early.iter().chain(&late).filter(|reply| match reply {
            Reply::Granted { owner, .. } | Reply::Busy { owner, .. } | Reply::TimedOut { owner, .. } => {
                *owner == number
            }
            _ => false,
        });
        match replies.next() {
            Some(Reply::Granted { .. }) => {
                granted += 1;
                assert!(client.is_held(&free(number)), "{number} was granted but is not held");
            }
            Some(Reply::Busy { .. }) => {
                assert!(!client.is_held(&free(number)), "{number} was rejected but is held");
            }
            Some(other) => panic!("{number} received {other:?}"),
            None => unanswered += 1,
        }
        assert_eq!(replies.next(), None, "{number} received two responses");
    }
    assert!(
        granted > 0 && unanswered > 0,
        "ineffective partition: {sent} sent, {granted} granted, {unanswered} unanswered"
    );
    assert!(session.closed().is_some(), "the connection is open with {unanswered} unanswered acquires");
    wait_until("the old leader to follow", TIMEOUT, || {
        cluster.status(leader).is_some_and(|status| status.role == "follower")
    });
    cluster.wait_all_voters();
    running.wait_granted(50, TIMEOUT);
    finish_and_check(running, &cluster);
}

/// The permitted memory growth during a period in which a node cannot commit or compact.
const MAX_GROWTH: u64 = 64 << 20;

/// The leader is partitioned together with its clients, which keep sending. Uncommitted requests do not
/// accumulate.
#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn an_isolated_leader_has_bounded_memory() {
    let cluster = Cluster::builder().arg("--log-memory").arg("65536").start_in_lab();
    let running = cluster.load(&Load { brokers: 8, workers: 8, pause: Duration::ZERO, ..load() });
    running.wait_granted(2_000, 2 * TIMEOUT);
    let leader = cluster.wait_leader();
    let before = cluster.server(leader).usage();
    let others: Vec<Host> = cluster.hosts().filter(|&host| host != leader).collect();
    let cut = Partition::between(&[leader, cluster.client()], &others);
    running.annotate("the leader and the clients are isolated", || cluster.network().cut(&cut));
    let start = Instant::now();
    let mut peak = 0;
    while start.elapsed() < scaled_duration(Duration::from_secs(10)) {
        peak = peak.max(cluster.status(leader).unwrap().log_bytes);
        std::thread::sleep(Duration::from_millis(200));
    }
    let after = cluster.server(leader).usage();
    running.annotate("healed", || cluster.network().heal());
    assert!(peak < 4 << 20, "{peak} bytes of uncommitted log");
    assert!(after.rss < before.rss + MAX_GROWTH, "{} bytes of memory, {} before", after.rss, before.rss);
    assert!(after.descriptors < before.descriptors + 100, "{after:?}, {before:?} before");
    cluster.wait_all_voters();
    running.wait_granted(500, TIMEOUT);
    // The clients could not reach any other node.
    let late = Some(25 * SECOND + u64::try_from(start.elapsed().as_nanos()).unwrap());
    let history = running.finish();
    let (lost_grants, expirations) = cluster.lost_and_expired();
    check_history(
        &history,
        &Rules { dense: true, lost_grants, expirations, late_answer: late, late_expiry: late, ..rules() },
    );
    wait_converged(&cluster);
}

/// The log is compacted while a follower is down, and the follower still catches up.
#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn a_long_follower_outage_does_not_grow_the_log() {
    let mut cluster =
        Cluster::builder().stable_leader().durable().arg("--log-memory").arg("65536").start_in_lab();
    let running = cluster.load(&Load { brokers: 8, workers: 8, pause: Duration::ZERO, ..load() });
    running.wait_granted(500, 2 * TIMEOUT);
    let leader = cluster.wait_leader();
    let down = cluster.hosts().find(|&host| host != leader).unwrap();
    let before = cluster.server(leader).usage();
    let applied = cluster.status(leader).unwrap().applied;
    running.annotate("a follower is down", || cluster.node(down).kill());
    let start = Instant::now();
    let mut peak = 0;
    while start.elapsed() < scaled_duration(Duration::from_secs(5)) {
        peak = peak.max(cluster.status(leader).unwrap().log_bytes);
        std::thread::sleep(Duration::from_millis(200));
    }
    running.wait_granted(2_000, 2 * TIMEOUT);
    let after = cluster.server(leader).usage();
    let written = cluster.status(cluster.wait_leader()).unwrap().applied - applied;
    assert!(written > 100, "too little load: {written} entries");
    assert!(peak < 4 << 20, "{peak} bytes of log retained for a node that is down");
    assert!(after.rss < before.rss + MAX_GROWTH, "{} bytes of memory, {} before", after.rss, before.rss);
    cluster.node(down).start();
    cluster.wait_all_voters();
    running.wait_granted(500, TIMEOUT);
    finish_and_check_dense(running, &cluster);
}
