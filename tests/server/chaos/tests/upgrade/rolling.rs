//! A cluster of 0.7.2 or of the latest release is upgraded node by node. An older one is not joined.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ticketing_chaos::{Cluster, Host, Running, Scrapes};
use ticketing_test_support::{Raw, metric, wait_until};

use super::{LATEST, Release, V0_1_FIRST, V0_5, V0_7_1, V0_7_2};
use crate::client::Client;
use crate::levels::assert_features_work;
use crate::{TIMEOUT, assert_leader_stayed, finish_and_check, load};

/// Transfers leadership, and checks that the first election succeeded: its votes override the leader lease.
fn transfer(cluster: &Cluster, running: &Running, to: Host) {
    let leader = cluster.wait_leader();
    let term = cluster.status(leader).unwrap().term;
    let name = ["a", "b", "c"][to.0];
    // A transfer is rejected until the target has caught up.
    let transfer = || cluster.run(leader, &["transfer", name, "--admin", &cluster.admin(leader)]).0;
    running.annotate("transfer", || wait_until("a transfer", TIMEOUT, transfer));
    assert_leader_stayed(cluster, to, term + u64::from(to != leader));
    running.wait_granted(20, TIMEOUT);
}

/// Starts a cluster of `first`, and restarts each node with `running`. 0.7.2 leaves the feature level as it is.
fn cluster_created_by(first: Release, running: Release, is_durable: bool) -> Cluster {
    // The log is so short that a restarted node needs a snapshot.
    let builder = Cluster::builder().arg("--log-memory").arg("4096");
    // This selects the longest election timeout. The first release would reject the flag.
    let builder = (0..3).fold(builder, |it, host| it.env(Host(host), "TICKETING_PEER_ROUND_TRIP", "500"));
    let builder = if is_durable { builder.durable() } else { builder };
    let mut cluster = first.start(builder);
    // Without a grant in the log, a later release would wait for the restart grace period.
    Client::new(&cluster).take("created", 0, 1);
    for host in cluster.hosts().filter(|_| first.commit != running.commit) {
        cluster.node(host).restart_with(Some(running.server()));
        cluster.wait_all_voters();
    }
    cluster
}

fn leader_metric(cluster: &Cluster, name: &str) -> Option<f64> {
    metric(&cluster.admin_get(cluster.wait_leader(), "/metrics")?.1, name)
}

/// Upgrades a cluster of `previous` under load, and rolls it back. `first` has created the cluster.
fn upgrade_and_roll_back(first: Release, previous: Release) {
    for is_durable in [false, true] {
        let mut cluster = cluster_created_by(first, previous, is_durable);
        let level = |cluster: &Cluster| leader_metric(cluster, "ticketing_feature_level");
        wait_until("the initial level", TIMEOUT, || level(&cluster) == Some(first.level.into()));
        let held = Client::new(&cluster).take("held", 0, 250);
        let running = cluster.load(&load());
        for (round, program) in [None, Some(previous.server())].into_iter().enumerate() {
            for host in cluster.hosts() {
                running.annotate(&format!("{host:?} restarts as {program:?}"), || {
                    cluster.node(host).restart_with(program.clone());
                });
                cluster.wait_all_voters();
                // Each release votes for the other one, and follows it.
                [Host(0), Host(2)].into_iter().for_each(|to| transfer(&cluster, &running, to));
            }
            // The first leader of this release has raised the level.
            assert_eq!(level(&cluster), Some(6.0));
            let leader = cluster.address(cluster.wait_leader());
            let mut session = cluster.as_client(|| Raw::open_deferring(leader));
            session.take_and_defer(&format!("daily-{round}"), Duration::from_hours(22));
        }
        finish_and_check(running, &cluster);
        assert_features_work(&cluster, "rolled-back");
        Client::new(&cluster).release("held", held);
    }
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn the_latest_release_is_upgraded_and_rolled_back_under_load() {
    upgrade_and_roll_back(LATEST, LATEST);
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn release_0_7_2_is_upgraded_and_rolled_back_under_load() {
    upgrade_and_roll_back(V0_7_2, V0_7_2);
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn release_0_7_2_is_upgraded_from_feature_level_5() {
    upgrade_and_roll_back(V0_5, V0_7_2);
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn release_0_7_2_is_upgraded_from_feature_level_1() {
    upgrade_and_roll_back(V0_1_FIRST, V0_7_2);
}

fn node_files(data_dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(data_dir.join("node")).into_iter().flatten().map(|file| file.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_node_that_finds_an_older_member_exits_without_changing_anything() {
    for old in [V0_1_FIRST, V0_5, V0_7_1] {
        for builder in [Cluster::builder(), Cluster::builder().durable()] {
            let (mut cluster, host) = (old.start(builder), Host(1));
            cluster.node(host).stop();
            let voters = |cluster: &Cluster| {
                let status = cluster.status(cluster.wait_leader_other_than(host)).unwrap();
                status.voters.iter().chain(&status.learners).map(|it| it.node).collect::<Vec<_>>()
            };
            let before = (voters(&cluster), node_files(&cluster.data_dir(host.0)));

            cluster.node(host).set_program(None);
            let (status, log) = cluster.node(host).try_start().expect_err("the node has started");
            assert!(!status.success() && log.contains("upgrade through 0.7.2"), "{old:?}, {status}: {log}");
            assert!((voters(&cluster), node_files(&cluster.data_dir(host.0))) == before, "{old:?}");

            cluster.node(host).restart_with(Some(old.server()));
            cluster.wait_all_voters();
        }
    }
}

#[test]
#[ignore = "requires the servers of earlier releases, and promtool"]
fn a_node_that_started_before_its_older_members_exits_instead_of_raising_the_level() {
    let mut cluster = V0_5.start(Cluster::builder().durable().stable_leader());
    let held = Client::new(&cluster).take("held", 0, 250);
    let mut scrapes = Scrapes::new();
    scrapes.scrape_cluster(&cluster);
    // The log of the upgraded node is the shortest, so an older member wins the first election.
    let leader = cluster.wait_leader();
    let upgraded = cluster.hosts().find(|&host| host != leader).unwrap();
    cluster.node(upgraded).stop();
    let later = Client::new(&cluster).take("later", 0, 250);
    cluster.hosts().for_each(|host| cluster.node(host).kill());
    cluster.node(upgraded).restart_with(None);
    cluster.hosts().filter(|&host| host != upgraded).for_each(|host| cluster.node(host).start());

    let leader = cluster.wait_leader_other_than(upgraded);
    cluster.wait_degraded(upgraded, "features_disabled");
    scrapes.scrape_cluster(&cluster);
    scrapes.assert_fires_at_once("TicketingFeaturesDisabled");

    let transfer = ["transfer", ["a", "b", "c"][upgraded.0], "--admin", &cluster.admin(leader)];
    wait_until("the upgraded node exits", TIMEOUT, || {
        let _ = cluster.run(leader, &transfer);
        !cluster.node(upgraded).is_running()
    });
    cluster.server(upgraded).wait_log("upgrade through 0.7.2");
    cluster.node(upgraded).kill();
    cluster.wait_leader_other_than(upgraded);
    for (key, token) in [("held", held), ("later", later)] {
        Client::new(&cluster).release(key, token);
    }
    assert_eq!(leader_metric(&cluster, "ticketing_feature_level"), Some(5.0));
}
