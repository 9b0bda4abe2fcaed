//! Client startup, and the probe at the end of a run.

use ticketing::TicketBroker;
use ticketing::sans_io::Environment;

use super::worker::Worker;
use super::{Client, dial, with};
use crate::context::{self, Context};
use crate::executor;
use crate::random::Random;
use crate::scripts::ScriptedAcquire;
use crate::server::address;
use crate::time::{Clock, SECOND};

/// The simulated clock, randomness, network and executor for clients.
const ENVIRONMENT: Environment = Environment {
    now: executor::local_time,
    random: executor::random,
    connect: Some(dial::connect),
    task: executor::adopt,
};

impl Client {
    pub(crate) fn new(ctx: &mut Context, number: u8) -> Self {
        let mut client = Self {
            number,
            incarnation: 0,
            up: false,
            paused: false,
            clock: Clock::new(0, 0, 0),
            broker: None,
            waiting: 0,
            probe: None,
        };
        client.begin(ctx);
        client
    }

    /// Starts a new process.
    pub(crate) fn begin(&mut self, ctx: &mut Context) {
        self.up = true;
        self.incarnation += 1;
        let shown = ctx.random.between(3_600 * SECOND, 100_000_000 * SECOND);
        self.clock = Clock::new(shown, ctx.now, ctx.plan.client_drift(&mut ctx.random));
        executor::begin(self.process(), self.clock, Random::new(ctx.random.any()));

        let (who, process) = (self.who(), self.process());
        let (nodes, workers, workload) = (ctx.plan.nodes, ctx.plan.workers, ctx.workload.subscribe());
        executor::spawn(process, async move {
            let addresses = (0..nodes).map(address);
            let broker = TicketBroker::builder()
                .addresses(addresses)
                .environment(ENVIRONMENT)
                // The name's length affects the run, and the default is the name of the executable.
                .client_name("simulation")
                .build();
            let broker = match broker {
                Ok(broker) => broker,
                Err(error) => {
                    context::with(|ctx| ctx.ledger.fail("Start", format!("client {}: {error}", who.0)));
                    return;
                }
            };
            for _ in 0..workers {
                let worker = Worker::new(who, broker.clone(), workload.clone());
                executor::spawn(process, worker.run());
            }
            with(who, |_, client| client.broker = Some(broker));
        });
    }

    /// Starts an acquire of a script.
    pub(crate) fn start_scripted(&self, ctx: &Context, acquire: ScriptedAcquire) {
        if let Some(broker) = self.broker.clone() {
            let worker = Worker::new(self.who(), broker, ctx.workload.subscribe());
            executor::spawn(self.process(), worker.run_scripted(acquire));
        }
    }

    /// Acquires a private key, which must be granted if the cluster is available.
    pub(crate) fn start_probe(&mut self, ctx: &Context) {
        self.probe = None;
        if let Some(broker) = self.broker.clone() {
            let worker = Worker::new(self.who(), broker, ctx.workload.subscribe());
            executor::spawn(self.process(), worker.probe());
        }
    }
}
