//! Leaders and followers that crash.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ticketing::blocking::TicketBroker;
use ticketing_chaos::Cluster;
use ticketing_test_support::{Reply, wait_until, wire};

use super::client::Client;
use super::{
    Samples, TIMEOUT, assert_leader_stayed, finish_and_check_dense, is_definite, load, measure_outage,
    read_for, rounds,
};

#[test]
fn leaders_are_killed_under_load() {
    let mut cluster = Cluster::builder().start();
    let running = cluster.load(&load());
    let mut outages = Samples::default();
    for round in 0..rounds(8) {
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
    outages.report("failover");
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

/// A deposed leader that resumes still has requests, some of them decided, and none may fail.
#[test]
fn a_paused_leader_fails_no_hold() {
    let mut cluster = Cluster::builder().start();
    let addresses = cluster.addresses();
    let broker =
        cluster.as_client(|| TicketBroker::connect(addresses.iter().map(ToString::to_string)).unwrap());
    let is_done = Arc::new(AtomicBool::new(false));
    let callers = (0..16).map(|caller| {
        let (broker, is_done) = (broker.clone(), Arc::clone(&is_done));
        std::thread::spawn(move || {
            while !is_done.load(Ordering::Relaxed) {
                broker.hold(&format!("key-{}", caller % 8), |_| ()).unwrap();
            }
        })
    });
    let callers = callers.collect::<Vec<_>>();
    for _ in 0..rounds(3) {
        broker.hold("key-0", |_| ()).unwrap();
        let leader = cluster.wait_leader();
        cluster.node(leader).pause();
        cluster.wait_leader_other_than(leader);
        cluster.node(leader).resume();
    }
    is_done.store(true, Ordering::Relaxed);
    callers.into_iter().for_each(|caller| caller.join().unwrap());
}
