//! A machine that runs the production server, and what the checkers know about its process.

pub(crate) mod durability;
pub(crate) mod foreign;
mod misconfiguration;
mod process;
pub(crate) mod replica;
mod tap;

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, PoisonError};

use ticketing_cluster::{Cluster, Stage, StartMode};
use ticketing_engine::{Epoch, Stats, Table};
use ticketing_kernel::Pid;
use tokio::sync::{Notify, oneshot};

use crate::address::{CLIENT_PORT, PEER_PORT, advertised, ip};
use crate::context::{self, Context};
use crate::ledger::holders::Holders;
use crate::ledger::queues::Queues;
use crate::ledger::quotas::Usage;
use crate::limits::Limits;
use crate::machine::Machine;
use crate::time::{Clock, Time};

pub(crate) use misconfiguration::Misconfiguration;

static NODES: Mutex<Vec<Node>> = Mutex::new(Vec::new());

#[derive(Debug)]
pub(crate) struct Node {
    /// The number of the machine.
    pub(crate) slot: u8,
    /// The number in its member name. It differs from `slot` on a replacement.
    pub(crate) member: u8,
    /// Its `--cluster`.
    pub(crate) member_list: Option<String>,
    pub(crate) mode: StartMode,
    pub(crate) misconfiguration: Option<Misconfiguration>,
    /// The limits of its next start.
    pub(crate) limits: Limits,
    pub(crate) machine: Machine,
    /// The server's lease clock.
    clock: Clock,
    /// The process may exit with an error once, as after a failed fsync.
    pub(crate) may_fail: bool,
    /// The end of the last partition that kept another node from reaching it: 0 before the first, and the maximum during one.
    pub(crate) partitioned_until: Time,
    /// Its node may be replaced or removed, so the process may exit.
    pub(crate) may_retire: bool,
    /// That has happened, and the process is not restarted.
    pub(crate) is_retired: bool,
    pub(crate) server: Server,
}

/// The state of one process.
#[derive(Debug, Default)]
pub(crate) struct Server {
    /// Set from the end of startup until shutdown begins.
    pub(crate) cluster: Option<Cluster>,
    stop: Option<oneshot::Sender<()>>,
    /// Acts like SIGHUP.
    pub(crate) reload: Arc<Notify>,
    limits: Limits,
    /// The index of the oldest version of the tenants file that may be in effect.
    oldest_policy: usize,
    usage: Usage,
    /// The table at the start of the latest epoch, from which its leader restores the engine.
    epoch_table: Option<Table>,
    /// The server could not meet deadlines before this time.
    ready_since: Time,
    /// The log is applying backpressure.
    waits: bool,
    /// When the open batch started to wait. Its decisions are no older.
    waiting_since: Option<Time>,
    /// The last commit or proposal, while a batch is in flight.
    pub(crate) committing_since: Option<Time>,
    /// The rounds of leader confirmation for which rejections of try-locks are waiting.
    pub(crate) pending_rounds: Option<RangeInclusive<u64>>,
    /// The last proposal. Few batches are in flight, so proposals stop soon after commits do.
    pub(crate) proposed_at: Time,
    /// The next iteration of a leader's driver blocks its thread for this long.
    pub(crate) engine_stall: Option<Time>,
    /// Each report of progress by a restore takes the last of these, and blocks its thread for that long.
    pub(crate) restore_stalls: Vec<Time>,
    /// The ledger's model of the queues and the holders, and its epoch.
    queues: Queues,
    holders: Holders,
    pub(crate) deciding: Option<Epoch>,
    /// The engine's statistics, and the number of batches in flight.
    pub(crate) stats: (Stats, usize),
    turns: u64,
    /// The decider has had input or output since its last invariant check.
    has_decided: bool,
    draining: bool,
}

pub(crate) fn all<R>(act: impl FnOnce(&mut Vec<Node>) -> R) -> R {
    act(&mut NODES.lock().unwrap_or_else(PoisonError::into_inner))
}

pub(crate) fn with<R>(slot: u8, act: impl FnOnce(&mut Context, &mut Node) -> R) -> R {
    context::with(|ctx| all(|nodes| act(ctx, &mut nodes[usize::from(slot)])))
}

/// The machine of the calling server process. `None` in a foreign cluster.
fn current() -> Option<u8> {
    let pid = Pid::current();
    all(|nodes| nodes.iter().find(|node| node.machine.pid == pid).map(|node| node.slot))
}

/// Blocks the calling thread, which runs the engine and Raft on this machine.
fn block_thread(slot: u8, lasts: Time) {
    with(slot, |_, node| node.machine.is_paused = true);
    std::thread::sleep(std::time::Duration::from_nanos(lasts));
    with(slot, |ctx, node| (node.machine.is_paused, node.machine.awake_since) = (false, ctx.now));
}

/// Computation takes no simulated time, so this stands in for a large table.
pub(crate) fn delay_restore() {
    if let Some(slot) = current()
        && let Some(stall) = with(slot, |_, node| node.server.restore_stalls.pop())
    {
        block_thread(slot, stall);
    }
}

pub(crate) fn cluster(slot: u8) -> Option<Cluster> {
    with(slot, |_, node| node.server.cluster.clone())
}

/// The value of `--cluster` for these machines.
pub(crate) fn member_list(machines: &[u8]) -> String {
    let entries = machines.iter().map(|&slot| {
        let member = with(slot, |_, node| node.member);
        format!("n{member}={}@{}", advertised(slot, PEER_PORT), advertised(slot, CLIENT_PORT))
    });
    entries.collect::<Vec<_>>().join(",")
}

impl Node {
    pub(crate) fn new(ctx: &mut Context, slot: u8) -> Self {
        let drift = ctx.plan.node_drift(&mut ctx.random);
        Self {
            slot,
            member: slot,
            machine: Machine::new(ip(slot), drift, &mut ctx.random),
            clock: Clock::new(0, 0, drift),
            member_list: None,
            mode: StartMode::Normal,
            misconfiguration: None,
            limits: Limits::default(),
            may_fail: false,
            partitioned_until: 0,
            may_retire: false,
            is_retired: false,
            server: Server::default(),
        }
    }

    /// Whether it has joined as a voter, and is not shutting down.
    pub(crate) fn is_voter(&self) -> bool {
        let state = self.server.cluster.as_ref().filter(|_| self.server.stop.is_some()).map(Cluster::state);
        state.is_some_and(|state| state.borrow().votes && state.borrow().stage == Stage::Member)
    }

    /// `None` unless the server is running.
    pub(crate) fn stage(&self) -> Option<Stage> {
        self.server
            .cluster
            .as_ref()
            .filter(|_| self.server.stop.is_some())
            .map(|it| it.state().borrow().stage)
    }

    /// Requests a graceful shutdown, as SIGTERM does.
    pub(crate) fn stop(&mut self) {
        self.server.stop = None;
    }

    /// The process was killed or is exiting.
    pub(crate) fn ended(&mut self) {
        // Its destructors must not run.
        std::mem::forget(std::mem::take(&mut self.server));
    }

    /// The time since which the server has been able to meet deadlines.
    fn ready(&self) -> Time {
        self.server.ready_since.max(self.machine.awake_since)
    }
}
