//! A cluster of the latest release is upgraded node by node. An older one is not joined.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ticketing_chaos::{Cluster, ClusterBuilder, Host, Running, Scrapes};
use ticketing_test_support::{Raw, Signal, metric, wait_until};

use super::data_directories::Case;
use super::releases::{LATEST, Release, V0_1_FIRST, V0_5, V0_7_2, V0_8, unpack};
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

/// The log is so short that a restarted node needs a snapshot.
fn builder() -> ClusterBuilder {
    Cluster::builder().stable_leader().arg("--log-memory").arg("4096")
}

/// Starts the servers of `running` on the data of a cluster that `first` has created.
fn cluster_created_by(first: Release, running: Release) -> Cluster {
    let files = unpack(&first.archive());
    Case::cluster(files.path(), Signal::TERM).start(builder().program(running.server()))
}

fn leader_metric(cluster: &Cluster, name: &str) -> Option<f64> {
    metric(&cluster.admin_get(cluster.wait_leader(), "/metrics")?.1, name)
}

/// Upgrades a cluster of the latest release under load, and rolls it back.
fn upgrade_and_roll_back(mut cluster: Cluster) {
    let held = Client::new(&cluster).take("held", 0, 250);
    // The level is raised before the first grant, so this release never follows a leader at a lower one.
    assert_eq!(leader_metric(&cluster, "ticketing_feature_level"), Some(6.0));
    let running = cluster.load(&load());
    for (round, program) in [None, Some(LATEST.server())].into_iter().enumerate() {
        for host in cluster.hosts() {
            running.annotate(&format!("{host:?} restarts as {program:?}"), || {
                cluster.node(host).restart_with(program.clone());
            });
            cluster.wait_all_voters();
            // Each release votes for the other one, and follows it.
            [Host(0), Host(2)].into_iter().for_each(|to| transfer(&cluster, &running, to));
        }
        assert_eq!(leader_metric(&cluster, "ticketing_feature_level"), Some(6.0));
        let leader = cluster.address(cluster.wait_leader());
        let mut session = cluster.as_client(|| Raw::open_deferring(leader));
        session.take_and_defer(&format!("daily-{round}"), Duration::from_hours(22));
    }
    finish_and_check(running, &cluster);
    assert_features_work(&cluster, "rolled-back");
    Client::new(&cluster).release("held", held);
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn the_latest_release_is_upgraded_and_rolled_back_under_load() {
    upgrade_and_roll_back(LATEST.start(builder()));
    upgrade_and_roll_back(LATEST.start(builder().durable()));
}

#[test]
#[ignore = "requires the servers of earlier releases, root, iproute2, nftables and xz"]
fn a_cluster_from_feature_level_5_is_upgraded_through_the_latest_release() {
    upgrade_and_roll_back(cluster_created_by(V0_5, LATEST));
}

#[test]
#[ignore = "requires the servers of earlier releases, root, iproute2, nftables and xz"]
fn a_cluster_from_feature_level_1_is_upgraded_through_the_latest_release() {
    upgrade_and_roll_back(cluster_created_by(V0_1_FIRST, LATEST));
}

fn node_files(data_dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(data_dir.join("node")).into_iter().flatten().map(|file| file.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_node_that_finds_an_older_member_exits_without_changing_anything() {
    for builder in [Cluster::builder(), Cluster::builder().durable()] {
        let (mut cluster, host) = (V0_8.start(builder), Host(1));
        cluster.node(host).stop();
        let voters = |cluster: &Cluster| {
            let status = cluster.status(cluster.wait_leader_other_than(host)).unwrap();
            status.voters.iter().chain(&status.learners).map(|it| it.node).collect::<Vec<_>>()
        };
        let before = (voters(&cluster), node_files(&cluster.data_dir(host.0)));

        cluster.node(host).set_program(None);
        let (status, log) = cluster.node(host).try_start().expect_err("the node has started");
        assert!(!status.success() && log.contains("upgrade through 0.9.0"), "{status}: {log}");
        assert!((voters(&cluster), node_files(&cluster.data_dir(host.0))) == before);

        cluster.node(host).restart_with(Some(V0_8.server()));
        cluster.wait_all_voters();
    }
}

#[test]
#[ignore = "requires the servers of earlier releases, root, iproute2, nftables, xz and promtool"]
fn a_node_that_started_before_its_older_members_exits_instead_of_raising_the_level() {
    // 0.7.2 leaves the feature level as it is.
    let mut cluster = cluster_created_by(V0_5, V0_7_2);
    let held = Client::new(&cluster).take("held", 0, 250);
    let mut scrapes = [Scrapes::new(), Scrapes::new().sustained_longer(Duration::from_hours(24))];
    scrapes.iter_mut().for_each(|it| it.scrape_cluster(&cluster));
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
    scrapes.iter_mut().for_each(|it| it.scrape_cluster(&cluster));
    let [now, after_a_day] = scrapes;
    now.assert_fires_at_once("TicketingFeaturesDisabled");
    after_a_day.assert_fires("TicketingUpgradeUnfinished");

    let transfer = ["transfer", ["a", "b", "c"][upgraded.0], "--admin", &cluster.admin(leader)];
    wait_until("the upgraded node exits", TIMEOUT, || {
        let _ = cluster.run(leader, &transfer);
        !cluster.node(upgraded).is_running()
    });
    cluster.server(upgraded).wait_log("upgrade through 0.9.0");
    cluster.node(upgraded).kill();
    cluster.wait_leader_other_than(upgraded);
    for (key, token) in [("held", held), ("later", later)] {
        Client::new(&cluster).release(key, token);
    }
    assert_eq!(leader_metric(&cluster, "ticketing_feature_level"), Some(5.0));
}
