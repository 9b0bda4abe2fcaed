//! Forced recovery after a majority of machines and disks is lost.

use std::fs;
use std::time::{Duration, Instant};

use ticketing_cluster::{Degradation, Init, InitError};

use crate::harness::{ExpectedLocks, Harness, Memory, block_on, init, wait};

/// Far above the wall clock, so that only the survivors can know the old tokens.
const OLD_TOKEN_FLOOR: u64 = 1 << 62;

const GRACE_SECS: u8 = 3;

fn force(harness: &Harness) -> Result<String, InitError> {
    let init = Init { restart_grace_secs: GRACE_SECS, ..init(&harness.slots) };
    block_on(init.force()).map(|identity| identity.to_string())
}

fn assert_rejected(harness: &Harness) {
    let error = force(harness).unwrap_err().to_string();
    assert!(error.contains("is alive, so --force is rejected"), "{error}");
}

/// Destroys these nodes and starts empty ones at new addresses.
fn replace_machines(harness: &mut Harness, lost: &[usize]) {
    for &slot in lost {
        harness.kill(slot);
        let _ = fs::remove_dir_all(harness.directory(slot));
    }
    drop(harness.move_members(lost));
    lost.iter().for_each(|&slot| harness.restart(slot));
}

fn recover(count: usize, memory: Memory, lost: &[usize], survivor: usize) {
    let mut harness = Harness::with(count, memory);
    let old =
        block_on(Init { token_floor: OLD_TOKEN_FLOOR, ..init(&harness.slots) }.run()).unwrap().to_string();
    let mut held = ExpectedLocks::default();
    harness.fill(&mut held, 10);
    harness.wait_for_agreement();
    if memory == Memory::Log {
        // The survivor misses the last grants.
        harness.kill(survivor);
        harness.fill(&mut held, 10);
    }
    let last_token = harness.node(harness.leader().0).cluster.replica().unwrap().table().last_token();
    lost.iter().for_each(|&slot| harness.kill(slot));
    replace_machines(&mut harness, lost);
    if memory == Memory::Log {
        harness.restart(survivor);
    }

    let error = harness.init(true).unwrap_err().to_string();
    assert!(error.contains("--force"), "{error}");
    let start = Instant::now();
    let new = force(&harness).unwrap();
    assert_ne!(new, old);
    let leader = harness.leader().0;
    assert!(start.elapsed() >= Duration::from_secs(GRACE_SECS.into()), "old leases expire first");
    assert!(harness.node(leader).cluster.replica().unwrap().progress().first_token > last_token);
    harness.fill(&mut ExpectedLocks::default(), 10);
    assert_eq!(harness.wait_for_agreement().identity, Some(new));
    assert_eq!(harness.directory(survivor).join(format!("ended-{old}")).exists(), memory == Memory::Log);
}

#[test]
fn one_of_three_nodes_survives_with_its_disk() {
    recover(3, Memory::Log, &[1, 2], 0);
}

#[test]
fn two_of_five_nodes_survive_in_memory() {
    recover(5, Memory::Nothing, &[0, 1, 3], 4);
}

/// The leader keeps sending heartbeats to its last follower, which must not take them for a quorum.
#[test]
fn the_leader_and_one_of_four_followers_survive() {
    let mut harness = Harness::initialized(5);
    let old = harness.wait_for_agreement().identity;
    let leader = harness.leader().0;
    replace_machines(&mut harness, &[1, 2, 3].map(|offset| (leader + offset) % 5));
    assert_ne!(Some(force(&harness).unwrap()), old);
}

#[test]
fn a_follower_reports_that_its_leader_has_no_quorum_until_it_returns() {
    let mut harness = Harness::with(5, Memory::Log);
    harness.init(false).unwrap();
    harness.wait_for_agreement();
    let leader = harness.leader().0;
    (1..=3).for_each(|offset| harness.kill((leader + offset) % 5));
    let state = harness.node((leader + 4) % 5).cluster.state();
    let is_reported = || state.borrow().degraded.contains(&Degradation::QuorumLost);
    wait("the follower reports the outage", is_reported);
    harness.restart((leader + 1) % 5);
    wait("the follower reports the recovery", || !is_reported());
}

#[test]
fn force_is_rejected_while_a_quorum_is_alive() {
    let harness = Harness::with(3, Memory::Log);
    let identity = harness.init(false).unwrap();
    let mut held = ExpectedLocks::default();
    harness.fill(&mut held, 10);
    harness.wait_for_agreement();

    // The list leaves out two live nodes. Their replacements know no other address, so they cannot join.
    let mut mistaken = Harness::with(3, Memory::Nothing);
    let survivor = harness.slots.get(0).unwrap().clone();
    let others = mistaken.slots.iter().skip(1).map(|(_, slot)| slot.clone());
    mistaken.slots = ticketing_cluster::Slots::new([survivor].into_iter().chain(others).collect()).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| assert_rejected(&mistaken));
        assert_rejected(&harness);
    });

    harness.fill(&mut held, 10);
    assert_eq!(harness.wait_for_agreement().identity, Some(identity));
    harness.up().for_each(|node| held.assert_is_held_by(node));
    assert!(mistaken.up().all(|node| node.status().identity.is_none()));
}
