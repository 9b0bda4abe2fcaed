//! Compares exclusive locks with another version of the server and, optionally, of the client.

use std::path::{Path, PathBuf};

use anyhow::Result;
use ticketing_protocol::Extensions;
use ticketing_test_support::{Cluster, Server};

use crate::figures::median;
use crate::report::{Finding, Target};
use crate::scale::{bytes_each, held::Table, waiters::Crowd};
use crate::stage::{Stage, bench};

/// A workload with long queues.
const QUEUES: [&str; 5] = ["contended", "--tasks", "1000", "--keys", "10"];

/// The servers are restarted after this many rounds, so that no single memory layout decides the result.
const ROUNDS_PER_START: u32 = 10;

const THROUGHPUT: Target = Target::AtLeast(97.0);

/// Resident memory grows in whole pages and allocator chunks, so equal layouts differ slightly.
const MEMORY: Target = Target::AtMost(103.0);

/// The binaries of another version.
#[derive(Debug)]
pub(crate) struct Release {
    pub(crate) server: PathBuf,
    /// Generates the load on that server. Defaults to the current CLI.
    pub(crate) cli: Option<PathBuf>,
}

/// The number of progress steps.
pub(crate) const fn steps(rounds: u32) -> u32 {
    3 * rounds + 1
}

/// Measures this version's throughput and memory as percentages of the other's.
pub(crate) fn measure(stage: &Stage, other: &Release) -> Result<Vec<Finding>> {
    let programs = [None, Some(other.server.as_path())];
    let clis = [&*stage.ticketing, other.cli.as_deref().unwrap_or(&stage.ticketing)];
    let start = || -> Result<[Server; 2]> {
        let servers = programs.map(|program| Server::builder().program(program.map(Path::to_owned)).start());
        servers.iter().try_for_each(|server| stage.share_cores(server.pid()))?;
        Ok(servers)
    };
    let (mut single, mut contended, mut queues) = (Vec::new(), Vec::new(), Vec::new());
    for first in (0..stage.plan.rounds).step_by(ROUNDS_PER_START as usize) {
        let rounds = first..stage.plan.rounds.min(first + ROUNDS_PER_START);
        let shares = |servers: &[String; 2], workload: &[&str]| -> Result<Vec<f64>> {
            rounds.clone().map(|round| share(stage, round, clis, servers, workload)).collect()
        };
        let standalone = start()?;
        single.extend(shares(&standalone.each_ref().map(|it| it.addr().to_string()), &["contended"])?);
        drop(standalone);

        let clusters = programs.map(|program| Cluster::start_of(program, 3, false));
        for node in clusters.iter().flat_map(|cluster| cluster.nodes.iter().flatten()) {
            stage.share_cores(node.pid())?;
        }
        let nodes = clusters.each_ref().map(Cluster::clients);
        contended.extend(shares(&nodes, &["contended"])?);
        queues.extend(shares(&nodes, &QUEUES)?);
    }
    let [single, contended, queues] = [single, contended, queues].map(median);

    stage.step("versions: memory");
    let memory = |per_item: fn(&Stage, &Server) -> Result<f64>| -> Result<f64> {
        let [ours, theirs] = start()?;
        Ok(100.0 * per_item(stage, &ours)? / per_item(stage, &theirs)?)
    };
    Ok(vec![
        Finding::new("standalone throughput vs. other version", single, "%", THROUGHPUT),
        Finding::new("3-node throughput vs. other version", contended, "%", THROUGHPUT),
        Finding::new("3-node throughput vs. other version, 1,000 tasks/10 keys", queues, "%", THROUGHPUT),
        Finding::new("memory per held lock vs. other version", memory(per_lock)?, "%", MEMORY),
        Finding::new("memory per waiter vs. other version", memory(per_waiter)?, "%", MEMORY),
    ])
}

/// The throughput of the first client and server in one round, as a percentage of the second pair's.
fn share(
    stage: &Stage,
    round: u32,
    clis: [&Path; 2],
    servers: &[String; 2],
    workload: &[&str],
) -> Result<f64> {
    stage.step("versions: throughput");
    let mut rates = [0.0; 2];
    // The order alternates, so that neither side always follows the other.
    for side in if round.is_multiple_of(2) { [0, 1] } else { [1, 0] } {
        rates[side] = bench(clis[side], &servers[side], workload, stage.plan.cycles)?.cycles_per_sec;
    }
    Ok(100.0 * rates[0] / rates[1])
}

/// The server's memory per held lock, in bytes.
fn per_lock(stage: &Stage, server: &Server) -> Result<f64> {
    let mut table = Table::open(server.addr(), stage.plan.held_keys)?;
    let before = server.usage().rss;
    table.take_all()?;
    Ok(bytes_each(before, server.usage().rss, stage.plan.held_keys))
}

/// The server's memory per waiter, in bytes.
fn per_waiter(stage: &Stage, server: &Server) -> Result<f64> {
    let mut crowd = Crowd::open(server.addr(), stage.plan.waiters, Extensions::PLACES)?;
    let before = server.usage().rss;
    crowd.queue()?;
    Ok(bytes_each(before, server.usage().rss, stage.plan.waiters))
}
