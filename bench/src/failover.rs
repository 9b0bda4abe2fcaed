//! Failover time: from killing the leader to the next grant.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use ticketing::blocking::TicketBroker;
use ticketing_test_support::{Cluster, TIMEOUT, wait_until};

use crate::cluster::start;
use crate::report::{Finding, Target};
use crate::stage::Stage;

/// The status of a healthy follower that has caught up.
const HEALTHY: &str = "\"health\":\"well\"";

/// Repeatedly kills the leader, and retries an acquire until it succeeds.
pub(crate) fn measure(stage: &Stage) -> Result<Vec<Finding>> {
    let _unpinned = stage.unpinned()?;
    let mut cluster = start(stage, true)?;
    let servers = cluster.clients();
    let broker = TicketBroker::connect(servers.split(','))?;
    let mut outages = Vec::new();
    for round in 0..stage.plan.failovers {
        stage.step("failover: killing the leader");
        outages.push(outage(&mut cluster, &broker, &format!("seat:{round}"))?.as_secs_f64() * 1000.0);
    }
    broker.close();

    outages.sort_by(f64::total_cmp);
    let quantile =
        |share: usize| outages.get((outages.len() * share).div_ceil(100).saturating_sub(1)).copied();
    let (median, worst) =
        (quantile(50).context("no failover was measured")?, quantile(99).unwrap_or_default());
    Ok(vec![
        Finding::new("failover time (leader kill to first grant), p50", median, "ms", Target::AtMost(100.0)),
        Finding::new("failover time (leader kill to first grant), p99", worst, "ms", Target::AtMost(700.0)),
    ])
}

/// Kills the leader and returns the time until an acquire succeeds.
fn outage(cluster: &mut Cluster, broker: &TicketBroker, key: &str) -> Result<Duration> {
    let leader = cluster.leader();
    wait_until("the followers have caught up", TIMEOUT, || {
        cluster.node(leader).admin_get("/status").1.matches(HEALTHY).count() == cluster.nodes.len() - 1
    });
    let (wait, lease) = (Duration::from_secs(10), Duration::from_secs(10));
    broker.acquire(key, wait, lease)?.release()?;

    let killed = Instant::now();
    cluster.kill(leader);
    while broker.acquire(key, wait, lease).is_err() {}
    let outage = killed.elapsed();
    cluster.restart(leader);
    Ok(outage)
}
