//! The blocks of the async Rust client.

use std::time::{Duration, Instant};
use std::{env, process};

use anyhow::Result;
use clap::ValueEnum;
use ticketing::{AcquireOptions, TicketBroker, TicketError};
use tokio::task::JoinSet;

use crate::figures::{Figures, Latencies};

const KEEP: Duration = Duration::from_secs(3600);
const CONTENDED_KEYS: u64 = 32;

/// The workloads of `ticketing bench` that the SDKs run.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Workload {
    Contended,
    OwnKey,
}

/// Runs `cycles` blocks of the kind that `BENCH_CALL` selects.
pub(crate) async fn run(address: &str, workload: Workload, tasks: u64, cycles: u64) -> Result<Figures> {
    let (broker, call) = (TicketBroker::connect([address])?, env::var("BENCH_CALL").unwrap_or_default());
    let keys = match workload {
        Workload::Contended => CONTENDED_KEYS,
        Workload::OwnKey => tasks,
    };
    broker.wait_ready(Duration::from_secs(10)).await?;
    let (start, mut running) = (Instant::now(), JoinSet::new());
    for task in 0..tasks {
        let (broker, call) = (broker.clone(), call.clone());
        let key = format!("bench:{}:{}", process::id(), task % keys);
        running.spawn(async move {
            let mut latencies = Latencies::new()?;
            for _ in 0..cycles.div_ceil(tasks) {
                let start = Instant::now();
                block(&broker, &key, &call).await?;
                latencies.record(start.elapsed())?;
            }
            anyhow::Ok(latencies)
        });
    }
    let (results, elapsed) = (running.join_all().await, start.elapsed());
    let mut latencies = Latencies::new()?;
    for result in results {
        latencies.add(&result?)?;
    }
    Ok(latencies.figures(elapsed))
}

async fn block(broker: &TicketBroker, key: &str, call: &str) -> Result<(), TicketError> {
    if call == "hold" {
        return broker.hold(key, async |_| ()).await;
    }
    let ticket = broker.acquire_with(key, AcquireOptions::default()).await?;
    ticket.enter()?;
    if call == "keep" {
        ticket.keep(KEEP)?;
    }
    ticket.exit().await
}
