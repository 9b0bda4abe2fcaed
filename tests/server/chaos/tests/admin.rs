//! Admin mutations run to completion and are audited. Admin reads are linearizable.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::Value;
use ticketing_chaos::{Cluster, FaultyDisk};
use ticketing_test_support::{Raw, Server, Signal, wait_until};

use super::TIMEOUT;

/// Sends a request without waiting for the response.
fn send(server: &Server, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(server.admin_addr()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let head = "HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nticketing-operator: alice";
    stream.write_all(format!("{request} {head}\r\n\r\n").as_bytes()).unwrap();
    stream
}

fn status_of(mut stream: TcpStream) -> u16 {
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

fn wait_logged(server: &Server, text: &str, times: usize) {
    wait_until(text, TIMEOUT, || server.log().matches(text).count() == times);
}

#[test]
fn abandoned_forced_releases_complete_and_are_audited() {
    // The server runs this many of the operator's requests at a time. It would not start further ones.
    const LOCKS: usize = 8;
    let disk = FaultyDisk::build();
    let server = disk.attach(Server::builder().admin()).start();
    let mut holder = Raw::open(server.addr());
    let requests: Vec<_> = (0..LOCKS as u64)
        .map(|key| {
            format!("DELETE /locks/{key}?token={}&reason=test", holder.take(key.to_string(), key, 250))
        })
        .collect();

    // No release can commit before its caller has disconnected.
    disk.hang();
    let callers: Vec<_> = requests.iter().map(|request| send(&server, request)).collect();
    wait_logged(&server, "admin operation started", LOCKS);
    drop(callers);
    assert_eq!(server.admin_get("/healthz").0, 200);
    disk.repair();

    wait_logged(&server, "admin operation finished", LOCKS);
    wait_logged(&server, "lock released by an operator", LOCKS);
    wait_until("all locks are free", TIMEOUT, || server.metric("ticketing_held_locks") == Some(0.0));
}

#[test]
fn an_abandoned_transfer_completes_and_is_audited() {
    let cluster = Cluster::builder().stable_leader().start();
    let leader = cluster.wait_leader();
    super::wait_converged(&cluster);
    let server = cluster.server(leader);
    let caller = cluster.network().location(leader).within(|| send(server, "POST /transfer"));
    server.wait_log("admin operation started");
    drop(caller);
    server.wait_log("admin operation finished");
    cluster.wait_leader_other_than(leader);
}

#[test]
fn every_rejected_mutation_is_audited() {
    let server = Server::builder().admin().start();
    for (request, status) in [
        ("POST /transfer", 409),
        ("POST /transfer?nonsense=1", 400),
        ("POST /replace/b", 409),
        ("POST /resize", 400),
        ("POST /abort-plan", 409),
        ("DELETE /locks/free?token=7&reason=test", 404),
        ("DELETE /locks/free?token=7", 400),
    ] {
        assert_eq!(status_of(send(&server, request)), status, "{request}");
        let fields = [format!("\"{request}\""), format!("status={status}"), "alice@".to_owned()];
        wait_until(request, TIMEOUT, || {
            server.log().lines().any(|line| fields.iter().all(|field| line.contains(field)))
        });
    }
}

/// The reads arrive well within the leader lease, which proves nothing: fast failover can cancel it.
#[test]
fn a_leader_serves_no_read_that_a_quorum_has_not_confirmed() {
    let cluster = Cluster::builder().stable_leader().start();
    let leader = cluster.wait_leader();
    cluster.session(leader).take("held", 1, 250);
    let followers = || cluster.hosts().filter(|&host| host != leader).map(|host| cluster.server(host));
    followers().for_each(|follower| follower.signal(Signal::STOP));
    for follower in followers() {
        let status = format!("/proc/{}/status", follower.pid().as_raw_nonzero());
        wait_until("the pause", TIMEOUT, || std::fs::read_to_string(&status).unwrap().contains("(stopped)"));
    }
    let statuses = cluster.network().location(leader).within(|| {
        let reads = ["GET /locks", "GET /locks/held", "GET /locks/free"];
        reads.map(|request| send(cluster.server(leader), request)).map(status_of)
    });
    assert!(statuses.iter().all(|status| [421, 503].contains(status)), "{statuses:?}");
}

/// After a crash, the lock would still be held.
#[test]
fn a_read_shows_no_uncommitted_release() {
    let disk = FaultyDisk::build();
    let server = disk.attach(Server::builder().admin()).start();
    let mut holder = Raw::open(server.addr());
    let token = holder.take("key", 1, 250);
    disk.hang();
    holder.release("key", token);
    wait_until("the decision", TIMEOUT, || server.metric("ticketing_releases_total") == Some(1.0));
    let statuses = ["GET /locks/key", "GET /locks"].map(|request| send(&server, request)).map(status_of);
    assert!(statuses.iter().all(|status| [421, 503].contains(status)), "{statuses:?}");
    disk.repair();
    wait_until("the commit", TIMEOUT, || server.admin_get("/locks/key").0 == 404);
}

#[test]
fn a_healthy_follower_reports_itself_healthy() {
    let cluster = Cluster::builder().stable_leader().start();
    let leader = cluster.wait_leader();
    let follower = cluster.hosts().find(|&host| host != leader).unwrap();
    wait_until("a healthy follower", TIMEOUT, || {
        let Some((_, page)) = cluster.admin_get(follower, "/status") else { return false };
        let status: Value = serde_json::from_str(&page).unwrap();
        status["members"][follower.0]["health"] == "well" && status["warnings"] == serde_json::json!([])
    });
}
