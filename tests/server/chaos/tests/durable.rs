//! Nodes with data directories.

use std::time::Duration;

use ticketing_chaos::Cluster;

use super::client::Client;
use super::{TIMEOUT, finish_and_check, load};

/// Followers and the leader restart one at a time, then all at once. No node is replaced.
#[test]
fn durable_nodes_keep_their_ids_and_locks_across_restarts() {
    let mut cluster = Cluster::builder().durable().start();
    let assert_same_ids = |cluster: &Cluster| {
        cluster.wait_all_voters();
        let ids: Vec<_> = cluster.hosts().filter_map(|host| cluster.status(host)?.node).collect();
        assert_eq!(ids, [1, 2, 3]);
    };
    let take = |cluster: &Cluster, key: &str| (key.to_owned(), Client::new(cluster).take(key, 0, 250));
    let mut held = vec![take(&cluster, "before")];
    let running = cluster.load(&load());
    for is_leader in [false, true, false] {
        running.wait_granted(30, TIMEOUT);
        let leader = cluster.wait_leader();
        let host = cluster.hosts().find(|&host| (host == leader) == is_leader).unwrap();
        running.annotate(&format!("{host:?} is killed"), || cluster.node(host).kill());
        // Longer than the quorum timeout, so that a wrong verdict would have been reached.
        std::thread::sleep(Duration::from_secs(3));
        for role in cluster.hosts().filter(|&it| it != host).map(|it| cluster.status(it).unwrap().role) {
            assert!(["leader", "follower", "candidate"].contains(&role.as_str()), "{role}");
        }
        held.push(take(&cluster, &format!("outage-{}", held.len())));
        cluster.node(host).start();
        assert_same_ids(&cluster);
    }
    running.wait_granted(30, TIMEOUT);
    finish_and_check(running, &cluster);

    let (released, last_token) = take(&cluster, "released");
    Client::new(&cluster).release(&released, last_token);
    cluster.hosts().for_each(|host| cluster.node(host).kill());
    cluster.hosts().for_each(|host| cluster.node(host).start());
    assert_same_ids(&cluster);
    let mut client = Client::new(&cluster);
    assert!(client.take(&released, 0, 10) > last_token);
    for (key, token) in held {
        assert!(client.is_held(&key), "{key}");
        client.release(&key, token);
    }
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
