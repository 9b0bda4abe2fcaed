//! The Rust version of `waiter.py`: `queue-waiter KEYS WAITERS`.

#![allow(clippy::print_stdout, reason = "the demo reads this program's stdout")]

use std::env;
use std::error::Error;
use std::time::Duration;

use ticketing::{ErrorKind, Placement, TicketBroker, TicketError};
use tokio::task::JoinSet;
use tokio::time::sleep;

const WAIT: Duration = Duration::from_secs(250);
const LEASE: Duration = Duration::from_secs(5);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = env::args().skip(1);
    let usage = "usage: queue-waiter KEYS WAITERS";
    let keys: u32 = args.next().ok_or(usage)?.parse()?;
    let waiters: u32 = args.next().ok_or(usage)?.parse()?;

    let broker = TicketBroker::connect(env::var("TICKETING_SERVERS")?.split(','))?;
    // Acquires that wait for a connection would be sent in arbitrary order.
    broker.wait_ready(Duration::from_secs(60)).await?;
    let mut tasks = JoinSet::new();
    for number in 0..waiters {
        let key = format!("event-{}", number.checked_rem(keys).ok_or(usage)?);
        tasks.spawn(wait_for_lock(broker.clone(), key));
        // Interleave with the waiters of the other clients.
        sleep(Duration::from_millis(100)).await;
    }
    while let Some(result) = tasks.join_next().await {
        result??;
    }
    broker.close().await;
    Ok(())
}

async fn wait_for_lock(broker: TicketBroker, key: String) -> Result<(), TicketError> {
    let acquire = broker.acquire(&key, WAIT, LEASE);
    let placement = acquire.placement();
    let (mut result, place) = tokio::join!(acquire, report_position(&key, placement));
    let place = place?;
    let mut lost = 0;
    let ticket = loop {
        match result {
            Ok(ticket) => break ticket,
            Err(error) if is_retryable(&error) => {
                // The queue position was lost: rejoin at the end.
                lost += 1;
                result = broker.acquire(&key, WAIT, LEASE).await;
            }
            Err(error) => return Err(error),
        }
    };
    println!("served {key} {place} {} {lost}", ticket.token());
    // If the release fails, the lease expires.
    let _ = ticket.release().await;
    Ok(())
}

async fn report_position(key: &str, placement: Placement) -> Result<u32, TicketError> {
    loop {
        let place = placement.place().await?.place;
        if place > 0 {
            println!("waits {key} {place}");
            return Ok(place);
        }
        sleep(Duration::from_millis(10)).await;
    }
}

fn is_retryable(error: &TicketError) -> bool {
    matches!(error.kind(), ErrorKind::Busy | ErrorKind::NotConnected | ErrorKind::Indeterminate)
}
