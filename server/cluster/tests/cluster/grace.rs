//! A new cluster grants no locks until the leases of its predecessor have expired.

use std::time::Duration;

use crate::harness::{Clock, Harness, Memory, eventually, wait};

const GRACE_SECS: u8 = 250;
const GRACE: Duration = Duration::from_secs(GRACE_SECS as u64);

/// The key of the internal lock that represents the grace period.
const KEY: &[u8] = b" former leases";

#[test]
fn the_grace_period_continues_across_a_leader_change() {
    for memory in [Memory::Nothing, Memory::Log] {
        let mut harness = Harness::with_clock(3, memory, Clock::Grace);
        let start = harness.now();
        let elapsed = |harness: &Harness| Duration::from_nanos(harness.now() - start);
        let all_know = |harness: &Harness| (0..3).all(|slot| harness.since(slot, KEY).is_some());
        harness.init_in_grace(false, GRACE_SECS).unwrap();
        wait("every node has applied the grace period", || all_know(&harness));
        if memory == Memory::Nothing {
            harness.advance(GRACE / 2);
        }
        assert!(harness.up().all(|node| node.epoch().is_none() && node.status().held == 0));

        let leads = |slot: &usize| harness.node(*slot).status().role == "leader";
        let leader = eventually("a leader is elected", || (0..3).find(leads));
        harness.kill(leader);
        harness.restart(leader);
        harness.wait_for_vote(leader);
        wait("every node has applied the grace period again", || all_know(&harness));
        if memory == Memory::Nothing {
            // Half of the period is left. A node that restarted it would report all of it.
            let left = harness.node(leader).cluster.restart_grace_left().unwrap();
            assert!(left < GRACE * 3 / 4, "the new node waits for another {left:?}");
        }
        assert!(harness.up().all(|node| node.epoch().is_none()));

        harness.advance((GRACE - Duration::from_secs(1)).saturating_sub(elapsed(&harness)));
        harness.leader();
        assert!(elapsed(&harness) >= GRACE, "serving after only {:?}", elapsed(&harness));
        wait("the grace period has elapsed", || {
            harness.up().all(|node| node.cluster.restart_grace_left().is_none())
        });
    }
}
