//! Scripts in which leaders are slow, and the cluster must still settle on one.

use ticketing_kernel::{self as kernel, ConnId};

use super::partitions::{have_holds_returned, start_default_hold};
use super::{LONG, READER};
use crate::client::{self, ScriptedAcquire};
use crate::plan::Plan;
use crate::time::{MILLISECOND, MINUTE, SECOND, Time};
use crate::trace::note;
use crate::world::faults::Crash;
use crate::world::topology::status;
use crate::world::{Endpoint, Step, World, between};
use crate::{context, server};

const SYNC_MILLIS: [Time; 10] = [300, 0, 100, 200, 250, 350, 400, 500, 700, 1000];

/// One data center, the default limit and the highest one.
const ROUND_TRIP_MILLIS: [u16; 3] = [0, 150, 500];

/// Longer than the election timeout takes to decay.
const STABLE_TIME: Time = 35 * SECOND;

/// The duration of each pause of a new leader. It exceeds the default election timeout.
const PAUSE: Time = 900 * MILLISECOND;

/// The time in which the engine of a new leader restores a very large table.
const RESTORE_TIME: Time = 3 * SECOND;

/// What delays every new leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stall {
    None,
    Engine,
    Process,
}

/// Sixty consecutive seeds cover all combinations.
pub(super) fn sweep(plan: &mut Plan, seed: u64) {
    let index = usize::try_from(seed % 60).unwrap_or(0);
    plan.slow_sync_time = SYNC_MILLIS[index % 10] * MILLISECOND;
    plan.round_trip_millis = ROUND_TRIP_MILLIS[index / 10 % 3];
    plan.nodes = if index < 30 { 3 } else { 5 };
    (plan.durable, plan.loses_quorum, plan.has_state_dir, plan.log_memory) = (true, false, false, None);
}

pub(super) fn grants() -> u64 {
    context::with(|ctx| ctx.ledger.count.granted)
}

impl World {
    /// The leader fails while all nodes are slow. A successor serves within the bound of `docs/operations/cluster.md`, and stays.
    pub(super) fn slow_failover(&mut self, leader: u8, stall: Stall) -> Step {
        let (sync_time, round_trip) =
            (self.plan.slow_sync_time, Time::from(self.plan.round_trip_millis) * MILLISECOND);
        self.slow_all_disks(sync_time);
        for (from, to) in between(&self.nodes(), &self.nodes()).into_iter().filter(|_| round_trip > 0) {
            kernel::set_latency(from.machine().host, to.machine().host, round_trip * 9 / 20, round_trip / 2);
        }
        let before = self.term();
        self.expect_term(before, 15 * SECOND)?;

        let attempt = 2 * SECOND + 12 * sync_time + 12 * round_trip;
        let (start, crash) = (kernel::now(), self.any_crash());
        let deadline = start
            + match stall {
                Stall::None => attempt,
                Stall::Engine => attempt + RESTORE_TIME,
                Stall::Process => 3 * attempt,
            };
        if stall == Stall::Engine {
            server::all(|nodes| {
                nodes.iter_mut().for_each(|node| node.server.engine_stall = Some(RESTORE_TIME));
            });
        }
        self.crash(Endpoint::Node(leader), crash, 60 * MINUTE);
        let left = || deadline.saturating_sub(kernel::now());
        loop {
            self.expect("a leader is elected", left(), |world| world.leader().is_some())?;
            let (term, leader) = (self.term(), self.leader());
            if stall == Stall::Process {
                self.pause(Endpoint::Node(leader.unwrap_or(0)), PAUSE);
                self.wait(PAUSE, |world| world.term() != term)?;
            }
            let uncertain = || context::with(|ctx| ctx.ledger.count.uncertain);
            let (granted, was_uncertain) = (grants(), uncertain());
            let is_settled = |world: &Self| grants() > granted || world.term() != term;
            self.request_grant();
            // A client that has not learned of the election yet sends that request to the crashed leader.
            self.expect("the leader serves", left(), |world| {
                is_settled(world) || uncertain() > was_uncertain
            })?;
            if !is_settled(self) {
                self.request_grant();
                self.expect("the leader serves", left(), is_settled)?;
            }
            if self.term() == term {
                note(format_args!(
                    "settled after {} ms and {} terms",
                    (kernel::now() - start) / MILLISECOND,
                    term - before
                ));
                return self.expect_term(term, STABLE_TIME);
            }
            self.expect("only a paused leader is deposed", 0, |_| stall == Stall::Process)?;
            self.expect("its epoch ends", left(), |world| world.leader() != leader)?;
        }
    }

    /// Makes every fsync take about `sync_time`, until the script repairs its faults.
    pub(super) fn slow_all_disks(&mut self, sync_time: Time) {
        for slot in self.members.clone() {
            self.slow_disk(slot, sync_time, 60 * MINUTE);
            Endpoint::Node(slot).machine().host.set_sync_time(sync_time * 19 / 20, sync_time);
        }
    }

    /// A node misses an election that fails, and learns of its term from a rejected pre-vote. If that restarted its
    /// timeout, it would reject the next candidate for another 4 s.
    pub(super) fn missed_election(&mut self) -> Step {
        // Each outage doubles the timeouts.
        for _ in 0..3 {
            self.cut(between(&self.nodes(), &self.nodes()), 5 * SECOND);
            self.pass(5 * SECOND)?;
            self.repair()?;
            self.expect_grant(8 * SECOND)?;
        }
        let leader = self.leader().unwrap_or(0);
        let candidate = self.any_follower(leader);
        let mut absent = self.nodes();
        absent.retain(|node| ![leader, candidate].map(Endpoint::Node).contains(node));
        self.cut(between(&absent, &self.nodes()), 60 * MINUTE);
        self.request_grant();
        self.pass(2 * SECOND)?;

        // The delay lets the leader crash before it receives the vote request.
        let term = self.term();
        self.slow_down(Endpoint::Node(leader), 100 * MILLISECOND, 60 * MINUTE);
        self.transfer(Some(candidate));
        self.expect("the target campaigns", 2 * SECOND, |world| world.term() > term)?;
        self.crash(Endpoint::Node(leader), Crash::Power, 60 * MINUTE);
        self.pass(2 * SECOND)?;
        self.break_connections(|_, it| client::on(it.client).is_none(), ("reset", ConnId::reset));

        // The absent node's timeout has expired, and the candidate's does so within 2 s.
        self.repair_until(Time::MAX);
        self.expect_successor(leader, 3_500 * MILLISECOND)?;
        self.expect("the first election has failed", 0, |world| world.term() > term + 1)?;
        self.expect_grant(8 * SECOND)
    }

    pub(super) fn hung_engine(&mut self, leader: u8) -> Step {
        server::with(leader, |_, node| node.server.engine_stall = Some(60 * MINUTE));
        self.request_grant();
        self.expect("another node is the leader", 7 * SECOND, |world| {
            world.leader().is_some_and(|new| new != leader)
        })?;
        self.expect_service(3 * SECOND)?;
        self.pass(3 * SECOND)
    }

    pub(super) fn long_restore(&mut self, leader: u8) -> Step {
        // Enough items for five reports of progress.
        let share = ScriptedAcquire { limit: u16::MAX, lease_secs: 250, hold: 3 * MINUTE, ..READER };
        client::with(0, |_, client| (0..60).for_each(|_| client.start_scripted(share)));
        start_default_hold(1, "default", 32 * SECOND);
        let delay = self.random.between(SECOND, 11 * SECOND);
        self.pass(delay)?;
        self.acquire(1, LONG)?;
        let queue_entry = |slot| {
            let replica = server::cluster(slot)?.replica()?;
            replica.table().places().find(|entry| entry.key == LONG.key.as_bytes()).map(|entry| entry.place)
        };
        let entry = queue_entry(leader);
        let set_stalls = |slot, stalls: &[Time]| {
            server::with(slot, |_, node| node.server.restore_stalls = stalls.to_vec());
        };
        let has_used_stalls = |slot| server::with(slot, |_, node| node.server.restore_stalls.is_empty());

        let (term, successor) = (self.term(), self.any_follower(leader));
        set_stalls(successor, &[2 * SECOND; 5]);
        // The checker of progress would require the other nodes to replace the blocked one.
        self.nodes().into_iter().for_each(|node| self.degrade(node, 10 * SECOND));
        self.with_quorum(|world| {
            world.transfer(Some(successor));
            world.expect("the restore completes", 13 * SECOND, |world| world.leader() == Some(successor))?;
            world.expect_grant(3 * SECOND)?;
            world.expect("the hold returns", 32 * SECOND, |_| have_holds_returned())
        })?;
        self.expect("the long restore took one term", 0, |world| {
            has_used_stalls(successor) && world.term() == term + 1
        })?;
        self.expect("the waiter retains its position", 0, |_| {
            entry.is_some() && queue_entry(successor) == entry
        })?;

        set_stalls(leader, &[60 * MINUTE, 2 * SECOND]);
        self.transfer(Some(leader));
        self.expect("the next restore hangs", 5 * SECOND, |_| has_used_stalls(leader))?;
        self.expect_successor(leader, 7 * SECOND)?;
        self.expect_grant(3 * SECOND)
    }

    /// The highest term of any running node.
    pub(super) fn term(&self) -> u64 {
        self.members.iter().filter_map(|&slot| status(slot)).map(|status| status.term).fold(0, u64::max)
    }

    pub(super) fn request_grant(&self) {
        let acquire = ScriptedAcquire { key: "slow", limit: u16::MAX, hold: 0, ..READER };
        client::with(self.plan.clients - 1, |_, client| client.start_scripted(acquire));
    }

    /// Requires that the cluster grants locks, holds no election, and keeps its clients on the leader.
    fn expect_term(&mut self, term: u64, lasts: Time) -> Step {
        let (end, granted) = (kernel::now() + lasts, grants());
        while kernel::now() < end {
            self.request_grant();
            let pause = self.random.between(SECOND / 2, 3 * SECOND);
            let is_isolated = |&slot: &u8| {
                server::cluster(slot)
                    .is_some_and(|cluster| cluster.state().borrow().isolated_term == Some(term))
            };
            let was_isolated = self.wait(pause, |world| world.members.iter().any(is_isolated))?;
            self.expect("the leader names itself", 0, |_| !was_isolated)?;
            self.expect("the term is unchanged", 0, |world| world.term() == term)?;
        }
        self.expect("locks are granted", 0, |_| grants() > granted)
    }
}
