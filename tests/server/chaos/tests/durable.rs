//! Nodes with data directories.

use ticketing_chaos::Cluster;

use super::client::Client;
use super::{TIMEOUT, finish_and_check, load};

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
