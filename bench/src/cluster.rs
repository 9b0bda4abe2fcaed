//! Compares three nodes with a standalone server.

use anyhow::Result;
use ticketing_test_support::Cluster;

use crate::figures::{Figures, median};
use crate::report::{Finding, Target};
use crate::stage::Stage;

const NODES: usize = 3;

/// Alternates between three in-memory nodes and a standalone server, under the same client. There
/// are more processes than cores, so none is pinned. With `keep_awake`, repeats this with spinners.
pub(crate) fn measure(stage: &Stage, keep_awake: bool) -> Result<Vec<Finding>> {
    let cluster = start(stage, false)?;
    let nodes = cluster.clients();
    let standalone = stage.server()?;
    stage.share_cores(standalone.pid())?;
    let single = standalone.addr().to_string();
    let (share, run) = compare(stage, &nodes, &single)?;
    let mut findings = vec![
        Finding::new("3-node throughput, contended", run.cycles_per_sec, "/s", Target::None),
        Finding::new("3-node throughput vs. standalone", share, "%", Target::None),
        Finding::new("3-node cycle latency, p99", run.p99_us / 1000.0, "ms", Target::AtMost(10.0)),
        Finding::new(
            "3-node cycle latency, 1 task, p50",
            one_task_us(stage, &nodes)? / 1000.0,
            "ms",
            Target::AtMost(0.4),
        ),
    ];
    if keep_awake {
        let _spinners = stage.keep_awake()?;
        let (share, run) = compare(stage, &nodes, &single)?;
        findings.extend([
            Finding::new("3-node throughput, cores kept awake", run.cycles_per_sec, "/s", Target::None),
            Finding::new("3-node throughput vs. standalone, cores kept awake", share, "%", Target::None),
        ]);
    }
    Ok(findings)
}

/// The latency of a cycle without concurrency.
fn one_task_us(stage: &Stage, nodes: &str) -> Result<f64> {
    let round = |_| Ok(stage.bench(nodes, &["sequential"], stage.plan.durable_cycles)?.p50_us);
    Ok(median((0..stage.plan.rounds).map(round).collect::<Result<_>>()?))
}

/// Returns the cluster's throughput as a percentage of standalone, and its median results.
fn compare(stage: &Stage, nodes: &str, single: &str) -> Result<(f64, Figures)> {
    let (mut shares, mut runs) = (Vec::new(), Vec::new());
    for _ in 0..stage.plan.rounds {
        stage.step("cluster: 3 nodes vs. standalone");
        let clustered = stage.bench(nodes, &["contended"], stage.plan.cycles)?;
        let standalone = stage.bench(single, &["contended"], stage.plan.cycles)?;
        shares.push(100.0 * clustered.cycles_per_sec / standalone.cycles_per_sec);
        runs.push(clustered);
    }
    Ok((median(shares), Figures::median(&runs)))
}

/// Starts three unpinned nodes and waits for a leader.
pub(crate) fn start(stage: &Stage, durable: bool) -> Result<Cluster> {
    let cluster = Cluster::start(NODES, durable);
    for node in cluster.nodes.iter().flatten() {
        stage.share_cores(node.pid())?;
    }
    Ok(cluster)
}
