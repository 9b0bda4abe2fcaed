//! The wait that the command line promises goes on when a server does not.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod common;

use std::time::Duration;

use common::{Start as _, bare, state, ticketing};
use ticketing_test_support::{Cluster, PATIENCE, Raw, Server, Signal, wait_for_queue, wait_until};

/// Stops or kills a node. Its threads go on answering until one of them has taken the signal.
#[track_caller]
fn silence(node: &Server, signal: Signal) {
    node.signal(signal);
    let pid = node.pid().as_raw_pid().to_string();
    wait_until("a node that is silent", PATIENCE, || matches!(state(&pid), Some('T') | None));
}

#[test]
fn a_place_in_the_queue_survives_the_leader() {
    // Also where another lock is held already.
    for (signal, keys) in
        [(Signal::KILL, "k"), (Signal::TERM, "k"), (Signal::KILL, "a k"), (Signal::TERM, "a k")]
    {
        let mut cluster = Cluster::steady(3, false);
        let leader = cluster.leader();
        let clients = cluster.clients();
        let addr = cluster.node(leader).addr();
        Raw::open(addr).take("k", 1, 5);
        let mut command = bare();
        command.env("TICKETING_SERVERS", clients);
        command.arg("lock").args(keys.split(' '));
        let waiting = command.args(["--wait", "60", "--", "echo", "my turn"]).start();
        wait_for_queue(&mut Raw::open_extended(addr), "k", 1);

        cluster.node(leader).signal(signal);
        let run = waiting.finish().expect(0);
        assert_eq!((&*run.stdout, &*run.stderr), ("my turn\n", ""), "{signal:?} {keys}");
        cluster.kill(leader);
    }
}

/// Whoever blocks a lock is most likely one that says nothing any more.
#[test]
fn the_next_leader_knows_who_holds_a_lock() {
    let mut cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let fates = [("lives", Signal::CONT), ("hangs", Signal::STOP), ("dies", Signal::KILL)];
    let holders = fates.map(|(name, _)| {
        let mut command = bare();
        command.env("TICKETING_SERVERS", cluster.clients());
        command.args(["lock", name, "--client-name", name, "--lease", "250", "--", "sleep", "200"]).start()
    });
    let show = |node: &Server, key: &str| {
        bare().run_with(["show", key, "--json", "--admin", &node.admin_addr().to_string()])
    };
    for node in cluster.nodes.iter().flatten() {
        wait_until("all clients", PATIENCE, || node.metric("ticketing_sessions_total") >= Some(3.0));
    }
    for (holder, (name, signal)) in holders.iter().zip(fates) {
        let page = || cluster.node(leader).admin_get(&format!("/locks/{name}"));
        wait_until("the lease", PATIENCE, || matches!(page(), (200, lock) if !lock.contains("null")));
        holder.signal(signal);
    }

    cluster.kill(leader);
    let next = cluster.node(cluster.leader());
    for (name, _) in fates {
        wait_until("the new leader", PATIENCE, || next.admin_get("/locks").0 == 200);
        assert_eq!(show(next, name).expect(0).json()["client_name"], name);
    }
}

#[test]
fn a_follower_tells_an_operator_where_to_ask() {
    let cluster = Cluster::start(3, false);
    wait_until("the way to the leader", PATIENCE, || {
        let leader = cluster.leader();
        let way = format!("--admin {})", cluster.node(leader).admin_addr());
        let follower = cluster.node((leader + 1) % 3).admin_addr().to_string();
        bare().run_with(["ls", "--admin", &follower]).stderr.contains(&way)
    });
}

#[test]
fn a_wait_that_begins_while_the_leader_changes_goes_on() {
    let mut cluster = Cluster::start(3, false);
    let leader = cluster.leader();
    let clients = cluster.clients();
    cluster.kill(leader);
    let mut command = bare();
    command.env("TICKETING_SERVERS", clients);
    command.run_with(["lock", "k", "--wait", "60", "--", "true"]).expect(0);
}

/// A list may be older than the member that leads now. Clients find it, so it is no outage.
#[test]
fn ping_finds_a_leader_that_is_not_in_the_list() {
    let cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let mut command = bare();
    command.env("TICKETING_SERVERS", cluster.node((leader + 1) % 3).addr().to_string());
    let run = command.run_with(["ping", "--json"]).expect(0);
    let told = run.json();
    let found = told["servers"].as_array().unwrap().iter().find(|server| server["leads"] == true).unwrap();
    assert_eq!(found["address"], cluster.node(leader).addr().to_string(), "{run:?}");
}

/// Who has two nodes of three is not kept waiting for the third.
#[test]
fn ping_does_not_wait_for_a_dead_node() {
    for signal in [Signal::KILL, Signal::STOP] {
        for of_leader in [0, 1] {
            let cluster = Cluster::start(3, false);
            let lost = (cluster.leader() + of_leader) % 3;
            silence(cluster.node(lost), signal);
            let mut command = bare();
            command.env("TICKETING_SERVERS", cluster.clients());
            let run = command.run_with(["ping", "--json", "--timeout", "60"]).expect(0);
            assert!(run.took < Duration::from_secs(30), "{run:?}");
            let told = run.json();
            let servers = told["servers"].as_array().unwrap();
            assert_eq!(servers.len(), 3, "{run:?}");
            for (index, server) in servers.iter().enumerate() {
                assert_eq!(server["address"], cluster.node(index).addr().to_string(), "{run:?}");
                assert_eq!(server["open"], index != lost, "{run:?}");
                assert!(index != lost || server["error"].is_string(), "{run:?}");
            }
            let serving = servers.iter().filter(|server| server["round_trip_us"].is_u64()).count();
            assert_eq!(serving, 1, "{run:?}");
        }
    }
}

#[test]
fn ping_tells_in_time_that_a_leader_is_alone() {
    let cluster = Cluster::start(3, false);
    let leader = cluster.leader();
    for other in 1..3 {
        silence(cluster.node((leader + other) % 3), Signal::STOP);
    }
    let mut command = bare();
    command.env("TICKETING_SERVERS", cluster.node(leader).addr().to_string());
    let run = command.run_with(["ping", "--json", "--timeout", "2"]).expect(104);
    assert!(run.took < Duration::from_secs(4), "{run:?}");
    let server = &run.json()["servers"][0];
    let told = server["error"].as_str().unwrap_or_default();
    assert!(server["leads"] == false || told.contains("majority"), "{run:?}");
    assert!(run.stderr.contains("no server can serve: does a majority"), "{run:?}");
}

#[test]
fn a_place_in_the_queue_survives_the_restart_of_a_server_alone() {
    let server = Server::start(&[]);
    let addr = server.addr();
    Raw::open(addr).take("k", 1, 250);
    let waiting = ticketing(&server).args(["lock", "k", "--wait", "60", "--", "true"]).start();
    wait_for_queue(&mut Raw::open_extended(addr), "k", 1);
    server.kill();
    let _next = Server::builder().listen(addr).start();
    assert!(waiting.finish().expect(0).took < Duration::from_secs(40));
}
