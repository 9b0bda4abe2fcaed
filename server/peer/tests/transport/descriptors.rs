//! File descriptor exhaustion. Each test reruns itself in a child process, because the limit is per process.
#![cfg(unix)]

use std::fs::File;
use std::process::Command;
use std::time::Duration;

use tokio::time::sleep;

use crate::logs::Logs;
use crate::node::*;
use crate::wire::Wire;

/// Set in the child process.
const CHILD: &str = "TICKETING_TEST_CHILD";

/// Runs `body` in a child process with a low descriptor limit. `name` is the calling test.
async fn run_with_few_descriptors(name: &str, body: impl Future<Output = ()>) {
    if std::env::var_os(CHILD).is_some() {
        return body.await;
    }
    let test = std::env::current_exe().unwrap();
    let script = r#"ulimit -n 64 && exec "$0" --exact "descriptors::$1" --nocapture"#;
    let child = Command::new("sh").args(["-c", script]).arg(test).arg(name).env(CHILD, "1").output().unwrap();
    let text = String::from_utf8_lossy(&child.stdout);
    assert!(child.status.success() && text.contains("1 passed"), "{text}");
}

#[tokio::test]
async fn a_connection_burst_stays_within_the_limit() {
    run_with_few_descriptors("a_connection_burst_stays_within_the_limit", burst()).await;
}

async fn burst() {
    let logs = Logs::collect();
    let node = Node::start(config()).await;
    // Blocking, so that all of them are in the backlog when the listener runs.
    (0..100).for_each(|_| drop(std::net::TcpStream::connect(node.at).unwrap()));
    assert_eq!(echo(&node.peer(config()), "after").await.unwrap(), "after");
    assert!(logs.with("cannot accept peer connections").is_empty());
}

#[tokio::test]
async fn exhaustion_only_delays_new_connections() {
    run_with_few_descriptors("exhaustion_only_delays_new_connections", starved()).await;
}

async fn starved() {
    let logs = Logs::collect();
    let node = Node::start(config()).await;
    let peer = node.peer(config());
    echo(&peer, "before").await.unwrap();
    // Create the socket now, while a descriptor is still available.
    let waiting = tokio::net::TcpSocket::new_v4().unwrap();
    let mut taken = Vec::new();
    while let Ok(file) = File::open("/dev/null") {
        taken.push(file);
    }
    let mut wire = Wire(waiting.connect(node.at).await.unwrap());
    until("the shortage to be noticed", || !logs.with("cannot accept peer connections").is_empty()).await;
    // The listener retries several times in this interval, but logs only once.
    sleep(Duration::from_millis(300)).await;
    assert_eq!(logs.with("cannot accept peer connections").len(), 1);
    assert_eq!(echo(&peer, "meanwhile").await.unwrap(), "meanwhile");
    taken.clear();
    assert_eq!(wire.dial(SECRET, ONE, TWO, usize::MAX).await[0], 0);
    assert_eq!(logs.with("accepting peer connections again").len(), 1);
}
