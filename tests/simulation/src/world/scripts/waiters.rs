//! Scripts in which a waiter loses its connection or its leader.

use ticketing_kernel::{self as kernel, ConnId, Side};

use super::{LONG, READER, WRITER};
use crate::client::ScriptedAcquire;
use crate::time::{MILLISECOND, SECOND, Time};
use crate::world::faults::Crash;
use crate::world::{Endpoint, Step, World, between};
use crate::{context, server};

impl World {
    pub(super) fn outage_with_one_address(&mut self, leader: u8) -> Step {
        // The clients have the address of node 0.
        if leader != 0 {
            self.transfer(Some(0));
        }
        // The checker excuses a waiter whose client has only just started.
        self.pass(6 * SECOND)?;
        self.expect("node 0 is the leader", 0, |world| world.leader() == Some(0))?;
        self.acquire(0, WRITER)?;
        self.acquire(1, WRITER)?;
        // Only a bare quorum resumes, and the leader has the longest log. A successor would restore the queue entry.
        for (index, follower) in self.followers(0).into_iter().enumerate() {
            self.pause(follower, if index + 1 < self.quorum() { 9 * SECOND } else { 20 * SECOND });
        }
        self.request_grant();
        self.pass(9 * SECOND)?;
        self.expect("the acquires are indeterminate", 5 * SECOND, |_| {
            context::with(|ctx| ctx.ledger.count.uncertain) > 0
        })?;
        self.pass(SECOND)
    }

    pub(super) fn stale_extension(&mut self, leader: u8) -> Step {
        self.acquire(0, ScriptedAcquire { hold: 58 * SECOND, ..LONG })?;
        // The client extends this wait after a minute.
        self.acquire(1, ScriptedAcquire { wait_secs: 256, ..LONG })?;
        self.pass(55 * SECOND)?;
        self.isolate_with_client(leader, 6 * SECOND);
        // Each new leader keeps the unclaimed grant, so that the client finally learns of it from a verify.
        for round in 0..140 {
            self.pass(1_500 * MILLISECOND)?;
            self.transfer(None);
            if round == 3 {
                self.isolate(1, 198 * SECOND);
            }
        }
        Ok(())
    }

    pub(super) fn isolated_leader(&mut self, leader: u8) -> Step {
        self.isolate_with_client(leader, 13 * SECOND);
        self.acquire(1, WRITER)?;
        self.pass(2 * SECOND)?;
        self.acquire(0, ScriptedAcquire { granted_by: Some(kernel::now() + 3 * SECOND), ..WRITER })?;
        self.pass(13 * SECOND)?;
        self.unacknowledged_grant()
    }

    /// The followers commit a grant without the leader's knowledge, and it expires before its client can reattach.
    fn unacknowledged_grant(&mut self) -> Step {
        // The earlier locks on this key must have ended.
        self.pass(2 * WRITER.hold)?;
        let Some(leader) = self.leader().map(Endpoint::Node) else { return Ok(()) };
        let followers: Vec<_> = self.nodes().into_iter().filter(|&node| node != leader).collect();
        self.cut(followers.iter().map(|&node| (node, leader)).collect(), 13 * SECOND);
        self.cut(between(&[Endpoint::Client(1)], &followers), 13 * SECOND);
        self.acquire(1, ScriptedAcquire { lease_secs: 1, hold: 0, ..WRITER })?;
        self.pass(18 * SECOND)
    }

    /// A stalled quorum delays a short grant, whose response then waits for a renewal. Leadership moves meanwhile,
    /// and the grant expires before the next leader serves.
    pub(super) fn expired_in_flight(&mut self, mut leader: u8) -> Step {
        let has_expired = |_: &Self| context::with(|ctx| ctx.grants_expired_in_flight > 0);
        // The transfer can overtake the renewal, and the successor then delivers the grant. That needs another attempt.
        for _ in 0..5 {
            self.delay_grant_during_transfer(leader)?;
            if self.wait(25 * SECOND, has_expired)? {
                return Ok(());
            }
            leader = self.leader().unwrap_or(leader);
        }
        self.expect("the grant expires in flight", SECOND, has_expired)
    }

    fn delay_grant_during_transfer(&mut self, leader: u8) -> Step {
        self.acquire(0, ScriptedAcquire { lease_secs: 2, ..WRITER })?;
        self.acquire(1, ScriptedAcquire { lease_secs: 1, ..WRITER })?;
        self.pass(800 * MILLISECOND)?;
        // The transfer waits for this client, whose lease expires meanwhile.
        self.pause(Endpoint::Client(0), SECOND);
        self.transfer(None);
        self.expect("a successor is announced", SECOND, |_| {
            server::cluster(leader).is_some_and(|cluster| cluster.state().borrow().gives_way)
        })?;
        let sync_time = self.random.between(650 * MILLISECOND, 750 * MILLISECOND);
        for slot in self.members.clone() {
            self.slow_disk(slot, sync_time, 20 * SECOND);
            Endpoint::Node(slot).machine().host.set_sync_time(sync_time, sync_time);
        }
        Ok(())
    }

    pub(super) fn isolate_with_client(&mut self, leader: u8, lasts: Time) {
        let isolated = [Endpoint::Node(leader), Endpoint::Client(1)];
        let others: Vec<_> = self.endpoints().into_iter().filter(|it| !isolated.contains(it)).collect();
        self.cut(between(&isolated, &others), lasts);
    }

    pub(super) fn long_wait(&mut self, leader: u8) -> Step {
        self.acquire(0, LONG)?;
        self.acquire(0, LONG)?;
        self.acquire(1, ScriptedAcquire { granted_by: Some(kernel::now() + 290 * SECOND), ..LONG })?;
        self.pass(265 * SECOND)?;
        self.crash_node(leader, SECOND);
        self.pass(30 * SECOND)
    }

    pub(super) fn unsent_grant(&mut self) -> Step {
        self.acquire(0, ScriptedAcquire { hold: 2_200 * MILLISECOND, ..WRITER })?;
        self.acquire(1, WRITER)?;
        self.acquire(1, WRITER)?;
        self.acquire(0, ScriptedAcquire { granted_by: Some(kernel::now() + 5 * SECOND), ..WRITER })?;
        self.break_connections_of(1, ("choke", |id| id.choke(Side::Server, 0)));
        self.pause(Endpoint::Client(1), SECOND);
        self.pass(SECOND / 2)?;
        self.disconnect(1);
        self.crash(Endpoint::Client(1), Crash::Process, SECOND);
        self.pass(5 * SECOND)
    }

    pub(super) fn crossing_extension(&mut self) -> Step {
        self.acquire(0, ScriptedAcquire { hold: 1_200 * MILLISECOND, ..WRITER })?;
        self.acquire(1, ScriptedAcquire { later_limits: &[3], ..READER })?;
        self.break_connections_of(1, ("stall", |id| id.stall(Side::Server, 700 * MILLISECOND)));
        self.pass(2 * SECOND)
    }

    pub(super) fn verified_grant(&mut self, leader: u8) -> Step {
        self.acquire(0, ScriptedAcquire { hold: 1_500 * MILLISECOND, ..WRITER })?;
        self.acquire(1, ScriptedAcquire { wait_secs: 2, ..WRITER })?;
        self.isolate(1, 1_800 * MILLISECOND);
        self.pass(3 * SECOND)?;
        self.crash_node(leader, SECOND);
        self.pass(5 * SECOND)
    }

    pub(super) fn lost_responses(&mut self) -> Step {
        let links = self.nodes().into_iter().flat_map(|node| [0, 1].map(|it| (node, Endpoint::Client(it))));
        self.cut(links.collect(), 16 * SECOND);
        self.pass(25 * SECOND)
    }

    pub(super) fn silent_successor(&mut self, leader: u8) -> Step {
        self.acquire(0, ScriptedAcquire { hold: 7 * SECOND, ..WRITER })?;
        self.acquire(1, ScriptedAcquire { granted_by: Some(kernel::now() + 9 * SECOND), ..WRITER })?;
        // A guess that is right for some seeds.
        let next = Endpoint::Node((leader + 1) % self.plan.nodes);
        let hosts = (Endpoint::Client(1).machine().host, next.machine().host);
        self.break_connections(|_, it| (it.client, it.server) == hosts, ("silence", ConnId::silence));
        self.cut(between(&[Endpoint::Node(leader)], &self.nodes()), 8 * SECOND);
        self.pass(9 * SECOND)
    }

    pub(super) fn failing_proxies(&mut self) -> Step {
        for _ in 0..20 {
            (0..self.plan.clients).for_each(|number| self.fail_proxy(number, SECOND / 2));
            self.pass(2 * SECOND)?;
        }
        Ok(())
    }

    pub(super) fn closing_connection(&mut self) -> Step {
        self.acquire(0, READER)?;
        [WRITER, READER, READER, READER].into_iter().try_for_each(|acquire| self.acquire(1, acquire))?;
        // The engine removes reattached waiters in an arbitrary order.
        self.disconnect(1);
        self.pass(2 * SECOND)?;
        self.crash(Endpoint::Client(1), Crash::Process, SECOND);
        self.pass(5 * SECOND)
    }

    pub(super) fn lowered_limit(&mut self, leader: u8) -> Step {
        self.acquire(0, READER)?;
        self.acquire(0, READER)?;
        self.acquire(0, ScriptedAcquire { wait_secs: 3, ..WRITER })?;
        self.acquire(1, ScriptedAcquire { later_limits: &[2], ..READER })?;
        self.pass(3 * SECOND)?;
        self.crash_node(leader, SECOND);
        self.pass(5 * SECOND)
    }

    pub(super) fn dead_waiter(&mut self, leader: u8) -> Step {
        self.acquire(0, ScriptedAcquire { hold: 2 * SECOND, ..WRITER })?;
        self.acquire(1, WRITER)?;
        // The hold, the failover and one grace period.
        self.acquire(0, ScriptedAcquire { granted_by: Some(kernel::now() + 8 * SECOND), ..WRITER })?;
        self.crash(Endpoint::Client(1), Crash::Process, SECOND);
        self.pass(SECOND)?;
        self.crash_node(leader, SECOND);
        self.pass(8 * SECOND)
    }
}
