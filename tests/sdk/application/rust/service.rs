//! A service that does elected, exclusive and limited work until SIGTERM.

mod work;

use std::time::Duration;
use std::{env, process};

use ticketing::{CampaignOptions, TicketBroker, TicketError};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;

const WAIT: Duration = Duration::from_secs(60);
const LEASE: Duration = Duration::from_secs(10);

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut sigterm = signal(SignalKind::terminate())?;
    let broker = TicketBroker::builder()
        .address(env::var("TICKETING_SERVERS")?)
        .secret_file(env::var("TICKETING_CLIENT_SECRET_FILE")?)
        .drain_timeout(Duration::from_secs(25))
        .build()?;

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
    loop {
        match run_once(&broker, key, limit).await {
            Ok(()) => {}
            Err(error) if error.is_closed() => return,
            Err(error) => {
                work::report(&error);
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }
}

async fn run_once(broker: &TicketBroker, key: &str, limit: u16) -> Result<(), TicketError> {
    let ticket = broker.acquire(key, WAIT, LEASE).limit(limit).resolve().await?;
    ticket.keep(Duration::from_secs(3600))?;
    let signal = ticket.enter()?;
    // The thread owns the ticket, so cancelling this task cannot release the lock under it.
    let job = spawn_blocking(move || {
        work::run(&ticket, &signal);
        ticket
    });
    match job.await {
        Ok(ticket) => ticket.exit().await,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
