//! Random workloads, validated by the history checker.

use std::time::Duration;

use ticketing_adversary::Load;
use ticketing_history::{Rules, Summary, check};
use ticketing_test_support::Server;

#[track_caller]
fn run(server: &Server, load: &Load, rules: &Rules) -> Summary {
    let history = load.run(server.addr());
    let violations = check(&history, rules);
    assert!(violations.is_empty(), "{} violations; first: {}", violations.len(), violations[0]);
    let summary = history.summary();
    assert!(summary.granted > 300 && summary.released > 200, "too few operations: {summary:?}");
    summary
}

#[test]
fn many_clients_on_few_keys() {
    let server = Server::start(&[]);
    let summary = run(&server, &Load::default(), &Rules::default());
    assert!(summary.timed_out > 0 && summary.not_held > 0, "{summary:?}");
}

#[test]
fn connection_churn() {
    let server = Server::start(&[]);
    // A grant that is lost with its connection blocks its key, so use enough keys to keep some free.
    let load = Load { seed: 2, keys: 15, disconnect: 1, leases: &[1, 2, 3], ..Load::default() };
    let summary = run(&server, &load, &Rules::default());
    assert!(summary.indeterminate > 0, "{summary:?}");
}

#[test]
fn abandoned_locks_expire() {
    let server = Server::start(&[]);
    let load = Load {
        seed: 3,
        keys: 40,
        forget: 3,
        leases: &[1, 2],
        hold: Duration::from_millis(40),
        duration: Duration::from_secs(3),
        ..Load::default()
    };
    run(&server, &load, &Rules::default());
}

#[test]
fn waiters_cancel() {
    let server = Server::start(&[]);
    // Short leases, so that a grant lost with its connection does not block its key for the whole test.
    let load = Load { seed: 4, cancel: Some(20), disconnect: 1, leases: &[1, 2], ..Load::default() };
    let summary = run(&server, &load, &Rules::default());
    assert!(summary.busy > 0, "{summary:?}");
}

#[test]
fn load_at_every_limit() {
    let server = Server::start(&["--max-waiters-per-key", "4", "--max-in-flight", "6", "--max-held", "9"]);
    let load = Load { seed: 5, keys: 12, ..Load::default() };
    let summary = run(&server, &load, &Rules { busy: true, ..Rules::default() });
    assert!(summary.busy > 0, "{summary:?}");
}
