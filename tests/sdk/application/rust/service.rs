//! A service that does elected, exclusive and limited work until SIGTERM.

mod work;

use std::time::Duration;
use std::{env, process};

use ticketing::{Block, Builder, CampaignOptions, HoldOptions, TicketBroker};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut sigterm = signal(SignalKind::terminate())?;
    let broker = Builder::from_env()?.drain_timeout(Duration::from_secs(25)).build()?;
    work::run_test_calls(&broker).await?; // test hook; omit it in your service

    let elector = broker.elector("scheduler", &env::var("SERVICE_NAME")?, CampaignOptions::default())?;
    elector.start(|term| async {
        let _ = spawn_blocking(move || work::run(term.ticket(), &term.monitor())).await;
    })?;
    tokio::spawn(serve(broker.clone(), "stock", 1));
    tokio::spawn(serve(broker.clone(), "exports", 3));

    sigterm.recv().await;
    broker.close().await;
    // Returning would wait for a thread that hangs.
    process::exit(0)
}

async fn serve(broker: TicketBroker, key: &str, limit: u16) {
    let options = HoldOptions::default().with_lease(Duration::from_secs(10)).with_limit(limit);
    // The thread owns the block, so the lock stays held if this future is dropped.
    let job = |block: Block| spawn_blocking(move || work::run(block.ticket(), &block.monitor()));
    loop {
        match broker.hold_with(key, options, job).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => std::panic::resume_unwind(error.into_panic()),
            Err(error) if error.is_closed() => return,
            Err(error) => {
                work::report(&error);
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }
}
