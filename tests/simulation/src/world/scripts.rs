//! Interleavings that random faults rarely produce, or that have a stricter expected outcome. Each run starts
//! with one of them, on a key of its own, and the seed still chooses all delays.

use clap::ValueEnum;
use ticketing_kernel as kernel;

use super::faults::Crash;
use super::{Endpoint, Step, World, between, fail, is_voter};
use crate::client::{self, ScriptedAcquire};
use crate::plan::Plan;
use crate::time::{MILLISECOND, MINUTE, SECOND, Time};
use crate::{context, server};

/// The opening of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Script {
    /// A deposed leader acknowledges extensions after its successor has granted the key.
    StaleExtension,
    /// A connection closes while it has a writer and readers in the queue.
    ClosingConnection,
    /// A waiter lowers its limit, and the leader changes.
    LoweredLimit,
    /// A dead waiter is granted the key, and the leader changes.
    DeadWaiter,
    /// A lease expires during a quorum outage, with waiters behind it.
    QuorumOutage,
    /// The target of a leadership transfer crashes.
    TransferTargetCrash,
    /// A leadership transfer starts while a follower's disk is stalled.
    StalledFollower,
    /// All servers refuse connections for several seconds.
    ServerOutage,
    /// A standalone server starts slowly, grants a lock and restarts.
    SlowStart,
    /// A member moves to another machine, and a node crashes meanwhile.
    Replacement,
    /// Transfers and a rolling restart, which must cause no client error.
    Maintenance,
}

const READER: ScriptedAcquire =
    ScriptedAcquire { limit: 5, wait_secs: 30, lease_secs: 30, hold: 20 * SECOND, later_limits: &[], granted_by: None };
const WRITER: ScriptedAcquire = ScriptedAcquire { limit: 1, ..READER };

impl Script {
    /// The script of a seed. Consecutive seeds take turns.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        let all = Self::value_variants();
        all[usize::try_from(seed % all.len() as u64).unwrap_or(0)]
    }

    /// Changes the parameters that the script depends on.
    pub(crate) fn adjust(self, plan: &mut Plan) {
        if matches!(self, Self::StalledFollower | Self::ServerOutage | Self::SlowStart) {
            (plan.durable, plan.loses_quorum, plan.has_state_dir) = (true, false, false);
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
            Script::ClosingConnection => self.closing_connection(),
            Script::LoweredLimit => self.lowered_limit(leader),
            Script::DeadWaiter => self.dead_waiter(leader),
            Script::QuorumOutage => self.quorum_outage(leader),
            Script::TransferTargetCrash => self.without_loss(|world| world.transfer_target_crash(leader)),
            Script::StalledFollower => self.without_loss(|world| world.stalled_follower(leader)),
            Script::ServerOutage => self.server_outage(),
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

    /// Requires that no auto-renewed lock is lost.
    fn without_loss(&mut self, script: impl FnOnce(&mut Self) -> Step) -> Step {
        let lost = || context::with(|ctx| ctx.ledger.count.lost);
        script(self)?;
        if self.wait(6 * SECOND, |_| lost() > 0)? {
            fail("Healthy holder", format!("{} auto-renewed locks were lost", lost()));
        }
        Ok(())
    }

    fn stale_extension(&mut self, leader: u8) -> Step {
        self.acquire(0, ScriptedAcquire { hold: 6_500 * MILLISECOND, ..WRITER })?;
        self.acquire(1, ScriptedAcquire { wait_secs: 9, later_limits: &[5; 8], ..READER })?;
        self.pass(4 * SECOND)?;
        let isolated = [Endpoint::Node(leader), Endpoint::Client(1)];
        let others: Vec<_> = self.endpoints().into_iter().filter(|it| !isolated.contains(it)).collect();
        self.cut(between(&isolated, &others), 6 * SECOND);
        self.pass(2_500 * MILLISECOND)?;
        // Each new leader keeps the unclaimed grant, so that the client learns of it from a verify.
        self.transfer(None);
        self.pass(1_500 * MILLISECOND)?;
        self.transfer(None);
        self.cut(between(&[Endpoint::Client(1)], &self.nodes()), 2 * SECOND);
        self.disconnect(1);
        self.pass(8 * SECOND)
    }

    fn closing_connection(&mut self) -> Step {
        self.acquire(0, READER)?;
        [WRITER, READER, READER, READER].into_iter().try_for_each(|acquire| self.acquire(1, acquire))?;
        // The engine removes reattached waiters in an arbitrary order.
        self.disconnect(1);
        self.pass(2 * SECOND)?;
        self.crash(Endpoint::Client(1), Crash::Process, SECOND);
        self.pass(5 * SECOND)
    }

    fn lowered_limit(&mut self, leader: u8) -> Step {
        self.acquire(0, READER)?;
        self.acquire(0, READER)?;
        self.acquire(0, ScriptedAcquire { wait_secs: 3, ..WRITER })?;
        self.acquire(1, ScriptedAcquire { later_limits: &[2], ..READER })?;
        self.pass(3 * SECOND)?;
        self.crash_node(leader, SECOND);
        self.pass(5 * SECOND)
    }

    fn dead_waiter(&mut self, leader: u8) -> Step {
        self.acquire(0, ScriptedAcquire { hold: 2 * SECOND, ..WRITER })?;
        self.acquire(1, WRITER)?;
        // The hold, the failover and one grace period.
        self.acquire(0, ScriptedAcquire { granted_by: Some(kernel::now() + 8 * SECOND), ..WRITER })?;
        self.crash(Endpoint::Client(1), Crash::Process, SECOND);
        self.pass(SECOND)?;
        self.crash_node(leader, SECOND);
        self.pass(8 * SECOND)
    }

    fn quorum_outage(&mut self, leader: u8) -> Step {
        let (starts, lasts) = (self.random.between(0, 2 * SECOND), self.random.between(6 * SECOND, 12 * SECOND));
        self.acquire(0, ScriptedAcquire { lease_secs: 3, ..WRITER })?;
        let granted_by = Some(kernel::now() + starts + lasts + 6 * SECOND);
        self.acquire(1, ScriptedAcquire { lease_secs: 3, granted_by, ..READER })?;
        self.pass(starts)?;
        for node in self.nodes().into_iter().filter(|&node| node != Endpoint::Node(leader)) {
            self.pause(node, lasts);
        }
        self.pass(lasts + 6 * SECOND)
    }

    fn transfer_target_crash(&mut self, leader: u8) -> Step {
        let target = (leader + 1) % self.plan.nodes;
        self.transfer(Some(target));
        self.pass_messages(12)?;
        self.crash_node(target, 8 * SECOND);
        Ok(())
    }

    fn stalled_follower(&mut self, leader: u8) -> Step {
        let stalled = (leader + 1 + u8::from(self.random.chance(0.5))) % self.plan.nodes;
        self.slow_disk(stalled, 60 * MINUTE, 20 * SECOND);
        let delay = self.random.between(0, 10 * SECOND);
        self.pass(delay)?;
        self.transfer(None);
        self.expect("a healthy node is the leader", 3 * SECOND, |world| {
            world.leader().is_some_and(|new| new != leader && new != stalled)
        })
    }

    fn server_outage(&mut self) -> Step {
        let lasts = self.random.between(3 * SECOND, 5 * SECOND);
        self.nodes().into_iter().for_each(|node| self.crash(node, Crash::Process, lasts));
        self.pass(10 * SECOND)
    }

    fn slow_start(&mut self) -> Step {
        self.crash(Endpoint::Node(0), Crash::Process, 0);
        self.slow_disk(0, 60 * MINUTE, 5 * SECOND);
        self.pass(9 * SECOND)?;
        self.acquire(0, ScriptedAcquire { lease_secs: 10, ..WRITER })?;
        self.crash(Endpoint::Node(0), Crash::Process, 0);
        self.pass(11 * SECOND)
    }

    fn replacement(&mut self) -> Step {
        let (old, new) = (self.any_node(), self.plan.nodes);
        server::with(old, |_, node| {
            node.is_replaceable = true;
            node.operate(format!("/replace/n{old}"));
        });
        self.pass(SECOND)?;
        server::with(new, |_, node| node.member = old);
        self.members[usize::from(old)] = new;
        self.pass_messages(150)?;
        // An in-memory cluster of three survives the loss of only one member's state.
        let victim = if self.random.chance(0.3) { old } else { self.any_node() };
        self.crash_node(victim, SECOND);
        // A failover cancels the permission, but the new machine joins once the old one is decommissioned.
        self.wait(10 * SECOND, |_| is_voter(new))?;
        self.expect("the other members are voters", 20 * SECOND, |world| world.may_end(old))?;
        self.crash(Endpoint::Node(old), Crash::Power, Time::MAX / 2);
        self.expect("the replacement completes", 20 * SECOND, Self::is_complete)
    }

    fn maintenance(&mut self) -> Step {
        context::with(|ctx| ctx.forbids_errors = true);
        for slot in self.members.clone() {
            self.transfer(None);
            self.pass(2 * SECOND)?;
            self.stop(slot, 0);
            self.expect("the node rejoins", 20 * SECOND, Self::is_complete)?;
        }
        context::with(|ctx| ctx.forbids_errors = false);
        Ok(())
    }
}
