//! A client process: the production client, and workers that acquire locks.

mod params;
mod process;
mod worker;

use std::net::Ipv4Addr;
use std::sync::{Mutex, PoisonError};

use ticketing::TicketBroker;
use ticketing_kernel::Host;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::context::{self, Context, Workload};
use crate::machine::Machine;
use crate::tenants::Tenant;
use crate::time::Time;

pub(crate) use params::ScriptedAcquire;

static CLIENTS: Mutex<Vec<Client>> = Mutex::new(Vec::new());

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) number: u8,
    /// Incremented on every start.
    incarnation: u32,
    pub(crate) machine: Machine,
    process: Option<Process>,
    /// The number of workers with a request in progress.
    pub(crate) waiting: u32,
    /// Whether the final acquire was granted.
    pub(crate) probe: Option<bool>,
    /// Until then, a proxy breaks connections and delays their last requests.
    pub(crate) proxy_fails_until: Time,
    /// From its next start, it can reach the cluster only through the load balancer.
    pub(crate) uses_balancer: bool,
    /// Its process was started with a single address.
    pub(crate) has_one_address: bool,
}

/// The controller's access to a running client.
#[derive(Debug)]
struct Process {
    runtime: Handle,
    /// One client for each tenant, the default one first.
    brokers: Vec<(Tenant, TicketBroker)>,
    workload: watch::Sender<Workload>,
}

pub(crate) fn all<R>(act: impl FnOnce(&mut Vec<Client>) -> R) -> R {
    act(&mut CLIENTS.lock().unwrap_or_else(PoisonError::into_inner))
}

pub(crate) fn with<R>(number: u8, act: impl FnOnce(&mut Context, &mut Client) -> R) -> R {
    context::with(|ctx| all(|clients| act(ctx, &mut clients[usize::from(number)])))
}

/// The number of the client on this host.
pub(crate) fn on(host: Host) -> Option<u8> {
    all(|clients| clients.iter().find(|client| client.machine.host == host).map(|client| client.number))
}

pub(crate) fn set_workload(workload: Workload) {
    context::with(|ctx| ctx.workload = workload);
    all(|clients| {
        for process in clients.iter().filter_map(|client| client.process.as_ref()) {
            process.workload.send_replace(workload);
        }
    });
}

impl Client {
    pub(crate) fn new(ctx: &mut Context, number: u8) -> Self {
        let drift = ctx.plan.client_drift(&mut ctx.random);
        let machine = Machine::new(Ipv4Addr::new(127, 77, 2, number + 1), drift, &mut ctx.random);
        Self {
            number,
            incarnation: 0,
            machine,
            process: None,
            waiting: 0,
            probe: None,
            proxy_fails_until: 0,
            uses_balancer: false,
            has_one_address: false,
        }
    }

    pub(crate) const fn who(&self) -> (u8, u32) {
        (self.number, self.incarnation)
    }

    /// The process was killed, so it no longer acts on its locks.
    pub(crate) fn ended(&mut self, ctx: &mut Context) {
        ctx.ledger.died(ctx.now, self.who());
        ctx.record.died(ctx.now, self.who());
        // Its destructors must not run.
        std::mem::forget(self.process.take());
        self.waiting = 0;
    }
}
