//! Scripts in which the network between the nodes fails only in part.

use ticketing_cluster::Degradation;
use ticketing_kernel as kernel;

use super::degraded::BULK;
use super::elections::grants;
use crate::address::{BALANCER, ip};
use crate::time::{MILLISECOND, MINUTE, SECOND, Time};
use crate::world::faults::Crash;
use crate::world::paths::MIN_PACKET_LIMIT;
use crate::world::topology::status;
use crate::world::{Endpoint, Step, World, between};
use crate::{client, context, server};

/// The duration of a fault that the script repairs when it ends.
pub(super) const UNTIL_REPAIR: Time = 60 * MINUTE;

/// A leader whose entries are dropped yields within this time, and its successor serves.
const YIELD_TIME: Time = 7 * SECOND;

/// A leader that is cut off from its peers reports that to its clients within this time.
const NOTICE_TIME: Time = 4 * SECOND;

/// Only a full-size packet exceeds this many bytes.
const MAX_PACKET_LIMIT: u64 = 1_450;

/// The client that reaches the cluster through the load balancer.
const BALANCED: u8 = 1;

fn is_degraded(slot: u8) -> bool {
    server::cluster(slot)
        .is_some_and(|cluster| cluster.state().borrow().degraded.contains(&Degradation::ReplicationStalled))
}

fn is_isolated(slot: u8) -> bool {
    server::cluster(slot).is_some_and(|cluster| cluster.state().borrow().isolated_term.is_some())
}

pub(super) fn start_default_hold(client: u8, key: &'static str, duration: Time) {
    client::with(client, |ctx, client| client.start_default_hold(ctx, key, duration));
}

pub(super) fn have_holds_returned() -> bool {
    context::with(|ctx| ctx.default_holds == 0)
}

impl World {
    /// The followers, in a random order.
    pub(super) fn followers(&mut self, leader: u8) -> Vec<Endpoint> {
        let mut followers = self.nodes();
        followers.retain(|&node| node != Endpoint::Node(leader));
        let first = self.random.index(followers.len());
        followers.rotate_left(first);
        followers
    }

    /// Makes the leader's links lose the packets above a random size of at most `max_bytes`, and sends larger appends.
    fn narrow(&mut self, leader: u8, max_bytes: u64) -> Step {
        self.narrow_to(leader, &self.nodes(), max_bytes)
    }

    /// Like [`Self::narrow`], for only the links to these nodes.
    fn narrow_to(&mut self, leader: u8, nodes: &[Endpoint], max_bytes: u64) -> Step {
        let mut links = between(&[Endpoint::Node(leader)], nodes);
        if self.random.chance(0.3) {
            links.retain(|&(from, _)| from == Endpoint::Node(leader));
        }
        let max_bytes = self.random.between(MIN_PACKET_LIMIT, max_bytes);
        self.lose_large_packets(links, max_bytes, UNTIL_REPAIR);
        self.load(SECOND / 2, |_| ())?;
        self.expect("appends are dropped", SECOND, |_| {
            context::with(|ctx| ctx.ledger.count.dropped_appends > 0)
        })
    }

    /// Requires an effect of the leader's yield. The oldest pending entries may still fit in a packet when the leader
    /// resends them. Their commit is progress, so the time starts again, but only once.
    fn expect_yield(
        &mut self,
        leader: u8,
        effect: &'static str,
        has_occurred: impl Fn(&Self) -> bool,
    ) -> Step {
        let applied = || status(leader).map(|it| it.applied);
        let before = applied();
        self.expect(effect, YIELD_TIME, |world| has_occurred(world) || applied() != before)?;
        self.expect(effect, YIELD_TIME, |world| has_occurred(world))
    }

    pub(super) fn expect_successor(&mut self, leader: u8, limit: Time) -> Step<u8> {
        self.expect("another node is the leader", limit, |world| {
            world.leader().is_some_and(|new| new != leader)
        })?;
        Ok(self.leader().unwrap_or(leader))
    }

    /// Requires that a client is granted a lock within `limit`.
    pub(super) fn expect_grant(&mut self, limit: Time) -> Step {
        let granted = grants();
        self.request_grant();
        self.expect("a lock is granted", limit, |_| grants() > granted)
    }

    pub(super) fn repair(&mut self) -> Step {
        self.repair_until(Time::MAX);
        self.down_until.clear();
        self.expect("the cluster recovers", 30 * SECOND, |world| {
            world.is_complete() && !world.members.iter().any(|&slot| is_degraded(slot))
        })
    }

    pub(super) fn narrow_leader(&mut self, leader: u8) -> Step {
        start_default_hold(1, "default", 35 * SECOND);
        let delay = self.random.between(SECOND, 11 * SECOND);
        self.pass(delay)?;
        let term = self.term();
        self.narrow(leader, MAX_PACKET_LIMIT)?;
        self.expect_yield(leader, "another node is the leader", |world| {
            world.leader().is_some_and(|new| new != leader)
        })?;
        let successor = self.leader().unwrap_or(leader);
        self.expect_grant(2 * SECOND)?;
        self.expect("at most two terms were needed", 0, |world| world.term() <= term + 2)?;

        // The previous leader is a follower now, which stalls if large packets cannot reach it either.
        let (term, is_stalled) =
            (self.term(), self.narrow_links.contains(&(Endpoint::Node(successor), Endpoint::Node(leader))));
        self.load(SECOND, |_| ())?;
        self.pass(5 * SECOND)?;
        self.expect("exactly the stalled follower and its leader are degraded", 5 * SECOND, |world| {
            world
                .members
                .iter()
                .all(|&slot| is_degraded(slot) == (is_stalled && [leader, successor].contains(&slot)))
        })?;
        self.expect("the hold returns", 35 * SECOND, |_| have_holds_returned())?;
        self.expect("a stalled follower causes no election", 0, |world| world.term() == term)?;
        self.repair()
    }

    pub(super) fn narrow_majority(&mut self, leader: u8) -> Step {
        let followers = self.followers(leader);
        self.narrow_to(leader, &followers[1..], MAX_PACKET_LIMIT)?;
        self.expect_yield(leader, "another node is the leader", |world| {
            world.leader().is_some_and(|new| new != leader)
        })?;
        self.expect_grant(2 * SECOND)?;
        self.repair()
    }

    pub(super) fn failed_succession(&mut self, leader: u8) -> Step {
        // These disks leave time to interrupt the election.
        for slot in self.members.clone() {
            self.slow_disk(slot, 200 * MILLISECOND, UNTIL_REPAIR);
        }
        let (term, followers) = (self.term(), self.followers(leader));
        self.narrow(leader, MAX_PACKET_LIMIT)?;
        self.expect_yield(leader, "a follower campaigns", |world| world.term() > term)?;
        self.cut(between(&followers, &followers), 2_500 * MILLISECOND);
        let is_reelected = || status(leader).is_some_and(|it| it.role == "leader" && it.term > term);
        self.expect("a leader is elected", YIELD_TIME, |world| {
            is_reelected() || world.leader().is_some_and(|new| new != leader)
        })?;
        self.expect("the previous leader is not elected again", 0, |_| !is_reelected())?;
        self.repair()
    }

    pub(super) fn no_successor(&mut self, leader: u8) -> Step {
        for follower in self.followers(leader).into_iter().skip(self.quorum() - 1) {
            self.crash(follower, Crash::Process, UNTIL_REPAIR);
        }
        let term = self.term();
        // No entry of the load fits. A follower that received them all could be elected.
        self.narrow(leader, MIN_PACKET_LIMIT)?;
        let has_contact =
            || server::cluster(leader).is_some_and(|it| it.state().borrow().isolated_term.is_none());
        for _ in 0..2 {
            self.expect("the leader yields", YIELD_TIME, |_| !has_contact())?;
            self.expect("the leader resumes", YIELD_TIME, |_| has_contact() && is_degraded(leader))?;
        }
        self.expect("the term is unchanged", 0, |world| world.term() == term)?;
        let delay = self.random.between(0, 9 * SECOND);
        self.pass(delay)?;
        // Only the links: the other nodes stay down.
        self.repair_until(Time::MAX);
        self.expect_grant(8 * SECOND)?;
        self.repair()
    }

    pub(super) fn slow_quorum(&mut self, leader: u8) -> Step {
        let term = self.term();
        let has_yielded =
            |world: &Self| world.term() != term || world.members.iter().any(|&slot| is_degraded(slot));
        let bytes_per_second = self.random.between(12_000, 20_000);
        self.limit_bandwidth(Endpoint::Node(leader), bytes_per_second, 40 * SECOND);
        // A batch takes longer than its proposal may, so the epoch can end.
        self.nodes().into_iter().for_each(|node| self.degrade(node, 45 * SECOND));
        client::with(0, |_, client| (0..600).for_each(|_| client.start_scripted(BULK)));
        let is_unstable = self.wait(45 * SECOND, has_yielded)?;
        self.expect("slow links cause no election", 0, |_| !is_unstable)?;

        // Just below the time after which a disk counts as stalled.
        let sync_time = 3_800 * MILLISECOND;
        for slot in self.members.clone() {
            self.slow_disk(slot, sync_time, 20 * SECOND);
            Endpoint::Node(slot).machine().host.set_sync_time(sync_time, sync_time);
        }
        self.request_grant();
        let is_stalled =
            self.wait(25 * SECOND, |world| world.members.iter().any(|&slot| is_degraded(slot)))?;
        self.expect("a wait for the disk is progress", 0, |_| !is_stalled)
    }

    pub(super) fn stalled_disks(&mut self) -> Step {
        let term = self.term();
        let is_stalled = |world: &Self| world.members.iter().any(|&slot| is_degraded(slot));
        // The last lease expires within 10 s.
        self.kill_clients(MINUTE + 10 * SECOND);
        let is_unstable =
            self.wait(MINUTE + 12 * SECOND, |world| is_stalled(world) || world.term() != term)?;
        self.expect("an idle cluster keeps its leader", 0, |_| !is_unstable)?;

        // The disks recover at different times, so the leader's can be the first or the last.
        for slot in self.members.clone() {
            let lasts = self.random.between(8 * SECOND, 16 * SECOND);
            self.slow_disk(slot, 60 * MINUTE, lasts);
        }
        self.request_grant();
        let was_stalled = self.wait(22 * SECOND, is_stalled)?;
        self.expect("stalled disks do not count as stalled replication", 0, |_| !was_stalled)?;
        self.expect_grant(8 * SECOND)
    }

    pub(super) fn one_reachable_follower(&mut self, leader: u8) -> Step {
        let followers = self.followers(leader);
        self.crash(followers[1], Crash::Process, UNTIL_REPAIR);
        self.cut(between(&[Endpoint::Node(leader)], &followers[1..]), UNTIL_REPAIR);
        self.expect_successor(leader, 10 * SECOND)?;
        self.expect_grant(3 * SECOND)?;
        self.repair()
    }

    /// The degraded follower can itself be elected. The progress checker excuses such a leader, so this script has its
    /// own bound.
    pub(super) fn degraded_quorum(&mut self, leader: u8) -> Step {
        let (followers, lasts) = (self.followers(leader), 20 * SECOND);
        start_default_hold(0, "default", lasts + 15 * SECOND);
        let delay = self.random.between(SECOND, 11 * SECOND);
        self.pass(delay)?;
        self.cut(between(&[Endpoint::Node(leader)], &followers[2..]), UNTIL_REPAIR);
        if self.random.chance(0.5) {
            let percent = self.random.pick(&[5, 30, 100]).unwrap_or(0);
            self.lose_packets(followers[0], percent, lasts);
        } else {
            let bytes_per_second = self.random.between(5_000, 20_000);
            self.limit_bandwidth(followers[0], bytes_per_second, lasts);
        }
        // A leader change can reject a request as busy, so the client keeps sending new ones.
        let (end, mut granted_at) = (kernel::now() + lasts, kernel::now());
        while kernel::now() < end {
            let granted = grants();
            self.request_grant();
            self.pass(SECOND)?;
            if grants() > granted {
                granted_at = kernel::now();
            }
            self.expect("a lock is granted every 8 s", 0, |_| kernel::now() - granted_at < 8 * SECOND)?;
        }
        self.expect("the hold returns", 20 * SECOND, |_| have_holds_returned())?;
        self.repair()
    }

    pub(super) fn lagging_neighbour(&mut self, leader: u8) -> Step {
        let followers = self.followers(leader);
        let (neighbour, distant) = (followers[0], followers[1]);
        followers[2..].iter().for_each(|&node| self.crash(node, Crash::Process, UNTIL_REPAIR));
        self.pass(SECOND)?;
        // The leader appends entries that reach nobody, before it notices the partition.
        let delay = self.random.between(SECOND, 4 * SECOND);
        self.cut(between(&[Endpoint::Node(leader)], &[distant]), UNTIL_REPAIR);
        self.cut(between(&[Endpoint::Node(leader)], &[neighbour]), delay);
        self.request_grant();
        self.pass(delay)?;
        self.expect_successor(leader, 6 * SECOND)?;
        self.expect_grant(3 * SECOND)?;
        self.repair()
    }

    /// The checker of progress requires the service.
    pub(super) fn stale_dns(&mut self, leader: u8) -> Step {
        let mut nodes = self.followers(leader);
        nodes.insert(self.random.index(nodes.len() + 1), Endpoint::Node(leader));
        nodes[self.quorum()..].iter().for_each(|&node| self.crash(node, Crash::Power, UNTIL_REPAIR));
        self.pass(3 * SECOND)?;
        if let Endpoint::Node(slot) = nodes[0] {
            self.move_node(slot, 15 * SECOND);
        }
        self.pass(20 * SECOND)?;
        self.repair()
    }

    /// In [`Self::stale_dns`], the moved node often has a current log. It can then win an election over the connections
    /// that it opens, and no node needs to dial it. Here it lacks entries, so only a node that dials it can commit.
    pub(super) fn moved_follower(&mut self, leader: u8) -> Step {
        let followers = self.followers(leader);
        let Endpoint::Node(moved) = followers[0] else { unreachable!("a follower is a node") };
        let applied = || status(leader).map(|it| it.applied);
        let end_of_log = status(moved).map(|it| it.last_log_index);
        // The address changes first, because a simulated connection attempt in flight would follow the machine.
        self.move_node(moved, UNTIL_REPAIR);
        self.down_until.insert(followers[0], Time::MAX);
        self.request_grant();
        self.expect("the follower misses a commit", 3 * SECOND, |_| applied() > end_of_log)?;
        followers[self.quorum() - 1..].iter().for_each(|&node| self.crash(node, Crash::Power, UNTIL_REPAIR));
        self.request_grant();
        self.pass(SECOND)?;
        let before = applied();
        self.down_until.remove(&followers[0]);
        self.expect("the cluster commits with the moved node", 8 * SECOND, |_| applied() > before)?;
        self.expect_grant(3 * SECOND)?;
        self.repair()
    }

    /// Runs `script` while one client can reach the cluster only through a load balancer.
    pub(super) fn behind_balancer(&mut self, leader: u8, script: fn(&mut Self, u8) -> Step) -> Step {
        let restart = |world: &mut Self, uses_balancer| {
            client::with(BALANCED, |_, client| client.uses_balancer = uses_balancer);
            world.crash(Endpoint::Client(BALANCED), Crash::Process, 0);
            world.pass(SECOND)
        };
        kernel::set_name(BALANCER, ip(leader));
        restart(self, true)?;
        script(self, leader)?;
        restart(self, false)?;
        self.repair()
    }

    /// Like [`Self::expect`], while the balancer sends new connections to the leader.
    fn expect_balanced(&mut self, what: &str, limit: Time, condition: impl Fn() -> bool) -> Step {
        self.expect(what, limit, |world| {
            world.leader().inspect(|&leader| kernel::set_name(BALANCER, ip(leader)));
            condition()
        })
    }

    pub(super) fn isolated_behind_balancer(&mut self, leader: u8) -> Step {
        // The release is sent to the isolated leader, and the next block needs it within its deadline of 5 s.
        start_default_hold(BALANCED, "default", SECOND);
        self.pass(SECOND / 2)?;
        self.cut(between(&[Endpoint::Node(leader)], &self.nodes()), UNTIL_REPAIR);
        // The leader's notice can follow the successor's grace period, as `docs/operations/load-balancer.md` states.
        // This excuses only the queue positions of that client.
        context::with(|ctx| ctx.availability(BALANCED).disturbed_at = ctx.now);
        start_default_hold(0, "default", 0);
        let handoff_deadline = kernel::now() + 6 * SECOND;
        // The client has no other connection, so it cannot reach the successor before the leader's notice.
        self.expect_balanced("the leader reports its isolation", NOTICE_TIME, || {
            context::with(|ctx| ctx.availability(BALANCED).sample(kernel::now(), false));
            is_isolated(leader)
        })?;
        self.expect_balanced("the key is handed off", handoff_deadline - kernel::now(), have_holds_returned)?;
        // The ledger requires that the client's permanent holder keeps its lock, because its 10 s lease outlasts the notice.
        let end = kernel::now() + 10 * SECOND;
        self.expect_balanced("time passes", 11 * SECOND, || kernel::now() >= end)
    }

    pub(super) fn outage_behind_balancer(&mut self, leader: u8) -> Step {
        let (duration, delay) =
            (self.random.between(2 * SECOND, 35 * SECOND), self.random.between(0, 12 * SECOND));
        start_default_hold(BALANCED, "default", duration);
        self.pass(SECOND / 2)?;
        start_default_hold(BALANCED, "default", SECOND);
        self.pass(delay)?;
        let lasts = self.random.between(2 * SECOND, 15 * SECOND);
        self.followers(leader).into_iter().for_each(|follower| self.pause(follower, lasts));
        let delay = self.random.between(0, lasts);
        self.pass(delay)?;
        start_default_hold(BALANCED, "during", SECOND);
        self.expect_balanced("all holds return", 70 * SECOND, have_holds_returned)
    }
}
