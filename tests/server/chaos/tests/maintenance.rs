//! Planned operations cause no client errors, and queues keep their order.

use ticketing_chaos::{Cluster, Host, Load, Network, Running};
use ticketing_history::{Outcome, Rules};
use ticketing_test_support::wait_until;

use super::{TIMEOUT, check_history, rounds, rules};

/// Twenty clients with long timeouts, so that every error is caused by the cluster. With eight keys, some
/// acquires queue and some find their key free. Each queries its queue position, which lets the checker
/// verify FIFO order.
fn load() -> Load {
    Load {
        brokers: 20,
        workers: 1,
        waits: &[30],
        leases: &[60],
        query_position: 100,
        cancel: 0,
        drop: 0,
        repeat: 0,
        ..Load::default()
    }
}

fn transfer(cluster: &Cluster, running: &Running) {
    // Any node forwards the request.
    let (is_done, output) = running
        .annotate("transfer", || cluster.run(Host(0), &["transfer", "--admin", &cluster.admin(Host(0))]));
    assert!(is_done, "{output}");
    running.wait_granted(20, TIMEOUT);
}

/// Restarts every node, the leader first.
fn rolling_restart(cluster: &mut Cluster, running: &Running) {
    let leader = cluster.wait_leader();
    for host in [leader].into_iter().chain(cluster.hosts().filter(|&host| host != leader)) {
        running.annotate(&format!("{host:?} restarts"), || cluster.node(host).restart_with(None));
        cluster.wait_all_voters();
        running.wait_granted(20, TIMEOUT);
    }
}

fn causes_no_errors(is_durable: bool) {
    // An election that a starved leader causes is not a planned operation.
    let builder = Cluster::builder().stable_leader();
    let mut cluster =
        if is_durable { builder.clone().durable() } else { builder.clone() }.start_on(Network::new(5));
    let running = cluster.load(&load());
    running.wait_granted(100, TIMEOUT);
    for _ in 0..rounds(25) {
        transfer(&cluster, &running);
    }
    for _ in 0..3 {
        rolling_restart(&mut cluster, &running);
    }

    let leader = cluster.wait_leader();
    let data_dir = format!("--data-dir={}", cluster.data_dir(0).with_file_name("replacement").display());
    let builder = if is_durable { builder.arg(&data_dir) } else { builder };
    let mut replacement = builder.successor(&cluster, leader, Host(4));
    replacement.start();
    let (is_allowed, output) = running.annotate("the leader is replaced", || cluster.try_replace(leader));
    assert!(is_allowed, "{output}");
    wait_until("the old leader exits", TIMEOUT, || !cluster.node(leader).is_running());
    running.wait_granted(100, TIMEOUT);

    let history = running.finish();
    let failed = history
        .ops
        .iter()
        .filter(|op| !matches!(op.outcome(), Some(Outcome::Granted { .. } | Outcome::Released)));
    assert_eq!(failed.clone().count(), 0, "{:?}, the first: {:?}", history.summary(), { failed }.next());
    check_history(&history, &Rules { busy: false, ..rules() });
}

#[test]
fn transfers_restarts_and_a_replacement_in_memory() {
    causes_no_errors(false);
}

#[test]
fn transfers_restarts_and_a_replacement_on_disk() {
    causes_no_errors(true);
}
