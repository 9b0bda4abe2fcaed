//! The blocks of the async Rust client, each task on its own key.

use std::time::{Duration, Instant};
use std::{env, process};

use anyhow::Result;
use ticketing::{AcquireOptions, TicketBroker, TicketError};
use tokio::task::JoinSet;

const KEEP: Duration = Duration::from_secs(3600);

/// Returns the blocks per second.
pub(crate) async fn run(address: &str, tasks: u64, cycles: u64) -> Result<f64> {
    let (broker, call) = (TicketBroker::connect([address])?, env::var("BENCH_CALL").unwrap_or_default());
    broker.wait_ready(Duration::from_secs(10)).await?;
    let (start, each, mut running) = (Instant::now(), cycles.div_ceil(tasks), JoinSet::new());
    for task in 0..tasks {
        let (broker, call, key) = (broker.clone(), call.clone(), format!("bench:{}:{task}", process::id()));
        running.spawn(async move {
            for _ in 0..each {
                block(&broker, &key, &call).await?;
            }
            Ok::<(), TicketError>(())
        });
    }
    running.join_all().await.into_iter().collect::<Result<(), _>>()?;
    Ok((each * tasks) as f64 / start.elapsed().as_secs_f64())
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
