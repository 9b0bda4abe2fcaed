//! A service that does elected, exclusive and limited work until SIGTERM.

mod work;

use std::env;
use std::time::Duration;

use ticketing::{CampaignOptions, Ticket, TicketBroker, TicketError};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::spawn_blocking;

const WAIT: Duration = Duration::from_secs(60);
const LEASE: Duration = Duration::from_secs(10);

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut sigterm = signal(SignalKind::terminate())?;
    let broker = TicketBroker::builder()
        .address(env::var("TICKETING_SERVERS")?)
        .secret_file(env::var("TICKETING_CLIENT_SECRET_FILE")?)
        .build_dedicated()?;

    let elector = broker.elector("scheduler", &env::var("SERVICE_NAME")?, CampaignOptions::default())?;
    elector.start(|term| async {
        let job = move || work::run(term.ticket(), &term.monitor().loss_only(), || term.should_stop());
        let _ = spawn_blocking(job).await;
    })?;

    let (stop, stopping) = watch::channel(false);
    let shutdown = async {
        sigterm.recv().await;
        stop.send_replace(true);
        elector.stop().await;
    };
    tokio::join!(
        shutdown,
        serve(&broker, "stock", 1, stopping.clone()),
        serve(&broker, "exports", 3, stopping)
    );
    broker.close().await;
    Ok(())
}

async fn serve(broker: &TicketBroker, key: &str, limit: u16, mut stopping: watch::Receiver<bool>) {
    loop {
        // A stop cancels the wait, but not the work.
        let acquired = tokio::select! {
            biased;
            _ = stopping.wait_for(|&stop| stop) => return,
            acquired = broker.acquire(key, WAIT, LEASE).limit(limit).resolve() => acquired,
        };
        if let Err(error) = async { hold(acquired?, stopping.clone()).await }.await {
            work::report(&error);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

async fn hold(ticket: Ticket, stopping: watch::Receiver<bool>) -> Result<(), TicketError> {
    ticket.keep(Duration::from_secs(3600))?;
    let loss = ticket.enter()?.loss_only();
    // The thread owns the ticket, so cancelling this task cannot release the lock under it.
    let job = spawn_blocking(move || {
        work::run(&ticket, &loss, || *stopping.borrow());
        ticket
    });
    match job.await {
        Ok(ticket) => ticket.exit().await,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
