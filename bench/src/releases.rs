//! Compares the server with another version, under the same client.

use std::path::Path;

use anyhow::Result;
use ticketing_protocol::Extensions;
use ticketing_test_support::{Cluster, Server};

use crate::figures::median;
use crate::report::{Finding, Target};
use crate::scale::{bytes_each, waiters::Crowd};
use crate::stage::Stage;

/// A workload with long queues.
const QUEUES: [&str; 5] = ["contended", "--tasks", "1000", "--keys", "10"];

/// The number of progress steps.
pub(crate) const fn steps(rounds: u32) -> u32 {
    3 * rounds + 1
}

/// Measures this version's share of the other's throughput, and its additional memory per waiter.
pub(crate) fn measure(stage: &Stage, other: &Path) -> Result<Vec<Finding>> {
    let start = |program: Option<&Path>| -> Result<Server> {
        let server = Server::builder().program(program.map(Path::to_owned)).start();
        stage.share_cores(server.pid())?;
        Ok(server)
    };
    let standalone = [start(None)?, start(Some(other))?];
    let single =
        share(stage, &standalone.each_ref().map(|server| server.addr().to_string()), &["contended"])?;
    drop(standalone);

    let ours = Cluster::start_of(None, 3, false);
    let theirs = Cluster::start_of(Some(other), 3, false);
    for node in [&ours, &theirs].into_iter().flat_map(|cluster| cluster.nodes.iter().flatten()) {
        stage.share_cores(node.pid())?;
    }
    let nodes = [ours.clients(), theirs.clients()];
    let contended = share(stage, &nodes, &["contended"])?;
    let queues = share(stage, &nodes, &QUEUES)?;
    drop((ours, theirs));

    stage.step("versions: memory per waiter");
    let more = waiter(stage, &start(None)?, Extensions::PLACES)?
        - waiter(stage, &start(Some(other))?, Extensions::FIRST)?;
    Ok(vec![
        Finding::new("standalone throughput vs. other version", single, "%", Target::AtLeast(95.0)),
        Finding::new("3-node throughput vs. other version", contended, "%", Target::AtLeast(95.0)),
        Finding::new(
            "3-node throughput vs. other version, 1,000 tasks/10 keys",
            queues,
            "%",
            Target::AtLeast(90.0),
        ),
        Finding::new("extra memory per waiter vs. other version", more, "B", Target::AtMost(32.0)),
    ])
}

/// The median throughput of the first server, as a percentage of the second's.
fn share(stage: &Stage, servers: &[String; 2], workload: &[&str]) -> Result<f64> {
    let mut shares = Vec::new();
    for _ in 0..stage.plan.rounds {
        stage.step("versions: throughput");
        let [ours, theirs] =
            servers.each_ref().map(|servers| stage.bench(servers, workload, stage.plan.cycles));
        shares.push(100.0 * ours?.cycles_per_sec / theirs?.cycles_per_sec);
    }
    Ok(median(shares))
}

/// The server's memory per waiter, in bytes.
fn waiter(stage: &Stage, server: &Server, extensions: Extensions) -> Result<f64> {
    let waiters = stage.plan.waiters;
    let mut crowd = Crowd::open(server.addr(), waiters, extensions)?;
    let before = server.usage().rss;
    crowd.queue()?;
    Ok(bytes_each(before, server.usage().rss, waiters))
}
