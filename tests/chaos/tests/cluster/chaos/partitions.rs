//! Nodes that do not hear each other. Clients hear all of them.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rand::seq::SliceRandom as _;
use rustix::process::Signal;
use ticketing_chaos::{Cluster, Cut, Host, Load, Proxy};

use super::{
    PATIENCE, heard, is_definite, judge, judge_all, load, long, note, rounds, same_state, undisturbed,
};

/// Others lead within a few elections, whichever way the leader is cut off.
fn one_way(to_others: bool) {
    let Some(cluster) = Cluster::builder().start_in_lab() else { return };
    let running = cluster.load(&Load { leases: &[2, 5], ..load() });
    running.wait_granted(100, PATIENCE);
    let leader = cluster.wait_leader();
    let others = cluster.hosts().filter(|&host| host != leader);
    let way = |other| if to_others { Cut::one_way(leader, other) } else { Cut::one_way(other, leader) };
    let cut = others.map(way).fold(Cut::none(), |all, one| all | one);
    let mut session = cluster.session(leader);
    running.remarking(&format!("{cut:?}"), || cluster.network().cut(&cut));
    let start = Instant::now();
    session.acquire("free", 1, 0, 5);
    cluster.wait_leader_but(leader);
    let took = start.elapsed();
    running.wait_granted(50, PATIENCE);
    let said = heard(&mut session, Duration::from_secs(2));
    running.remarking("healed", || cluster.network().heal());
    assert!(!said.iter().any(is_definite), "the old leader said {said:?}");
    running.wait_granted(50, PATIENCE);
    cluster.wait_whole();
    judge(running, &cluster);
    assert!(took < Duration::from_secs(10), "{took:?}");
}

#[test]
fn a_leader_that_nobody_hears() {
    one_way(true);
}

#[test]
fn a_leader_that_hears_nobody() {
    one_way(false);
}

/// It has the locks of the moment when it was cut off, and still takes itself for the leader.
#[test]
fn operators_are_not_told_what_a_leader_without_a_majority_believes() {
    let Some(cluster) = Cluster::builder().patient().start_in_lab() else { return };
    let tunnel = |host| SocketAddr::new(cluster.network().ip(host), 9225);
    let open =
        |host| Proxy::start(tunnel(host), cluster.server(host).admin_addr(), &cluster.network().place(host));
    let _tunnels = cluster.hosts().map(open).collect::<Vec<_>>();
    let ask = |hosts: &[Host], args: &[&str]| {
        let admins = hosts.iter().map(|&host| tunnel(host).to_string()).collect::<Vec<_>>();
        cluster.ticketing(cluster.client(), &[args, &["--human", "--admin", &admins.join(",")]].concat())
    };

    let old = cluster.wait_leader();
    let former = cluster.session(old).take("former", 1, 60);
    let others = cluster.hosts().filter(|&host| host != old).collect::<Vec<_>>();
    cluster.network().cut(&Cut::isolate(old, &others));
    let mut session = cluster.session(cluster.wait_leader_but(old));
    let token = session.take("payroll", 2, 60).to_string();
    session.give_back("former", former);

    let all = [&[old], &others[..]].concat();
    let told = |args: &[&str]| {
        let (is_done, said) = ask(&all, args);
        assert!(is_done, "{args:?}: {said}");
        said
    };
    assert!(told(&["show", "payroll"]).contains(&token));
    for list in [told(&["ls"]), told(&["top", "--count", "1", "--interval", "0.1"])] {
        assert!(list.contains("payroll") && !list.contains("former"), "{list}");
    }
    let status = told(&["status"]);
    let leads = status.lines().find(|line| line.contains("leads")).unwrap();
    assert!(!leads.contains(&cluster.address(old).to_string()), "{status}");

    let force = ["release", "payroll", "--force", "--reason", "a test"];
    let with_token = [&force[..], &["--token", &token]].concat();
    for args in [&["ls"][..], &["show", "payroll"], &force, &with_token] {
        let (is_done, said) = ask(&[old], args);
        assert!(!is_done && said.contains("cut off from the majority"), "{args:?}: {said}");
    }
    assert!(told(&with_token).contains("it is free now"));
}

#[test]
fn a_forced_release_that_nobody_confirms_is_called_unknown_and_is_logged() {
    undisturbed(|| {
        let cluster = Cluster::builder().patient().start();
        let leader = cluster.wait_leader();
        let token = cluster.session(leader).take("payroll", 1, 60).to_string();
        let admin = cluster.admin(leader);
        let force =
            ["release", "payroll", "--force", "--token", &token, "--reason", "db3", "--admin", &admin];
        let others = cluster.hosts().filter(|&host| host != leader);
        others.for_each(|host| cluster.server(host).signal(Signal::STOP));
        let (is_done, said) = cluster.ticketing(leader, &force);
        // On a slow machine the leader misses its majority before it is asked.
        if said.contains("cut off") {
            return None;
        }
        assert!(!is_done && said.contains("not known whether") && said.contains(&token), "{said}");
        cluster.server(leader).wait_log("or tried to");
        Some(())
    });
}

/// One follower does not hear the leader and is heard by all: it unseats nobody.
#[test]
fn a_follower_that_does_not_hear_the_leader() {
    undisturbed(a_deaf_follower);
}

fn a_deaf_follower() -> Option<()> {
    let Some(cluster) = Cluster::builder().start_in_lab() else { return Some(()) };
    let running = cluster.load(&load());
    running.wait_granted(100, PATIENCE);
    let leader = cluster.wait_leader();
    let deaf = cluster.hosts().find(|&host| host != leader).unwrap();
    running.remarking("a follower is deaf", || cluster.network().cut(&Cut::one_way(leader, deaf)));
    let term = cluster.status(leader).unwrap().term;
    std::thread::sleep(Duration::from_secs(4));
    let status = cluster.status(leader).unwrap();
    running.wait_granted(100, PATIENCE);
    running.remarking("healed", || cluster.network().heal());
    cluster.wait_whole();
    running.wait_granted(100, PATIENCE);
    judge_all(running, &cluster);
    (status.role == "leader" && status.term == term).then_some(())
}

/// Of five, the leader hears only the bridge, and so do two others, whom nobody else
/// hears; the fifth is gone. Only without that leader is there a majority.
#[test]
fn a_leader_behind_a_bridge() {
    let Some(mut cluster) = Cluster::builder().nodes(5).start_in_lab() else { return };
    let running = cluster.load(&load());
    running.wait_granted(50, PATIENCE);
    let leader = cluster.wait_leader();
    let others: Vec<Host> = cluster.hosts().filter(|&host| host != leader).collect();
    let [gone, bridge, one, two] = others[..] else { panic!("four others") };
    cluster.node(gone).kill();
    running.wait_granted(50, PATIENCE);
    running.remarking("a bridge", || cluster.network().cut(&Cut::bridge(&[leader], bridge, &[one, two])));
    let start = Instant::now();
    cluster.wait_leader_but(leader);
    let took = start.elapsed();
    running.wait_granted(50, PATIENCE);
    running.remarking("healed", || cluster.network().heal());
    cluster.node(gone).start();
    note(&running, "all are there");
    cluster.wait_whole();
    running.wait_granted(50, PATIENCE);
    judge_all(running, &cluster);
    assert!(took < Duration::from_secs(10), "{took:?}");
}

/// Packets are lost, and a line is slow: less is done, and nothing wrong.
#[test]
fn packets_are_lost_and_a_line_is_slow() {
    let Some(cluster) = Cluster::builder().start_in_lab() else { return };
    let lab = cluster.network().lab().unwrap();
    let running = cluster.load(&Load { leases: &[5, 30], ..load() });
    for percent in [5, 15, 30] {
        running.remarking(&format!("{percent} % are lost"), || {
            lab.apply(&Cut::none(), percent);
            std::thread::sleep(Duration::from_secs(4));
        });
        lab.apply(&Cut::none(), 0);
        running.wait_granted(30, PATIENCE);
    }
    let leader = cluster.wait_leader();
    for host in [leader, cluster.hosts().find(|&host| host != leader).unwrap()] {
        running.remarking(&format!("a slow line to {host:?}"), || {
            lab.rate(host, Some(64));
            std::thread::sleep(Duration::from_secs(5));
            lab.rate(host, None);
        });
        running.wait_granted(30, PATIENCE);
    }
    cluster.wait_whole();
    judge_all(running, &cluster);
}

/// Every few seconds other nodes are apart: a minority, a majority, one way, a chain.
#[test]
fn rolling_partitions() {
    let Some(cluster) = Cluster::builder().nodes(5).start_in_lab() else { return };
    let load = Load { leases: &[2, 5], oversleep: 1, forget: 1, keys: 20, ..load() };
    let running = cluster.load(&load);
    let mut hosts: Vec<Host> = cluster.hosts().collect();
    let apart = Duration::from_secs(if long() { 10 } else { 3 });
    for step in 0..rounds(10) {
        hosts.shuffle(&mut rand::rng());
        if step == 0 {
            // By chance alone the leader may keep its majority in every step, and nobody notices anything.
            running.wait_granted(20, PATIENCE);
            let leader = cluster.wait_leader();
            hosts.sort_by_key(|&host| host != leader);
        }
        let cut = match step % 5 {
            0 => Cut::between(&hosts[..1], &hosts[1..]),
            1 => Cut::between(&hosts[..2], &hosts[2..]),
            2 => Cut::chain(&hosts),
            3 => Cut::bridge(&hosts[..2], hosts[2], &hosts[3..]),
            _ => {
                Cut::one_way(hosts[0], hosts[1])
                    | Cut::one_way(hosts[1], hosts[2])
                    | Cut::one_way(hosts[2], hosts[0])
            }
        };
        running.remarking(&format!("{cut:?}"), || {
            cluster.network().cut(&cut);
            std::thread::sleep(apart);
        });
        if step % 2 == 1 {
            running.remarking("healed", || cluster.network().heal());
            running.wait_granted(20, PATIENCE);
        }
    }
    cluster.network().heal();
    cluster.wait_whole();
    running.wait_granted(50, PATIENCE);
    let summary = judge_all(running, &cluster);
    let disturbed = summary.indeterminate + summary.unconfirmed + summary.busy;
    assert!(disturbed > 0, "nobody noticed anything: {summary:?}");
    same_state(&cluster);
}
