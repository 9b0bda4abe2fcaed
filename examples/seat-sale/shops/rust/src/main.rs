//! A shop with tokio and sqlx: `seat-sale-shop NAME BUYERS`.
//!
//! Prints each buyer's response: `yours SEAT`, `too-late SEAT`, `sold-out` or `unknown`.

mod database;

use std::env;
use std::error::Error;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use ticketing::fencing::FencingError;
use ticketing::{Block, ErrorKind, HoldOptions, TicketBroker};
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
    let options =
        HoldOptions::default().with_wait(Duration::from_secs(10)).with_lease(Duration::from_secs(3));
    while let Some(seat) = database.free_seat().await? {
        // A loss drops the block's future, so this records how far it got. Without a response, pick another seat.
        let mut response = None;
        let key = format!("seat:{seat}");
        match broker.hold_with(&key, options, |block| sell(database, block, seat, buyer, &mut response)).await
        {
            // The lock has had a newer holder. Nothing was written.
            Ok(Err(error)) if matches!(error.downcast_ref(), Some(FencingError::StaleToken { .. })) => {
                return Ok(format!("too-late {seat}"));
            }
            Ok(result) => result?,
            Err(error) if error.is_transient() || error.kind() == ErrorKind::NotHeld => {}
            Err(error) => return Err(error.into()),
        }
        if let Some(response) = response {
            return Ok(response);
        }
    }
    Ok("sold-out".to_owned())
}

/// Sells a seat if it is still free.
async fn sell(
    database: &Database,
    block: Block,
    seat: i32,
    buyer: &str,
    response: &mut Option<String>,
) -> Result<(), Failure> {
    if !database.is_free(&block, seat).await? {
        return Ok(());
    }
    *response = Some(format!("too-late {seat}"));
    pay(buyer, seat).await?;
    if !block.should_stop() {
        *response = Some("unknown".to_owned());
        database.sell(&block, seat, buyer).await?;
        *response = Some(format!("yours {seat}"));
    }
    Ok(())
}

/// Authorizes the payment at the bank, which is slow.
async fn pay(buyer: &str, seat: i32) -> Result<(), Failure> {
    let mut bank = TcpStream::connect(env::var("BANK")?).await?;
    bank.write_all(format!("{buyer} {seat}\n").as_bytes()).await?;
    bank.read_u8().await?;
    Ok(())
}
