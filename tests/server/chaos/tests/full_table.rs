//! A leadership transfer with a full table, while all nodes share half a core.
//!
//! Only a long run fills the table to the default limits. It needs an optimized server: set `TICKETING_SERVER_BIN`.

use std::process::{Child, Command};
use std::time::{Duration, Instant};

use ticketing::blocking::TicketBroker;
use ticketing_test_support::{Cluster, Raw, Reply, Server, binary, wait_until, wire};

use super::{TIMEOUT, is_long_run};

/// The requests in flight on one connection.
const BATCH: u64 = 5_000;

/// The default of `--max-places`. A new leader restores no further waiters.
const MAX_PLACES: u64 = 200_000;

const MINIMUM_HOLD_MS: u64 = 22 * 3600 * 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Locks,
    Shares,
    Values,
    Waiters,
    MinimumHolds,
}

/// A busy process, which is killed on drop.
struct Spinner(Child);

impl Drop for Spinner {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Pins the nodes and a busy process to one core.
fn starve(cluster: &Cluster) -> Spinner {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap();
    let core = allowed.trim().split([',', '-']).next().unwrap();
    for index in 0..3 {
        let pid = cluster.node(index).pid().as_raw_nonzero().to_string();
        // It fails if a thread exits meanwhile.
        wait_until("the node is pinned", TIMEOUT, || {
            Command::new("taskset").args(["-apc", core, &pid]).output().unwrap().status.success()
        });
    }
    Spinner(Command::new("taskset").args(["-c", core, "sh", "-c", "while :; do :; done"]).spawn().unwrap())
}

/// Skips the notices of a leader whose overloaded followers are briefly silent.
fn response(session: &mut Raw) -> Reply {
    std::iter::repeat_with(|| session.read()).find(|reply| !matches!(reply, Reply::Leader(_))).unwrap()
}

/// Adds one batch of items. The session must stay open for its waiters.
fn add_batch(leader: &Server, kind: Kind, first: u64) -> Raw {
    let mut session = Raw::connect(leader.addr());
    session.greet_with(b"", ";ext=1;ext=2;ext=3;ext=4;ext=5;ext=8").unwrap();
    let acquire = |owner| match kind {
        Kind::Shares => wire::acquire_with_limit(format!("pool:{}", owner / 10), owner, 0, 250, 10),
        _ => wire::acquire(format!("daily:user:{owner}"), owner, 0, 250),
    };
    session.send((first..first + BATCH).flat_map(acquire).collect::<Vec<_>>());
    let follow_ups = (0..BATCH).flat_map(|_| match (response(&mut session), kind) {
        (Reply::GrantedUntil { token, key, .. }, Kind::Values) => wire::declare(key, token, "10.0.0.1:8080"),
        (Reply::GrantedUntil { token, key, .. }, Kind::MinimumHolds) => {
            wire::defer_release(key, token, MINIMUM_HOLD_MS)
        }
        (Reply::GrantedUntil { owner, key, .. }, Kind::Waiters) => wire::acquire(key, !owner, 250, 250),
        (Reply::GrantedUntil { .. } | Reply::ShareGranted { .. }, _) => Vec::new(),
        (other, _) => panic!("{other:?}"),
    });
    let follow_ups = follow_ups.collect::<Vec<_>>();
    session.send(follow_ups);
    if matches!(kind, Kind::Values | Kind::MinimumHolds) {
        for reply in (0..BATCH).map(|_| response(&mut session)) {
            assert!(matches!(reply, Reply::Declared { .. } | Reply::ReleaseDeferred { .. }), "{reply:?}");
        }
    }
    session
}

#[allow(clippy::print_stderr)] // Reports measurements.
fn transfer_takes_one_term(kind: Kind) {
    let count = if is_long_run() { 950_000 } else { 4 * BATCH };
    // With little memory, the default limits would be lower.
    let limits = Server::builder().args(["--max-held", "1000000", "--max-waiters", "1000000"]);
    let cluster = Cluster::start_with(&limits.args(["--max-places", &MAX_PLACES.to_string()]), 3, true);
    wait_until("all nodes are ready", TIMEOUT, || {
        (0..3).all(|index| cluster.status_contains(index, "\"ready\":true"))
    });
    let leader = cluster.node(cluster.leader());
    let _sessions: Vec<_> = (0..count / BATCH).map(|batch| add_batch(leader, kind, batch * BATCH)).collect();
    wait_until("the waiters have queue entries", TIMEOUT, || {
        kind != Kind::Waiters || leader.metric("ticketing_places") >= Some(count.min(MAX_PLACES) as f64)
    });

    let broker = TicketBroker::connect(cluster.clients().split(',')).unwrap();
    let term = leader.metric("ticketing_term").unwrap();
    let held = broker.hold("nightly-report", |block| {
        let (_spinner, start) = (starve(&cluster), Instant::now());
        // The command can time out before the successor responds, so the term shows its outcome.
        let mut transfer = Command::new(binary("ticketing-server", "ticketing-server"));
        let output =
            transfer.args(["transfer", "--admin", &leader.admin_addr().to_string()]).output().unwrap();
        wait_until("a grant", 2 * TIMEOUT, || {
            broker.hold(&format!("order:{}", rand::random::<u64>()), drop).is_ok()
        });
        eprintln!("{count} {kind:?}: a grant after {:?}; {output:?}", start.elapsed());
        // The successor has more work when the waiters' grace period ends.
        std::thread::sleep(Duration::from_secs(if is_long_run() { 10 } else { 0 }));
        assert!(!block.should_stop());
    });
    held.unwrap();
    assert_eq!(cluster.node(cluster.leader()).metric("ticketing_term"), Some(term + 1.0));
}

#[test]
#[ignore = "requires taskset"]
fn a_transfer_of_locks_takes_one_term() {
    transfer_takes_one_term(Kind::Locks);
}

#[test]
#[ignore = "requires taskset"]
fn a_transfer_of_shares_takes_one_term() {
    transfer_takes_one_term(Kind::Shares);
}

#[test]
#[ignore = "requires taskset"]
fn a_transfer_of_values_takes_one_term() {
    transfer_takes_one_term(Kind::Values);
}

#[test]
#[ignore = "requires taskset"]
fn a_transfer_of_waiters_takes_one_term() {
    transfer_takes_one_term(Kind::Waiters);
}

#[test]
#[ignore = "requires taskset"]
fn a_transfer_of_minimum_holds_takes_one_term() {
    transfer_takes_one_term(Kind::MinimumHolds);
}
