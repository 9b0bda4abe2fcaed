//! Appends ten lines under the lock `ledger`, without an async runtime.
//!
//! Usage: `quickstart-blocking LEDGER`. `TICKETING_SERVERS` lists the servers.

use std::env;
use std::error::Error;
use std::path::PathBuf;

use ticketing::blocking::TicketBroker;
use ticketing_quickstart::add_line;

fn main() -> Result<(), Box<dyn Error>> {
    let ledger = PathBuf::from(env::args_os().nth(1).ok_or("usage: quickstart-blocking LEDGER")?);

    let broker = TicketBroker::from_env()?;
    for _ in 0..10 {
        broker.hold("ledger", |block| add_line(&ledger, block.token(), "blocking"))??;
    }
    broker.close();
    Ok(())
}
