//! Appends ten lines under the lock `ledger`. Run several instances concurrently.
//!
//! Usage: `quickstart LEDGER`. `TICKETING_SERVERS` lists the servers.

use std::env;
use std::error::Error;
use std::path::PathBuf;

use ticketing::TicketBroker;
use ticketing_quickstart::add_line;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let ledger = PathBuf::from(env::args_os().nth(1).ok_or("usage: quickstart LEDGER")?);

    // One client for the whole program. It connects and reconnects in the background.
    let broker = TicketBroker::from_env()?;
    for _ in 0..10 {
        broker.hold("ledger", async |block| add_line(&ledger, block.token(), "async")).await??;
    }
    broker.close().await;
    Ok(())
}
