//! Leases across restarts, and mass expiry.

use std::time::{Duration, Instant};

use ticketing_chaos::Cluster;
use ticketing_test_support::{Raw, Server, wait_until};

use super::client::Client;
use super::{TIMEOUT, assert_leader_stayed};

/// The number of restarts during one lease.
const RESTARTS: usize = 10;

/// The total time that the restarts may add to a lease. A node cannot measure the transit time of an
/// entry, so it errs on the side of a later expiry.
const MAX_EXTENSION: Duration = Duration::from_secs(1);

/// Long enough not to expire during a test.
const LEASE_SECS: u8 = 250;

/// A lease on "key", and the bounds of its start time.
struct Lease {
    requested: Instant,
    granted: Instant,
}

impl Lease {
    fn acquire(take: impl FnOnce() -> u64) -> Self {
        let requested = Instant::now();
        take();
        let lease = Self { requested, granted: Instant::now() };
        // Let the lease age, so that restarting it from its full duration would exceed `MAX_EXTENSION`.
        std::thread::sleep(2 * MAX_EXTENSION);
        lease
    }

    /// Asserts that the server still has the original expiry. `get` sends an admin request to the leader.
    #[track_caller]
    fn assert_expiry_is_unchanged(&self, get: impl Fn(&str) -> Option<(u16, String)>) {
        let (mut before, mut lock) = (Instant::now(), String::new());
        wait_until("the lock in the admin API", TIMEOUT, || {
            before = Instant::now();
            get("/locks/key").filter(|(status, _)| *status == 200).map(|(_, body)| lock = body).is_some()
        });
        let after = Instant::now();
        let lock: serde_json::Value = serde_json::from_str(&lock).unwrap();
        let left = Duration::from_secs_f64(lock["lease_left_seconds"].as_f64().unwrap());
        let lease = Duration::from_secs(LEASE_SECS.into());
        // The API rounds to milliseconds.
        let longest = after - self.requested + left + Duration::from_millis(1);
        assert!(longest >= lease, "the lease was shortened to {longest:?}");
        let shortest = before - self.granted + left;
        assert!(shortest < lease + MAX_EXTENSION, "the lease was extended to {shortest:?}");
    }
}

fn lease_across_restarts(cluster: &mut Cluster, restart: impl Fn(&mut Cluster, usize)) {
    let held = Lease::acquire(|| Client::new(cluster).take("key", 0, LEASE_SECS));
    (0..RESTARTS).for_each(|round| restart(cluster, round));
    held.assert_expiry_is_unchanged(|path| cluster.admin_get(cluster.wait_leader(), path));
}

/// Restarts the nodes in rotation.
fn restart_one(cluster: &mut Cluster, round: usize) {
    let host = cluster.hosts().nth(round % 3).unwrap();
    cluster.node(host).restart();
    cluster.wait_all_voters();
}

/// Kills and restarts all nodes at once.
fn restart_all(cluster: &mut Cluster, _round: usize) {
    cluster.hosts().for_each(|host| cluster.node(host).kill());
    cluster.hosts().for_each(|host| cluster.node(host).start());
    cluster.wait_leader();
}

#[test]
fn a_lease_keeps_its_expiry_across_in_memory_restarts() {
    lease_across_restarts(&mut Cluster::builder().start(), restart_one);
}

#[test]
fn a_lease_keeps_its_expiry_across_durable_restarts() {
    lease_across_restarts(&mut Cluster::builder().durable().start(), restart_one);
}

#[test]
fn a_lease_keeps_its_expiry_across_full_cluster_restarts() {
    lease_across_restarts(&mut Cluster::builder().durable().start(), restart_all);
}

#[test]
fn a_lease_keeps_its_expiry_across_standalone_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Server::builder().admin().data_dir(dir.path());
    let mut server = builder.start();
    let held = Lease::acquire(|| Raw::open(server.addr()).take("key", 1, LEASE_SECS));
    for _ in 0..RESTARTS {
        server.kill();
        server = builder.start();
    }
    held.assert_expiry_is_unchanged(|path| Some(server.admin_get(path)));
}

/// Acquires per batch.
const BATCH: u64 = 10_000;

fn acquire_batch(session: &mut Raw, from: u64, lease: u8) {
    for number in from..from + BATCH {
        session.acquire(format!("storm-{number}"), number, 0, lease);
    }
    for number in from..from + BATCH {
        session.expect_granted(format!("storm-{number}"), number);
    }
}

/// 100,000 leases expire within about a second. The leader releases them all and stays in office.
#[test]
fn an_expiry_storm() {
    let cluster = Cluster::builder().stable_leader().start();
    let leader = cluster.wait_leader();
    let mut session = cluster.session(leader);
    let term = cluster.status(leader).unwrap().term;
    let expiry = Instant::now() + Duration::from_secs(10);
    for batch in 0..10 {
        // Later batches get shorter leases, so that all expire in the same second.
        let left = expiry.saturating_duration_since(Instant::now()).as_secs().max(1);
        acquire_batch(&mut session, batch * BATCH, u8::try_from(left).unwrap());
    }
    wait_until("all leases to expire", 2 * TIMEOUT, || {
        std::thread::sleep(Duration::from_millis(100));
        cluster.status(leader).is_some_and(|status| status.held == 0)
    });
    assert_leader_stayed(&cluster, leader, term);
    Client::new(&cluster).take("storm-1", 0, 5);
}
