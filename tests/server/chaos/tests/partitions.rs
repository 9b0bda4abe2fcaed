//! Partitions between nodes. Clients can reach every node.

use std::net::SocketAddr;
use std::time::Duration;

use rustix::process::Signal;
use ticketing_chaos::{Cluster, Host, Load, Partition, Proxy};

use super::{
    TIMEOUT, assert_leader_stayed, finish_and_check, finish_and_check_dense, is_definite, load, note,
    read_for,
};

#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn a_leader_that_cannot_send() {
    let cluster = Cluster::builder().start_in_lab();
    let running = cluster.load(&Load { leases: &[2, 5], ..load() });
    running.wait_granted(100, TIMEOUT);
    let leader = cluster.wait_leader();
    let others = cluster.hosts().filter(|&host| host != leader);
    let cut = others.fold(Partition::none(), |cut, other| cut | Partition::one_way(leader, other));
    let mut session = cluster.session(leader);
    running.annotate(&format!("{cut:?}"), || cluster.network().cut(&cut));
    session.acquire("free", 1, 0, 5);
    cluster.wait_leader_other_than(leader);
    running.wait_granted(50, TIMEOUT);
    let replies = read_for(&mut session, Duration::from_secs(2));
    running.annotate("healed", || cluster.network().heal());
    assert!(!replies.iter().any(is_definite), "the old leader sent {replies:?}");
    running.wait_granted(50, TIMEOUT);
    cluster.wait_all_voters();
    finish_and_check(running, &cluster);
}

/// A partitioned leader has stale lock state, and still believes that it is the leader.
#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn the_cli_never_shows_the_state_of_a_leader_without_quorum() {
    let cluster = Cluster::builder().stable_leader().start_in_lab();
    let tunnel = |host| SocketAddr::new(cluster.network().ip(host), 9225);
    let open = |host| {
        Proxy::start(tunnel(host), cluster.server(host).admin_addr(), &cluster.network().location(host))
    };
    let _tunnels = cluster.hosts().map(open).collect::<Vec<_>>();
    let run_cli = |hosts: &[Host], args: &[&str]| {
        let admins = hosts.iter().map(|&host| tunnel(host).to_string()).collect::<Vec<_>>();
        cluster.ticketing(cluster.client(), &[args, &["--human", "--admin", &admins.join(",")]].concat())
    };

    let old = cluster.wait_leader();
    let former = cluster.session(old).take("former", 1, 60);
    let others = cluster.hosts().filter(|&host| host != old).collect::<Vec<_>>();
    cluster.network().cut(&Partition::isolate(old, &others));
    let mut session = cluster.session(cluster.wait_leader_other_than(old));
    let token = session.take("payroll", 2, 60).to_string();
    session.release_held("former", former);

    let all = [&[old], &others[..]].concat();
    let expect_success = |args: &[&str]| {
        let (is_done, output) = run_cli(&all, args);
        assert!(is_done, "{args:?}: {output}");
        output
    };
    assert!(expect_success(&["show", "payroll"]).contains(&token));
    for list in [expect_success(&["ls"]), expect_success(&["top", "--count", "1", "--interval", "0.1"])] {
        assert!(list.contains("payroll") && !list.contains("former"), "{list}");
    }
    let status = expect_success(&["status"]);
    let leader_row = status
        .lines()
        .skip_while(|line| !line.contains("last contact"))
        .find(|line| line.contains("leader"))
        .unwrap();
    assert!(!leader_row.contains(&cluster.address(old).to_string()), "{status}");

    let force = ["release", "payroll", "--force", "--reason", "a test"];
    let with_token = [&force[..], &["--token", &token]].concat();
    for args in [&["ls"][..], &["show", "payroll"], &force, &with_token] {
        let (is_done, output) = run_cli(&[old], args);
        assert!(!is_done && output.contains("cannot reach a quorum"), "{args:?}: {output}");
    }
    assert!(expect_success(&with_token).contains("the lock is now free"));
}

#[test]
fn an_unconfirmed_forced_release_is_reported_as_unknown_and_logged() {
    let cluster = Cluster::builder().stable_leader().start();
    let leader = cluster.wait_leader();
    let token = cluster.session(leader).take("payroll", 1, 60).to_string();
    let admin = cluster.admin(leader);
    let force = ["release", "payroll", "--force", "--token", &token, "--reason", "db3", "--admin", &admin];
    let others = cluster.hosts().filter(|&host| host != leader);
    others.for_each(|host| cluster.server(host).signal(Signal::STOP));
    let (is_done, output) = cluster.ticketing(leader, &force);
    assert!(!is_done && output.contains("unknown whether") && output.contains(&token), "{output}");
    cluster.server(leader).wait_log("forced release has an unknown outcome");
}

/// A follower that cannot receive from the leader, but can send to all nodes, does not depose it.
#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn a_follower_that_cannot_receive_from_the_leader() {
    let cluster = Cluster::builder().stable_leader().start_in_lab();
    let running = cluster.load(&load());
    running.wait_granted(100, TIMEOUT);
    let leader = cluster.wait_leader();
    let follower = cluster.hosts().find(|&host| host != leader).unwrap();
    running.annotate("a follower cannot receive from the leader", || {
        cluster.network().cut(&Partition::one_way(leader, follower));
    });
    let term = cluster.status(leader).unwrap().term;
    // Longer than the election timeout.
    std::thread::sleep(Duration::from_secs(4));
    running.wait_granted(100, TIMEOUT);
    running.annotate("healed", || cluster.network().heal());
    cluster.wait_all_voters();
    running.wait_granted(100, TIMEOUT);
    finish_and_check_dense(running, &cluster);
    assert_leader_stayed(&cluster, leader, term);
}

/// One of five nodes is down. The leader can reach only the bridge node, which can also reach the other
/// two. A quorum exists only without the current leader.
#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn a_leader_behind_a_bridge() {
    let mut cluster = Cluster::builder().nodes(5).start_in_lab();
    let running = cluster.load(&load());
    running.wait_granted(50, TIMEOUT);
    let leader = cluster.wait_leader();
    let others: Vec<Host> = cluster.hosts().filter(|&host| host != leader).collect();
    let [down, bridge, one, two] = others[..] else { panic!("four others") };
    cluster.node(down).kill();
    running.wait_granted(50, TIMEOUT);
    running
        .annotate("a bridge", || cluster.network().cut(&Partition::bridge(&[leader], bridge, &[one, two])));
    cluster.wait_leader_other_than(leader);
    running.wait_granted(50, TIMEOUT);
    running.annotate("healed", || cluster.network().heal());
    cluster.node(down).start();
    note(&running, "all nodes are running");
    cluster.wait_all_voters();
    running.wait_granted(50, TIMEOUT);
    finish_and_check_dense(running, &cluster);
}

/// Packet loss and low bandwidth reduce throughput but cause no violation.
#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn packet_loss_and_a_slow_link() {
    let cluster = Cluster::builder().start_in_lab();
    let lab = cluster.network().lab().unwrap();
    let running = cluster.load(&Load { leases: &[5, 30], ..load() });
    for percent in [5, 15, 30] {
        running.annotate(&format!("{percent}% packet loss"), || {
            lab.apply(&Partition::none(), percent);
            std::thread::sleep(Duration::from_secs(3));
        });
        lab.apply(&Partition::none(), 0);
        running.wait_granted(30, TIMEOUT);
    }
    let leader = cluster.wait_leader();
    for host in [leader, cluster.hosts().find(|&host| host != leader).unwrap()] {
        running.annotate(&format!("a slow link to {host:?}"), || {
            lab.rate(host, Some(64));
            std::thread::sleep(Duration::from_secs(3));
            lab.rate(host, None);
        });
        running.wait_granted(30, TIMEOUT);
    }
    cluster.wait_all_voters();
    finish_and_check_dense(running, &cluster);
}
