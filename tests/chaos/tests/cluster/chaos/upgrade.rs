//! Nodes of an earlier release and of this one are one cluster.

use std::path::PathBuf;
use std::time::Duration;

use ticketing_chaos::{Cluster, ClusterBuilder, Host, Running, Scrapes};
use ticketing_test_support::{Raw, Reply, wait_until, wire};

use super::client::Client;
use super::levels::{assert_features_work, wait_for_features};
use super::{PATIENCE, judge, judge_all, load};

/// The server of the release whose highest feature level is this one.
fn released(level: u8) -> PathBuf {
    std::env::var_os(format!("TICKETING_LEVEL_{level}_SERVER")).expect("set by cargo xtask upgrade").into()
}

/// Replaces the servers by those of another release, the leader last, while clients go on.
fn exchange(cluster: &mut Cluster, running: &Running, program: Option<&PathBuf>) {
    let leader = cluster.wait_leader();
    let (last, first): (Vec<Host>, Vec<Host>) = cluster.hosts().partition(|&host| host == leader);
    for host in [first, last].concat() {
        running.wait_granted(50, PATIENCE);
        let what = format!("{host:?} becomes {program:?}");
        running.remarking(&what, || cluster.node(host).exchange(program.cloned()));
        cluster.wait_whole();
    }
    running.wait_granted(100, PATIENCE);
}

/// Asks for a longer lease until there is one: then the log has what an earlier release cannot read.
fn wait_renewed(cluster: &Cluster, held: u64) {
    let addr = cluster.address(cluster.wait_leader());
    let mut renewing = cluster.as_client(|| Raw::open_renewing(addr));
    wait_until("a lease is renewed", PATIENCE, || is_renewed(&mut renewing, held));
}

fn is_renewed(renewing: &mut Raw, held: u64) -> bool {
    renewing.send(wire::renew("held", held, 250));
    match renewing.read() {
        Reply::Renewed { token, ends_ms, .. } if token == held => ends_ms > 0,
        other => panic!("{other:?} instead of a renewal"),
    }
}

/// A cluster is upgraded under load, goes back, is upgraded again, and then the upgrade is finished.
fn upgrade(builder: ClusterBuilder) -> (Cluster, u64) {
    let mut cluster = builder.program(released(1)).start();
    let mut raw = cluster.session(cluster.wait_leader());
    assert!(!raw.greeting().contains(";ext=3"), "an earlier release");
    let held = raw.take("held", 1, 250);
    let running = cluster.load(&load());
    let leader = cluster.wait_leader();
    let first = cluster.hosts().find(|&host| host != leader).unwrap();
    let mut scrapes = Scrapes::if_available();
    scrapes.iter_mut().for_each(|scrapes| scrapes.scrape_cluster(&cluster));
    running.remarking("the first one is upgraded", || cluster.node(first).exchange(None));
    cluster.wait_whole();
    cluster.wait_degraded(first, "features_disabled");
    if let Some(scrapes) = &mut scrapes {
        scrapes.scrape_cluster(&cluster);
        scrapes.assert_fires_at_once("TicketingFeaturesDisabled");
    }
    let (is_finished, said) = cluster.finish_upgrade(first);
    assert!(!is_finished && said.contains("not every node runs this release"), "{said}");
    exchange(&mut cluster, &running, None);

    // Time for the leader to find out what all nodes can read, and to write a place for whoever waits.
    let addr = cluster.address(cluster.wait_leader());
    let mut waiting = cluster.as_client(|| Raw::open_keeping_places(addr));
    let mut renewing = cluster.as_client(|| Raw::open_renewing(addr));
    waiting.send(wire::acquire("held", 2, 60, 60));
    std::thread::sleep(Duration::from_secs(3));
    assert!(!is_renewed(&mut renewing, held));

    exchange(&mut cluster, &running, Some(&released(1)));
    exchange(&mut cluster, &running, None);
    wait_until("all nodes are known to be upgraded", PATIENCE, || cluster.finish_upgrade(first).0);
    // The others know it before it is said to be done: it is not lost with the node that was asked.
    running.remarking("the node that was asked dies", || cluster.node(first).kill());
    cluster.node(first).start();
    cluster.wait_whole();
    wait_renewed(&cluster, held);
    running.wait_granted(100, PATIENCE);
    judge_all(running, &cluster);
    (cluster, held)
}

#[test]
#[ignore = "cargo xtask upgrade builds the release and names its server"]
fn a_released_cluster_is_upgraded_under_load() {
    let (mut cluster, held) = upgrade(Cluster::builder());
    // Whoever comes back without a memory hears from the others that nobody goes back.
    let leader = cluster.wait_leader();
    cluster.node(leader).kill();
    cluster.wait_leader_but(leader);
    cluster.node(leader).start();
    cluster.wait_whole();
    wait_renewed(&cluster, held);
}

#[test]
#[ignore = "cargo xtask upgrade builds the release and names its server"]
fn a_released_cluster_with_data_directories_is_upgraded_under_load() {
    let (mut cluster, held) = upgrade(Cluster::builder().durable());
    let hosts: Vec<Host> = cluster.hosts().collect();
    hosts.iter().for_each(|&host| cluster.node(host).kill());
    hosts.iter().for_each(|&host| cluster.node(host).start());
    // They know from their disks that nobody goes back.
    wait_renewed(&cluster, held);
}

/// A cluster that already has renewals is upgraded under load, rolled back, and upgraded again. Its features
/// work at every step.
fn upgrade_from_level_2(builder: ClusterBuilder) -> Cluster {
    let mut cluster = builder.patient().program(released(2)).start();
    wait_for_features(&cluster);
    let held = Client::new(&cluster).take("held", 0, 250);
    let running = cluster.load(&load());
    exchange(&mut cluster, &running, None);
    wait_for_features(&cluster);
    exchange(&mut cluster, &running, Some(&released(2)));

    cluster.node(Host(0)).exchange(None);
    cluster.wait_whole();
    let (is_finished, output) = cluster.finish_upgrade(Host(0));
    assert!(!is_finished && output.contains("not every node runs this release"), "{output}");
    exchange(&mut cluster, &running, None);
    judge(running, &cluster);
    Client::new(&cluster).release("held", held);
    cluster
}

#[test]
#[ignore = "cargo xtask upgrade builds the release and names its server"]
fn a_cluster_at_level_2_is_upgraded_under_load_and_then_rejects_that_release() {
    let mut cluster = upgrade_from_level_2(Cluster::builder());
    wait_until("the upgrade is finished", PATIENCE, || cluster.finish_upgrade(Host(0)).0);
    cluster.node(Host(0)).exchange(Some(released(2)));
    wait_until("the old release is rejected", PATIENCE, || {
        cluster.server(Host(0)).log().contains("this node supports at most 2: upgrade it")
    });
    assert_features_work(&cluster, "finished");
}

#[test]
#[ignore = "cargo xtask upgrade builds the release and names its server"]
fn a_cluster_at_level_2_with_data_directories_keeps_its_features_with_a_member_down() {
    let mut cluster = upgrade_from_level_2(Cluster::builder().durable());
    cluster.hosts().for_each(|host| cluster.node(host).kill());
    [Host(0), Host(1)].into_iter().for_each(|host| cluster.node(host).start());
    assert_features_work(&cluster, "unfinished");
    let (is_finished, output) = cluster.finish_upgrade(Host(0));
    assert!(!is_finished && output.contains("c, which is unreachable"), "{output}");
    cluster.node(Host(2)).start();
    wait_until("the upgrade is finished", PATIENCE, || cluster.finish_upgrade(Host(0)).0);
    assert_features_work(&cluster, "finished");
}
