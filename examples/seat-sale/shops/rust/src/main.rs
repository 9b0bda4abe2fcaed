//! A shop with tokio and sqlx: `seat-sale-shop NAME BUYERS`.
//!
//! Prints each buyer's response: `yours SEAT`, `too-late SEAT`, `sold-out` or `unknown`.

mod database;

use std::env;
use std::error::Error;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use ticketing::fencing::FencingError;
use ticketing::{ErrorKind, Ticket, TicketBroker};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use database::Database;

/// Any error.
type Failure = Box<dyn Error>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let mut args = env::args().skip(1);
    let usage = "usage: seat-sale-shop NAME BUYERS";
    let (name, buyers) = (args.next().ok_or(usage)?, args.next().ok_or(usage)?.parse::<u32>()?);
    let broker = TicketBroker::connect(env::var("TICKETING_SERVERS")?.split(','))?;
    let database = Database::connect(&env::var("DATABASE_URL")?).await?;

    let visit = async |number| {
        let buyer = format!("{name}-{number}");
        let response = serve(&broker, &database, &buyer).await.unwrap_or_else(|error| {
            // For example a lost database connection. The sale may have been committed.
            eprintln!("{buyer} {error}");
            "unknown".to_owned()
        });
        println!("{buyer} {response}");
    };
    stream::iter(0..buyers).for_each_concurrent(16, visit).await;
    broker.close().await;
    Ok(())
}

/// Finds a seat for a buyer and returns the response.
async fn serve(broker: &TicketBroker, database: &Database, buyer: &str) -> Result<String, Failure> {
    let (wait, lease) = (Duration::from_secs(10), Duration::from_secs(3));
    while let Some(seat) = database.free_seat().await? {
        let ticket = match broker.acquire(&format!("seat:{seat}"), wait, lease).await {
            Ok(ticket) => ticket,
            Err(error) => match error.kind() {
                // Not granted: pick another seat.
                ErrorKind::Timeout | ErrorKind::Busy | ErrorKind::NotConnected => continue,
                // Outcome unknown: treat it as not granted.
                ErrorKind::Indeterminate => continue,
                _ => return Err(error.into()),
            },
        };
        let sold = sell(database, &ticket, seat, buyer).await;
        // If the release fails, the lease expires.
        let _ = ticket.release().await;
        match sold {
            Ok(true) => return Ok(format!("yours {seat}")),
            Ok(false) => {}
            // The lock has had a newer holder. Nothing was written.
            Err(error) if matches!(error.downcast_ref(), Some(FencingError::StaleToken { .. })) => {
                return Ok(format!("too-late {seat}"));
            }
            Err(error) => return Err(error),
        }
    }
    Ok("sold-out".to_owned())
}

/// Sells a seat while its lock is held. Returns whether the seat was still free.
async fn sell(database: &Database, ticket: &Ticket, seat: i32, buyer: &str) -> Result<bool, Failure> {
    if !database.is_free(ticket, seat).await? {
        return Ok(false);
    }
    pay(buyer, seat).await?;
    database.sell(ticket, seat, buyer).await?;
    Ok(true)
}

/// Authorizes the payment at the bank, which is slow.
async fn pay(buyer: &str, seat: i32) -> Result<(), Failure> {
    let mut bank = TcpStream::connect(env::var("BANK")?).await?;
    bank.write_all(format!("{buyer} {seat}\n").as_bytes()).await?;
    bank.read_u8().await?;
    Ok(())
}
