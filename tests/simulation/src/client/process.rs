//! Starts a client process, and further workers in it.

use std::future::pending;
use std::sync::Arc;

use ticketing::{HoldOptions, TicketBroker};
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::params::ScriptedAcquire;
use super::worker::Worker;
use super::{Client, Process, with};
use crate::address::{BALANCER, CLIENT_PORT, advertised};
use crate::context::Context;
use crate::mix::Mix;
use crate::tenants::Tenant;
use crate::time::{SECOND, Time};

impl Client {
    /// Starts a client with the addresses of these machines.
    pub(crate) fn start(&mut self, seeds: &[u8]) {
        self.incarnation += 1;
        let (number, uses_balancer) = (self.number, self.uses_balancer);
        let addresses: Vec<_> = if uses_balancer {
            vec![format!("{BALANCER}:{CLIENT_PORT}")]
        } else {
            seeds.iter().map(|&slot| advertised(slot, CLIENT_PORT)).collect()
        };
        self.has_one_address = addresses.len() == 1;
        self.machine.pid = Some(self.machine.spawn(format!("client {number}"), async move {
            let mix = with(number, |ctx, _| ctx.plan.mix);
            let connect = |&tenant: &Tenant| {
                let builder = TicketBroker::builder()
                    .addresses(addresses.iter().cloned())
                    .only_configured(uses_balancer)
                    // The default name depends on the real machine.
                    .client_name("simulation")
                    .threadless();
                let builder = if mix == Mix::Tenants { builder.secret(tenant.secret()) } else { builder };
                (tenant, builder.build().expect("valid settings"))
            };
            let tenants = if mix == Mix::Tenants { &Tenant::ALL[..] } else { &[Tenant::Default] };
            let brokers = tenants.iter().map(connect).collect();
            with(number, |ctx, client| {
                let workload = watch::Sender::new(ctx.workload);
                client.process = Some(Process { runtime: Handle::current(), brokers, workload });
                for &tenant in tenants.iter().cycle().skip(number.into()).take(ctx.plan.workers.into()) {
                    client.spawn(tenant, Worker::run);
                }
                if mix == Mix::Blocks {
                    // An outage interrupts an acquire of the first job, whose lease outlasts it, and a block of the second.
                    client.spawn(Tenant::Default, |worker| worker.run_job(60, 0));
                    client.spawn(Tenant::Default, |worker| worker.run_job(5, 10 * SECOND));
                }
                for &tenant in tenants {
                    client.spawn(tenant, Worker::run_holder);
                    if mix.has_limits() {
                        client.spawn(tenant, Worker::run_watcher);
                    }
                }
            });
            pending::<()>().await;
        }));
    }

    pub(crate) fn start_scripted(&self, acquire: ScriptedAcquire) {
        self.spawn(Tenant::Default, |worker| worker.run_scripted(acquire));
    }

    /// Starts a `hold` with the default options, and a block of this duration. It must succeed.
    pub(crate) fn start_default_hold(&self, ctx: &mut Context, key: &'static str, duration: Time) {
        ctx.default_holds += 1;
        self.spawn(Tenant::Default, |worker| worker.run_default_hold(key, duration, 0));
    }

    /// Starts a `hold` with this minimum, and a block of one second. It must succeed.
    pub(crate) fn start_min_hold(&self, ctx: &mut Context, key: &'static str, min_hold: Time) {
        ctx.default_holds += 1;
        self.spawn(Tenant::Default, |worker| worker.run_default_hold(key, SECOND, min_hold / SECOND));
    }

    pub(crate) fn start_short_wait(&self, key: &'static str) {
        self.spawn(Tenant::Default, |worker| worker.run_short_wait(key));
    }

    /// Starts a `hold` whose time ends during a quorum outage. It must not report a held key.
    pub(crate) fn start_hold_in_outage(&self, ctx: &mut Context, keys: Vec<String>, options: HoldOptions) {
        ctx.default_holds += 1;
        self.spawn(Tenant::Default, |worker| worker.run_hold_in_outage(keys, options));
    }

    /// Starts a `hold` or an `acquire_all` of these keys, which its caller may cancel.
    pub(crate) fn start_set(&self, ctx: &mut Context, keys: Vec<Arc<str>>, cancel_after: Option<Time>) {
        ctx.default_holds += 1;
        self.spawn(Tenant::Default, move |worker| worker.run_scripted_set(keys, cancel_after));
    }

    /// Starts an adoption, after which the operator forces the release of the old token on this node.
    pub(crate) fn start_forced_adoption(&self, ctx: &mut Context, limit: u16, slot: u8) {
        ctx.default_holds += 1;
        self.spawn(Tenant::Default, move |worker| worker.run_forced_adoption(limit, slot));
    }

    /// Starts an acquire that defers its release, and then tries to adopt its grant.
    pub(crate) fn start_deferred_adoption(&self, ctx: &mut Context, limit: u16) {
        ctx.default_holds += 1;
        self.spawn(Tenant::Default, move |worker| worker.run_deferred_adoption(limit));
    }

    pub(crate) fn start_probe(&self) {
        self.spawn(Tenant::Default, Worker::probe);
    }

    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, tenant: Tenant, work: impl FnOnce(Worker) -> F) {
        if let Some(Process { runtime, brokers, workload }) = &self.process {
            runtime.spawn(work(Worker::new(
                self.who(),
                brokers[tenant as usize].clone(),
                workload.subscribe(),
            )));
        }
    }
}
