//! Server startup and exit.

use ticketing_cluster::FeatureLevels;
use ticketing_engine::{Config, Replica};
use ticketing_server::sans_io::Core;

use super::log::NodeLog;
use super::tap::Tap;
use super::{Node, Server};
use crate::cluster::raft::Raft;
use crate::context::Context;
use crate::events::WorldEvent;
use crate::executor;
use crate::mutant::Mutant;
use crate::random::Random;
use crate::time::{Clock, SECOND};

impl Node {
    /// The first process in a slot, an initial member of the cluster.
    pub(crate) fn initial_member(ctx: &mut Context, slot: u8) -> Self {
        let hash_seed = [ctx.random.any(), ctx.random.any()];
        let mut node = Self {
            slot,
            incarnation: 1,
            up: true,
            paused: false,
            deferred: Vec::new(),
            id: u64::from(slot) + 1,
            clock: new_clock(ctx),
            hash_seed,
            release: ctx.operator.initial_release(slot),
            raft: Raft::default(),
            replica: Replica::new(hash_seed),
            saved: None,
            server: Server::default(),
        };
        node.start(ctx);
        node
    }

    /// Terminates the process. Its disk survives.
    pub(crate) fn end(&mut self, ctx: &mut Context) {
        executor::end(self.process());
        (self.up, self.paused) = (false, false);
        self.deferred.clear();
        self.incarnation += 1;
        self.server = Server::default();
        self.raft.leading = None;
        self.raft.leader = None;
        self.raft.waiting.clear();
        if !ctx.plan.durable {
            (self.raft, self.saved) = (Raft::default(), None);
            self.replica = Replica::new(self.hash_seed);
            if !ctx.plan.is(Mutant::BlankUnderOldId) {
                self.id = 0;
            }
        }
    }

    /// Starts a new process in the slot. It keeps the old ID if it has a disk.
    pub(crate) fn begin(&mut self, ctx: &mut Context) {
        self.up = true;
        self.hash_seed = [ctx.random.any(), ctx.random.any()];
        // Either the process or the whole machine restarted.
        if ctx.random.chance(0.5) {
            self.clock = new_clock(ctx);
        }
        self.release = self.release.next(ctx.operator.installed(self.slot), ctx.plan.durable);
        self.load(ctx);
        if self.id != 0 {
            ctx.members.restarted(self.id, (self.slot, self.incarnation), self.release.reads);
        }
        self.start(ctx);
    }

    fn start(&mut self, ctx: &mut Context) {
        executor::begin(self.process(), self.clock, Random::new(ctx.random.any()));
        self.server.awake_since = ctx.now;
        if ctx.plan.is_extended {
            self.release.records = FeatureLevels::MAX;
        }
        let config = Config { hash_seed: self.hash_seed, ..Config::default() };
        let (slot, incarnation) = (self.slot, self.incarnation);
        let log = NodeLog::new((slot, incarnation), self.server.state.subscribe());
        match Core::new(executor::local_time, config, log, Tap::new((slot, incarnation))) {
            Ok((core, driver)) => {
                executor::spawn(self.process(), driver);
                self.server.core = Some(core);
            }
            Err(error) => ctx.ledger.fail("Start", format!("node {slot}: {error}")),
        }
        self.refresh_leadership(ctx);
        ctx.world_in(0, WorldEvent::Agree(self.slot, self.incarnation));
    }
}

/// The clock of a machine that has just booted or has been up for years. It does not start near
/// zero, because it could then not represent the start of a lease that predates the boot.
fn new_clock(ctx: &mut Context) -> Clock {
    let shown = ctx.random.between(1_000 * SECOND, 100_000_000 * SECOND);
    Clock::new(shown, ctx.now, ctx.plan.node_drift(&mut ctx.random))
}
