//! Nodes of a cluster, as clients and operators see them.

use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use ticketing_test_support::{
    Cluster, PATIENCE, PEER_SECRET, Raw, Reply, Server, binary, wait_for_queue, wait_until,
};

fn run(args: &[&str]) -> (bool, String) {
    let output = Command::new(binary("ticketing-server", "ticketing-server")).args(args).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn who_does_not_lead_says_busy_and_where_to_ask() {
    let cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let address = cluster.node(leader).addr().to_string();
    let other = (leader + 1) % 3;
    wait_until("the follower knows the leader", PATIENCE, || {
        Raw::connect(cluster.node(other).addr()).greet(b"", false) == Ok(address.clone())
    });
    let mut raw = Raw::open(cluster.node(other).addr());
    raw.acquire("k", 7, 30, 10);
    raw.expect(&Reply::busy(7, "k"));
    raw.expect(&Reply::Moved(address.clone()));
    raw.release("k", 5);
    raw.expect(&Reply::Moved(address));
}

#[test]
fn clients_are_told_of_a_new_leader_and_locks_stay_held() {
    let mut cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let token = Raw::open(cluster.node(leader).addr()).take("held", 1, 250);
    let other = (leader + 1) % 3;
    wait_until("the follower takes clients", PATIENCE, || {
        Raw::try_open(cluster.node(other).addr()).is_some()
    });
    let mut watcher = Raw::open(cluster.node(other).addr());
    cluster.kill(leader);
    let next = cluster.leader();
    let address = cluster.node(next).addr().to_string();
    // Between the two it may be told that nobody leads.
    while watcher.read() != Reply::Leader(address.clone()) {}
    let mut raw = Raw::open(cluster.node(next).addr());
    raw.acquire("held", 2, 0, 10);
    raw.expect(&Reply::timed_out(2, "held"));
    raw.give_back("held", token);
    assert!(raw.take("held", 3, 10) > token);
}

/// A leader that only fell silent is waited for at least this long.
const PROMISED_TO_A_LEADER: Duration = Duration::from_millis(500);

#[test]
fn a_leader_whose_process_ends_is_not_waited_for() {
    let mut cluster = Cluster::start(3, true);
    let mut outage = || {
        let mut leader = 0;
        wait_until("the others follow", PATIENCE, || {
            leader = cluster.leader();
            cluster.node(leader).admin_get("/status").1.matches("\"health\":\"well\"").count() == 2
        });
        let killed = Instant::now();
        cluster.kill(leader);
        let _ = cluster.leader();
        let outage = killed.elapsed();
        cluster.restart(leader);
        outage
    };
    // Now and then a busy machine takes that long by itself.
    let outages = std::iter::repeat_with(&mut outage).take(5).collect::<Vec<_>>();
    assert!(outages.iter().any(|outage| *outage < PROMISED_TO_A_LEADER), "{outages:?}");
}

#[test]
fn a_leader_that_is_told_to_stop_hands_over_and_refuses_its_waiters() {
    let mut cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let mut raw = Raw::open(cluster.node(leader).addr());
    let token = raw.take("k", 1, 250);
    raw.acquire("k", 2, 250, 10);
    wait_for_queue(&mut Raw::open_extended(cluster.node(leader).addr()), "k", 1);
    let server = cluster.nodes[leader].take().unwrap();
    rustix::process::kill_process(server.pid(), Signal::TERM).unwrap();
    raw.expect(&Reply::busy(2, "k"));
    let next = cluster.leader();
    let mut raw = Raw::open(cluster.node(next).addr());
    raw.give_back("k", token);
}

#[test]
fn a_blank_node_serves_nobody() {
    let cluster = Cluster::blank(3, false);
    let mut raw = Raw::connect(cluster.node(0).addr());
    let nonce = raw.read_greeting();
    assert!(!raw.greeting().contains("domain"), "{}", raw.greeting());
    raw.send(format!("{}\n", ticketing_protocol::handshake::digest(b"", &nonce)));
    raw.expect_error("not_active");
    assert_eq!(cluster.node(0).admin_get("/readyz").0, 503);
    assert_eq!(cluster.node(0).admin_get("/healthz").0, 200);
    let (success, said) = cluster.init();
    assert!(success && said.contains("initialised cluster"), "{said}");
    let _ = cluster.leader();
    let (success, said) = cluster.init();
    assert!(!success && said.contains("already"), "{said}");
}

#[test]
fn a_node_in_no_cluster_says_why() {
    let mut cluster = Cluster::blank(3, false);
    let says = |cluster: &Cluster, text: &str| {
        wait_until(text, PATIENCE, || {
            let (code, said) = cluster.node(0).admin_get("/readyz");
            code == 503 && said.contains(text)
        });
    };
    says(&cluster, "no node knows of a cluster: `ticketing-server init` begins one");
    cluster.kill(1);
    cluster.kill(2);
    says(&cluster, "too few nodes answer to know of a cluster; silent: b, c");
}

#[test]
fn that_the_majority_is_gone_and_back_is_logged_once_each() {
    let cluster = Cluster::start(3, false);
    let [gone, back] = ["no majority of the nodes is in reach", "a majority of the nodes is in reach again"];
    for index in 1..3 {
        cluster.node(index).signal(Signal::STOP);
    }
    let node = cluster.node(0);
    node.wait_log(gone);
    assert!(!node.log().contains(back));
    for index in 1..3 {
        cluster.node(index).signal(Signal::CONT);
    }
    node.wait_log(back);
    for text in [gone, back] {
        assert_eq!(node.log().matches(text).count(), 1, "{}", node.log());
    }
}

#[test]
fn an_operator_sees_the_cluster() {
    let cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let admin = cluster.node(leader).admin_addr().to_string();
    wait_until("all nodes are heard", PATIENCE, || cluster.says(leader, "\"role\":\"leader\""));
    let (success, page) = run(&["status", "--admin", &admin]);
    assert!(success && page.contains("leader") && page.contains("voter"), "{page}");
    let (success, json) = run(&["status", "--admin", &admin, "--json"]);
    assert!(success);
    let json = serde_json::from_str::<serde_json::Value>(&json).unwrap();
    assert_eq!(json["cluster"]["voters"].as_array().unwrap().len(), 3);
    assert_eq!(json["mode"], "cluster");
    let metric = cluster.node(leader).metric("ticketing_leading");
    assert_eq!(metric, Some(1.0));
    // Any node can be asked.
    for index in 0..3 {
        let admin = cluster.node(index).admin_addr().to_string();
        wait_until("it may be replaced", PATIENCE, || run(&["replace", "b", "--admin", &admin]).0);
        let (success, said) = run(&["replace", "z", "--admin", &admin]);
        assert!(!success && said.contains("no node"), "{said}");
        for name in ["", "a/b", "a b"] {
            let (success, said) = run(&["replace", name, "--admin", &admin]);
            assert!(!success && said.contains("is no name for a node"), "{said}");
        }
    }
}

#[test]
fn nothing_is_replaced_while_another_node_is_down() {
    let mut cluster = Cluster::start(3, false);
    let leader = cluster.leader();
    let (down, up) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(down);
    let name = ["a", "b", "c"][up];
    let admin = cluster.node(leader).admin_addr().to_string();
    wait_until("the leader misses it", PATIENCE, || {
        let (success, said) = run(&["replace", name, "--admin", &admin]);
        !success && said.contains("another node is down")
    });
}

/// Restarts one node after the other in this way; what was held before is held after.
fn roll(restart: impl Fn(&mut Cluster, usize)) {
    let mut cluster = Cluster::start(3, false);
    let token = Raw::open(cluster.node(cluster.leader()).addr()).take("held", 1, 250);
    for index in 0..3 {
        restart(&mut cluster, index);
    }
    let mut raw = Raw::open(cluster.node(cluster.leader()).addr());
    raw.give_back("held", token);
}

#[test]
fn when_a_node_is_ready_the_next_one_may_die() {
    roll(|cluster, index| {
        cluster.restart(index);
        wait_until("it is ready", PATIENCE, || cluster.node(index).admin_get("/readyz").0 == 200);
    });
}

#[test]
fn a_node_that_is_told_to_stop_lets_the_last_one_come_back_before() {
    roll(|cluster, index| {
        let mut server = cluster.nodes[index].take().unwrap();
        server.signal(Signal::TERM);
        assert!(server.wait_exit().success());
        assert!(!server.log().contains("ERROR"), "{}", server.log());
        cluster.restart(index);
    });
}

/// Its peers wait for it then, and memory that is touched for the first time is slow.
#[test]
fn to_become_a_node_takes_little_memory() {
    let cluster = Cluster::blank(3, false);
    let before = cluster.node(0).usage().rss;
    assert!(cluster.init().0);
    let grown = cluster.node(0).usage().rss.saturating_sub(before);
    assert!(grown < 16 << 20, "{grown} bytes more");
}

#[test]
fn whoever_has_initialised_a_cluster_is_served() {
    for _ in 0..3 {
        let cluster = Cluster::blank(3, false);
        assert!(cluster.init().0);
        let leader = (0..3).find(|&index| cluster.says(index, "\"serving\":true")).unwrap();
        let _ = Raw::open(cluster.node(leader).addr()).take("k", 1, 10);
    }
}

#[test]
fn a_cluster_is_initialised_with_the_file_of_a_node() {
    let cluster = Cluster::blank(3, false);
    let folder = tempfile::tempdir().unwrap();
    let (file, secret) = (folder.path().join("server.toml"), folder.path().join("peer-secret"));
    let (file, secret) = (file.to_str().unwrap(), secret.to_str().unwrap());
    std::fs::write(secret, PEER_SECRET).unwrap();
    let (success, said) = run(&["init", "--config", file]);
    assert!(!success && said.contains(file), "{said}");

    let settings = format!(
        "slot = 'a'\ncluster = '{}'\npeer-secret-file = '{secret}'\nadmin = '127.0.0.1:0'",
        cluster.slots()
    );
    std::fs::write(file, settings).unwrap();
    let (success, said) = run(&["init", "--restart-grace", "0", "--config", file]);
    assert!(success && said.contains("initialised cluster"), "{said}");
    let (success, said) = run(&["--config", file, "init"]);
    assert!(!success && said.contains("already"), "{said}");
}

#[test]
fn a_list_with_another_address_of_a_node_initialises_nothing() {
    let cluster = Cluster::blank(3, false);
    let client = cluster.node(1).addr().to_string();
    let slots = cluster.slots().replace(&client, "127.0.0.1:1");
    let mut command = Command::new(binary("ticketing-server", "ticketing-server"));
    command.args(["init", "--cluster", &slots]).env("TICKETING_PEER_SECRET", PEER_SECRET);
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && said.contains("node b") && said.contains(&client), "{said}");
    assert!(cluster.init().0, "nothing was changed");
}

#[test]
fn the_peer_secret_is_no_client_secret() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    let slots = "a=127.0.0.1:1@127.0.0.1:2,b=127.0.0.1:3@127.0.0.1:4,c=127.0.0.1:5@127.0.0.1:6";
    let node = || {
        let server = Server::builder().arg("--client-secret-file").arg(&file);
        let server = server.env("TICKETING_PEER_SECRET", PEER_SECRET);
        server.args(["--peer-listen", "127.0.0.1:0", "--slot", "a", "--cluster", slots])
    };
    std::fs::write(&file, PEER_SECRET).unwrap();
    let (status, said) = node().try_start().unwrap_err();
    assert!(!status.success() && said.contains("secret of their own"), "{said}");
    assert!(!said.contains(PEER_SECRET), "{said}");

    // Nor does it become one later.
    std::fs::write(&file, "a client secret of many bytes").unwrap();
    let server = node().start();
    std::fs::write(&file, PEER_SECRET).unwrap();
    server.signal(Signal::HUP);
    server.wait_log("reload failed");
    assert!(server.log().contains("secret of their own"), "{}", server.log());
}

#[test]
fn durable_nodes_come_back_as_themselves_after_all_were_killed() {
    let mut cluster = Cluster::steady(3, true);
    let leader = cluster.leader();
    let mut raw = Raw::open(cluster.node(leader).addr());
    let held = raw.take("held", 1, 250);
    let freed = raw.take("freed", 2, 250);
    raw.give_back("freed", freed);
    (0..3).for_each(|index| cluster.kill(index));
    (0..3).for_each(|index| cluster.restart(index));
    let leader = cluster.leader();
    assert!((0..3).all(|index| cluster.says(index, &format!("\"node\":{}", index + 1))));
    let mut raw = Raw::open(cluster.node(leader).addr());
    raw.acquire("held", 3, 0, 10);
    raw.expect(&Reply::timed_out(3, "held"));
    assert!(raw.take("freed", 4, 10) > freed);
    raw.give_back("held", held);
}

#[test]
fn a_peer_with_another_secret_stays_outside() {
    let cluster = Cluster::blank(3, false);
    let mut command = Command::new(binary("ticketing-server", "ticketing-server"));
    command.args(["init", "--wait", "1", "--cluster", cluster.slots()]);
    let output = command.env("TICKETING_PEER_SECRET", "quite another secret").output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && said.contains("secret"), "{said}");
    wait_until("the nodes say so", PATIENCE, || cluster.node(0).log().contains("secret"));
}
