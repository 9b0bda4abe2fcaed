//! A client process: the production client over simulated connections, and workers that acquire locks.

mod dial;
mod params;
mod start;
mod worker;

use std::cell::RefCell;

use ticketing::TicketBroker;

use crate::context::{self, Context};
use crate::executor::{self, ProcessId};
use crate::network::endpoint::Endpoint;
use crate::time::Clock;

thread_local! {
    static CLIENTS: RefCell<Vec<Client>> = const { RefCell::new(Vec::new()) };
}

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) number: u8,
    /// The incarnation number, incremented on every restart.
    pub(crate) incarnation: u32,
    pub(crate) up: bool,
    /// Paused, as by SIGSTOP. Events are deferred meanwhile.
    pub(crate) paused: bool,
    clock: Clock,
    broker: Option<TicketBroker>,
    /// The number of workers with a request in progress.
    waiting: u32,
    pub(crate) probe: Option<&'static str>,
}

/// Makes the clients available to their tasks.
pub(crate) fn put(clients: Vec<Client>) {
    CLIENTS.set(clients);
}

/// Takes the clients back from their tasks.
pub(crate) fn take() -> Vec<Client> {
    CLIENTS.take()
}

/// Gives a task access to its client, unless that process has exited.
fn with<R>((number, incarnation): (u8, u32), act: impl FnOnce(&mut Context, &mut Client) -> R) -> Option<R> {
    let used = context::with(|ctx| {
        CLIENTS.with_borrow_mut(|clients| {
            let client = clients.get_mut(usize::from(number));
            let client = client.filter(|client| client.up && client.incarnation == incarnation)?;
            Some(act(ctx, client))
        })
    });
    used.flatten()
}

impl Client {
    pub(crate) const fn who(&self) -> (u8, u32) {
        (self.number, self.incarnation)
    }

    const fn process(&self) -> ProcessId {
        (Endpoint::Client(self.number), self.incarnation)
    }

    pub(crate) const fn runs(&self) -> bool {
        self.up && !self.paused
    }

    /// Pauses or resumes the process.
    pub(crate) fn pause(&mut self, paused: bool) {
        self.paused = paused;
        executor::pause(self.process(), paused);
    }

    /// Terminates the process, which stops acting on its locks.
    pub(crate) fn end(&mut self, ctx: &mut Context) {
        ctx.ledger.died(ctx.now, self.who());
        ctx.record.died(ctx.now, self.who());
        executor::end(self.process());
        (self.up, self.paused, self.waiting, self.broker) = (false, false, 0, None);
    }

    /// Whether no worker has a request in progress.
    pub(crate) const fn is_idle(&self) -> bool {
        self.waiting == 0
    }
}
