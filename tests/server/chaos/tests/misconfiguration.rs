//! Misconfigurations are reported with a remedy, and change nothing.

use std::time::Duration;

use ticketing::blocking;
use ticketing_chaos::{Cluster, Host, Network};
use ticketing_test_support::{Raw, Server, wait_until};

use super::TIMEOUT;
use super::client::Client;

/// Asserts that a server fails to start with these arguments, and returns its log.
#[track_caller]
fn rejected(args: &[&str]) -> String {
    let started = Server::builder().args(args).try_start();
    let (status, log) = started.err().unwrap_or_else(|| panic!("the server started with {args:?}"));
    assert!(!status.success(), "the server exited successfully with {args:?}: {log}");
    assert!(!log.contains("panicked"), "{log}");
    log
}

#[test]
fn invalid_cluster_settings_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    std::fs::write(&secret, "a secret that is long enough").unwrap();
    let secret = secret.to_str().unwrap();
    let with = |nodes: &str| rejected(&["--cluster", nodes, "--slot", "a", "--peer-secret-file", secret]);
    let a = "a=127.0.0.1:1@127.0.0.1:2";
    let (b, c, d) = ("b=127.0.0.1:3@127.0.0.1:4", "c=127.0.0.1:5@127.0.0.1:6", "d=127.0.0.1:7@127.0.0.1:8");
    for (nodes, expected) in [
        (format!("{a},{b}"), "3 or 5"),
        (format!("{a},{b},{c},{d}"), "3 or 5"),
        (a.to_owned(), "3 or 5"),
        (format!("{a},{b},a=127.0.0.1:5@127.0.0.1:6"), "twice"),
        (format!("{a},{b},c=127.0.0.1:5@127.0.0.1:4"), "127.0.0.1:4 is used twice"),
        (format!("{a},{b},c=127.0.0.1:1@127.0.0.1:6"), "127.0.0.1:1 is used twice"),
        (format!("{a},{b},c"), "expected NAME="),
        (String::new(), "3 or 5"),
    ] {
        let log = with(&nodes);
        assert!(log.contains(expected), "{nodes}: {log}");
    }
    let nodes = format!("{a},{b},{c}");
    let all = ["--cluster", &nodes, "--slot", "a", "--peer-secret-file", secret];
    let log = rejected(&["--cluster", &nodes, "--slot", "x", "--peer-secret-file", secret]);
    assert!(log.contains("--slot"), "{log}");
    assert!(rejected(&all[..4]).contains("--peer-secret-file"));
    assert!(rejected(&[&all[..2], &all[4..]].concat()).contains("--slot"));
    std::fs::write(secret, "k3Jt9").unwrap();
    let log = rejected(&all);
    assert!(log.contains("at least 16") && !log.contains("k3Jt9"), "{log}");
    std::fs::remove_file(secret).unwrap();
    assert!(rejected(&all).contains(secret));
}

/// A node with a different peer secret does not participate, and both it and `init` report why.
#[test]
fn a_wrong_peer_secret_is_reported() {
    let mut cluster = Cluster::builder().start();
    let host = cluster.hosts().last().unwrap();
    cluster.node(host).kill();
    let right = std::fs::read(cluster.secret()).unwrap();
    std::fs::write(cluster.secret(), "another secret of the same length").unwrap();
    cluster.node(host).start();
    cluster.server(host).wait_log("different peer secrets");
    let (done, output) = cluster.try_init(&["--wait", "2"]);
    assert!(!done && output.contains("different peer secrets"), "{output}");
    assert_eq!(cluster.status(host).unwrap().role, "blank");
    Client::new(&cluster).take("key", 0, 5);
    std::fs::write(cluster.secret(), right).unwrap();
    cluster.node(host).restart();
    cluster.wait_all_voters();
}

/// A client connects to the peer port, and a peer connects to the client port.
#[test]
fn swapped_ports_are_reported() {
    let cluster = Cluster::builder().start();
    let peers = cluster.peer_address(Host(0));
    // The client waits for a greeting, and gets an error instead.
    cluster.as_client(|| Raw::connect(peers).expect_error("peer_port"));
    let broker = cluster.as_client(|| blocking::TicketBroker::connect([peers.to_string()]).unwrap());
    wait_until("the client to name the mistake", TIMEOUT, || {
        format!("{:?}", broker.wait_ready(Duration::ZERO)).contains("use its client address")
    });
    let secret = cluster.secret();
    let slots = cluster.slots();
    let mixed = slots.split(',').map(|slot| {
        let (name, addresses) = slot.split_once('=').unwrap();
        let (peer, client) = addresses.split_once('@').unwrap();
        format!("{name}={client}@{peer}")
    });
    let mixed = mixed.collect::<Vec<_>>().join(",");
    let secret = secret.to_str().unwrap();
    let args = ["init", "--wait", "2", "--cluster", &mixed, "--peer-secret-file", secret];
    let (done, output) = cluster.run(Host(0), &args);
    assert!(!done && output.contains("client"), "{output}");
    Client::new(&cluster).take("key", 0, 5);
}

/// A running cluster cannot be initialized again, and a live member is not replaced implicitly.
#[test]
fn a_running_cluster_rejects_unsafe_operations() {
    let builder = Cluster::builder();
    let mut cluster = builder.start_on(Network::new(5));
    for args in [&[][..], &["--new-identity"]] {
        let (done, output) = cluster.try_init(args);
        assert!(!done && output.contains("already: nothing was changed"), "{output}");
    }
    let mut second = builder.successor(&cluster, Host(1), Host(4));
    second.start();
    second.server().wait_log("responded within the last second");
    second.kill();
    let (done, output) = cluster.run(Host(0), &["replace", "nobody", "--admin", &cluster.admin(Host(0))]);
    assert!(!done && output.contains("nobody"), "{output}");
    cluster.node(Host(2)).kill();
    // Replacing a second member would put the quorum at risk.
    let rejected = || {
        let (done, output) = cluster.try_replace(Host(1));
        (!done).then_some(output)
    };
    let mut output = None;
    wait_until("a rejection", TIMEOUT, || {
        output = rejected();
        output.is_some()
    });
    assert!(output.as_ref().is_some_and(|output| output.contains("another node is down")), "{output:?}");
}
