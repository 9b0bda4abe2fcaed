//! Scripts in which nodes fail or undergo maintenance, while the client processes stay healthy.

use ticketing_kernel::{self as kernel, ConnId};

use super::elections::grants;
use super::partitions::{UNTIL_REPAIR, have_holds_returned};
use super::{READER, WRITER};
use crate::client::{self, ScriptedAcquire};
use crate::context;
use crate::time::{MILLISECOND, MINUTE, SECOND, Time};
use crate::world::faults::Crash;
use crate::world::{Endpoint, Step, World, between};

impl World {
    pub(super) fn quorum_outage(&mut self, leader: u8) -> Step {
        let (starts, lasts) =
            (self.random.between(SECOND, 2 * SECOND), self.random.between(5 * SECOND, 12 * SECOND));
        self.acquire(0, ScriptedAcquire { lease_secs: 3, ..WRITER })?;
        let granted_by = Some(kernel::now() + starts + lasts + 6 * SECOND);
        self.acquire(1, ScriptedAcquire { lease_secs: 3, granted_by, ..READER })?;
        self.pass(starts)?;
        // With stalled disks, the leader usually remains the leader.
        let stalls = self.plan.durable && self.random.chance(0.7);
        for slot in (0..self.plan.nodes).filter(|&slot| slot != leader) {
            if stalls {
                self.slow_disk(slot, 60 * MINUTE, lasts);
            } else {
                self.pause(Endpoint::Node(slot), lasts);
            }
        }
        self.pass(lasts + 6 * SECOND)
    }

    pub(super) fn restarted_leader(&mut self, leader: u8) -> Step {
        // If other batches fill the pipeline, the release is never logged, and the lease has to expire in time.
        self.acquire(0, ScriptedAcquire { lease_secs: 10, hold: SECOND, ..WRITER })?;
        let granted_by = Some(kernel::now() + 15 * SECOND);
        self.acquire(1, ScriptedAcquire { lease_secs: 3, granted_by, ..WRITER })?;
        // Only a bare quorum restarts at first, so that the longest log wins.
        for offset in 1..self.plan.nodes {
            let lasts = if usize::from(offset) < self.quorum() { 6 * SECOND } else { 11 * SECOND };
            self.crash(Endpoint::Node((leader + offset) % self.plan.nodes), Crash::Process, lasts);
        }
        self.pass(SECOND / 2)?;
        self.crash(Endpoint::Node(leader), Crash::Process, 0);
        self.pass(15 * SECOND)
    }

    pub(super) fn silent_peers(&mut self, leader: u8) -> Step {
        self.transfer(None);
        self.pass(2 * SECOND)?;
        let host = Endpoint::Node(leader).machine().host;
        self.break_connections(|_, it| it.client == host, ("silence", ConnId::silence));
        self.transfer(Some(leader));
        self.expect_service(500 * MILLISECOND)
    }

    pub(super) fn brief_availability(&mut self) -> Step {
        let clients: Vec<_> = (0..self.plan.clients).map(Endpoint::Client).collect();
        // One of these windows starts shortly before a renewal is due.
        for delay in 0..4 {
            self.pass(delay * 800 * MILLISECOND)?;
            for number in 0..self.plan.clients {
                self.break_connections_of(number, ("silence", ConnId::silence));
            }
            self.pass(2_400 * MILLISECOND)?;
            self.cut(between(&clients, &self.nodes()), 5 * SECOND);
            self.pass(10 * SECOND)?;
        }
        Ok(())
    }

    pub(super) fn transfer_target_crash(&mut self, leader: u8) -> Step {
        let target = (leader + 1) % self.plan.nodes;
        if self.random.chance(0.5) {
            // A slow client delays the drain.
            self.pause(Endpoint::Client(1), SECOND);
        }
        self.transfer(Some(target));
        self.pass_messages(20)?;
        self.crash_node(target, 8 * SECOND);
        self.expect_service(2_500 * MILLISECOND)
    }

    pub(super) fn stalled_follower(&mut self, leader: u8) -> Step {
        // The oldest follower is the preferred target.
        let stalled = u8::from(leader == 0);
        self.slow_disk(stalled, 60 * MINUTE, 7 * SECOND);
        self.transfer(None);
        self.expect_service(400 * MILLISECOND)?;
        self.expect("a healthy node is the leader", 2 * SECOND, |world| {
            world.leader().is_some_and(|new| new != leader && new != stalled)
        })
    }

    pub(super) fn server_outage(&mut self) -> Step {
        let lasts = self.random.between(3 * SECOND, 5 * SECOND);
        self.nodes().into_iter().for_each(|node| self.crash(node, Crash::Process, lasts));
        self.pass(10 * SECOND)
    }

    pub(super) fn slow_start(&mut self) -> Step {
        self.crash(Endpoint::Node(0), Crash::Process, 0);
        self.slow_disk(0, SECOND, 8 * SECOND);
        self.pass(9 * SECOND)?;
        self.acquire(0, ScriptedAcquire { lease_secs: 10, ..WRITER })?;
        self.crash(Endpoint::Node(0), Crash::Process, 0);
        self.pass(11 * SECOND)
    }

    /// The ledger requires that the minimum does not end early.
    pub(super) fn long_minimum(&mut self, leader: u8) -> Step {
        let (start, minimum, downtime) = (kernel::now(), 25 * MINUTE, 20 * SECOND);
        let until = |elapsed: Time| (start + elapsed).saturating_sub(kernel::now());
        let is_deferred = || context::with(|ctx| ctx.ledger.pending_deferrals() > 0);
        client::with(0, |ctx, client| client.start_min_hold(ctx, WRITER.key, minimum));
        self.expect("the hold returns", 3 * SECOND, |_| context::with(|ctx| ctx.default_holds == 0))?;
        self.kill_clients(60 * MINUTE);

        let delay = self.random.between(0, MINUTE / 2);
        self.pass(delay)?;
        self.crash(Endpoint::Node(leader), Crash::Process, 5 * SECOND);
        // A long outage is cheap to simulate. The nodes can measure it, so it adds nothing.
        self.pass(until(MINUTE))?;
        self.nodes().into_iter().for_each(|node| self.crash(node, Crash::Process, 18 * MINUTE));
        // Long after the last entry, and later in the minimum than a new clock can represent.
        self.pass(until(23 * MINUTE))?;
        self.nodes().into_iter().for_each(|node| self.crash(node, Crash::Power, downtime));
        self.pass(until(minimum - 10 * SECOND))?;
        self.expect("the release is still deferred", 0, |_| is_deferred())?;
        self.expect("the minimum ends", until(minimum + downtime + MINUTE), |_| !is_deferred())?;

        self.down_until.clear();
        self.expect_service(2 * SECOND)?;
        self.pass(2 * SECOND)
    }

    /// A new leader must match each deferral with its grant. The permanent holders have older tokens and, after their
    /// renewals, newer leases. The ledger requires that no minimum ends early.
    pub(super) fn minimum_among_grants(&mut self, leader: u8) -> Step {
        // Just above the longest lease, which would otherwise cover the minimum.
        let minimum = 260 * SECOND;
        let (granted, deferrals) = (grants(), || context::with(|ctx| ctx.ledger.pending_deferrals()));
        for (key, other) in [("first", ScriptedAcquire { key: "shared", ..READER }), ("second", WRITER)] {
            client::with(0, |ctx, client| client.start_min_hold(ctx, key, minimum));
            self.expect("the hold returns", 3 * SECOND, |_| have_holds_returned())?;
            self.acquire(1, other)?;
        }
        self.pass(2 * SECOND)?;
        self.expect("a grant follows each deferral", 0, |_| deferrals() == 2 && grants() >= granted + 4)?;
        self.crash(Endpoint::Node(leader), Crash::Process, UNTIL_REPAIR);
        self.expect_successor(leader, 8 * SECOND)?;
        // An idle cluster is cheap to simulate.
        self.kill_clients(UNTIL_REPAIR);
        // A lost deferral shows only when its lease expires.
        self.pass(minimum + 2 * SECOND)?;
        self.expect("both minimums have ended", 0, |_| deferrals() == 0)?;
        self.repair()
    }

    /// A waiter reattaches 100 ms after the old leader has dismissed it, and the successor expires its entry meanwhile.
    /// The resulting `NotConnected` is the only error that a transfer may cause.
    pub(super) fn wait_ends_in_transfer(&mut self) -> Step {
        self.acquire(0, WRITER)?;
        context::with(|ctx| ctx.forbids_errors = true);
        for _ in 0..20 {
            client::with(1, |_, client| client.start_short_wait(WRITER.key));
            self.pass(30 * MILLISECOND)?;
        }
        self.pass(400 * MILLISECOND)?;
        self.transfer(None);
        self.pass(2 * SECOND)?;
        self.expect("a wait elapses before its client reattaches", 0, |_| {
            context::with(|ctx| ctx.waits_ended_in_leader_change > 0)
        })
    }

    pub(super) fn maintenance(&mut self) -> Step {
        context::with(|ctx| ctx.forbids_errors = true);
        for slot in self.members.clone() {
            // Some of these waits expire during the transfer.
            for _ in 0..20 {
                client::with(1, |_, client| {
                    client.start_scripted(ScriptedAcquire { wait_secs: 1, ..WRITER });
                });
                self.pass(30 * MILLISECOND)?;
            }
            self.pass(400 * MILLISECOND)?;
            self.transfer(None);
            self.pass(2 * SECOND)?;
            self.stop(slot, 0);
            self.expect("the node rejoins", 20 * SECOND, Self::is_complete)?;
        }
        context::with(|ctx| ctx.forbids_errors = false);
        Ok(())
    }
}
