//! Leases while leaders come and go, and very many of them at once.

use std::time::{Duration, Instant};

use ticketing_chaos::Cluster;
use ticketing_test_support::{Raw, Reply, Server, wait_until};

use super::PATIENCE;
use super::client::Client;

/// A lease of ten seconds in which the leader changes three times, so that in the end
/// it is run by a process that was not there when it was granted.
#[test]
fn a_lease_over_three_leaders() {
    let mut cluster = Cluster::builder().start();
    let lease = Duration::from_secs(10);
    let asked = Instant::now();
    Client::new(&cluster).take("key", 0, 10);
    let granted = Instant::now();
    for part in [1, 5, 9] {
        std::thread::sleep((asked + lease * part / 10).saturating_duration_since(Instant::now()));
        let leader = cluster.wait_leader();
        cluster.node(leader).restart();
    }
    Client::new(&cluster).take("key", 60, 10);
    let (longest, shortest) = (asked.elapsed(), granted.elapsed());
    assert!(longest >= lease, "{longest:?} after it was asked for");
    assert!(shortest < lease + Duration::from_secs(4), "{shortest:?} after it was granted");
}

/// How often servers end and begin again while a lease runs.
const RESTARTS: usize = 10;

/// By how much a lease may end late.
const LATE: Duration = Duration::from_secs(1);

/// A lease that runs over restarts.
struct Lease {
    time: Duration,
    asked: Instant,
    granted: Instant,
}

impl Lease {
    /// Has it granted, for so many seconds.
    fn begin(seconds: u8, take: impl FnOnce(u8) -> u64) -> Self {
        let asked = Instant::now();
        let _token = take(seconds);
        Self { time: Duration::from_secs(seconds.into()), asked, granted: Instant::now() }
    }

    /// Waits with `take` until the key is free, and looks at the time.
    #[track_caller]
    fn end(&self, take: impl FnOnce() -> u64) {
        assert!(self.granted.elapsed() < self.time, "the restarts took too long to tell anything");
        let _token = take();
        let (longest, shortest) = (self.asked.elapsed(), self.granted.elapsed());
        assert!(longest >= self.time, "{longest:?} after it was asked for");
        assert!(shortest < self.time + LATE, "{shortest:?} after it was granted");
    }
}

fn a_lease_over_restarts(cluster: &mut Cluster, restart: impl Fn(&mut Cluster, usize)) {
    let held = Lease::begin(30, |lease| Client::new(cluster).take("key", 0, lease));
    (0..RESTARTS).for_each(|round| restart(cluster, round));
    cluster.wait_leader();
    held.end(|| Client::new(cluster).take("key", 60, 10));
}

/// One node after the other.
fn restart_one(cluster: &mut Cluster, round: usize) {
    let host = cluster.hosts().nth(round % 3).unwrap();
    cluster.node(host).restart();
    cluster.wait_whole();
}

/// All of them at once, in the middle of whatever they do.
fn restart_all(cluster: &mut Cluster, _round: usize) {
    cluster.hosts().for_each(|host| cluster.node(host).kill());
    cluster.hosts().for_each(|host| cluster.node(host).start());
    cluster.wait_leader();
}

#[test]
fn a_lease_ends_in_time_whatever_nodes_restart() {
    a_lease_over_restarts(&mut Cluster::builder().start(), restart_one);
}

#[test]
fn a_lease_ends_in_time_whatever_nodes_with_disks_restart() {
    a_lease_over_restarts(&mut Cluster::builder().durable().start(), restart_one);
}

#[test]
fn a_lease_ends_in_time_although_all_nodes_restart_at_once() {
    a_lease_over_restarts(&mut Cluster::builder().durable().start(), restart_all);
}

#[test]
fn a_lease_ends_in_time_although_a_server_alone_restarts() {
    let folder = tempfile::tempdir().unwrap();
    let builder = Server::builder().data_dir(folder.path());
    let mut server = builder.start();
    let held = Lease::begin(20, |lease| Raw::open(server.addr()).take("key", 1, lease));
    for _ in 0..RESTARTS {
        server.kill();
        server = builder.start();
    }
    held.end(|| {
        let mut raw = Raw::open(server.addr());
        raw.acquire("key", 2, 60, 10);
        raw.expect_granted("key", 2)
    });
}

/// Keys that are asked for in one piece.
const PIECE: u64 = 10_000;

/// Takes a piece; returns how many of its keys were refused because a leader gave way.
fn take_piece(session: &mut Raw, from: u64, lease: u8) -> u64 {
    for number in from..from + PIECE {
        session.acquire(format!("storm-{number}"), number, 0, lease);
    }
    let mut refused = 0;
    for number in from..from + PIECE {
        match session.read() {
            Reply::Granted { owner, .. } if owner == number => {}
            Reply::Busy { owner, .. } if owner == number => refused += 1,
            other => panic!("{other:?}"),
        }
    }
    refused
}

/// A hundred thousand leases end in one second: the leader stays, and takes them back.
#[test]
fn an_expiry_storm() {
    let cluster = Cluster::builder().start();
    let leader = cluster.wait_leader();
    let mut session = cluster.session(leader);
    let start = Instant::now();
    let end = start + Duration::from_secs(40);
    let mut refused = 0;
    for piece in 0..10 {
        // All of them end in the same second.
        let left = end.saturating_duration_since(Instant::now());
        assert!(left > Duration::from_secs(5), "too slow to tell anything");
        refused += take_piece(&mut session, piece * PIECE, u8::try_from(left.as_secs()).unwrap());
    }
    assert_eq!(cluster.status(leader).unwrap().held, 10 * PIECE - refused);
    let until = end.checked_sub(Duration::from_millis(1500)).unwrap();
    std::thread::sleep(until.saturating_duration_since(Instant::now()));
    // An election in the quiet time before is not the storm's.
    let leader = cluster.wait_leader();
    let status = || cluster.status(leader).unwrap();
    let held = || status().held;
    let term = status().term;
    wait_until("the end of the first leases", PATIENCE, || held() < 10 * PIECE - refused);
    let first = Instant::now();
    wait_until("the end of all leases", PATIENCE, || held() == 0);
    let took = first.elapsed();
    assert!(took < Duration::from_secs(8), "{took:?} to take them back");
    let status = status();
    assert_eq!((status.role.as_str(), status.term), ("leader", term), "another leader was elected");
    assert!(refused < PIECE, "{refused}");
    Client::new(&cluster).take("storm-1", 0, 5);
}
