//! The time from a forced release until its holder is notified.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use ticketing::LossReason;
use ticketing::blocking::TicketBroker;

use crate::cluster::start;
use crate::figures::median;
use crate::process;
use crate::report::{Finding, Target};
use crate::stage::Stage;

/// Long enough that no renewal can reveal the release.
const LEASE: Duration = Duration::from_secs(60);

/// Measures from the start of the operator's command, so the result includes its startup and the commit.
pub(crate) fn measure(stage: &Stage) -> Result<Vec<Finding>> {
    let _unpinned = stage.unpinned()?;
    let cluster = start(stage, true)?;
    let admin = cluster.node(cluster.leader()).admin_addr().to_string();
    let broker = TicketBroker::connect(cluster.clients().split(','))?;
    let mut delays = Vec::new();
    for round in 0..stage.plan.revocations {
        stage.step("revocation: forcing a release");
        let key = format!("seat:{round}");
        let ticket = broker.acquire(&key, LEASE, LEASE)?;
        let (monitor, token) = (ticket.enter()?, ticket.token().to_string());
        let started = Instant::now();
        let holder = thread::spawn(move || {
            let _ = monitor.lost();
            (started.elapsed(), monitor.loss_reason())
        });
        let release = ["release", &key, "--token", &token, "--force", "--reason", "benchmark"];
        process::json::<serde_json::Value>(
            &stage.ticketing,
            &[&release[..], &["--admin", &admin, "--json"]].concat(),
        )?;
        let (delay, reason) = holder.join().map_err(|_| anyhow!("the holder's thread panicked"))?;
        ensure!(reason == Some(LossReason::Revoked), "the holder lost {key} for another reason: {reason:?}");
        delays.push(delay.as_secs_f64() * 1000.0);
    }
    broker.close();

    let longest = delays.iter().copied().fold(0.0, f64::max);
    Ok(vec![
        Finding::new("forced release to holder notification, p50", median(delays), "ms", Target::None),
        Finding::new("forced release to holder notification, max", longest, "ms", Target::AtMost(100.0)),
    ])
}
