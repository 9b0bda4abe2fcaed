//! Interleavings that random faults rarely produce, or that have a stricter expected outcome. Each run starts
//! with one of them, on a key of its own, and the seed still chooses all delays.

mod nodes;
mod waiters;

use clap::ValueEnum;
use ticketing_kernel as kernel;

use super::{Endpoint, Step, World, between, fail};
use crate::client::{self, ScriptedAcquire};
use crate::context;
use crate::plan::Plan;
use crate::time::{MILLISECOND, SECOND, Time};

/// The opening of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Script {
    /// A client dies before its grant is sent, with another waiter in the queue.
    UnsentGrant,
    /// An extension crosses the grant on the network.
    CrossingExtension,
    /// A client learns of its grant from a verify, and the leader changes.
    VerifiedGrant,
    /// Requests on closed connections arrive late, for all clients.
    FailingProxies,
    /// A connection closes while it has a writer and readers in the queue.
    ClosingConnection,
    /// A waiter lowers its limit, and the leader changes.
    LoweredLimit,
    /// A dead waiter is granted the key, and the leader changes.
    DeadWaiter,
    /// A lease expires during a quorum outage, with waiters behind it.
    QuorumOutage,
    /// The leader logs a grant during a quorum outage, restarts, and is elected again.
    RestartedLeader,
    /// Leadership moves to a node whose idle peer connections are dead.
    SilentPeers,
    /// The holders' connections die, and the leader is reachable only early in their leases.
    BriefAvailability,
    /// The target of a leadership transfer crashes.
    TransferTargetCrash,
    /// A leadership transfer starts while a follower's disk is stalled.
    StalledFollower,
    /// All servers refuse connections for several seconds.
    ServerOutage,
    /// The leader is partitioned from its peers, while a waiter's connection to the next one is dead.
    SilentSuccessor,
    /// A client can reach only a deposed leader, for longer than a proposal may take.
    IsolatedLeader,
    /// A standalone server starts slowly, grants a lock and restarts.
    SlowStart,
    /// A member moves to another machine, and a node crashes meanwhile.
    Replacement,
    /// Transfers and a rolling restart, which must cause no client error.
    Maintenance,
    /// A deposed leader acknowledges an extension after its successor has granted the key.
    StaleExtension,
    /// The leader changes after a waiter's first deadline.
    LongWait,
}

const READER: ScriptedAcquire = ScriptedAcquire {
    limit: 5,
    wait_secs: 30,
    lease_secs: 30,
    hold: 20 * SECOND,
    later_limits: &[],
    granted_by: None,
};
const WRITER: ScriptedAcquire = ScriptedAcquire { limit: 1, ..READER };
const LONG: ScriptedAcquire =
    ScriptedAcquire { wait_secs: 600, lease_secs: 250, hold: 140 * SECOND, ..WRITER };

impl Script {
    /// The scripts that last minutes, and therefore run only on request.
    pub const LONG: [Self; 2] = [Self::StaleExtension, Self::LongWait];

    /// The script of a seed. Consecutive seeds take turns.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        let all: Vec<_> =
            Self::value_variants().iter().filter(|script| !Self::LONG.contains(script)).collect();
        *all[usize::try_from(seed % all.len() as u64).unwrap_or(0)]
    }

    /// Changes the parameters that the script depends on.
    pub(crate) fn adjust(self, plan: &mut Plan) {
        if matches!(
            self,
            Self::StalledFollower | Self::ServerOutage | Self::SlowStart | Self::RestartedLeader
        ) {
            (plan.durable, plan.loses_quorum, plan.has_state_dir) = (true, false, false);
        }
        if Self::LONG.contains(&self) {
            (plan.clients, plan.workers) = (2, 0);
        }
        if self == Self::SlowStart {
            (plan.nodes, plan.log_memory) = (1, None);
        }
    }
}

impl World {
    pub(crate) fn perform(&mut self, script: Script) -> Step {
        let delay = self.random.between(4 * SECOND, 8 * SECOND);
        self.pass(delay)?;
        let leader = self.leader().unwrap_or(0);
        match script {
            Script::StaleExtension => self.stale_extension(leader),
            Script::LongWait => self.long_wait(leader),
            Script::UnsentGrant => self.unsent_grant(),
            Script::CrossingExtension => self.crossing_extension(),
            Script::VerifiedGrant => self.verified_grant(leader),
            Script::FailingProxies => self.failing_proxies(),
            Script::ClosingConnection => self.closing_connection(),
            Script::LoweredLimit => self.lowered_limit(leader),
            Script::DeadWaiter => self.dead_waiter(leader),
            Script::QuorumOutage => self.quorum_outage(leader),
            Script::TransferTargetCrash => self.without_loss(|world| world.transfer_target_crash(leader)),
            Script::StalledFollower => self.without_loss(|world| world.stalled_follower(leader)),
            Script::RestartedLeader => self.restarted_leader(leader),
            Script::SilentPeers => self.without_loss(|world| world.silent_peers(leader)),
            Script::BriefAvailability => self.brief_availability(),
            Script::ServerOutage => self.server_outage(),
            Script::SilentSuccessor => self.silent_successor(leader),
            Script::IsolatedLeader => self.isolated_leader(leader),
            Script::SlowStart => self.slow_start(),
            Script::Replacement => self.replacement(),
            Script::Maintenance => self.without_loss(Self::maintenance),
        }
    }

    /// Starts an acquire, and lets it reach the log.
    fn acquire(&mut self, number: u8, acquire: ScriptedAcquire) -> Step {
        client::with(number, |_, client| client.start_scripted(acquire));
        self.pass(SECOND / 2)
    }

    /// Requires that a free key is granted within `limit`.
    fn expect_service(&mut self, limit: Time) -> Step {
        self.pass(100 * MILLISECOND)?;
        self.acquire(0, ScriptedAcquire { granted_by: Some(kernel::now() + limit), ..WRITER })
    }

    /// Resets a client's connections, and keeps it from opening new ones.
    fn isolate(&mut self, number: u8, lasts: Time) {
        self.disconnect(number);
        self.cut(between(&[Endpoint::Client(number)], &self.nodes()), lasts);
    }

    /// Requires that no auto-renewed lock is lost.
    fn without_loss(&mut self, script: impl FnOnce(&mut Self) -> Step) -> Step {
        let lost = || context::with(|ctx| ctx.ledger.count.lost);
        script(self)?;
        if self.wait(6 * SECOND, |_| lost() > 0)? {
            fail("Healthy holder", format!("{} auto-renewed locks were lost", lost()));
        }
        Ok(())
    }
}
