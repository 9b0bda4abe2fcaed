//! The latency of one tenant while another exhausts each shared resource in turn.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use ticketing_test_support::noise::{Noise, QUIET_SECRET, Resource, two_tenants};
use ticketing_test_support::{Raw, Server};

use crate::figures::{Latencies, median};
use crate::report::{Finding, Target};
use crate::stage::Stage;

/// The minimum duration of a full measurement. It includes the evictions that start after a second.
const MIN_DURATION: Duration = Duration::from_millis(1500);

/// The number of rounds, each with a new server, so that the noisy tenant starts with free quotas.
pub(crate) fn rounds(rounds: u32) -> u32 {
    rounds.div_ceil(3)
}

pub(crate) fn measure(stage: &Stage) -> Result<Vec<Finding>> {
    let mut ratios = Resource::ALL.map(|_| Vec::new());
    for _ in 0..rounds(stage.plan.rounds) {
        stage.step("tenants: latency next to a noisy tenant");
        let directory = tempfile::tempdir()?;
        let server = stage.pin(two_tenants(directory.path()).start())?;
        for (resource, ratios) in Resource::ALL.into_iter().zip(&mut ratios) {
            ratios.push(slowdown(stage, &server, resource)?);
        }
    }
    let finding = |(resource, ratios)| {
        let what = format!("p99 cycle latency vs. alone, another tenant exhausts {resource:?}");
        Finding::new(what, median(ratios), "x", Target::AtMost(3.0))
    };
    Ok(Resource::ALL.into_iter().zip(ratios).map(finding).collect())
}

fn slowdown(stage: &Stage, server: &Server, resource: Resource) -> Result<f64> {
    let mut session = Raw::connect(server.addr());
    session.greet(QUIET_SECRET.as_bytes(), false).map_err(|reply| anyhow!("handshake rejected: {reply}"))?;
    let alone = p99_us(stage, &mut session)?;
    let noise = Noise::start(resource, server);
    noise.wait_exhausted();
    Ok(p99_us(stage, &mut session)? / alone)
}

/// Runs sequential cycles on a private key.
fn p99_us(stage: &Stage, session: &mut Raw) -> Result<f64> {
    let (mut latencies, started, mut cycles) = (Latencies::new()?, Instant::now(), 0);
    while cycles < stage.plan.flood_cycles || stage.plan.judged && started.elapsed() < MIN_DURATION {
        let cycle_started = Instant::now();
        session.acquire_and_release("quiet/own");
        latencies.record(cycle_started.elapsed())?;
        cycles += 1;
    }
    let figures = latencies.figures(started.elapsed());
    ensure!(figures.p99_us > 0.0, "no cycle was measured");
    Ok(figures.p99_us)
}
