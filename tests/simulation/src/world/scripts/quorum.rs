//! Scripts that check how nodes and clients report a lost quorum.

use std::time::Duration;

use ticketing::HoldOptions;
use ticketing_cluster::{Cluster, Degradation, Quorum};
use ticketing_kernel::Pid;
use tokio::time::sleep;

use super::partitions::{UNTIL_REPAIR, have_holds_returned};
use super::{ScriptedAcquire, WRITER};
use crate::time::{MILLISECOND, SECOND, Time};
use crate::world::faults::Crash;
use crate::world::{Endpoint, Step, TICK, World, between, fail};
use crate::{client, context, server};

/// The fsync times of `slow-transfer`. At 1,400 ms, an election takes more than 7 s.
pub(super) const SYNC_MILLIS: [Time; 4] = [700, 1_400, 1_000, 0];

/// A loss is logged after 2 s and two checks. The rest allows for messages in flight, and for the sampling.
const REPORT_TIME: Time = 3 * SECOND + 2 * TICK;

/// The same from the start of a term: one check, and 7 s for the election.
const ELECTION_REPORT_TIME: Time = 7_500 * MILLISECOND + 2 * TICK;

/// Whether the node has logged a loss, and exports it for the alert.
fn has_reported_loss(cluster: &Cluster) -> bool {
    cluster.state().borrow().degraded.contains(&Degradation::QuorumLost)
}

/// Samples the verdict of a node. It runs on the node's machine, because the verdict depends on that clock.
async fn forbid_loss(slot: u8) {
    let mut previous = Duration::MAX;
    while let Some((silence, is_lost)) = server::cluster(slot)
        .map(|it| (it.out_of_touch(), it.quorum() == Quorum::Lost || has_reported_loss(&it)))
    {
        if is_lost {
            fail("Quorum", format!("node {slot} of a connected majority reports a loss after {silence:?}"));
        }
        if silence.saturating_sub(previous) > Duration::from_secs(2) {
            fail(
                "Quorum",
                format!("node {slot}: the time without contact jumps from {previous:?} to {silence:?}"),
            );
        }
        previous = silence;
        sleep(Duration::from_nanos(TICK)).await;
    }
}

impl World {
    /// Requires that no node reports a lost quorum during `script`, until that node crashes.
    pub(super) fn with_quorum(&mut self, script: impl FnOnce(&mut Self) -> Step) -> Step {
        let spawn =
            |&slot: &u8| Endpoint::Node(slot).machine().spawn(format!("monitor {slot}"), forbid_loss(slot));
        let monitors: Vec<_> = self.members.iter().map(spawn).collect();
        script(self)?;
        monitors.into_iter().filter(|pid| pid.is_alive()).for_each(Pid::kill);
        Ok(())
    }

    pub(super) fn slow_transfer(&mut self, mut leader: u8) -> Step {
        self.slow_all_disks(self.plan.slow_sync_time);
        for _ in 0..2 {
            // On such disks the target can fail its probe, and the operator then tries again.
            let term = self.term();
            for _ in 0..5 {
                self.transfer(None);
                if self.wait(15 * SECOND, |world| world.term() > term)? {
                    break;
                }
            }
            leader = self.expect_successor(leader, 30 * SECOND)?;
            self.expect_grant(10 * SECOND)?;
        }
        // The election timeouts have grown, so the followers now wait for seconds before they start a term.
        self.crash(Endpoint::Node(leader), Crash::Power, UNTIL_REPAIR);
        self.expect_successor(leader, 30 * SECOND).map(drop)
    }

    /// A minority with the leader is cut off, then one without it, and then every node during an election.
    pub(super) fn lost_quorum(&mut self) -> Step {
        for has_leader in [true, false] {
            let leader = self.leader().unwrap_or(0);
            let mut nodes = self.nodes();
            nodes.sort_by_key(|&node| (node == Endpoint::Node(leader)) == has_leader);
            let (majority, minority) = nodes.split_at(self.quorum());
            self.cut(between(majority, minority), UNTIL_REPAIR);
            if has_leader {
                self.expect("the leader reports the loss", REPORT_TIME, |_| {
                    server::cluster(leader).is_some_and(|it| has_reported_loss(&it))
                })?;
            }
            // A follower on the leader's side has received its heartbeats for another leader lease.
            self.expect_reports(minority, if has_leader { 1_200 * MILLISECOND } else { REPORT_TIME })?;
            self.repair()?;
            self.expect_reports(&[], 8 * SECOND)?;
            self.pass(SECOND)?;
        }
        let (term, nodes) = (self.term(), self.nodes());
        self.slow_all_disks(200 * MILLISECOND);
        self.transfer(None);
        self.expect("an election starts", 5 * SECOND, |world| world.term() > term)?;
        self.cut(between(&nodes, &nodes), UNTIL_REPAIR);
        self.expect_reports(&nodes, ELECTION_REPORT_TIME)?;
        self.repair()
    }

    /// Each free key has one caller, because a second one would wait behind an uncommitted grant. Until the leader
    /// reports its lost quorum, such a waiter cannot be distinguished from that of a held key.
    pub(super) fn holds_without_quorum(&mut self, leader: u8) -> Step {
        let start = |keys: &[&str], options: HoldOptions| {
            let keys = keys.iter().map(ToString::to_string).collect();
            client::with(1, |ctx, client| client.start_hold_in_outage(ctx, keys, options));
        };
        let (options, secs) = (HoldOptions::default(), Duration::from_secs);
        self.acquire(0, ScriptedAcquire { lease_secs: 60, hold: 40 * SECOND, ..WRITER })?;
        // These are queued before the outage, and their time ends after the leader has reported it.
        for options in [options.with_wait(secs(8)), options.with_deadline(secs(8))] {
            start(&[WRITER.key], options);
            start(&[WRITER.key], options.with_limit(2));
        }
        self.pass(2 * SECOND)?;
        self.followers(leader).into_iter().for_each(|follower| self.pause(follower, 25 * SECOND));
        self.pass(100 * MILLISECOND)?;
        for millis in [500, 2_500, 3_500, 5_000, 8_000] {
            let options = options.with_wait(secs(30)).with_deadline(Duration::from_millis(millis));
            start(&[&format!("free-{millis}")], options);
            start(&[&format!("share-{millis}")], options.with_limit(2));
            start(&[&format!("first-{millis}"), &format!("second-{millis}")], options);
        }
        self.expect("all holds return", 20 * SECOND, |_| context::with(|ctx| ctx.default_holds == 0))?;
        self.pass(25 * SECOND)
    }

    /// The successor releases the key, so a rejection by the isolated leader could be stale. The caller reaches no other
    /// node, and must not skip its job.
    pub(super) fn isolated_try_lock(&mut self, leader: u8) -> Step {
        self.acquire(0, ScriptedAcquire { hold: SECOND, ..WRITER })?;
        self.isolate_with_client(leader, UNTIL_REPAIR);
        let options = HoldOptions::default().with_wait(Duration::ZERO);
        client::with(1, |ctx, client| client.start_hold_in_outage(ctx, vec![WRITER.key.into()], options));
        self.expect("the rejection waits for a confirmation", SECOND / 2, |_| {
            server::with(leader, |_, node| node.server.pending_rounds.is_some())
        })?;
        self.expect("the try-lock returns", 60 * SECOND, |_| have_holds_returned())?;
        self.repair()
    }

    fn expect_reports(&mut self, nodes: &[Endpoint], limit: Time) -> Step {
        self.expect(&format!("exactly {nodes:?} report a lost quorum"), limit, |world| {
            world.members.iter().all(|&slot| {
                server::cluster(slot).is_some_and(|it| has_reported_loss(&it))
                    == nodes.contains(&Endpoint::Node(slot))
            })
        })
    }
}
