//! Nodes with high latency or low bandwidth between them.

use std::time::{Duration, Instant};

use ticketing_chaos::{Cluster, ClusterBuilder, Direction};
use ticketing_test_support::wait_until;

use super::client::Client;
use super::{TIMEOUT, assert_leader_stayed, finish_and_check_dense, load, scaled_duration, wait_converged};

/// With this one-way delay, the leader stays in office while idle and under load, and a successor is
/// elected when it crashes.
fn a_leader_stays(builder: ClusterBuilder, one_way: Duration) {
    let mut cluster = builder.peer_delay(one_way).start();
    cluster.wait_all_voters();
    let leader = cluster.wait_leader();
    let term = cluster.status(leader).unwrap().term;

    // Together, the phases last for more than ten election timeouts.
    std::thread::sleep(scaled_duration(Duration::from_secs(6)));
    assert_leader_stayed(&cluster, leader, term);
    let running = cluster.load(&load());
    let until = Instant::now() + scaled_duration(Duration::from_secs(6));
    while Instant::now() < until {
        running.wait_granted(1, TIMEOUT);
    }
    assert_leader_stayed(&cluster, leader, term);
    running.annotate("the leader is killed", || cluster.node(leader).kill());
    cluster.wait_leader_other_than(leader);
    running.wait_granted(20, TIMEOUT);
    cluster.node(leader).start();
    cluster.wait_all_voters();
    finish_and_check_dense(running, &cluster);
}

#[test]
fn the_default_timeouts_tolerate_a_150_ms_round_trip() {
    a_leader_stays(Cluster::builder(), Duration::from_millis(75));
}

#[test]
fn a_configured_300_ms_round_trip_is_tolerated() {
    a_leader_stays(Cluster::builder().arg("--peer-round-trip").arg("300"), Duration::from_millis(150));
}

#[test]
fn a_round_trip_above_the_configured_maximum_is_logged() {
    let cluster = Cluster::builder().peer_delay(Duration::from_millis(90)).start();
    for host in cluster.hosts() {
        cluster.server(host).wait_log("above --peer-round-trip (150 ms)");
    }
}

/// The bandwidth of the slow link, in bytes per second.
const SLOW_RATE: u32 = 300_000;

/// Acquires per batch. With keys of the maximum length, a batch produces log entries of about 1 MB.
const BATCH: u64 = 10_000;

/// A follower's backlog takes longer to transmit than the peer request timeout.
#[test]
fn a_follower_behind_a_slow_link_catches_up() {
    let mut cluster = Cluster::builder().stable_leader().durable().peer_delay(Duration::ZERO).start();
    cluster.wait_all_voters();
    let leader = cluster.wait_leader();
    let follower = cluster.hosts().find(|&host| host != leader).unwrap();
    cluster.node(follower).kill();

    let mut session = cluster.session(leader);
    for batch in 0..3 {
        for number in batch * BATCH..(batch + 1) * BATCH {
            session.acquire(format!("{number:0128}"), number, 0, 250);
        }
        (0..BATCH).for_each(|_| drop(session.read()));
    }
    cluster.proxy_to(follower).rate(Direction::Upstream, Some(SLOW_RATE));
    cluster.node(follower).start();
    let applied = |host| cluster.status(host).map_or(0, |status| status.applied);
    wait_until("the follower to catch up", 4 * TIMEOUT, || applied(follower) >= applied(leader));
    assert!(Client::new(&cluster).is_held(&format!("{:0128}", 1)));
    wait_converged(&cluster);
}

/// The node learns the members only from the snapshot, which takes longer than initialization may.
#[test]
#[ignore = "slow: transfers a snapshot for 40 s"]
fn a_node_joins_through_a_slow_snapshot() {
    const KEYS: u64 = 3 * BATCH;
    let builder = Cluster::builder().stable_leader().arg("--log-memory").arg("65536");
    let mut cluster = builder.peer_delay(Duration::ZERO).start();
    cluster.wait_all_voters();
    let leader = cluster.wait_leader();
    let joiner = cluster.hosts().find(|&host| host != leader).unwrap();
    let mut session = cluster.session(leader);
    for batch in 0..KEYS / BATCH {
        for number in batch * BATCH..(batch + 1) * BATCH {
            session.acquire(format!("{number:0128}"), number, 0, 250);
        }
        (0..BATCH).for_each(|_| drop(session.read()));
    }
    cluster.node(joiner).kill();
    cluster.proxy_to(joiner).rate(Direction::Upstream, Some(SLOW_RATE / 3));
    cluster.node(joiner).start();
    let has_all_keys = || cluster.status(joiner).is_some_and(|status| status.held == KEYS);
    wait_until("the snapshot to be installed", Duration::from_secs(150), has_all_keys);
    cluster.wait_all_voters();
}
