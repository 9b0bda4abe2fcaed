//! Three nodes beside a server alone.

use anyhow::Result;
use ticketing_test_support::Cluster;

use crate::figures::{Figures, median};
use crate::report::{Finding, Target};
use crate::stage::Stage;

const NODES: usize = 3;

/// Three nodes in memory, and a server alone, in turns under the same client. All
/// of them may run on every core: there are more of them than cores. A second time
/// with cores that are kept awake, if that is wanted.
pub(crate) fn measure(stage: &Stage, keep_awake: bool) -> Result<Vec<Finding>> {
    let cluster = start(stage, false)?;
    let nodes = cluster.clients();
    let alone = stage.server()?;
    stage.share_cores(alone.pid())?;
    let single = alone.addr().to_string();
    let (share, run) = beside(stage, &nodes, &single)?;
    let mut findings = vec![
        Finding::new("three nodes, contended", run.cycles_per_sec, "/s", Target::None),
        Finding::new("the same, as a share of a server alone", share, "%", Target::AtLeast(40.0)),
        Finding::new("the same, p99 of a cycle", run.p99_us / 1000.0, "ms", Target::AtMost(10.0)),
        Finding::new(
            "three nodes, one task",
            one_task_us(stage, &nodes)? / 1000.0,
            "ms",
            Target::AtMost(0.4),
        ),
    ];
    if keep_awake {
        let _spinners = stage.keep_awake()?;
        let (share, run) = beside(stage, &nodes, &single)?;
        findings.extend([
            Finding::new("three nodes, cores kept awake", run.cycles_per_sec, "/s", Target::None),
            Finding::new("the same, as a share of a server alone", share, "%", Target::None),
        ]);
    }
    Ok(findings)
}

/// What a cycle takes where nothing overlaps.
fn one_task_us(stage: &Stage, nodes: &str) -> Result<f64> {
    let turn = |_| Ok(stage.bench(nodes, &["sequential"], stage.plan.durable_cycles)?.p50_us);
    Ok(median((0..stage.plan.rounds).map(turn).collect::<Result<_>>()?))
}

/// The share in percent, and the median of what three nodes did.
fn beside(stage: &Stage, nodes: &str, single: &str) -> Result<(f64, Figures)> {
    let (mut shares, mut runs) = (Vec::new(), Vec::new());
    for _ in 0..stage.plan.rounds {
        stage.step("three nodes and one in turn");
        let together = stage.bench(nodes, &["contended"], stage.plan.cycles)?;
        let apart = stage.bench(single, &["contended"], stage.plan.cycles)?;
        shares.push(100.0 * together.cycles_per_sec / apart.cycles_per_sec);
        runs.push(together);
    }
    Ok((median(shares), Figures::median(&runs)))
}

/// Three nodes, with a leader, on all cores.
pub(crate) fn start(stage: &Stage, durable: bool) -> Result<Cluster> {
    let cluster = Cluster::start(NODES, durable);
    for node in cluster.nodes.iter().flatten() {
        stage.share_cores(node.pid())?;
    }
    Ok(cluster)
}
