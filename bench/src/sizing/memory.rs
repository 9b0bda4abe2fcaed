//! The resident memory of a whole server. [`crate::scale`] measures the cost of each item.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use ticketing_test_support::{Authority, Cluster, Raw, Server};

use super::load::{KEY_BYTES, MAX_LEASE_SECS, hold, queue};
use crate::plan::Plan;
use crate::report::Finding;
use crate::stage::Stage;

/// Lets followers catch up, and the allocator return some memory.
const SETTLE_TIME: Duration = Duration::from_secs(3);

pub(crate) fn measure(stage: &Stage) -> Result<Vec<Finding>> {
    stage.step("memory of whole servers");
    let _unpinned = stage.unpinned()?;
    let Plan { held_keys, waiters, connections, .. } = stage.plan;
    let mut findings = vec![largest("standalone, idle", [&Server::start(&[])])];
    findings.extend([connections / 10, connections].map(with_tls));
    for (locks, waiters) in [(0, 0), (held_keys / 10, 0), (held_keys, 0), (1, waiters)] {
        let cluster = Cluster::start(3, false);
        let leader = cluster.node(cluster.leader());
        hold(leader, 0..locks, KEY_BYTES, MAX_LEASE_SECS);
        let _clients = queue(leader, waiters);
        findings.push(largest(
            &format!("node, {locks} locks, {waiters} waiters"),
            cluster.nodes.iter().flatten(),
        ));
    }
    let (cluster, cycles) = (Cluster::start(3, false), 2 * u64::from(held_keys));
    stage.bench(&cluster.clients(), &["own-key"], cycles)?;
    findings.push(largest(&format!("node, after {cycles} cycles"), cluster.nodes.iter().flatten()));
    Ok(findings)
}

fn with_tls(connections: u32) -> Finding {
    let authority = Authority::new();
    let server = Server::builder().tls(&authority.issue("server", &["localhost"])).start();
    let config = authority.client_config();
    let connect = |_| {
        let mut client = Raw::connect_tls(server.addr(), "localhost", Arc::clone(&config));
        client.handshake(b"", true);
        client
    };
    let _clients: Vec<_> = (0..connections).map(connect).collect();
    largest(&format!("standalone, {connections} TLS connections"), [&server])
}

fn largest<'a>(what: &str, servers: impl IntoIterator<Item = &'a Server>) -> Finding {
    thread::sleep(SETTLE_TIME);
    let bytes = servers.into_iter().map(|server| server.usage().rss).fold(0, u64::max);
    Finding::mebibytes(format!("memory: {what}"), bytes)
}
