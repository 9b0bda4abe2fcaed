//! The controller of a run: it lets time pass, and acts on processes, links and disks.

mod checks;
mod degradations;
mod faults;
mod nemesis;
mod paths;
mod progress;
pub(crate) mod scripts;
mod topology;

use std::collections::BTreeMap;
use std::fmt;
use std::thread;
use std::time::Duration;

use ticketing_cluster::Stage;
use ticketing_kernel as kernel;
use ticketing_peer::ClusterId;

use crate::address;
use crate::client::{self, Client};
use crate::context;
use crate::machine::Machine;
use crate::plan::{Checkers, Plan};
use crate::random::Random;
use crate::server;
use crate::time::{MILLISECOND, SECOND, Time};
use crate::trace::note;

/// The interval at which the controller samples the processes.
const TICK: Time = 50 * MILLISECOND;

/// The shortest interval between the starts of a process that keeps failing.
const RESTART_DELAY: Time = SECOND;

/// A machine, by the number of its node or client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Endpoint {
    Node(u8),
    Client(u8),
}

/// One direction between two machines.
type Link = (Endpoint, Endpoint);

type Repair = Box<dyn FnOnce(&mut World)>;

/// The ledger has recorded a violation, which ends the run.
#[derive(Debug)]
pub(crate) struct Violated;

pub(crate) type Step<T = ()> = Result<T, Violated>;

pub(crate) struct World {
    plan: Plan,
    random: Random,
    /// The machines that run a server, including those that are joining or leaving.
    members: Vec<u8>,
    /// The machines of the voters and, during a membership change, those of its target.
    voters: Vec<Vec<u8>>,
    /// The machines whose addresses a starting client is given.
    client_seeds: Vec<u8>,
    domain: Option<ClusterId>,
    repairs: Vec<(Time, Repair)>,
    /// The machines that stay down until the given time. Any other is restarted when its process exits.
    down_until: BTreeMap<Endpoint, Time>,
    /// One item for each fault in effect.
    cuts: Vec<Link>,
    /// The links that lose large packets.
    narrow_links: Vec<Link>,
    /// The machine whose name still leads to its previous address.
    moved: Option<u8>,
    slow_machines: Vec<Endpoint>,
    slow_disks: Vec<u8>,
    /// The slow disks that exceed the supported fsync time.
    stalled_disks: Vec<u8>,
    degraded: Vec<Endpoint>,
    /// Each with the time since which DNS has been unreliable.
    lookup_faults: Vec<(Endpoint, Time)>,
    /// The last time at which the cluster served, or could not be expected to.
    served_at: Time,
    /// The same for a cluster that is slow.
    progressed_at: Time,
    /// The last time at which the leader, if any, did not report its isolation.
    connected_at: Time,
    /// The last time at which a leader was running.
    led_at: Time,
}

impl World {
    /// Starts all processes, and waits for the cluster.
    pub(crate) fn start(plan: Plan, random: Random) -> Step<Self> {
        context::with(|ctx| {
            client::all(|clients| clients.extend((0..plan.clients).map(|number| Client::new(ctx, number))));
        });
        kernel::set_buffer_bytes(plan.buffer_bytes);
        address::use_names(plan.uses_names);
        let mut world = Self {
            members: Vec::new(),
            voters: Vec::new(),
            client_seeds: (0..if plan.has_one_address { 1 } else { plan.nodes }).collect(),
            domain: None,
            plan,
            random,
            repairs: Vec::new(),
            down_until: BTreeMap::new(),
            cuts: Vec::new(),
            narrow_links: Vec::new(),
            moved: None,
            slow_machines: Vec::new(),
            slow_disks: Vec::new(),
            stalled_disks: Vec::new(),
            degraded: Vec::new(),
            lookup_faults: Vec::new(),
            served_at: 0,
            progressed_at: 0,
            connected_at: 0,
            led_at: 0,
        };
        let founders = (0..world.plan.nodes).map(|_| world.add_machine(None)).collect();
        world.configure(founders);
        world.expect("the cluster starts", 20 * SECOND, Self::is_complete)?;
        world.domain = server::cluster(0).and_then(|cluster| cluster.state().borrow().identity);
        Ok(world)
    }

    /// Lets time pass until the condition holds, at most for `limit`. Returns whether it holds.
    fn wait(&mut self, limit: Time, condition: impl Fn(&Self) -> bool) -> Step<bool> {
        let end = kernel::now() + limit;
        loop {
            let now = kernel::now();
            self.repair_until(now);
            self.supervise(now);
            paths::count_dropped_appends();
            self.check_progress(now);
            if self.plan.checkers != Checkers::History && context::with(|ctx| ctx.ledger.broken().is_some()) {
                return Err(Violated);
            }
            let holds = condition(self);
            if holds || now >= end {
                return Ok(holds);
            }
            let next = self.repairs.iter().map(|(at, _)| *at).fold(end.min(now + TICK), Time::min);
            thread::park_timeout(Duration::from_nanos(next - now));
        }
    }

    fn pass(&mut self, duration: Time) -> Step {
        self.wait(duration, |_| false).map(drop)
    }

    /// Waits for a random one of the next `max` writes between nodes, so that a fault can hit any step of
    /// a protocol.
    fn pass_messages(&mut self, max: u64) -> Step {
        let count = self.random.between(1, max);
        context::with(|ctx| ctx.peer_writes_left = count);
        self.wait(2 * SECOND, |_| context::with(|ctx| ctx.peer_writes_left == 0)).map(drop)
    }

    /// Requires that the condition holds within `limit`.
    fn expect(&mut self, what: &str, limit: Time, condition: impl Fn(&Self) -> bool) -> Step {
        if self.wait(limit, condition)? {
            return Ok(());
        }
        fail("Liveness", format!("expected within {} ms: {what}", limit / MILLISECOND));
        Err(Violated)
    }

    fn repair_in(&mut self, delay: Time, repair: impl FnOnce(&mut Self) + 'static) {
        self.repairs.push((kernel::now() + delay, Box::new(repair)));
    }

    fn repair_until(&mut self, time: Time) {
        while let Some(due) = self.repairs.iter().position(|(at, _)| *at <= time) {
            self.repairs.remove(due).1(self);
        }
    }

    fn supervise(&self, now: Time) {
        for endpoint in self.endpoints() {
            let stays_down = matches!(endpoint, Endpoint::Node(slot) if server::with(slot, |ctx, node| node.is_retired || ctx.crashed == Some(slot)));
            let machine = endpoint.machine();
            let is_delayed = machine.has_run_out_of_space() && now < machine.started_at + RESTART_DELAY;
            if !machine.is_up()
                && !stays_down
                && !is_delayed
                && self.down_until.get(&endpoint).is_none_or(|&at| at <= now)
            {
                self.start_process(endpoint);
            }
        }
    }

    fn start_process(&self, endpoint: Endpoint) {
        note(format_args!("start {endpoint:?}"));
        endpoint.with(|machine| machine.started_at = kernel::now());
        match endpoint {
            Endpoint::Node(slot) => server::with(slot, |_, node| node.start(&self.plan)),
            Endpoint::Client(number) => {
                client::with(number, |_, client| client.start(&self.client_seeds));
            }
        }
    }

    fn nodes(&self) -> Vec<Endpoint> {
        self.members.iter().copied().map(Endpoint::Node).collect()
    }

    fn endpoints(&self) -> Vec<Endpoint> {
        self.nodes().into_iter().chain((0..self.plan.clients).map(Endpoint::Client)).collect()
    }

    /// The machine whose engine decides in the latest epoch.
    fn leader(&self) -> Option<u8> {
        let epoch = context::with(|ctx| ctx.ledger.epoch)?;
        server::all(|nodes| {
            nodes.iter().find(|node| node.server.deciding == Some(epoch)).map(|node| node.slot)
        })
    }

    /// Whether there is a leader, and every member is a voter.
    fn is_complete(&self) -> bool {
        self.leader().is_some() && self.members.iter().all(|&slot| is_voter(slot))
    }

    const fn quorum(&self) -> usize {
        self.members.len() / 2 + 1
    }

    /// Whether the selected machines are a quorum, wherever a membership change stands.
    fn is_quorum(&self, is_selected: impl Fn(u8) -> bool) -> bool {
        self.voters.iter().all(|set| set.iter().filter(|&&slot| is_selected(slot)).count() > set.len() / 2)
    }

    /// Whether this machine is a voter, or a learner that a resize may promote at any moment.
    fn may_vote(&self, slot: u8) -> bool {
        let is_added =
            matches!(&self.voters[..], [old, new] if new.len() > old.len() && !old.contains(&slot));
        is_voter(slot)
            || is_added
                && server::with(slot, |ctx, node| {
                    node.stage() == Some(Stage::Member)
                        && ctx.ledger.membership.size() == self.voters[0].len()
                })
    }

    fn set_latency(&self, endpoint: Endpoint, extra: Time) {
        for (from, to) in between(&[endpoint], &self.endpoints()) {
            let (min, max) = (self.plan.delay / 2 + extra, self.plan.delay + extra);
            // A slow machine stays slow when another one is repaired.
            if extra > 0 || !self.slow_machines.iter().any(|slow| [from, to].contains(slow)) {
                kernel::set_latency(from.machine().host, to.machine().host, min, max);
            }
        }
    }
}

impl Endpoint {
    fn with<R>(self, act: impl FnOnce(&mut Machine) -> R) -> R {
        match self {
            Self::Node(slot) => server::all(|nodes| act(&mut nodes[usize::from(slot)].machine)),
            Self::Client(number) => client::all(|clients| act(&mut clients[usize::from(number)].machine)),
        }
    }

    fn machine(self) -> Machine {
        self.with(|machine| *machine)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(slot) => write!(f, "node {slot}"),
            Self::Client(number) => write!(f, "client {number}"),
        }
    }
}

/// All links between two groups, in both directions.
fn between(some: &[Endpoint], others: &[Endpoint]) -> Vec<Link> {
    let pairs = some.iter().flat_map(|&one| others.iter().map(move |&other| (one, other)));
    pairs.filter(|(one, other)| one != other).flat_map(|(one, other)| [(one, other), (other, one)]).collect()
}

fn is_voter(slot: u8) -> bool {
    server::with(slot, |_, node| node.is_voter())
}

fn fail(rule: &'static str, text: String) {
    context::with(|ctx| ctx.ledger.fail(rule, text));
}
