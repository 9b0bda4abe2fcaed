//! Throughput by round-trip time between the nodes. The client has no added delay.

use std::time::Duration;

use anyhow::Result;
use ticketing_chaos::{Location, Proxy};
use ticketing_test_support::Cluster;

use crate::figures::median;
use crate::report::{Finding, Target};
use crate::stage::Stage;

/// Not zero, so that the measured overhead includes the proxy's timer.
const CALIBRATION_DELAY: Duration = Duration::from_micros(250);

pub(crate) fn measure(stage: &Stage) -> Result<Vec<Finding>> {
    stage.step("network latency");
    let _unpinned = stage.unpinned()?;
    let rate = |cluster: &Cluster, tasks: u64| -> Result<f64> {
        let workload = ["own-key", "--tasks", &tasks.to_string()];
        let round = |_| Ok(stage.bench(&cluster.clients(), &workload, 100 * tasks)?.cycles_per_sec);
        Ok(median((0..stage.plan.rounds).map(round).collect::<Result<_>>()?))
    };
    let mut proxies = Vec::new();
    let mut delayed = |one_way| {
        Cluster::behind_proxies(3, |peer| {
            let proxy = Proxy::start((peer.ip(), 0).into(), peer, &Location::default());
            proxy.distance(one_way);
            let address = proxy.addr();
            proxies.push(proxy);
            address
        })
    };
    // The proxy's overhead counts towards the delay. A cycle has two round trips.
    let direct_secs = rate(&Cluster::start(3, false), 1)?.recip();
    let proxied_secs = rate(&delayed(CALIBRATION_DELAY), 1)?.recip() - 4.0 * CALIBRATION_DELAY.as_secs_f64();
    let overhead = Duration::from_secs_f64((proxied_secs - direct_secs).max(0.0) / 2.0);
    let mut findings = Vec::new();
    for round_trip in [1, 5, 10].map(Duration::from_millis) {
        let cluster = delayed(round_trip.saturating_sub(overhead) / 2);
        for tasks in [1, 64] {
            let what = format!("3-node throughput, {round_trip:?} RTT, tasks: {tasks}");
            findings.push(Finding::new(what, rate(&cluster, tasks)?, "/s", Target::None));
        }
    }
    Ok(findings)
}
