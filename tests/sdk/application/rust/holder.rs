//! Makes the `hold` calls that the test's store requests. The argument `blocking` selects the blocking client.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::time::Duration;
use std::{env, thread};

use anyhow::{Context as _, Result, bail};
use ticketing::{Block, HoldOptions, TicketBroker, TicketError, blocking};
use tokio::task::{JoinSet, spawn_blocking};

const CALLERS: usize = 3;
const MIN_HOLD: Duration = Duration::from_secs(60);

fn main() -> Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    if env::args().any(|argument| argument == "blocking") { run_threads() } else { run_tasks() }
}

#[tokio::main]
async fn run_tasks() -> Result<()> {
    let broker = TicketBroker::from_env()?;
    let mut callers: JoinSet<_> = (0..CALLERS).map(|_| call_async(broker.clone())).collect();
    callers.join_next().await.context("no caller")??
}

async fn call_async(broker: TicketBroker) -> Result<()> {
    loop {
        let [verb, id, key] = spawn_blocking(next).await??;
        let work = |block: Block| {
            let request = format!("work {id} {}", block.token());
            async { drop(spawn_blocking(move || ask(&request)).await) }
        };
        let outcome = if verb == "try" {
            broker.try_hold_with(&key, HoldOptions::default().with_hold_at_least(MIN_HOLD), work).await
        } else {
            broker.hold(&key, work).await.map(Some)
        };
        spawn_blocking(move || report(&id, &outcome)).await??;
    }
}

fn run_threads() -> Result<()> {
    let broker = blocking::TicketBroker::from_env()?;
    for _ in 1..CALLERS {
        let broker = broker.clone();
        thread::spawn(move || call_blocking(&broker));
    }
    call_blocking(&broker)
}

fn call_blocking(broker: &blocking::TicketBroker) -> Result<()> {
    loop {
        let [verb, id, key] = next()?;
        let work = |block: blocking::Block| drop(ask(&format!("work {id} {}", block.token())));
        let outcome = if verb == "try" {
            broker.try_hold_with(&key, HoldOptions::default().with_hold_at_least(MIN_HOLD), work)
        } else {
            broker.hold(&key, work).map(Some)
        };
        report(&id, &outcome)?;
    }
}

fn next() -> Result<[String; 3]> {
    let reply = ask(&format!("next {}", env::var("SERVICE_NAME")?))?;
    let [verb, id, key] = reply.split(' ').collect::<Vec<_>>()[..] else { bail!("invalid call: {reply}") };
    Ok([verb, id, key].map(str::to_owned))
}

fn report(id: &str, outcome: &Result<Option<()>, TicketError>) -> Result<String> {
    ask(&match outcome {
        Ok(Some(())) => format!("outcome {id} ok"),
        Ok(None) => format!("outcome {id} skipped"),
        Err(error) => format!("outcome {id} {} {error}", error.kind()),
    })
}

fn ask(request: &str) -> Result<String> {
    let mut store = TcpStream::connect(env::var("STORE_ADDRESS")?)?;
    store.write_all(format!("{request}\n").as_bytes())?;
    Ok(BufReader::new(store).lines().next().context("the store closed the connection")??)
}
