//! Fault injection tests of real clusters. The history checker validates what the clients observed.
//!
//! `TICKETING_CHAOS_ROUNDS` sets how often a test repeats its fault; see the README.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::wildcard_enum_match_arm)]

mod admin;
mod alerts;
mod client;
mod clock;
mod dev;
mod disks;
mod distance;
mod durable;
mod election;
mod exhaustion;
mod full_table;
mod isolated;
mod leader;
mod leases;
mod levels;
mod load_balancer;
mod maintenance;
mod matrix;
mod misconfiguration;
mod partitions;
mod queues;
mod replacements;
mod resolution;
mod rotation;
mod routes;
mod scale;
mod shutdown;
mod starved;
mod tenant_alerts;
mod upgrade;
mod volatile;

use std::time::{Duration, Instant};

use ticketing_chaos::{Cluster, Host, Load, Running, Status};
use ticketing_history::{Event, History, Outcome, Rules, SECOND, Summary, check};
use ticketing_test_support::{Raw, Reply};

/// The liveness deadline for operations that normally take a second or two.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The number of times to repeat a fault: `TICKETING_CHAOS_ROUNDS`, or else `default`.
fn rounds(default: usize) -> usize {
    std::env::var("TICKETING_CHAOS_ROUNDS").map_or(default, |rounds| rounds.parse().expect("a number"))
}

/// Whether this is a long run, as used for measurements.
fn is_long_run() -> bool {
    rounds(0) > 0
}

/// The duration of a continuous fault: ten seconds per round in a long run, or else `default`.
fn scaled_duration(default: Duration) -> Duration {
    if is_long_run() {
        Duration::from_secs(10) * u32::try_from(rounds(0)).expect("a small number")
    } else {
        default
    }
}

/// Asserts that no election has happened since `leader` was in `term`.
#[track_caller]
fn assert_leader_stayed(cluster: &Cluster, leader: Host, term: u64) {
    let status = cluster.status(leader).expect("the leader responds");
    assert_eq!((status.role.as_str(), status.term), ("leader", term), "an election took place");
}

/// The default workload. It leaves CPU time for the three or more servers on the same machine.
fn load() -> Load {
    Load { brokers: 3, workers: 6, pause: Duration::from_millis(10), ..Load::default() }
}

/// Checker rules that hold across leader changes.
fn rules() -> Rules {
    Rules {
        busy: true,
        late_answer: Some(25 * SECOND),
        late_expiry: Some(25 * SECOND),
        // Many tests acquire locks outside the recorded workload.
        dense: false,
        ..Rules::default()
    }
}

#[track_caller]
fn check_history(history: &History, rules: &Rules) -> Summary {
    let violations = check(history, rules);
    assert!(violations.is_empty(), "{} violations; first: {}", violations.len(), violations[0]);
    let summary = history.summary();
    assert!(summary.granted > 20 && summary.released > 10, "too few operations: {summary:?}");
    summary
}

/// Stops the workload, checks its history, and waits for the replicas to converge.
#[track_caller]
fn finish_and_check(running: Running, cluster: &Cluster) -> Summary {
    let summary = check_history(&running.finish(), &rules());
    wait_converged(cluster);
    summary
}

/// Like [`finish_and_check`], for a workload that was the only client: every token gap must be explained.
#[track_caller]
fn finish_and_check_dense(running: Running, cluster: &Cluster) -> Summary {
    let history = running.finish();
    let (lost_grants, expirations) = cluster.lost_and_expired();
    let all = Rules { dense: true, lost_grants, expirations, ..rules() };
    let summary = check_history(&history, &all);
    wait_converged(cluster);
    summary
}

/// Waits until all nodes have the same applied index and state hash. Requires an idle cluster.
#[track_caller]
fn wait_converged(cluster: &Cluster) {
    let start = Instant::now();
    loop {
        let statuses: Vec<_> = cluster.hosts().map(|host| cluster.status(host)).collect();
        let state = |status: &Option<Status>| status.as_ref().map(|it| (it.applied, it.state_hash.clone()));
        let first = state(&statuses[0]);
        if first.is_some() && statuses.iter().all(|status| state(status) == first) {
            return;
        }
        assert!(start.elapsed() < TIMEOUT, "the replicas did not converge: {statuses:#?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Sorted latency samples. They are reported but never asserted on.
#[derive(Debug, Default)]
struct Samples(Vec<Duration>);

impl Samples {
    fn add(&mut self, time: Duration) {
        self.0.push(time);
        self.0.sort_unstable();
    }

    /// The nearest-rank percentile.
    fn percentile(&self, percent: usize) -> Duration {
        let rank = (self.0.len() * percent).div_ceil(100).max(1);
        self.0[rank - 1]
    }

    #[allow(clippy::print_stderr)] // Reports measurements.
    fn report(&self, what: &str) {
        let (median, worst) = (self.percentile(50), self.percentile(100));
        eprintln!(
            "{what}: {} samples, median {median:?}, p99 {:?}, max {worst:?}",
            self.0.len(),
            self.percentile(99)
        );
    }
}

/// Injects a fault that interrupts grants. Returns the time from just before the fault to the first grant
/// that cannot already have been in flight.
fn measure_outage(running: &Running, what: &str, action: impl FnOnce()) -> Duration {
    let in_flight = Duration::from_millis(150);
    let start = Instant::now();
    running.annotate(what, action);
    std::thread::sleep(in_flight.saturating_sub(start.elapsed()));
    let before = ticketing_chaos::now();
    let granted = running.granted();
    while running.granted() == granted || running.last_grant() < before {
        assert!(start.elapsed() < TIMEOUT, "no grant for {TIMEOUT:?} after: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
    start.elapsed()
}

/// Whether only a leader with a quorum may send this reply.
const fn is_definite(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::Granted { .. } | Reply::GrantedUntil { .. } | Reply::Released { .. } | Reply::NotHeld { .. }
    )
}

/// Reads frames for `time`, or until the connection closes.
fn read_for(session: &mut Raw, time: Duration) -> Vec<Reply> {
    let deadline = Instant::now() + time;
    std::iter::from_fn(|| session.read_within(deadline.saturating_duration_since(Instant::now()))).collect()
}

/// Counts the grants that cannot already have been in flight at `moment`.
fn granted_since(history: &History, moment: u64) -> usize {
    let late = |op: &&ticketing_history::Op| {
        let in_flight = if op.invoked > moment { 0 } else { 2 * SECOND };
        op.returned
            .is_some_and(|it| it.at > moment + in_flight && matches!(it.outcome, Outcome::Granted { .. }))
    };
    history.ops.iter().filter(late).count()
}

fn note(running: &Running, text: &str) {
    running.record_event(Event::Remark { text: text.to_owned() }, || ());
}

/// Asserts that a node outside any active cluster rejects an authenticated client with `not_active`.
fn expect_not_active(cluster: &Cluster, host: Host) {
    let mut raw = cluster.as_client(|| Raw::connect(cluster.address(host)));
    let nonce = raw.read_greeting();
    raw.send(format!("{}\n", ticketing_protocol::handshake::digest(b"", &nonce)));
    raw.expect_error("not_active");
}
