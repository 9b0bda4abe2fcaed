//! A leader that receives SIGTERM transfers leadership before it exits.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ticketing_chaos::{Cluster, Host, now};
use ticketing_history::{History, Nanos, Op, Outcome, Returned, SECOND};
use ticketing_test_support::{Raw, Reply, wait_until, wire};

use super::client::Client;
use super::{Samples, TIMEOUT, check_history, load, read_for, rounds, rules};

/// Waiters without extension 2 are rejected with `B`, held locks stay held, and grants resume.
#[test]
fn leaders_shut_down_under_load() {
    let mut cluster = Cluster::builder().stable_leader().start();
    let running = cluster.load(&load());
    let mut stopped_at = Vec::new();
    for round in 0..rounds(4) {
        let key = format!("held-{round}");
        cluster.wait_all_voters();
        running.wait_granted(50, TIMEOUT);
        let token = Client::new(&cluster).take(&key, 0, 250);
        let leader = cluster.wait_leader();
        let mut waiter = cluster.session(leader);
        waiter.acquire(&key, 2, 250, 5);
        // Responses about one key are ordered, so this one proves that the acquire is queued.
        waiter.release(&key, 0);
        waiter.expect(&Reply::not_held(0, &key));
        stopped_at.push(now());
        running.annotate(&format!("the leader on {leader:?} shuts down"), || cluster.node(leader).stop());
        let replies = read_for(&mut waiter, TIMEOUT);
        assert!(replies.contains(&Reply::busy(2, &key)), "the waiter received {replies:?}");
        cluster.node(leader).start();
        assert!(Client::new(&cluster).is_held(&key), "the lock was lost");
        Client::new(&cluster).release(&key, token);
    }
    running.wait_granted(100, TIMEOUT);
    let history = running.finish();
    check_history(&history, &rules());
    let mut pauses = Samples::default();
    stopped_at.into_iter().for_each(|moment| pauses.add(longest_pause(&history, moment)));
    pauses.report("longest gap between grants");
}

/// The longest gap between grants in the five seconds after `since`.
fn longest_pause(history: &History, since: Nanos) -> Duration {
    let granted = |op: &Op| match op.returned {
        Some(Returned { at, outcome: Outcome::Granted { .. } }) => Some(at),
        _ => None,
    };
    let mut times: Vec<Nanos> = history.ops.iter().filter_map(granted).collect();
    times.retain(|at| (since..since + 5 * SECOND).contains(at));
    times.push(since);
    times.sort_unstable();
    let pauses = times.windows(2).map(|pair| pair[1] - pair[0]);
    Duration::from_nanos(pauses.max().expect("grants after the transfer"))
}

/// The times of a node's first and latest grant.
type Grants = Mutex<Option<(Instant, Instant)>>;

/// Acquires and releases a key at one node in a loop, and records the grant times.
fn record_grants(addr: SocketAddr, key: &str, stop: &AtomicBool, grants: &Grants) {
    let mut session = None;
    while !stop.load(Ordering::Relaxed) {
        session = session.or_else(|| Raw::try_open(addr)).filter(|raw| raw.closed().is_none());
        if let Some(raw) = &mut session {
            let sent = raw.try_send(wire::acquire(key, rand::random(), 0, 1)).is_ok();
            let reply = raw.read_within(Duration::from_millis(200)).filter(|_| sent);
            if let Some(Reply::Granted { token, .. }) = reply {
                let at = Instant::now();
                grants.lock().unwrap().get_or_insert((at, at)).1 = at;
                let _ = raw.try_send(wire::release(key, token));
                let _ = raw.read_within(Duration::from_secs(1));
            }
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// The leader announces its successor before it exits, so the followers never wait for an election
/// timeout. Reports the time from the old leader's last grant to the new leader's first.
#[test]
fn a_shutdown_transfers_leadership_before_the_exit() {
    let mut cluster = Cluster::builder().stable_leader().start();
    let mut took = Samples::default();
    for _ in 0..rounds(6) {
        cluster.wait_all_voters();
        let leader = cluster.wait_leader();
        let mut observer = cluster.session(leader);
        let nodes: Vec<(Host, SocketAddr)> =
            cluster.hosts().map(|host| (host, cluster.address(host))).collect();
        let grants: Vec<Grants> = nodes.iter().map(|_| Grants::default()).collect();
        let last_of_leader = || grants[leader.0].lock().unwrap().map(|(_, last)| last);
        let first_of_others = || {
            let others = grants.iter().enumerate().filter(|(number, _)| *number != leader.0);
            others.filter_map(|(_, grants)| grants.lock().unwrap().map(|(first, _)| first)).min()
        };
        let stop = AtomicBool::new(false);
        let clients = cluster.network().location(cluster.client());
        clients.within(|| {
            std::thread::scope(|scope| {
                for ((host, addr), grants) in nodes.iter().zip(&grants) {
                    scope.spawn(|| record_grants(*addr, &format!("of-{}", host.0), &stop, grants));
                }
                let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                    wait_until("a grant", TIMEOUT, || last_of_leader().is_some());
                    cluster.node(leader).stop();
                    wait_until("a grant from the new leader", TIMEOUT, || first_of_others().is_some());
                }));
                stop.store(true, Ordering::Relaxed);
                done.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            });
        });
        let successor = cluster.address(cluster.wait_leader()).to_string();
        let notices = read_for(&mut observer, TIMEOUT);
        assert!(notices.contains(&Reply::Leader(successor)), "the old leader sent {notices:?}");
        took.add(first_of_others().unwrap().saturating_duration_since(last_of_leader().unwrap()));
        cluster.node(leader).start();
    }
    took.report("leadership transfer, from grant to grant");
}
