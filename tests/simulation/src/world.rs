//! A run: all processes, the event loop and the final checks.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::{oneshot, watch};

use crate::client::{self, Client};
use crate::cluster::elect;
use crate::cluster::members::Members;
use crate::context::{self, Context, Workload};
use crate::events::{Event, NodeEvent, Queue, WorldEvent};
use crate::executor;
use crate::lease_mutants::Extensions;
use crate::ledger::{Broken, Count, Ledger};
use crate::mutant::Mutant;
use crate::network::Network;
use crate::network::endpoint::{Endpoint, Side};
use crate::plan::{MAX_LONG_WAIT_SECS, Plan, is_extended};
use crate::random::Random;
use crate::record::Record;
use crate::release::Operator;
use crate::scripts;
use crate::server::{self, Node};
use crate::time::{self, MILLISECOND, MINUTE, SECOND, Time};
use crate::trace::{Line, Trace};

/// The time to settle after the last fault: the longest wait, an overdue response, a verify and a release.
const MAX_REQUEST_TIME: Time = (255 + 5 + 30 + 5 + 15) * SECOND;

/// A free key must be granted within this time.
const PROBE: Time = 20 * SECOND;

/// Longer than any lease, and a minute longer than a tombstone's lifetime.
const MAX_STATE_LIFETIME: Time = (600 + 60) * SECOND;

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Simulated time.
    pub simulated: Duration,
    /// The number of scheduled events.
    pub events: u64,
    /// Equal for identical runs.
    pub digest: u64,
    /// Event counts.
    pub count: Count,
    /// The first violation.
    pub broken: Option<Broken>,
    /// The last lines of the trace.
    pub trace: Vec<String>,
}

/// All processes and their shared state, while no task is running.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) ctx: Box<Context>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) clients: Vec<Client>,
}

/// The checkers that can end a run on a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checkers {
    /// The ledger, and each process's internal invariants.
    All,
    /// Only the ledger, which must detect a bug from its effects.
    Ledger,
    /// None: the history is checked afterwards.
    #[cfg(feature = "seeded-faults")]
    None,
}

/// Runs to completion or to the first violation.
pub(crate) fn run(seed: u64, mutant: Option<Mutant>, lines: usize, checkers: Checkers) -> Outcome {
    let Context { now, queue, ledger, trace, .. } = *simulate(seed, mutant, lines, checkers).ctx;
    Outcome {
        simulated: Duration::from_nanos(now),
        events: queue.pushed(),
        digest: trace.digest() ^ queue.pushed(),
        count: ledger.count,
        broken: ledger.broken().cloned(),
        trace: trace.lines(),
    }
}

/// Runs to completion, ignoring the ledger, and returns the violations in the clients' history.
#[cfg(feature = "seeded-faults")]
pub(crate) fn run_for_clients(seed: u64) -> Vec<ticketing_history::Violation> {
    let ctx = simulate(seed, None, 1, Checkers::None).ctx;
    ctx.record.violations(&ctx.ledger)
}

/// The runtime provides the production code's timers. Its clock is paused while any task is ready,
/// and then jumps to the next timer.
#[expect(clippy::expect_used, reason = "a run is impossible without a runtime")]
fn simulate(seed: u64, mutant: Option<Mutant>, lines: usize, checkers: Checkers) -> World {
    let ends_when_broken = matches!(checkers, Checkers::All | Checkers::Ledger);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(async {
        time::begin();
        executor::reset(Random::new(!seed));
        World::new(seed, mutant, lines, checkers == Checkers::All).put();
        let mut alarm = pin!(tokio::time::sleep(Duration::ZERO));
        poll_fn(|cx| {
            loop {
                match executor::step(cx.waker()) {
                    Ok(true) => continue,
                    Ok(false) => {}
                    Err(livelock) => {
                        context::with(|ctx| ctx.ledger.fail("Liveness", livelock));
                        return Poll::Ready(());
                    }
                }
                let mut world = World::take();
                let is_broken = ends_when_broken && world.ctx.ledger.broken().is_some();
                let next = world.ctx.queue.next_at().filter(|_| !world.ctx.over && !is_broken);
                let is_due = next.is_some_and(|at| at <= world.ctx.now);
                if is_due {
                    world.step();
                }
                world.put();
                let Some(next) = next else { return Poll::Ready(()) };
                if !is_due {
                    alarm.as_mut().reset(time::instant(next));
                    if alarm.as_mut().poll(cx).is_pending() {
                        return Poll::Pending;
                    }
                }
            }
        })
        .await;
        let world = World::take();
        executor::reset(Random::new(0));
        world
    })
}

impl World {
    fn new(seed: u64, mutant: Option<Mutant>, lines: usize, checks: bool) -> Self {
        let mut random = Random::new(seed);
        let plan = Plan::draw(&mut random, mutant, is_extended(seed));
        let network = Network::new(plan.nodes, plan.clients, plan.delay, plan.buffers);
        let operator = Operator::new(plan.nodes, plan.upgrade);
        let mut ctx = Box::new(Context {
            now: 0,
            queue: Queue::default(),
            random,
            network,
            members: Members::new(plan.nodes, operator.installed(0)),
            operator,
            ledger: Ledger::default(),
            record: Record::default(),
            trace: Trace::new(lines),
            checks,
            calm: false,
            fair: false,
            workload: watch::Sender::default(),
            refusal: 0.0,
            lost: Vec::new(),
            extensions: Extensions::default(),
            over: false,
            plan,
        });
        let Plan { nodes, clients, durable, .. } = ctx.plan;
        ctx.note(Line::Began { nodes, clients, durable });
        let nodes = (0..nodes).map(|slot| Node::initial_member(&mut ctx, slot)).collect();
        let clients = (0..clients).map(|number| Client::new(&mut ctx, number)).collect();
        ctx.world_in(SECOND, WorldEvent::Elect);
        let script_ends = if ctx.plan.is_extended { schedule_script(&mut ctx, seed) } else { 0 };
        ctx.world_in(script_ends + ctx.plan.fault_pause, WorldEvent::Fault);
        ctx.world_in(ctx.plan.faulty_for, WorldEvent::Calm);
        ctx.world_in(MINUTE, WorldEvent::Operate);
        Self { ctx, nodes, clients }
    }

    /// Takes the shared state back from the tasks, none of which is running.
    #[expect(clippy::expect_used, reason = "every `take` is followed by a `put`")]
    fn take() -> Self {
        let ctx = context::take().expect("a run is in progress");
        Self { ctx, nodes: server::take(), clients: client::take() }
    }

    fn put(self) {
        let Self { ctx, nodes, clients } = self;
        context::put(ctx);
        server::put(nodes);
        client::put(clients);
    }

    /// Processes the next event.
    fn step(&mut self) {
        let Some(event) = self.ctx.queue.pop() else { return };
        let ctx = &mut *self.ctx;
        match event {
            Event::Node { slot, incarnation, what } => {
                let node = self.nodes.get_mut(usize::from(slot));
                let Some(node) = node.filter(|node| node.is_up() && node.incarnation == incarnation) else {
                    return;
                };
                if node.paused {
                    return node.deferred.push(Event::Node { slot, incarnation, what });
                }
                let promotes = matches!(what, NodeEvent::Peer(_)) && !ctx.members.learners.is_empty();
                node_event(ctx, node, what);
                if promotes {
                    elect::promote(ctx, &mut self.nodes);
                }
            }
            Event::Arrives { conn, to } => {
                let Context { now, queue, random, network, .. } = ctx;
                network.arrive(*now, queue, random, conn, to);
            }
            Event::CheckAlive { conn, side } => {
                if ctx.network.is_dead(ctx.now, conn) {
                    ctx.network.give_up(conn, side);
                }
            }
            Event::World(what) => self.world_event(what),
        }
    }

    pub(crate) fn with_node(&mut self, slot: u8, act: impl FnOnce(&mut Context, &mut Node)) {
        if let Some(node) = self.nodes.get_mut(usize::from(slot)) {
            act(&mut self.ctx, node);
        }
    }

    pub(crate) fn with_client(&mut self, number: u8, act: impl FnOnce(&mut Context, &mut Client)) {
        if let Some(client) = self.clients.get_mut(usize::from(number)) {
            act(&mut self.ctx, client);
        }
    }

    /// Handles a connection attempt. The kernel accepts it even if the process is paused.
    fn connect(&mut self, client: u8, slot: u8, answer: oneshot::Sender<Option<u64>>) {
        let Some(node) = self.nodes.get(usize::from(slot)).filter(|node| node.is_up()) else {
            // The client may have exited.
            let _ = answer.send(None);
            return;
        };
        let Context { now, queue, random, network, .. } = &mut *self.ctx;
        let conn = network.open(random, client, slot);
        node.accept(conn);
        if answer.send(Some(conn)).is_err() {
            network.close(*now, queue, random, (conn, Side::Client));
        }
    }

    fn world_event(&mut self, what: WorldEvent) {
        match what {
            WorldEvent::Fault => self.fault(),
            WorldEvent::Script(step) => self.perform(step),
            WorldEvent::Repair(repair) => self.repair(repair),
            WorldEvent::Elect => {
                if elect::leader(&self.ctx, &self.nodes).is_none() {
                    elect::elect(&mut self.ctx, &mut self.nodes);
                }
            }
            WorldEvent::Depose => {
                if !self.ctx.calm {
                    elect::elect(&mut self.ctx, &mut self.nodes);
                }
            }
            WorldEvent::Resync => {
                for node in self.nodes.iter_mut().filter(|node| node.runs()) {
                    node.resync(&mut self.ctx);
                }
            }
            WorldEvent::Operate => self.operate(),
            WorldEvent::Agree(slot, incarnation) => self.poll_feature_levels(slot, incarnation),
            WorldEvent::Join(slot) => self.join(slot),
            WorldEvent::Connect { client, slot, answer } => self.connect(client, slot, answer),
            WorldEvent::GrantReceived(token) => self.ctx.ledger.check_wanted(token),
            WorldEvent::Burst(on) => {
                if !self.ctx.calm {
                    self.ctx.workload.send_replace(if on { Workload::Burst } else { Workload::Normal });
                    self.ctx.note(Line::Burst(on));
                }
            }
            WorldEvent::Calm => {
                self.end_faults();
                self.ctx.world_in(MINUTE, WorldEvent::Fair);
                self.ctx.world_in(3 * MINUTE, WorldEvent::Quiet);
            }
            WorldEvent::Fair => self.ctx.fair = !self.ctx.ledger.state_lost,
            WorldEvent::Quiet => {
                self.ctx.workload.send_replace(Workload::Quiet);
                let longer = if self.ctx.plan.is_extended { (MAX_LONG_WAIT_SECS - 255) * SECOND } else { 0 };
                self.ctx.world_in(MAX_REQUEST_TIME + longer, WorldEvent::Settled);
            }
            WorldEvent::Settled => {
                self.check_that_all_is_settled();
                for client in &mut self.clients {
                    client.start_probe(&self.ctx);
                }
                self.ctx.world_in(PROBE, WorldEvent::Probed);
            }
            WorldEvent::Probed => {
                self.check_probes();
                self.ctx.world_in(MAX_STATE_LIFETIME, WorldEvent::End);
            }
            WorldEvent::End => {
                if self.clients.iter().any(|client| client.up) {
                    for number in 0..self.ctx.plan.clients {
                        self.end_client(number, false);
                    }
                    self.ctx.world_in(15 * SECOND, WorldEvent::End);
                } else {
                    self.check_that_nothing_is_left();
                    self.ctx.record.check(&mut self.ctx.ledger);
                    self.ctx.over = true;
                }
            }
        }
    }

    /// A process without an ID requests one from the leader.
    fn join(&mut self, slot: u8) {
        let ctx = &mut *self.ctx;
        let leader = elect::leader(ctx, &self.nodes);
        let Some(node) = self.nodes.get_mut(usize::from(slot)) else { return };
        if !node.is_up() || node.id != 0 {
            return;
        }
        let link = leader.and_then(|index| u8::try_from(index).ok()).filter(|&leader| {
            ctx.network.connected(Endpoint::Node(slot), Endpoint::Node(leader)) && !node.paused
        });
        let Some(leader) = link else {
            let pause = ctx.random.between(300 * MILLISECOND, 2 * SECOND);
            return ctx.world_in(pause, WorldEvent::Join(slot));
        };
        node.id = ctx.members.admit((slot, node.incarnation), node.release.reads);
        let learner = node.id;
        self.with_node(leader, |ctx, leader| leader.add_learner(ctx, learner));
    }
}

/// Schedules the script of an extended run, and returns when it ends.
fn schedule_script(ctx: &mut Context, seed: u64) -> Time {
    for &(at_ms, step) in scripts::of(seed) {
        ctx.world_in(at_ms * MILLISECOND, WorldEvent::Script(step));
    }
    scripts::DURATION
}

fn node_event(ctx: &mut Context, node: &mut Node, what: NodeEvent) {
    match what {
        NodeEvent::Peer(message) => node.receive(ctx, *message),
        NodeEvent::Leads => node.refresh_leadership(ctx),
        NodeEvent::Propose(command) => node.propose(ctx, *command),
        NodeEvent::BatchOutcome { epoch, seq, outcome } => node.deliver_outcome(ctx, epoch, seq, outcome),
        NodeEvent::Epoch { epoch, begun } => node.epoch(ctx, epoch, begun),
    }
}
