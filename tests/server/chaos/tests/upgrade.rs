//! Compatibility with earlier releases: mixed clusters, rolling upgrades and rollbacks.

mod data_directories;
mod operator_files;
mod secrets;

use std::path::{Path, PathBuf};
use std::time::Duration;

use ticketing::blocking::{Leadership, Ticket, TicketBroker};
use ticketing::{AcquireOptions, ErrorKind, TicketError};
use ticketing_chaos::{Cluster, ClusterBuilder, Host, Network, Running, Scrapes};
use ticketing_test_support::{Raw, Reply, Server, metric, wait_until, wire};

use super::client::Client;
use super::levels::{assert_features_work, wait_for_features};
use super::{TIMEOUT, assert_leader_stayed, finish_and_check, finish_and_check_dense, load};

/// The server of the first release whose highest feature level is this one.
fn released(level: u8) -> PathBuf {
    std::env::var_os(format!("TICKETING_LEVEL_{level}_SERVER"))
        .expect("set by cargo xtask test upgrade")
        .into()
}

/// The server of 0.4.0, the first release that writes history files.
fn release_0_4() -> PathBuf {
    std::env::var_os("TICKETING_0_4_SERVER").expect("set by cargo xtask test upgrade").into()
}

/// The server of 0.5.0, the last release without deferred releases.
fn release_0_5() -> PathBuf {
    std::env::var_os("TICKETING_0_5_SERVER").expect("set by cargo xtask test upgrade").into()
}

/// The server of 0.6.0, the first release with feature level 6.
fn release_0_6() -> PathBuf {
    std::env::var_os("TICKETING_0_6_SERVER").expect("set by cargo xtask test upgrade").into()
}

/// The server of 0.7.0.
fn release_0_7() -> PathBuf {
    std::env::var_os("TICKETING_0_7_SERVER").expect("set by cargo xtask test upgrade").into()
}

/// The server of the previous release.
fn latest() -> PathBuf {
    std::env::var_os("TICKETING_LATEST_SERVER").expect("set by cargo xtask test upgrade").into()
}

/// Performs a rolling restart into another release under load, with the leader last.
fn rolling_restart(cluster: &mut Cluster, running: &Running, program: Option<&PathBuf>) {
    let leader = cluster.wait_leader();
    let (last, first): (Vec<Host>, Vec<Host>) = cluster.hosts().partition(|&host| host == leader);
    for host in [first, last].concat() {
        running.wait_granted(50, TIMEOUT);
        let what = format!("{host:?} restarts as {program:?}");
        running.annotate(&what, || cluster.node(host).restart_with(program.cloned()));
        cluster.wait_all_voters();
    }
    running.wait_granted(100, TIMEOUT);
}

/// Renews until the lease is extended. The log then has a record that the level 1 release cannot read.
fn wait_renewed(cluster: &Cluster, held: u64) {
    let addr = cluster.address(cluster.wait_leader());
    let mut renewing = cluster.as_client(|| Raw::open_renewing(addr));
    wait_until("a lease is renewed", TIMEOUT, || is_renewed(&mut renewing, held));
}

fn is_renewed(renewing: &mut Raw, held: u64) -> bool {
    renewing.send(wire::renew("held", held, 250));
    match renewing.read() {
        Reply::Renewed { token, ends_ms, .. } if token == held => ends_ms > 0,
        other => panic!("expected a renewal, got {other:?}"),
    }
}

/// The real client's long waits, shares and campaigns all succeed, or all fail as unsupported without taking
/// an exclusive lock instead.
#[track_caller]
fn assert_level_4_calls(cluster: &Cluster, are_supported: bool) {
    let lease = Duration::from_secs(250);
    let addresses = cluster.addresses();
    let outcomes = cluster.as_client(|| {
        let broker = TicketBroker::connect(addresses.iter().map(ToString::to_string)).unwrap();
        let options = |wait| AcquireOptions { wait, lease, ..AcquireOptions::default() };
        let acquires = [
            ("long-wait", broker.request("long-wait", options(Duration::from_secs(3600)))),
            ("shared", broker.request("shared", options(TIMEOUT)).shared()),
            ("semaphore", broker.request("semaphore", options(TIMEOUT)).limit(2)),
        ];
        let mut outcomes =
            Vec::from(acquires.map(|(key, acquire)| (key, acquire.wait().and_then(Ticket::release))));
        outcomes.push(("election", broker.campaign("election", "value").and_then(Leadership::resign)));
        // Before the client closes, which would release a lock that it had taken instead.
        for (key, _) in &outcomes {
            broker.try_acquire(key, lease).and_then(Ticket::release).unwrap();
        }
        outcomes
    });
    let expected = if are_supported { Ok(()) } else { Err(ErrorKind::Unsupported) };
    for (key, outcome) in outcomes {
        assert_eq!(outcome.as_ref().copied().map_err(TicketError::kind), expected, "{key}: {outcome:?}");
    }
}

/// Upgrades a cluster under load, rolls it back, upgrades it again, and finishes the upgrade.
fn upgrade(builder: ClusterBuilder) -> (Cluster, u64) {
    let mut cluster = builder.program(released(1)).start();
    let mut raw = cluster.session(cluster.wait_leader());
    assert!(!raw.greeting().contains(";ext=3"), "an earlier release");
    let held = raw.take("held", 1, 250);
    let running = cluster.load(&load());
    let leader = cluster.wait_leader();
    let first = cluster.hosts().find(|&host| host != leader).unwrap();
    let mut scrapes = Scrapes::new();
    scrapes.scrape_cluster(&cluster);
    running.annotate("the first node is upgraded", || cluster.node(first).restart_with(None));
    cluster.wait_all_voters();
    cluster.wait_degraded(first, "features_disabled");
    scrapes.scrape_cluster(&cluster);
    scrapes.assert_fires_at_once("TicketingFeaturesDisabled");
    let (is_finished, output) = cluster.finish_upgrade(first);
    assert!(!is_finished && output.contains("not every node runs this release"), "{output}");
    rolling_restart(&mut cluster, &running, None);

    // Give the leader time to poll the members' feature levels and to replicate a waiter, which it must
    // not do yet.
    let addr = cluster.address(cluster.wait_leader());
    let mut waiting = cluster.as_client(|| Raw::open_keeping_places(addr));
    let mut renewing = cluster.as_client(|| Raw::open_renewing(addr));
    waiting.send(wire::acquire("held", 2, 60, 60));
    std::thread::sleep(Duration::from_secs(3));
    assert!(!is_renewed(&mut renewing, held));

    rolling_restart(&mut cluster, &running, Some(&released(1)));
    rolling_restart(&mut cluster, &running, None);
    wait_until("all nodes are known to be upgraded", TIMEOUT, || cluster.finish_upgrade(first).0);
    // The result is replicated before it is acknowledged, so it survives a crash of the node that
    // handled the request.
    running.annotate("the node that finished the upgrade is killed", || cluster.node(first).kill());
    cluster.node(first).start();
    cluster.wait_all_voters();
    wait_renewed(&cluster, held);
    running.wait_granted(100, TIMEOUT);
    finish_and_check_dense(running, &cluster);
    (cluster, held)
}

#[test]
#[ignore = "requires the servers of earlier releases, and promtool"]
fn a_released_cluster_is_upgraded_under_load() {
    let (mut cluster, held) = upgrade(Cluster::builder());
    // A node that restarts without state learns from its peers that the upgrade is finished.
    let leader = cluster.wait_leader();
    cluster.node(leader).kill();
    cluster.wait_leader_other_than(leader);
    cluster.node(leader).start();
    cluster.wait_all_voters();
    wait_renewed(&cluster, held);
}

#[test]
#[ignore = "requires the servers of earlier releases, and promtool"]
fn a_released_cluster_with_data_directories_is_upgraded_under_load() {
    let (mut cluster, held) = upgrade(Cluster::builder().durable());
    let hosts: Vec<Host> = cluster.hosts().collect();
    hosts.iter().for_each(|&host| cluster.node(host).kill());
    hosts.iter().for_each(|&host| cluster.node(host).start());
    // The nodes recover from disk that the upgrade is finished.
    wait_renewed(&cluster, held);
}

#[test]
#[ignore = "requires the servers of earlier releases, and promtool"]
fn an_upgrade_that_is_never_finished_raises_an_alert() {
    let mut cluster = Cluster::builder().stable_leader().program(released(2)).start();
    let mut scrapes = Scrapes::new().sustained_longer(Duration::from_hours(24));
    scrapes.scrape_cluster(&cluster);
    for host in cluster.hosts() {
        cluster.node(host).restart_with(None);
        cluster.wait_all_voters();
    }
    wait_until("finish-upgrade is due", TIMEOUT, || {
        let page = cluster.admin_get(cluster.wait_leader(), "/metrics");
        page.is_some_and(|(_, page)| metric(&page, "ticketing_upgrade_unfinished") == Some(1.0))
    });
    scrapes.scrape_cluster(&cluster);
    scrapes.assert_fires("TicketingUpgradeUnfinished");
}

/// A cluster that already has renewals is upgraded under load, rolled back, and upgraded again. Its features
/// work at every step.
fn upgrade_from_level_2(builder: ClusterBuilder) -> Cluster {
    let mut cluster = builder.stable_leader().program(released(2)).start();
    wait_for_features(&cluster);
    assert_level_4_calls(&cluster, false);
    let held = Client::new(&cluster).take("held", 0, 250);
    let running = cluster.load(&load());
    rolling_restart(&mut cluster, &running, None);
    wait_for_features(&cluster);
    // Their records would prevent the rollback.
    assert_level_4_calls(&cluster, false);
    rolling_restart(&mut cluster, &running, Some(&released(2)));

    cluster.node(Host(0)).restart_with(None);
    cluster.wait_all_voters();
    let (is_finished, output) = cluster.finish_upgrade(Host(0));
    assert!(!is_finished && output.contains("not every node runs this release"), "{output}");
    rolling_restart(&mut cluster, &running, None);
    finish_and_check(running, &cluster);
    Client::new(&cluster).release("held", held);
    cluster
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_cluster_at_level_2_is_upgraded_under_load_and_then_rejects_that_release() {
    let mut cluster = upgrade_from_level_2(Cluster::builder());
    wait_until("the upgrade is finished", TIMEOUT, || cluster.finish_upgrade(Host(0)).0);
    assert_level_4_calls(&cluster, true);
    cluster.node(Host(0)).restart_with(Some(released(2)));
    wait_until("the old release is rejected", TIMEOUT, || {
        cluster.server(Host(0)).log().contains("this node supports at most 2: upgrade it")
    });
    assert_features_work(&cluster, "finished");
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_cluster_at_level_2_with_data_directories_keeps_its_features_with_a_member_down() {
    let mut cluster = upgrade_from_level_2(Cluster::builder().durable());
    cluster.hosts().for_each(|host| cluster.node(host).kill());
    [Host(0), Host(1)].into_iter().for_each(|host| cluster.node(host).start());
    assert_features_work(&cluster, "unfinished");
    let (is_finished, output) = cluster.finish_upgrade(Host(0));
    assert!(!is_finished && output.contains("c, which is unreachable"), "{output}");
    cluster.node(Host(2)).start();
    wait_until("the upgrade is finished", TIMEOUT, || cluster.finish_upgrade(Host(0)).0);
    cluster.server(cluster.wait_leader()).wait_log("feature level raised");
    assert_features_work(&cluster, "finished");

    // The leader has certainly written the level.
    let leader = cluster.wait_leader();
    cluster.node(leader).kill();
    // The format is checked before the member list, so the server needs no cluster settings.
    let earlier = Server::builder().program(Some(released(2))).data_dir(&cluster.data_dir(leader.0));
    data_directories::assert_rejects_the_format(earlier.try_start().map(drop));
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_cluster_at_level_4_is_upgraded_rolled_back_and_resized_under_load() {
    for builder in [Cluster::builder(), Cluster::builder().durable()] {
        let earlier = builder.stable_leader().program(released(4));
        let mut cluster = earlier.start_on(Network::new(5));
        wait_for_features(&cluster);
        assert_level_4_calls(&cluster, true);
        let held = Client::new(&cluster).take("held", 0, 250);
        let running = cluster.load(&load());
        let added = [Host(3), Host(4)];
        for program in [None, Some(released(4)), None] {
            rolling_restart(&mut cluster, &running, program.as_ref());
            assert_level_4_calls(&cluster, true);
            // The rejection must leave nothing in the log that prevents the rollback.
            let [d, e] =
                added.map(|host| format!("{}@{}", cluster.peer_address(host), cluster.address(host)));
            let target = format!("{},d={d},e={e}", cluster.slots());
            let (is_done, output) =
                cluster.run(Host(0), &["resize", "--cluster", &target, "--admin", &cluster.admin(Host(0))]);
            assert!(!is_done && output.contains("finish-upgrade"), "{output}");
        }
        wait_until("the upgrade is finished", TIMEOUT, || cluster.finish_upgrade(Host(0)).0);

        cluster.add_members(&earlier, &["d", "e"]);
        let (is_done, output) = cluster.try_resize(Host(0));
        assert!(!is_done && output.contains("upgrade it"), "{output}");
        let status = cluster.status(cluster.wait_leader()).unwrap();
        assert_eq!((status.voters.len(), status.learners.len()), (3, 0));

        added.into_iter().for_each(|host| cluster.node(host).restart_with(None));
        running.annotate("the cluster grows", || cluster.resize(Host(0)));
        running.wait_granted(100, TIMEOUT);
        finish_and_check(running, &cluster);
        Client::new(&cluster).release("held", held);
    }
}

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

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_cluster_at_level_5_is_upgraded_and_rolled_back_under_load() {
    upgrade_and_roll_back(&released(5));
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_cluster_of_0_4_is_upgraded_and_rolled_back_under_load() {
    upgrade_and_roll_back(&release_0_4());
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_cluster_of_0_5_is_upgraded_and_rolled_back_under_load() {
    upgrade_and_roll_back(&release_0_5());
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_cluster_of_0_6_is_upgraded_and_rolled_back_under_load() {
    upgrade_and_roll_back(&release_0_6());
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_cluster_of_0_7_is_upgraded_and_rolled_back_under_load() {
    upgrade_and_roll_back(&release_0_7());
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_cluster_of_the_previous_release_is_upgraded_and_rolled_back_under_load() {
    upgrade_and_roll_back(&latest());
}

fn upgrade_and_roll_back(earlier: &Path) {
    for builder in [Cluster::builder(), Cluster::builder().durable()] {
        // The log is so short that a restarted node needs a snapshot.
        let builder = builder.stable_leader().arg("--log-memory").arg("4096");
        let mut cluster = builder.program(earlier.to_owned()).start();
        wait_for_features(&cluster);
        let held = Client::new(&cluster).take("held", 0, 250);
        let running = cluster.load(&load());
        for program in [None, Some(earlier.to_owned())] {
            for host in cluster.hosts() {
                running.annotate(&format!("{host:?} restarts as {program:?}"), || {
                    cluster.node(host).restart_with(program.clone());
                });
                cluster.wait_all_voters();
                // Each release votes for the other one, and follows it.
                [Host(0), Host(2)].into_iter().for_each(|to| transfer(&cluster, &running, to));
            }
            assert_level_4_calls(&cluster, true);
        }
        finish_and_check(running, &cluster);
        Client::new(&cluster).release("held", held);
    }
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_long_minimum_hold_needs_a_finished_upgrade_but_no_new_session() {
    let mut cluster = Cluster::builder().durable().stable_leader().program(release_0_5()).start();
    wait_for_features(&cluster);
    for host in cluster.hosts() {
        cluster.node(host).restart_with(None);
        cluster.wait_all_voters();
    }
    wait_for_features(&cluster);
    let (leader, long) = (cluster.wait_leader(), Duration::from_hours(1));
    let mut session = cluster.as_client(|| Raw::open_deferring(cluster.address(leader)));
    session.take_and_defer("short", Duration::from_secs(250));
    let mut probe = || {
        session.send(wire::defer_release("long", 0, 250_001));
        session.read()
    };
    assert_eq!(probe(), Reply::Rejected { op: 'H', code: 1, id: 0, key: "long".into() });

    wait_until("the upgrade is finished", TIMEOUT, || cluster.finish_upgrade(leader).0);
    wait_until("the level is in force", TIMEOUT, || probe() == Reply::not_held(0, "long"));
    session.take_and_defer("long", long);

    // That release would end that deferral early.
    cluster.node(leader).kill();
    let earlier = Server::builder().program(Some(release_0_5())).data_dir(&cluster.data_dir(leader.0));
    data_directories::assert_rejects_the_format(earlier.try_start().map(drop));
}
