//! Recovery from faults.

use crate::cluster::elect;
use crate::context::{Context, Workload};
use crate::events::{Repair, WorldEvent};
use crate::faults::between;
use crate::network::endpoint::Endpoint;
use crate::time::{MILLISECOND, SECOND};
use crate::trace::Line;
use crate::world::World;

impl World {
    pub(crate) fn repair(&mut self, repair: Repair) {
        match repair {
            Repair::Heal(links) => {
                let Context { now, queue, random, network, .. } = &mut *self.ctx;
                network.heal(*now, queue, random, &links);
                self.ctx.note(Line::Healed(links));
                self.something_changed();
            }
            Repair::Resume(endpoint, incarnation) => self.resume(endpoint, incarnation),
            Repair::Start(endpoint) => self.start(endpoint),
            Repair::End(endpoint) => {
                if let Endpoint::Client(number) = endpoint
                    && !self.ctx.calm
                {
                    self.end_client(number, false);
                    self.repair_in(SECOND, Repair::Start(endpoint));
                }
            }
            Repair::Speed(endpoint) => {
                self.ctx.network.slow_down(endpoint, 0);
                self.ctx.note(Line::Slow(endpoint, 0));
            }
            Repair::Accept => {
                self.ctx.refusal = 0.0;
                self.ctx.note(Line::Refusing(false));
            }
            Repair::HandOver(slot, incarnation) => {
                let leads = |node: &crate::server::Node| {
                    node.incarnation == incarnation && node.raft.leading.is_some()
                };
                if self.nodes.get(usize::from(slot)).is_some_and(leads) {
                    elect::elect(&mut self.ctx, &mut self.nodes);
                }
            }
            Repair::Stop(slot, incarnation) => {
                if self.nodes.get(usize::from(slot)).is_none_or(|node| node.incarnation != incarnation) {
                    return;
                }
                if self.may_end(slot) {
                    self.kill_node(slot);
                } else {
                    self.ctx.world_in(SECOND, WorldEvent::Repair(Repair::Stop(slot, incarnation)));
                }
            }
        }
    }

    fn resume(&mut self, endpoint: Endpoint, incarnation: u32) {
        let deferred = match endpoint {
            Endpoint::Node(slot) => {
                let node = self.nodes.get_mut(usize::from(slot));
                let Some(node) = node.filter(|node| node.paused && node.incarnation == incarnation) else {
                    return;
                };
                node.pause(&self.ctx, false);
                std::mem::take(&mut node.deferred)
            }
            Endpoint::Client(number) => {
                let client = self.clients.get_mut(usize::from(number));
                let Some(client) = client.filter(|client| client.paused && client.incarnation == incarnation)
                else {
                    return;
                };
                client.pause(false);
                Vec::new()
            }
        };
        self.ctx.note(Line::Resumed(endpoint));
        for event in deferred {
            self.ctx.queue.push(self.ctx.now, event);
        }
        self.something_changed();
    }

    fn start(&mut self, endpoint: Endpoint) {
        match endpoint {
            Endpoint::Node(slot) => {
                let Some(node) = self.nodes.get_mut(usize::from(slot)).filter(|node| !node.is_up()) else {
                    return;
                };
                node.begin(&mut self.ctx);
                let id = node.id;
                self.ctx.note(Line::Up(endpoint, id));
                if id == 0 {
                    self.ctx.world_in(100 * MILLISECOND, WorldEvent::Join(slot));
                }
                self.something_changed();
            }
            Endpoint::Client(number) => {
                let Some(client) = self.clients.get_mut(usize::from(number)).filter(|it| !it.up) else {
                    return;
                };
                client.begin(&mut self.ctx);
                self.ctx.note(Line::Up(endpoint, 0));
            }
        }
    }

    /// Ends the fault phase and repairs everything.
    pub(crate) fn end_faults(&mut self) {
        self.ctx.calm = true;
        self.ctx.workload.send_replace(Workload::Normal);
        self.ctx.refusal = 0.0;
        self.ctx.note(Line::Calm);
        for endpoint in self.nodes().into_iter().chain(self.clients()) {
            self.ctx.network.slow_down(endpoint, 0);
            let incarnation = match endpoint {
                Endpoint::Node(slot) => self.nodes.get(usize::from(slot)).map(|node| node.incarnation),
                Endpoint::Client(number) => self.clients.get(usize::from(number)).map(|it| it.incarnation),
            };
            let incarnation = incarnation.unwrap_or(0);
            self.resume(endpoint, incarnation);
            if let Endpoint::Node(slot) = endpoint
                && self.nodes.get(usize::from(slot)).is_some_and(|node| node.server.draining)
            {
                self.ctx.world_in(SECOND, WorldEvent::Repair(Repair::Stop(slot, incarnation)));
            }
            self.start(endpoint);
        }
        let links = between(&self.nodes(), &self.nodes());
        let links = [links, between(&self.nodes(), &self.clients())].concat();
        let Context { now, queue, random, network, .. } = &mut *self.ctx;
        network.heal_all(*now, queue, random, &links);
        self.something_changed();
    }
}
