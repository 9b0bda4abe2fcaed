//! The service's work: steps that the test's store paces and records.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::time::Duration;
use std::{env, thread};

use anyhow::{Context as _, Result, bail, ensure};
use ticketing::{Block, HoldOptions, Kept, Ticket, TicketBroker, TicketError, blocking};
use tokio::task::{JoinSet, spawn_blocking};

const CALLERS: usize = 3;
const MIN_HOLD: Duration = Duration::from_secs(60);

/// Works until the store ends the work or the lock is lost.
pub(crate) fn run(ticket: &Ticket, signal: &Kept) {
    with_store(|store, name| {
        let (key, token) = (ticket.key(), ticket.token());
        store.call(&format!("start {name} {key} {token} {} {}", ticket.generation(), ticket.slot()))?;
        loop {
            if let Some(reason) = signal.loss_only().loss_reason() {
                store.call(&format!("lost {}", reason.as_str()))?;
                break;
            }
            if store.call(if signal.should_stop() { "step stopping" } else { "step running" })? == "done" {
                break;
            }
        }
        store.call("end")
    });
}

pub(crate) fn report(error: &TicketError) {
    with_store(|store, name| store.call(&format!("error {name} {} {error}", error.kind())));
}

fn with_store(session: impl FnOnce(&mut Store, &str) -> Result<String>) {
    let connect = || session(&mut Store::connect()?, &env::var("SERVICE_NAME")?);
    if let Err(error) = connect() {
        eprintln!("store failed: {error}");
    }
}

struct Store(BufReader<TcpStream>);

impl Store {
    fn connect() -> Result<Self> {
        Ok(Self(BufReader::new(TcpStream::connect(env::var("STORE_ADDRESS")?)?)))
    }

    fn call(&mut self, request: &str) -> Result<String> {
        self.0.get_mut().write_all(format!("{request}\n").as_bytes())?;
        let mut reply = String::new();
        ensure!(self.0.read_line(&mut reply)? > 0, "connection closed");
        Ok(reply.trim_end().to_owned())
    }
}

/// If `HOLDER` is set, makes the calls that the store assigns, and returns only an error.
pub(crate) async fn run_test_calls(broker: &TicketBroker) -> Result<()> {
    let Ok(mode) = env::var("HOLDER") else { return Ok(()) };
    tracing_subscriber::fmt().with_ansi(false).init();
    if mode == "blocking" {
        broker.close().await;
        // On a new thread, which is outside the runtime.
        return thread::spawn(run_threads).join().ok().context("a caller panicked")?;
    }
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
        spawn_blocking(move || report_outcome(&id, &outcome)).await??;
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
        report_outcome(&id, &outcome)?;
    }
}

fn next() -> Result<[String; 3]> {
    let reply = ask(&format!("next {}", env::var("SERVICE_NAME")?))?;
    let [verb, id, key] = reply.split(' ').collect::<Vec<_>>()[..] else { bail!("invalid call: {reply}") };
    Ok([verb, id, key].map(str::to_owned))
}

fn report_outcome(id: &str, outcome: &Result<Option<()>, TicketError>) -> Result<String> {
    ask(&match outcome {
        Ok(Some(())) => format!("outcome {id} ok"),
        Ok(None) => format!("outcome {id} skipped"),
        Err(error) => format!("outcome {id} {} {error}", error.kind()),
    })
}

fn ask(request: &str) -> Result<String> {
    Store::connect()?.call(request)
}
