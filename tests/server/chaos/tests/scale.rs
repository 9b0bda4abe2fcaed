//! Very many held keys, and very many waiters for one key.

use std::time::{Duration, Instant};

use ticketing_chaos::{Cluster, Host};
use ticketing_test_support::{Raw, Reply, wait_until, wire};

use super::client::Client;
use super::{Samples, TIMEOUT, is_definite, is_long_run, read_for, wait_converged};

/// The number of requests in flight.
const BATCH: usize = 10_000;

/// Sends the requests in batches, and passes their responses to `on_reply` in order.
fn pipelined(session: &mut Raw, requests: &[Vec<u8>], mut on_reply: impl FnMut(Reply)) {
    for batch in requests.chunks(BATCH) {
        session.send(batch.concat());
        batch.iter().for_each(|_| on_reply(session.read()));
    }
}

/// Acquires `count` keys and returns the requests that release them.
fn acquire_keys(session: &mut Raw, count: u64) -> Vec<Vec<u8>> {
    let acquire = |number| wire::acquire(format!("one-of-many-{number}"), number, 0, 250);
    let mut releases = Vec::new();
    pipelined(session, &(0..count).map(acquire).collect::<Vec<_>>(), |reply| match reply {
        Reply::Granted { token, key, .. } => releases.push(wire::release(key, token)),
        other => panic!("{other:?}"),
    });
    releases
}

fn release_all(session: &mut Raw, releases: &[Vec<u8>]) {
    pipelined(session, releases, |reply| assert!(matches!(reply, Reply::Released { .. }), "{reply:?}"));
}

/// Resident memory of each node.
fn memory(cluster: &Cluster) -> Vec<u64> {
    cluster.hosts().map(|host| cluster.server(host).usage().rss).collect()
}

/// The value of `--log-memory`.
const LOG_MEMORY: u64 = 1 << 20;

/// A replacement node receives all held keys, and memory is reclaimed once they are released.
#[test]
#[allow(clippy::print_stderr)] // Reports measurements.
fn a_million_keys() {
    let count = if is_long_run() { 1_000_000 } else { 100_000 };
    let mut cluster =
        Cluster::builder().stable_leader().arg("--log-memory").arg(&LOG_MEMORY.to_string()).start();
    cluster.wait_all_voters();
    let leader = cluster.wait_leader();
    let mut session = cluster.session(leader);
    // Warm up, so that the baseline includes buffers that are allocated once.
    let releases = acquire_keys(&mut session, 2 * BATCH as u64);
    release_all(&mut session, &releases);
    let before = memory(&cluster);
    let start = Instant::now();
    let releases = acquire_keys(&mut session, count);
    eprintln!("{count} keys acquired in {:?}", start.elapsed());
    let most = memory(&cluster);
    let host = cluster.hosts().find(|&host| host != leader).unwrap();
    let start = Instant::now();
    cluster.node(host).restart();
    cluster.wait_all_voters();
    eprintln!("node replaced in {:?}", start.elapsed());
    // A node becomes a voter once it has the log, and applies the log later.
    wait_until("all keys at the new node", TIMEOUT, || {
        cluster.status(host).is_some_and(|it| it.held == count)
    });
    release_all(&mut session, &releases);
    // At most a fifth of the growth may remain. The allocator may be slow to return memory.
    let mut now = most.clone();
    let is_reclaimed = |now: &[u64]| {
        let retained = now.iter().zip(&before).map(|(now, before)| now.saturating_sub(*before));
        retained
            .zip(most.iter().zip(&before))
            .all(|(retained, (most, before))| retained < most.saturating_sub(*before) / 5 + 8 * LOG_MEMORY)
    };
    let released_at = Instant::now();
    while !is_reclaimed(&now) {
        assert!(
            released_at.elapsed() < 2 * TIMEOUT,
            "memory {now:?}, {before:?} before, {most:?} with all keys"
        );
        std::thread::sleep(Duration::from_millis(50));
        now = memory(&cluster);
    }
    eprintln!("memory {now:?}, {before:?} before, {most:?} with all keys");
    wait_converged(&cluster);
}

/// The number of waiters for one key.
const WAITERS: u64 = 100_000;

/// Queues `WAITERS` waiters for "k" at the leader. Returns each session with its owner IDs.
fn enqueue_waiters(cluster: &Cluster, leader: Host) -> Vec<(Raw, std::ops::Range<u64>)> {
    let share = 12_500;
    let mut sessions: Vec<(Raw, std::ops::Range<u64>)> = (0..WAITERS)
        .step_by(share)
        .map(|first| (cluster.session(leader), first..WAITERS.min(first + share as u64)))
        .collect();
    for (session, owners) in &mut sessions {
        let acquires = owners.clone().flat_map(|owner| wire::acquire("k", owner, 250, 250));
        session.send(acquires.collect::<Vec<_>>());
        // Wait for each session, so that the queue is ordered by owner ID.
        wait_until("waiters", TIMEOUT, || cluster.waiting(leader) == Some(owners.end));
    }
    sessions
}

/// The leader crashes with 100,000 waiters for one key. Their connections close and their queue entries
/// disappear. They queue again at the new leader, and each is granted the lock in order.
#[test]
#[allow(clippy::print_stderr)] // Reports measurements.
fn a_hundred_thousand_waiters() {
    let mut cluster = Cluster::builder().stable_leader().start();
    let token = Client::new(&cluster).take("k", 0, 250);
    let leader = cluster.wait_leader();
    let mut waiters = enqueue_waiters(&cluster, leader);
    let killed_at = Instant::now();
    cluster.node(leader).kill();
    let next = cluster.wait_leader();
    let _ = Client::new(&cluster).take("another", 0, 5);
    let mut times = Samples::default();
    times.add(killed_at.elapsed());
    times.report("failover with 100,000 waiters");
    for (session, _) in &mut waiters {
        let replies = read_for(session, TIMEOUT);
        assert!(session.closed().is_some() && !replies.iter().any(is_definite), "{replies:?}");
    }
    assert!(Client::new(&cluster).is_held("k") && cluster.waiting(next) == Some(0));
    drop(waiters);
    cluster.node(leader).start();
    cluster.wait_all_voters();

    let leader = cluster.wait_leader();
    let mut waiters = enqueue_waiters(&cluster, leader);
    let mut holder = cluster.session(leader);
    let start = Instant::now();
    // Tokens are consecutive while no other key is in use, so all releases can be prepared from the
    // first hand-off. Its token is unknown, because other keys were granted meanwhile.
    holder.release("k", token);
    holder.expect(&Reply::released(token, "k"));
    let first = match waiters[0].0.read() {
        Reply::Granted { token, owner: 0, .. } => token,
        other => panic!("expected the first hand-off, got {other:?}"),
    };
    let releases: Vec<_> = (first..first + WAITERS).map(|token| wire::release("k", token)).collect();
    std::thread::scope(|scope| {
        scope.spawn(|| release_all(&mut holder, &releases));
        for (session, owners) in &mut waiters {
            scope.spawn(|| {
                for owner in owners.skip_while(|owner| *owner == 0) {
                    session.expect(&Reply::granted(first + owner, owner, "k"));
                }
            });
        }
    });
    eprintln!("{WAITERS} hand-offs in {:?}", start.elapsed());
    assert!(!Client::new(&cluster).is_held("k"));
    wait_converged(&cluster);
}
