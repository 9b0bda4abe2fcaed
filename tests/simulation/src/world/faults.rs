//! The faults. Each one schedules its own repair.

use ticketing_kernel::{self as kernel, ConnId, Connection};

use super::{Endpoint, Link, World};
use crate::time::{MILLISECOND, SECOND, Time};
use crate::trace::note;
use crate::{client, context, server};

/// A fault of one connection, with its name in the trace.
pub(super) type ConnectionFault = (&'static str, fn(ConnId));

/// How a process ends without a shutdown.
#[derive(Clone, Copy, Debug)]
pub(super) enum Crash {
    /// Its kernel closes the connections, and writes all data.
    Process,
    /// Its connections go silent, and unsynced data is lost.
    Power,
}

impl World {
    /// Whether the cluster can recover if this node's process ends now.
    pub(super) fn may_end(&self, slot: u8) -> bool {
        self.plan.durable || self.is_quorum(|other| other != slot && self.may_vote(other))
    }

    pub(super) fn crash(&mut self, endpoint: Endpoint, crash: Crash, lasts: Time) {
        note(format_args!("crash {endpoint:?}: {crash:?}"));
        self.down_until.insert(endpoint, kernel::now() + lasts);
        let machine = endpoint.machine();
        match endpoint {
            Endpoint::Node(slot) => server::with(slot, |_, node| node.ended()),
            Endpoint::Client(number) if machine.is_up() => {
                client::with(number, |ctx, client| client.ended(ctx));
            }
            Endpoint::Client(_) => {}
        }
        match crash {
            Crash::Process => machine.pid.into_iter().for_each(kernel::Pid::kill),
            Crash::Power => machine.host.power_off(),
        }
        endpoint.with(|machine| machine.is_paused = false);
    }

    pub(super) fn stop(&mut self, slot: u8, lasts: Time) {
        note(format_args!("stop node {slot}"));
        self.down_until.insert(Endpoint::Node(slot), kernel::now() + lasts);
        server::with(slot, |_, node| node.stop());
    }

    pub(super) fn pause(&mut self, endpoint: Endpoint, lasts: Time) {
        let Some(pid) = endpoint.with(|machine| machine.pid.filter(|_| machine.runs())) else { return };
        let set = move |is_paused| {
            if pid.is_alive() {
                note(format_args!("{} {endpoint:?}", if is_paused { "pause" } else { "resume" }));
                pid.pause(is_paused);
                endpoint
                    .with(|machine| (machine.is_paused, machine.awake_since) = (is_paused, kernel::now()));
            }
        };
        set(true);
        self.repair_in(lasts, move |_| set(false));
    }

    pub(super) fn cut(&mut self, links: Vec<Link>, lasts: Time) {
        let block =
            |(from, to): Link, is_cut| kernel::set_blocked(from.machine().host, to.machine().host, is_cut);
        note(format_args!("cut for {} ms: {links:?}", lasts / MILLISECOND));
        links.iter().for_each(|&link| block(link, true));
        self.cuts.extend(&links);
        links.iter().for_each(|&link| self.record_partition(link));
        self.repair_in(lasts, move |world| {
            note(format_args!("heal {links:?}"));
            for link in links {
                block(link, !remove_last(&mut world.cuts, &link));
                world.record_partition(link);
            }
        });
    }

    /// Updates the destination of a link that was cut or healed. The planned end is unsuitable, because scripts heal early.
    fn record_partition(&self, link: Link) {
        let (Endpoint::Node(_), destination @ Endpoint::Node(slot)) = link else { return };
        let is_cut =
            self.cuts.iter().any(|&(from, to)| matches!(from, Endpoint::Node(_)) && to == destination);
        server::with(slot, |ctx, node| node.partitioned_until = if is_cut { Time::MAX } else { ctx.now });
    }

    pub(super) fn slow_down(&mut self, endpoint: Endpoint, by: Time, lasts: Time) {
        note(format_args!("delay {endpoint:?} by {} ms, for {} ms", by / MILLISECOND, lasts / MILLISECOND));
        self.slow_machines.push(endpoint);
        self.set_latency(endpoint, by);
        self.repair_in(lasts, move |world| {
            if remove_last(&mut world.slow_machines, &endpoint) {
                world.set_latency(endpoint, 0);
            }
        });
    }

    pub(super) fn slow_disk(&mut self, slot: u8, sync_time: Time, lasts: Time) {
        note(format_args!(
            "fsync takes {} ms on node {slot}, for {} ms",
            sync_time / MILLISECOND,
            lasts / MILLISECOND
        ));
        let host = Endpoint::Node(slot).machine().host;
        self.slow_disks.push(slot);
        self.stalled_disks.extend((sync_time > SECOND).then_some(slot));
        host.set_sync_time(sync_time / 2, sync_time);
        self.repair_in(lasts, move |world| {
            if remove_last(&mut world.slow_disks, &slot) {
                world.stalled_disks.retain(|&stalled| stalled != slot);
                host.set_sync_time(world.plan.sync_time / 2, world.plan.sync_time);
            }
        });
    }

    /// Applies a fault to the selected connections.
    pub(super) fn break_connections(
        &mut self,
        mut is_selected: impl FnMut(&mut Self, &Connection) -> bool,
        (name, fault): ConnectionFault,
    ) {
        for connection in kernel::connections() {
            if is_selected(self, &connection) {
                note(format_args!("{name} {connection:?}"));
                fault(connection.id);
                match client::on(connection.client) {
                    Some(number) => context::with(|ctx| ctx.availability(number).disturb(kernel::now())),
                    None => (self.served_at, self.progressed_at) = (kernel::now(), kernel::now()),
                }
            }
        }
    }

    pub(super) fn break_connections_of(&mut self, client: u8, fault: ConnectionFault) {
        let host = Endpoint::Client(client).machine().host;
        self.break_connections(|_, connection| connection.client == host, fault);
    }

    pub(super) fn disconnect(&mut self, client: u8) {
        self.break_connections_of(client, ("reset", ConnId::reset));
    }

    pub(super) fn fail_proxy(&mut self, number: u8, lasts: Time) {
        note(format_args!("the proxy of client {number} fails for {} ms", lasts / MILLISECOND));
        client::with(number, |ctx, client| client.proxy_fails_until = ctx.now + lasts);
        // Forces all waiters to reattach.
        self.disconnect(number);
    }

    /// Requests a leadership transfer to this machine, or to the best candidate.
    pub(super) fn transfer(&self, to: Option<u8>) {
        let query = to.map(|slot| format!("?to=n{}", server::with(slot, |_, node| node.member)));
        if let Some(leader) = self.leader() {
            server::with(leader, |_, node| node.operate(format!("/transfer{}", query.unwrap_or_default())));
        }
    }
}

/// Removes one occurrence of `item`, and returns whether it was the last.
pub(super) fn remove_last<T: PartialEq>(items: &mut Vec<T>, item: &T) -> bool {
    if let Some(index) = items.iter().position(|other| other == item) {
        items.swap_remove(index);
    }
    !items.contains(item)
}
