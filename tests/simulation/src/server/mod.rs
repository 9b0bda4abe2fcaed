//! A server process: the production driver and sessions over a simulated log.

mod epoch;
mod log;
mod start;
mod tap;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ticketing_cluster::ClusterState;
use ticketing_engine::{BatchOutcome, Epoch, Nanos, Progress, Replica, Seq, Stats};
use ticketing_server::sans_io::Core;
use tokio::sync::watch;

use crate::cluster::raft::Raft;
use crate::context::{self, Context};
use crate::events::Event;
use crate::executor::{self, ProcessId};
use crate::ledger::holders::Holders;
use crate::ledger::queues::Queues;
use crate::network::endpoint::Endpoint;
use crate::release::Release;
use crate::socket::Socket;
use crate::time::{Clock, Time};

thread_local! {
    static NODES: RefCell<Vec<Node>> = const { RefCell::new(Vec::new()) };
}

/// The process in a slot. After it exits, a new incarnation replaces it.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) slot: u8,
    /// The incarnation number, incremented on every restart.
    pub(crate) incarnation: u32,
    up: bool,
    /// Paused, as by SIGSTOP. Events are deferred meanwhile.
    pub(crate) paused: bool,
    pub(crate) deferred: Vec<Event>,
    /// 0: none yet.
    pub(crate) id: u64,
    clock: Clock,
    pub(crate) hash_seed: [u64; 2],
    pub(crate) release: Release,
    pub(crate) raft: Raft,
    pub(crate) replica: Replica,
    pub(crate) saved: Option<Saved>,
    pub(crate) server: Server,
}

/// The applied state on disk.
#[derive(Debug)]
pub(crate) struct Saved {
    pub(crate) index: u64,
    pub(crate) table: Vec<u8>,
    /// The ages of its leases, as the ledger counts them.
    pub(crate) ages: Vec<(u64, Time)>,
    pub(crate) progress: Progress,
}

/// A process's state apart from Raft.
#[derive(Debug, Default)]
pub(crate) struct Server {
    core: Option<Core>,
    /// The node's state as the driver sees it.
    state: watch::Sender<ClusterState>,
    /// The last epoch that was proposed.
    last: Option<Epoch>,
    /// Whether that proposal is pending.
    asked: bool,
    /// The batches whose outcome is pending.
    pending_batches: BTreeMap<(Epoch, Seq), PendingBatch>,
    /// The server could not meet deadlines before these times.
    leading_since: Time,
    awake_since: Time,
    /// The log is applying backpressure.
    waits: bool,
    /// The ledger's model of the queues and the holders, and its epoch.
    queues: Queues,
    holders: Holders,
    deciding: Option<Epoch>,
    /// The engine's statistics, and the number of batches in flight.
    pub(crate) stats: (Stats, usize),
    turns: u64,
    /// The decider has had input or output since its last invariant check.
    has_decided: bool,
    pub(crate) draining: bool,
}

/// The callback for a batch's outcome, and the tokens that the batch issues.
struct PendingBatch {
    tokens: BTreeSet<u64>,
    notify: Box<dyn FnOnce(BatchOutcome) + Send + Sync>,
}

impl fmt::Debug for PendingBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tokens.fmt(f)
    }
}

/// Makes the nodes available to their tasks.
pub(crate) fn put(nodes: Vec<Node>) {
    NODES.set(nodes);
}

/// Takes the nodes back from their tasks.
pub(crate) fn take() -> Vec<Node> {
    NODES.take()
}

/// Gives a task access to its node, unless that process has exited.
fn with<R>((slot, incarnation): (u8, u32), act: impl FnOnce(&mut Context, &mut Node) -> R) -> Option<R> {
    let used = context::with(|ctx| {
        NODES.with_borrow_mut(|nodes| {
            let node =
                nodes.get_mut(usize::from(slot)).filter(|node| node.up && node.incarnation == incarnation)?;
            Some(act(ctx, node))
        })
    });
    used.flatten()
}

/// The address of the node in a slot.
pub(crate) fn address(slot: u8) -> String {
    format!("node-{slot}:5225")
}

impl Node {
    const fn process(&self) -> ProcessId {
        (Endpoint::Node(self.slot), self.incarnation)
    }

    /// The time of its own clock.
    pub(crate) fn local(&self, ctx: &Context) -> Nanos {
        self.clock.at(ctx.now)
    }

    pub(crate) const fn is_up(&self) -> bool {
        self.up
    }

    /// Whether it is up and not paused.
    pub(crate) const fn runs(&self) -> bool {
        self.up && !self.paused
    }

    /// Pauses or resumes the process.
    pub(crate) fn pause(&mut self, ctx: &Context, paused: bool) {
        self.paused = paused;
        if !paused {
            self.server.awake_since = ctx.now;
        }
        executor::pause(self.process(), paused);
    }

    /// A client has connected.
    pub(crate) fn accept(&self, conn: u64) {
        if let Some(core) = self.server.core.clone() {
            executor::spawn(self.process(), core.serve(Socket::of_server(conn), address(self.slot)));
        }
    }

    /// Drains the server, as in a graceful shutdown.
    pub(crate) fn drain(&mut self) {
        self.server.draining = true;
        if let Some(core) = &self.server.core {
            core.drain();
        }
    }

    /// How many connections it has.
    pub(crate) fn connections(&self) -> u64 {
        self.server.core.as_ref().map_or(0, Core::connections)
    }
}

impl Server {
    /// The time since which the server has been able to meet deadlines.
    fn ready(&self) -> Time {
        self.leading_since.max(self.awake_since)
    }
}
