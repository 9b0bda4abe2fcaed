//! Leaders and followers that crash or pause.

use std::time::{Duration, Instant};

use ticketing_chaos::{Cluster, Load};
use ticketing_history::Summary;
use ticketing_test_support::{Reply, Signal, wait_until, wire};

use super::client::Client;
use super::{
    Samples, TIMEOUT, assert_leader_stayed, finish_and_check, finish_and_check_dense, is_definite,
    is_long_run, load, measure_outage, read_for, rounds,
};

fn kill_leaders(nodes: usize, times: usize, load: &Load) -> Summary {
    let mut cluster = Cluster::builder().nodes(nodes).start();
    let running = cluster.load(load);
    let mut outages = Samples::default();
    for round in 0..times {
        cluster.wait_all_voters();
        running.wait_granted(50, TIMEOUT);
        let leader = cluster.wait_leader();
        // Vary the time of the crash relative to the heartbeat.
        std::thread::sleep(Duration::from_millis(round as u64 * 37 % 100));
        let node = cluster.node(leader);
        outages.add(measure_outage(&running, &format!("the leader on {leader:?} is killed"), || node.kill()));
        node.start();
    }
    cluster.wait_all_voters();
    running.wait_granted(50, TIMEOUT);
    let summary = finish_and_check_dense(running, &cluster);
    assert!(summary.indeterminate > 0, "no request was in flight at a crash: {summary:?}");
    outages.report(&format!("failover of {nodes} nodes"));
    summary
}

#[test]
fn leaders_are_killed_under_load() {
    kill_leaders(3, rounds(8), &load());
}

#[test]
fn leaders_of_five_are_killed_under_load() {
    kill_leaders(5, rounds(4), &load());
}

#[test]
fn leaders_are_killed_under_a_load_of_shares() {
    // Few keys and long holds, so that shares overlap and queues form.
    let (limits, hold) = (&[1, 2, 3, 3, u16::MAX, u16::MAX], Duration::from_millis(30));
    let summary = kill_leaders(3, rounds(4), &Load { keys: 2, limits, hold, leases: &[2, 5], ..load() });
    assert!(summary.shared > 100, "{summary:?}");
}

/// A follower crash causes no election and no failed request.
fn kill_followers(nodes: usize) {
    let mut cluster = Cluster::builder().stable_leader().nodes(nodes).start();
    let running = cluster.load(&load());
    let leader = cluster.wait_leader();
    let term = cluster.status(leader).unwrap().term;
    for round in 0..rounds(4) {
        cluster.wait_all_voters();
        running.wait_granted(100, TIMEOUT);
        let follower = cluster.hosts().filter(|&host| host != leader).nth(round % (nodes - 1)).unwrap();
        running
            .annotate(&format!("the follower on {follower:?} is killed"), || cluster.node(follower).kill());
        running.wait_granted(100, TIMEOUT);
        cluster.node(follower).start();
    }
    cluster.wait_all_voters();
    let summary = finish_and_check_dense(running, &cluster);
    assert_leader_stayed(&cluster, leader, term);
    assert_eq!((summary.indeterminate, summary.busy, summary.not_sent), (0, 0, 0), "{summary:?}");
}

#[test]
fn followers_are_killed_under_load() {
    kill_followers(3);
}

#[test]
fn followers_of_five_are_killed_under_load() {
    kill_followers(5);
}

/// Leases and waits expire while the leader is paused. It also receives requests that it can process only
/// after it resumes, when it is no longer the leader.
#[test]
fn a_leader_is_paused() {
    let cluster = Cluster::builder().start();
    let running = cluster.load(&Load { leases: &[1, 2, 5], oversleep: 3, forget: 1, keys: 40, ..load() });
    let longest = if is_long_run() { 30_000 } else { 8_000 };
    for millis in [200, 700, 3_000, longest] {
        running.wait_granted(50, TIMEOUT);
        let key = format!("paused-{millis}");
        let token = Client::new(&cluster).take(&key, 0, 250);
        let leader = cluster.wait_leader();
        let mut held = cluster.session(leader);
        held.acquire(&key, millis, 60, 5);
        let mut session = cluster.session(leader);
        cluster.server(leader).signal(Signal::STOP);
        let paused_at = Instant::now();
        if millis < 1_000 {
            running.annotate("the leader is paused briefly", || {
                std::thread::sleep(Duration::from_millis(millis));
            });
            cluster.server(leader).signal(Signal::CONT);
            continue;
        }
        running.annotate("the leader is paused", || cluster.wait_leader_other_than(leader));
        session.acquire("free", 1, 0, 5);
        session.acquire("free-too", 2, 5, 5);
        session.release(&key, token);
        std::thread::sleep(Duration::from_millis(millis).saturating_sub(paused_at.elapsed()));
        running.annotate("the old leader resumes", || cluster.server(leader).signal(Signal::CONT));
        for session in [&mut session, &mut held] {
            let replies = read_for(session, Duration::from_secs(3));
            assert!(!replies.iter().any(is_definite), "the old leader sent {replies:?}");
        }
        wait_until("the old leader to follow", TIMEOUT, || {
            cluster.status(leader).is_some_and(|status| status.role == "follower")
        });
        // The release sent to the old leader had no effect, so the new leader accepts this one.
        Client::new(&cluster).release(&key, token);
    }
    running.wait_granted(100, TIMEOUT);
    finish_and_check(running, &cluster);
}

/// Waiters without extension 2 are dropped with their leader. At most one per key was granted the lock,
/// and it holds the key for one lease.
#[test]
fn a_thousand_waiters_during_a_failover() {
    let mut cluster = Cluster::builder().stable_leader().start();
    let key = |number: u64| format!("key-{}", number % 10);
    let mut client = Client::new(&cluster);
    let tokens: Vec<u64> = (0..10).map(|number| client.take(&key(number), 0, 250)).collect();
    let leader = cluster.wait_leader();
    let mut holder = cluster.session(leader);
    let mut waiting: Vec<_> = (0..10).map(|_| cluster.session(leader)).collect();
    for (number, session) in (0..1000).zip((0..10).cycle()) {
        waiting[session].acquire(key(number / 10), 1000 + number, 250, 3);
    }
    wait_until("a thousand waiters", TIMEOUT, || cluster.waiting(leader) == Some(1000));
    // Half of the locks are being handed off when the leader crashes.
    for (number, token) in (0..5).zip(&tokens) {
        holder.release(key(number), *token);
    }
    cluster.node(leader).kill();
    for session in &mut waiting {
        let replies = read_for(session, TIMEOUT);
        assert!(session.closed().is_some(), "the connection is still open");
        assert!(replies.iter().all(is_definite), "{replies:?}");
    }
    let mut client = Client::new(&cluster);
    // A release sent to the crashed leader may or may not have been committed.
    for (number, token) in (0..10).zip(&tokens) {
        let (reply, _) = client.request(&wire::release(key(number), *token));
        let was_committed = number < 5 && reply == Reply::not_held(*token, key(number));
        assert!(was_committed || reply == Reply::released(*token, key(number)), "{reply:?}");
    }
    // One lease per former waiter would add up to 300 s and exceed this wait.
    for number in 0..10 {
        client.take(&key(number), 60, 3);
    }
}

/// Each leader is paused for about one election timeout. The history stays valid, and grants resume when
/// the pauses stop.
#[test]
fn election_storms() {
    let cluster = Cluster::builder().start();
    let running = cluster.load(&Load { leases: &[2, 5], ..load() });
    let storm = Duration::from_secs(if is_long_run() { 30 } else { 6 });
    let first = cluster.status(cluster.wait_leader()).unwrap().term;
    let start = Instant::now();
    let mut term = first;
    while start.elapsed() < storm || term <= first + 3 {
        assert!(start.elapsed() < storm + 2 * TIMEOUT, "too few elections: terms {first} to {term}");
        if let Some(leader) = cluster.leader() {
            term = cluster.status(leader).map_or(term, |status| status.term);
            running.annotate("the leader is paused", || {
                cluster.server(leader).signal(Signal::STOP);
                std::thread::sleep(Duration::from_millis(700));
                cluster.server(leader).signal(Signal::CONT);
            });
        }
    }
    running.wait_granted(100, TIMEOUT);
    finish_and_check_dense(running, &cluster);
}

/// The followers see the leader's connections close and its peer address refuse new ones, as after a crash.
#[test]
fn a_proxy_outage_does_not_depose_the_leader() {
    let cluster = Cluster::builder().stable_leader().peer_delay(Duration::ZERO).start();
    let leader = cluster.wait_leader();
    let term = cluster.status(leader).unwrap().term;
    cluster.proxy_to(leader).listen(false);
    for follower in cluster.hosts().filter(|&host| host != leader) {
        cluster.proxy_to(follower).cut();
    }
    let logged =
        |text: &str| cluster.hosts().filter(|&host| cluster.server(host).log().contains(text)).count();
    wait_until("both followers to probe the leader", TIMEOUT, || logged("refuses connections") == 2);
    assert!(logged("awaiting the election timeout") > 0);
    cluster.proxy_to(leader).listen(true);
    Client::new(&cluster).take("key", 0, 5);
    assert_leader_stayed(&cluster, leader, term);
}

#[test]
fn a_crashed_leader_is_replaced_without_the_election_timeout() {
    let mut cluster = Cluster::builder().stable_leader().start();
    let leader = cluster.wait_leader();
    cluster.node(leader).kill();
    cluster.wait_leader_other_than(leader);
    // Either follower can win the election that the first one starts.
    wait_until("a follower to start an early election", TIMEOUT, || {
        let mut followers = cluster.hosts().filter(|&host| host != leader);
        followers.any(|host| cluster.server(host).log().contains("refuses connections; starting an election"))
    });
}
