//! Behavior of the CLI during leader changes and server restarts.

use ticketing_test_support::{Cluster, Raw, Server, Signal, TIMEOUT, wait_for_queue, wait_until};

use crate::common::{CommandRunExt as _, bare, first_line, state, ticketing};

/// Stops or kills a node and waits for the signal to take effect. Until then its threads keep responding.
#[track_caller]
fn silence(node: &Server, signal: Signal) {
    node.signal(signal);
    let pid = node.pid().as_raw_pid().to_string();
    wait_until("the node has stopped", TIMEOUT, || matches!(state(&pid), Some('T') | None));
}

/// Signals the leader while `ticketing hold KEYS` waits for `k`. With `a --key k`, the CLI already holds `a`.
#[track_caller]
fn expect_wait_survives_leader(signal: Signal, keys: &str) {
    let mut cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let addr = cluster.node(leader).addr();
    let token = Raw::open(addr).take("k", 1, 250);
    let mut command = bare();
    command.env("TICKETING_SERVERS", cluster.clients());
    command.arg("hold").args(keys.split(' '));
    let waiting = command.args(["--wait", "60", "--", "echo", "granted"]).start();
    wait_for_queue(&mut Raw::open_extended(addr), "k", 1);

    cluster.node(leader).signal(signal);
    let mut successor = None;
    wait_until("another node is the leader", TIMEOUT, || {
        successor =
            (0..3).find(|&index| index != leader && cluster.status_contains(index, "\"serving\":true"));
        successor.is_some()
    });
    let successor = cluster.node(successor.unwrap());
    ticketing(successor).run_with(["release", "k", "--token", &token.to_string()]).expect(0);
    let run = waiting.finish().expect(0);
    assert_eq!((&*run.stdout, &*run.stderr), ("granted\n", ""));
    cluster.kill(leader);
}

#[test]
fn wait_survives_a_leader_crash() {
    expect_wait_survives_leader(Signal::KILL, "k");
}

#[test]
fn wait_survives_a_leader_shutdown() {
    expect_wait_survives_leader(Signal::TERM, "k");
}

#[test]
fn multi_lock_wait_survives_a_leader_crash() {
    expect_wait_survives_leader(Signal::KILL, "a --key k");
}

#[test]
fn multi_lock_wait_survives_a_leader_shutdown() {
    expect_wait_survives_leader(Signal::TERM, "a --key k");
}

/// The application test covers only `hold` and `elect`.
#[test]
#[ignore = "slow: outlasts a lease"]
fn kept_lock_survives_a_leader_crash() {
    let (mut cluster, dir) = (Cluster::steady(3, false), tempfile::tempdir().unwrap());
    let mut command = bare();
    command.env("TICKETING_SERVERS", cluster.clients()).current_dir(&dir);
    command.args("hold k --keep 1h --lease 15 -- sh -c".split(' '));
    let running = command.arg("echo > started; sleep 16").start();
    first_line(&dir.path().join("started"));
    cluster.kill(cluster.leader());
    assert_eq!(running.finish().expect(0).stderr, "");
}

#[test]
#[ignore = "slow: waits for a response that never arrives"]
fn attempt_is_abandoned_if_the_leader_has_no_quorum() {
    let cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    for follower in (0..3).filter(|&index| index != leader) {
        silence(cluster.node(follower), Signal::STOP);
    }
    let run = ticketing(cluster.node(leader)).run_with(["acquire", "k", "--wait", "0"]).expect(105);
    // The client's own error, seconds later, would name the server.
    assert!(run.stderr.contains("unknown: timed out waiting for a response"), "{run:?}");
    assert!(run.json()["owner"].is_string(), "{run:?}");
}

/// The holder that an operator looks for is usually hung or dead, so it cannot report its name again.
#[test]
fn new_leader_knows_the_holders_client_names() {
    let mut cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let cases = [("lives", Signal::CONT), ("hangs", Signal::STOP), ("dies", Signal::KILL)];
    let holders = cases.map(|(name, _)| {
        let mut command = bare();
        command.env("TICKETING_SERVERS", cluster.clients());
        command
            .args(["hold", "--keep=0", name, "--client-name", name, "--lease", "250", "--", "sleep", "200"])
            .start()
    });
    let show = |node: &Server, key: &str| {
        bare().run_with(["show", key, "--json", "--admin", &node.admin_addr().to_string()])
    };
    for node in cluster.nodes.iter().flatten() {
        wait_until("all clients are connected", TIMEOUT, || {
            node.metric("ticketing_sessions_total") >= Some(3.0)
        });
    }
    for (holder, (name, signal)) in holders.iter().zip(cases) {
        let page = || cluster.node(leader).admin_get(&format!("/locks/{name}"));
        wait_until("the lock is granted", TIMEOUT, || {
            let lock: serde_json::Value = serde_json::from_str(&page().1).unwrap_or_default();
            lock["client_name"] == name && lock["lease_left_seconds"].is_number()
        });
        holder.signal(signal);
    }

    cluster.kill(leader);
    let next = cluster.node(cluster.leader());
    for (name, _) in cases {
        wait_until("the new leader serves", TIMEOUT, || next.admin_get("/locks").0 == 200);
        assert_eq!(show(next, name).expect(0).json()["client_name"], name);
    }
}

#[test]
fn follower_reports_the_leaders_admin_address() {
    let cluster = Cluster::start(3, false);
    wait_until("the follower reports the leader's address", TIMEOUT, || {
        let leader = cluster.leader();
        let hint = format!("--admin {})", cluster.node(leader).admin_addr());
        let follower = cluster.node((leader + 1) % 3).admin_addr().to_string();
        bare().run_with(["ls", "--admin", &follower]).stderr.contains(&hint)
    });
}

#[test]
fn wait_started_during_an_election_succeeds() {
    let mut cluster = Cluster::start(3, false);
    let leader = cluster.leader();
    let clients = cluster.clients();
    cluster.kill(leader);
    let mut command = bare();
    command.env("TICKETING_SERVERS", clients);
    command.run_with(["hold", "k", "--wait", "60", "--", "true"]).expect(0);
}

/// The address list may predate the current leader. Clients discover it, so this is not an outage.
#[test]
fn ping_finds_a_leader_that_is_not_in_the_list() {
    let cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let mut command = bare();
    command.env("TICKETING_SERVERS", cluster.node((leader + 1) % 3).addr().to_string());
    let run = command.run_with(["ping", "--json"]).expect(0);
    let report = run.json();
    let found = report["servers"].as_array().unwrap().iter().find(|server| server["leads"] == true).unwrap();
    assert_eq!(found["address"], cluster.node(leader).addr().to_string(), "{run:?}");
}

/// With two of three nodes up, `ping` must not spend its whole `--timeout` on the third.
#[track_caller]
fn expect_ping_skips_dead_node(signal: Signal, offset_from_leader: usize) {
    let cluster = Cluster::start(3, false);
    let lost = (cluster.leader() + offset_from_leader) % 3;
    silence(cluster.node(lost), signal);
    let mut command = bare();
    command.env("TICKETING_SERVERS", cluster.clients());
    // This timeout is far beyond the deadline of `run_with`.
    let run = command.run_with(["ping", "--json", "--timeout", "600"]).expect(0);
    let report = run.json();
    let servers = report["servers"].as_array().unwrap();
    assert_eq!(servers.len(), 3, "{run:?}");
    for (index, server) in servers.iter().enumerate() {
        assert_eq!(server["address"], cluster.node(index).addr().to_string(), "{run:?}");
        assert_eq!(server["open"], index != lost, "{run:?}");
        assert!(index != lost || server["error"].is_string(), "{run:?}");
    }
    let serving = servers.iter().filter(|server| server["round_trip_us"].is_u64()).count();
    assert_eq!(serving, 1, "{run:?}");
}

#[test]
fn ping_does_not_wait_for_a_dead_node() {
    expect_ping_skips_dead_node(Signal::KILL, 0);
    expect_ping_skips_dead_node(Signal::KILL, 1);
}

#[test]
#[ignore = "slow: starts two clusters and waits for probe and election timeouts"]
fn ping_does_not_wait_for_a_hung_node() {
    expect_ping_skips_dead_node(Signal::STOP, 0);
    expect_ping_skips_dead_node(Signal::STOP, 1);
}

#[test]
fn ping_reports_a_leader_without_quorum() {
    let cluster = Cluster::start(3, false);
    let leader = cluster.leader();
    for other in 1..3 {
        silence(cluster.node((leader + other) % 3), Signal::STOP);
    }
    let mut command = bare();
    command.env("TICKETING_SERVERS", cluster.node(leader).addr().to_string());
    let run = command.run_with(["ping", "--json", "--timeout", "2"]).expect(104);
    let server = &run.json()["servers"][0];
    let error = server["error"].as_str().unwrap_or_default();
    assert!(server["leads"] == false || error.contains("quorum"), "{run:?}");
    assert!(run.stderr.contains("no server is available: check that a quorum"), "{run:?}");
}

#[test]
fn wait_survives_a_standalone_server_restart() {
    let server = Server::start(&[]);
    let addr = server.addr();
    Raw::open(addr).take("k", 1, 250);
    let waiting = ticketing(&server).args(["hold", "k", "--wait", "60", "--", "true"]).start();
    wait_for_queue(&mut Raw::open_extended(addr), "k", 1);
    server.kill();
    let _next = Server::builder().listen(addr).start();
    waiting.finish().expect(0);
}
