//! The warnings in the banner of the status page.

use std::fs;
use std::time::Duration;

use serde_json::Value;
use ticketing_test_support::{Authority, Cluster, Raw, Server, TIMEOUT, wait_until};

use crate::tenants::fixture::{FILE, POLICY, directory, secret};
use crate::tenants::server;

/// The warnings of `/status`, or those of the page if the path is `/events`. It omits those about slow members, which
/// depend on the load of the machine.
fn warnings(server: &Server, path: &str) -> Vec<String> {
    let (_, body) = server.admin_get(path);
    let json: Value = serde_json::from_str(&body[body.find('{').unwrap()..]).unwrap();
    let mut warnings: Vec<String> = serde_json::from_value(json["warnings"].clone()).unwrap();
    warnings.retain(|warning| !warning.contains("slow to respond"));
    warnings
}

/// Repeats a `rejected` handshake until the page warns.
fn expect_lockout(server: &Server, rejected: impl Fn() -> Result<String, String>) {
    wait_until("the warning", TIMEOUT + Duration::from_secs(30), || {
        assert_eq!(rejected().unwrap_err(), "E(auth_failed)");
        matches!(&warnings(server, "/events")[..], [warning] if warning.contains("failed authentication"))
    });
    assert_eq!(warnings(server, "/status"), [""; 0]);
}

#[test]
#[ignore = "slow: the warning needs failures for 30 seconds"]
fn a_lockout_by_a_wrong_secret_is_a_warning_of_the_page_only() {
    let server = Server::builder().admin().secret("the current client secret").start();
    expect_lockout(&server, || Raw::connect(server.addr()).greet(b"the previous client secret", true));
}

#[test]
#[ignore = "slow: the warning needs failures for 30 seconds"]
fn a_lockout_by_a_missing_certificate_is_a_warning_of_the_page_only() {
    let (directory, authority) =
        (directory(&format!("{POLICY}certificate_san = 'shop.test'")), Authority::new());
    let server =
        server(&directory).admin_secret(directory.path()).tls(&authority.issue("server", &["localhost"]));
    let server = server.arg("--tls-client-ca").arg(authority.root_file()).start();
    let connect = || Raw::connect_tls(server.addr(), "localhost", authority.client_config());
    expect_lockout(&server, || connect().greet(&secret("shop"), true));
}

#[test]
#[ignore = "slow: members compare their secrets every 5 seconds"]
fn one_wrong_file_is_one_line_on_every_node() {
    let directory = directory(POLICY);
    let file = |name| directory.path().join(name);
    fs::write(file("client"), secret("client")).unwrap();
    let node = server(&directory).admin().admin_secret(directory.path()).args(["--peer-round-trip", "500"]);
    let cluster = Cluster::start_with(&node.arg("--client-secret-file").arg(file("client")), 3, false);
    let wrong = (cluster.leader() + 1) % 3;
    let _session = Raw::open_with(cluster.node(wrong).addr(), &secret("client"), true);
    let other_policy = format!("{POLICY}\n[tenant.extra]\nprefixes = ['extra/']\n");
    let fewer_credentials = POLICY
        .replace("[credential.watcher]\ntenant = 'mail'\nsecret_file = 'watcher'\nobserve = ['shop/']\n", "");

    for (name, contents, expected) in [
        ("client", secret("wrong"), "lacks a value of the client secret"),
        ("shop", secret("wrong"), "lacks a value of the secret of credential shop"),
        ("mail", [secret("mail"), secret("next")].join(&b'\n'), "a different secret of credential mail"),
        (FILE, other_policy.into_bytes(), "a different tenants file"),
        (FILE, fewer_credentials.into_bytes(), "a different tenants file"),
    ] {
        let right = fs::read(file(name)).unwrap();
        let lacks_credential = name == FILE && contents.len() < right.len();
        fs::write(file(name), contents).unwrap();
        cluster.node(wrong).reload();
        for index in 0..3 {
            // `/status` has a line for each member that differs, so its lines show when the comparison is complete.
            let differing = if index == wrong { 2 } else { 1 };
            wait_until(expected, TIMEOUT, || {
                let status = warnings(cluster.node(index), "/status");
                status.iter().filter(|line| line.contains("has a different")).count() == differing
                    && (!lacks_credential || status.iter().any(|line| line.contains("lacks a value")))
                    && matches!(&warnings(cluster.node(index), "/events")[..], [line] if line.contains(expected))
            });
        }
        fs::write(file(name), right).unwrap();
        cluster.node(wrong).reload();
        wait_until("the repair", TIMEOUT, || {
            (0..3).all(|index| warnings(cluster.node(index), "/status").is_empty())
        });
    }
}
