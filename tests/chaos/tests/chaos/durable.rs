//! Nodes with data directories.

use ticketing_chaos::{Cluster, Load};
use ticketing_history::{Rules, SECOND};
use ticketing_test_support::Signal;

use super::client::Client;
use super::{TIMEOUT, check_history, finish_and_check, load, rounds, rules, wait_converged};

/// All nodes are killed at once under load and restarted. Every acknowledged operation survives.
#[test]
fn acknowledged_state_survives_a_power_loss() {
    let mut cluster = Cluster::builder().durable().start();
    let running = cluster.load(&Load { leases: &[5, 30], forget: 1, keys: 20, ..load() });
    let mut client = Client::new(&cluster);
    let token = client.take("held-all-along", 0, 250);
    let ids = |cluster: &Cluster| -> Vec<Option<u64>> {
        cluster.hosts().map(|host| cluster.status(host).and_then(|status| status.node)).collect()
    };
    let before = ids(&cluster);
    for _ in 0..rounds(3) {
        running.wait_granted(50, TIMEOUT);
        running.annotate("all nodes are killed", || {
            cluster.hosts().for_each(|host| cluster.server(host).signal(Signal::KILL));
            cluster.hosts().for_each(|host| cluster.node(host).kill());
        });
        cluster.hosts().for_each(|host| cluster.node(host).start());
        cluster.wait_leader();
        assert!(Client::new(&cluster).is_held("held-all-along"), "the lock was lost");
    }
    running.wait_granted(50, TIMEOUT);
    Client::new(&cluster).release("held-all-along", token);
    // After all nodes restart, a lease may restart from its full duration.
    check_history(
        &running.finish(),
        &Rules { late_expiry: Some(90 * SECOND), late_answer: Some(60 * SECOND), ..rules() },
    );
    assert_eq!(ids(&cluster), before, "a durable node keeps its ID");
    wait_converged(&cluster);
}

/// Each node restarts in turn with its own ID, without being replaced.
#[test]
fn durable_nodes_keep_their_ids_across_restarts() {
    let mut cluster = Cluster::builder().durable().start();
    let running = cluster.load(&load());
    for host in cluster.hosts() {
        running.wait_granted(30, TIMEOUT);
        running.annotate(&format!("{host:?} is killed"), || cluster.node(host).restart());
        cluster.wait_all_voters();
        assert_eq!(cluster.status(host).unwrap().node, Some(host.0 as u64 + 1));
    }
    running.wait_granted(30, TIMEOUT);
    finish_and_check(running, &cluster);
}

/// A node fails to start with the data directory of another member.
#[test]
fn the_data_directory_of_another_node() {
    let mut cluster = Cluster::builder().durable().start();
    cluster.wait_all_voters();
    let [one, other, _] = cluster.hosts().collect::<Vec<_>>()[..] else { panic!("three hosts") };
    cluster.node(one).kill();
    cluster.node(other).kill();
    let (ours, theirs) = (cluster.data_dir(one.0), cluster.data_dir(other.0));
    let backup = ours.with_extension("backup");
    std::fs::rename(&ours, &backup).unwrap();
    std::fs::rename(&theirs, &ours).unwrap();
    let (status, log) = cluster.node(one).try_start().unwrap_err();
    assert!(!status.success() && log.contains("belongs to node b") && log.contains("--slot"), "{log}");
    std::fs::rename(&ours, &theirs).unwrap();
    std::fs::rename(&backup, &ours).unwrap();
    cluster.node(one).start();
    cluster.node(other).start();
    cluster.wait_all_voters();
    Client::new(&cluster).take("key", 0, 5);
}
