//! A load that continues after errors. `ticketing bench` exits at the first one, and a new client could not
//! resolve the members' names while DNS is down.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use ticketing::TicketBroker;
use ticketing_test_support::TIMEOUT;
use tokio::sync::oneshot;
use tokio::{runtime, time};

const TASKS: u32 = 64;

/// The maximum, so that the log grows much faster than a slow link can carry it.
const KEY_BYTES: usize = 128;

/// Keeps a task from spinning on errors that need no round trip.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The number of cycles so far.
#[derive(Default)]
pub(super) struct Cycles {
    pub(super) completed: AtomicU64,
    pub(super) failed: AtomicU64,
}

/// Runs tasks with one key each, until the sender of `stop` is dropped.
pub(super) fn run(servers: &[String], cycles: &Arc<Cycles>, stop: oneshot::Receiver<()>) -> Result<()> {
    runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let broker = TicketBroker::connect(servers)?;
        for task in 0..TASKS {
            tokio::spawn(repeat(broker.clone(), task, Arc::clone(cycles)));
        }
        let _ = stop.await;
        Ok(())
    })
}

async fn repeat(broker: TicketBroker, task: u32, cycles: Arc<Cycles>) {
    // A failed cycle can leave its key held, so the task continues with another.
    for attempt in 0..u64::MAX {
        let key = format!("{:x<KEY_BYTES$}", format!("{task}:{attempt}:"));
        while let Ok(ticket) = broker.acquire(&key, TIMEOUT, TIMEOUT).await
            && ticket.release().await.is_ok()
        {
            cycles.completed.fetch_add(1, Ordering::Relaxed);
        }
        cycles.failed.fetch_add(1, Ordering::Relaxed);
        time::sleep(RETRY_DELAY).await;
    }
}
