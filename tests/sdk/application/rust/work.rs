//! The service's work: steps that the test's store paces and records.

use std::env;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use anyhow::{Result, ensure};
use ticketing::{Kept, Ticket, TicketError};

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

#[expect(clippy::print_stderr, reason = "the test collects the service's output")]
fn with_store(session: impl FnOnce(&mut Store, &str) -> Result<String>) {
    let connect = || {
        let stream = TcpStream::connect(env::var("STORE_ADDRESS")?)?;
        session(&mut Store(BufReader::new(stream)), &env::var("SERVICE_NAME")?)
    };
    if let Err(error) = connect() {
        eprintln!("store failed: {error}");
    }
}

struct Store(BufReader<TcpStream>);

impl Store {
    fn call(&mut self, request: &str) -> Result<String> {
        self.0.get_mut().write_all(format!("{request}\n").as_bytes())?;
        let mut reply = String::new();
        ensure!(self.0.read_line(&mut reply)? > 0, "connection closed");
        Ok(reply.trim_end().to_owned())
    }
}
