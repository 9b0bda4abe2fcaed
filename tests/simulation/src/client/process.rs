//! Starts a client process, and further workers in it.

use std::future::pending;

use ticketing::TicketBroker;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::params::ScriptedAcquire;
use super::worker::Worker;
use super::{Client, Process, with};
use crate::address::{CLIENT_PORT, address};

impl Client {
    /// Starts a client with the addresses of these machines.
    pub(crate) fn start(&mut self, seeds: Vec<u8>) {
        self.incarnation += 1;
        let number = self.number;
        self.machine.pid = Some(self.machine.spawn(format!("client {number}"), async move {
            let broker = TicketBroker::builder()
                .addresses(seeds.into_iter().map(|slot| address(slot, CLIENT_PORT).to_string()))
                // The default name depends on the real machine.
                .client_name("simulation")
                .threadless()
                .build()
                .expect("valid settings");
            with(number, |ctx, client| {
                let workload = watch::Sender::new(ctx.workload);
                client.process = Some(Process { runtime: Handle::current(), broker, workload });
                (0..ctx.plan.workers).for_each(|_| client.spawn(Worker::run));
                client.spawn(Worker::run_holder);
            });
            pending::<()>().await;
        }));
    }

    pub(crate) fn start_scripted(&self, acquire: ScriptedAcquire) {
        self.spawn(|worker| worker.run_scripted(acquire));
    }

    pub(crate) fn start_probe(&self) {
        self.spawn(Worker::probe);
    }

    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, work: impl FnOnce(Worker) -> F) {
        if let Some(Process { runtime, broker, workload }) = &self.process {
            runtime.spawn(work(Worker::new(self.who(), broker.clone(), workload.subscribe())));
        }
    }
}
