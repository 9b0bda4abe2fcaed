//! Fault injection.

use crate::cluster::elect;
use crate::context::Context;
use crate::events::{Repair, WorldEvent};
use crate::mutant::Mutant;
use crate::network::endpoint::{Endpoint, Side};
use crate::scripts::Step;
use crate::time::{MILLISECOND, MINUTE, SECOND, Time};
use crate::trace::Line;
use crate::world::World;

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillNode,
    PowerLoss,
    StopNode,
    PauseNode,
    IsolateNode,
    CutPair,
    CutOneWay,
    Split,
    CutClient,
    SlowEndpoint,
    Depose,
    ElectionStorm,
    Refusals,
    BreakConnections,
    FailingProxy,
    KillClient,
    PauseClient,
    Burst,
}

const FAULTS: [(u32, Fault); 18] = [
    (14, Fault::KillNode),
    (2, Fault::PowerLoss),
    (5, Fault::StopNode),
    (12, Fault::PauseNode),
    (9, Fault::IsolateNode),
    (5, Fault::CutPair),
    (7, Fault::CutOneWay),
    (5, Fault::Split),
    (8, Fault::CutClient),
    (6, Fault::SlowEndpoint),
    (8, Fault::Depose),
    (2, Fault::ElectionStorm),
    (6, Fault::Refusals),
    (12, Fault::BreakConnections),
    (8, Fault::FailingProxy),
    (6, Fault::KillClient),
    (7, Fault::PauseClient),
    (10, Fault::Burst),
];

type Links = Vec<(Endpoint, Endpoint)>;

/// All links between two groups, in both directions.
pub(crate) fn between(some: &[Endpoint], others: &[Endpoint]) -> Links {
    let pairs = some.iter().flat_map(|&one| others.iter().map(move |&other| (one, other)));
    pairs.filter(|(one, other)| one != other).flat_map(|(one, other)| [(one, other), (other, one)]).collect()
}

impl World {
    /// Injects one fault and schedules the next.
    pub(crate) fn fault(&mut self) {
        if self.ctx.calm {
            return;
        }
        self.ctx.ledger.count.faults += 1;
        let pause = self.ctx.random.around(self.ctx.plan.fault_pause);
        self.ctx.world_in(pause, WorldEvent::Fault);
        if self.ctx.plan.loses_quorum
            && self.ctx.now > self.ctx.plan.faulty_for / 2
            && !self.ctx.ledger.state_lost
        {
            return self.lose_quorum();
        }
        if let Some(fault) = self.ctx.random.weighted(&FAULTS) {
            self.inject(fault);
        }
    }

    fn inject(&mut self, fault: Fault) {
        let node = self.any_node();
        let client = self.any_client();
        match fault {
            Fault::KillNode => self.kill_node(node),
            Fault::PowerLoss => {
                if self.ctx.plan.durable {
                    (0..self.ctx.plan.nodes).for_each(|slot| self.kill_node(slot));
                } else {
                    self.kill_node(node);
                }
            }
            Fault::StopNode => self.stop_node(node),
            Fault::PauseNode => self.pause(Endpoint::Node(node)),
            Fault::IsolateNode => {
                let endpoints = self.nodes().into_iter().chain(self.clients()).collect::<Vec<_>>();
                self.cut(between(&[Endpoint::Node(node)], &endpoints));
            }
            Fault::CutPair => {
                let other = self.any_node();
                self.cut(between(&[Endpoint::Node(node)], &[Endpoint::Node(other)]));
            }
            Fault::CutOneWay => {
                let others = self.nodes();
                let mut links = between(&[Endpoint::Node(node)], &others);
                let outward = self.ctx.random.chance(0.5);
                links.retain(|(from, _)| (*from == Endpoint::Node(node)) == outward);
                self.cut(links);
            }
            Fault::Split => {
                let (mut some, mut others) = (Vec::new(), Vec::new());
                for endpoint in self.nodes().into_iter().chain(self.clients()) {
                    if self.ctx.random.chance(0.5) { some.push(endpoint) } else { others.push(endpoint) }
                }
                self.cut(between(&some, &others));
            }
            Fault::CutClient => {
                let mut links = between(&[Endpoint::Client(client)], &[Endpoint::Node(node)]);
                if self.ctx.random.chance(0.5) {
                    links.remove(self.ctx.random.index(2));
                }
                self.cut(links);
            }
            Fault::SlowEndpoint => {
                let endpoint =
                    if self.ctx.random.chance(0.7) { Endpoint::Node(node) } else { Endpoint::Client(client) };
                let by = self.ctx.plan.slowness(&mut self.ctx.random);
                self.ctx.network.slow_down(endpoint, by);
                self.ctx.note(Line::Slow(endpoint, by));
                self.repair_in(MINUTE, Repair::Speed(endpoint));
            }
            Fault::Depose => elect::elect(&mut self.ctx, &mut self.nodes),
            Fault::ElectionStorm => {
                for _ in 0..self.ctx.random.between(5, 30) {
                    let pause = self.ctx.random.between(0, 3 * SECOND);
                    self.ctx.world_in(pause, WorldEvent::Depose);
                }
            }
            Fault::Refusals => {
                self.ctx.refusal = if self.ctx.random.chance(0.2) { 0.6 } else { 0.1 };
                self.ctx.note(Line::Refusing(true));
                self.repair_in(20 * SECOND, Repair::Accept);
                // The handling of a rejected batch is exercised only under load.
                self.inject(Fault::Burst);
            }
            Fault::BreakConnections => self.break_connections(),
            Fault::FailingProxy => {
                let lasts = self.ctx.random.between(SECOND, 20 * SECOND);
                self.ctx.network.fail_proxy(client, self.ctx.now + lasts);
                self.ctx.note(Line::FailingProxy(client, lasts));
                // Forces all waiters to reattach.
                self.hang_up_all(Endpoint::Client(client), Side::Client, true);
            }
            Fault::KillClient => {
                let with_reset = self.ctx.random.chance(0.7);
                self.end_client(client, !with_reset);
                self.repair_in(10 * SECOND, Repair::Start(Endpoint::Client(client)));
            }
            Fault::PauseClient => self.pause(Endpoint::Client(client)),
            Fault::Burst => {
                self.ctx.world_in(0, WorldEvent::Burst(true));
                let pause = self.ctx.random.between(SECOND, 20 * SECOND);
                self.ctx.world_in(pause, WorldEvent::Burst(false));
            }
        }
    }

    /// Performs a step of a script.
    pub(crate) fn perform(&mut self, step: Step) {
        let (nodes, clients) = (self.nodes(), self.clients());
        match step {
            Step::Acquire(client, acquire) => {
                self.with_client(client, |ctx, client| client.start_scripted(ctx, acquire));
            }
            Step::Depose => elect::elect(&mut self.ctx, &mut self.nodes),
            Step::IsolateWithLeader(client, lasts) => {
                let leader =
                    elect::leader(&self.ctx, &self.nodes).and_then(|index| nodes.get(index).copied());
                let (isolated, others): (Vec<_>, Vec<_>) = nodes
                    .iter()
                    .chain(&clients)
                    .partition(|&&it| Some(it) == leader || it == Endpoint::Client(client));
                self.cut_for(between(&isolated, &others), lasts);
            }
            Step::Isolate(client, lasts) => self.cut_for(between(&[Endpoint::Client(client)], &nodes), lasts),
            Step::Disconnect(client) => self.hang_up_all(Endpoint::Client(client), Side::Client, true),
            Step::Restart(client) => {
                self.end_client(client, false);
                self.repair_in(SECOND, Repair::Start(Endpoint::Client(client)));
            }
        }
    }

    fn any_node(&mut self) -> u8 {
        let any = self.ctx.random.index(self.nodes.len());
        // Prefer the leader, whose faults are the most interesting.
        let leader = elect::leader(&self.ctx, &self.nodes).filter(|_| self.ctx.random.chance(0.4));
        u8::try_from(leader.unwrap_or(any)).unwrap_or(0)
    }

    fn any_client(&mut self) -> u8 {
        u8::try_from(self.ctx.random.index(self.clients.len())).unwrap_or(0)
    }

    pub(crate) fn nodes(&self) -> Vec<Endpoint> {
        (0..self.ctx.plan.nodes).map(Endpoint::Node).collect()
    }

    pub(crate) fn clients(&self) -> Vec<Endpoint> {
        (0..self.ctx.plan.clients).map(Endpoint::Client).collect()
    }

    pub(crate) fn repair_in(&mut self, mean: Time, repair: Repair) {
        let pause = 10 * MILLISECOND + self.ctx.random.around(mean);
        self.ctx.world_in(pause, WorldEvent::Repair(repair));
    }

    fn cut(&mut self, links: Links) {
        let Context { now, queue, random, network, .. } = &mut *self.ctx;
        network.cut(*now, queue, random, &links);
        self.ctx.note(Line::Cut(links.clone()));
        let mean = if self.ctx.random.chance(0.2) { 2 * MINUTE } else { 10 * SECOND };
        self.repair_in(mean, Repair::Heal(links));
        self.something_changed();
    }

    fn cut_for(&mut self, links: Links, lasts: Time) {
        let Context { now, queue, random, network, .. } = &mut *self.ctx;
        network.cut(*now, queue, random, &links);
        self.ctx.note(Line::Cut(links.clone()));
        self.ctx.world_in(lasts, WorldEvent::Repair(Repair::Heal(links)));
        self.something_changed();
    }

    /// Schedules the election and resync that follow a change in connectivity.
    pub(crate) fn something_changed(&mut self) {
        let soon = self.ctx.random.between(400 * MILLISECOND, 1_200 * MILLISECOND);
        self.ctx.world_in(soon, WorldEvent::Elect);
        let soon = self.ctx.random.between(50 * MILLISECOND, 300 * MILLISECOND);
        self.ctx.world_in(soon, WorldEvent::Resync);
    }

    /// The number of voters that still have their state.
    fn voters_with_state(&self) -> usize {
        self.nodes.iter().filter(|node| node.is_up() && self.ctx.members.is_voter(node.id)).count()
    }

    /// Whether the cluster survives the loss of this node.
    pub(crate) fn may_end(&self, slot: u8) -> bool {
        let Some(node) = self.nodes.get(usize::from(slot)).filter(|node| node.is_up()) else { return false };
        let forgets = !self.ctx.plan.durable && self.ctx.members.is_voter(node.id);
        !forgets || self.voters_with_state() > self.ctx.members.quorum()
    }

    /// Kills a node, unless the cluster would not survive it.
    pub(crate) fn kill_node(&mut self, slot: u8) {
        if !self.may_end(slot) {
            return;
        }
        let with_reset = self.ctx.random.chance(0.7);
        self.end_node(slot, with_reset);
        let mean = if self.ctx.random.chance(0.3) { 50 * MILLISECOND } else { 15 * SECOND };
        self.repair_in(mean, Repair::Start(Endpoint::Node(slot)));
    }

    /// Terminates a process. With `with_reset`, its kernel survives and resets the connections.
    fn end_node(&mut self, slot: u8, with_reset: bool) {
        let endpoint = Endpoint::Node(slot);
        self.hang_up_all(endpoint, Side::Server, with_reset);
        self.with_node(slot, |ctx, node| {
            let learner = node.id;
            ctx.members.learners.retain(|&other| other != learner || ctx.plan.durable);
            node.end(ctx);
        });
        self.ctx.note(Line::Down(endpoint, if with_reset { "killed" } else { "gone" }));
        self.something_changed();
    }

    pub(crate) fn end_client(&mut self, number: u8, vanishes: bool) {
        let endpoint = Endpoint::Client(number);
        if !self.clients.get(usize::from(number)).is_some_and(|client| client.up) {
            return;
        }
        self.hang_up_all(endpoint, Side::Client, !vanishes);
        self.with_client(number, |ctx, client| client.end(ctx));
        self.ctx.note(Line::Down(endpoint, if vanishes { "gone" } else { "killed" }));
    }

    fn hang_up_all(&mut self, endpoint: Endpoint, side: Side, with_reset: bool) {
        let Context { now, queue, random, network, .. } = &mut *self.ctx;
        for id in network.ids_of(endpoint) {
            if with_reset {
                network.break_off(*now, queue, random, id);
                network.give_up(id, side);
            } else {
                network.vanish(*now, queue, random, id, side);
            }
        }
    }

    fn break_connections(&mut self) {
        let ids = self.ctx.network.ids().collect::<Vec<_>>();
        let share = if self.ctx.random.chance(0.2) { 1.0 } else { 0.25 };
        for id in ids {
            if !self.ctx.random.chance(share) {
                continue;
            }
            if let Some((client, slot)) = self.ctx.network.conn(id).map(|conn| (conn.client, conn.slot)) {
                self.ctx.note(Line::Broken { conn: id, client, slot });
            }
            let Context { now, queue, random, network, .. } = &mut *self.ctx;
            if random.chance(0.6) {
                network.break_off(*now, queue, random, id);
            } else {
                // One side loses the connection, and the other is not notified.
                let side = if random.chance(0.7) { Side::Client } else { Side::Server };
                network.vanish(*now, queue, random, id, side);
            }
        }
    }

    fn pause(&mut self, endpoint: Endpoint) {
        let incarnation = match endpoint {
            Endpoint::Node(slot) => {
                let Some(node) = self.nodes.get_mut(usize::from(slot)).filter(|node| node.runs()) else {
                    return;
                };
                node.pause(&self.ctx, true);
                node.incarnation
            }
            Endpoint::Client(number) => {
                let client = self.clients.get_mut(usize::from(number));
                let Some(client) = client.filter(|client| client.runs()) else { return };
                client.pause(true);
                client.incarnation
            }
        };
        self.ctx.note(Line::Paused(endpoint));
        let mean = if self.ctx.random.chance(0.5) { SECOND } else { 12 * SECOND };
        // Some clients never resume.
        let ends = matches!(endpoint, Endpoint::Client(_)) && self.ctx.random.chance(0.3);
        self.repair_in(
            mean,
            if ends { Repair::End(endpoint) } else { Repair::Resume(endpoint, incarnation) },
        );
        self.something_changed();
    }

    /// A graceful shutdown: the server drains, transfers leadership and exits.
    pub(crate) fn stop_node(&mut self, slot: u8) {
        if !self.may_end(slot) {
            return;
        }
        let Some(node) = self.nodes.get_mut(usize::from(slot)).filter(|node| node.runs()) else { return };
        node.drain();
        let incarnation = node.incarnation;
        self.ctx.note(Line::Draining(Endpoint::Node(slot)));
        self.repair_in(50 * MILLISECOND, Repair::HandOver(slot, incarnation));
        let pause = self.ctx.random.between(SECOND, 5 * SECOND);
        self.ctx.world_in(pause, WorldEvent::Repair(Repair::Stop(slot, incarnation)));
    }

    /// Makes a quorum lose its state at once.
    fn lose_quorum(&mut self) {
        let quorum = self.ctx.members.quorum();
        let voters = self.ctx.members.voters.clone();
        let slots = voters.iter().filter_map(|&voter| self.ctx.members.place(voter)).map(|place| place.0);
        for slot in slots.take(quorum).collect::<Vec<_>>() {
            self.with_node(slot, |ctx, node| {
                ctx.ledger.last_acknowledged = ctx.ledger.last_acknowledged.max(node.raft.log.last());
            });
            self.end_node(slot, true);
            self.repair_in(SECOND, Repair::Start(Endpoint::Node(slot)));
        }
        self.ctx.ledger.state_lost = true;
        if self.ctx.plan.is(Mutant::SurvivorsGoOn) {
            let lives = |voter: &u64| self.nodes.iter().any(|node| node.is_up() && node.id == *voter);
            self.ctx.members.voters.retain(lives);
        }
    }
}
