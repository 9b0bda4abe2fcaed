//! Nodes that are restored from an old copy of their data directory.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ticketing_cluster::{ClusterState, Degradation, Stage};

use crate::harness::{ExpectedLocks, Harness, Memory, wait};

/// Several election timeouts: a forbidden election would have happened by then.
const ELECTIONS: Duration = Duration::from_secs(3);

const BACKUP: usize = 99;

fn state(harness: &Harness, slot: usize) -> ClusterState {
    harness.node(slot).cluster.state().borrow().clone()
}

fn is_degraded(harness: &Harness, slot: usize) -> bool {
    state(harness, slot).degraded.contains(&Degradation::LogRegression)
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

fn set_aside(harness: &Harness, slot: usize) -> usize {
    let names = fs::read_dir(harness.directory(slot)).unwrap().map(|file| file.unwrap().file_name());
    names.filter(|name| name.to_str().unwrap().starts_with("regressed-")).count()
}

fn durable_cluster() -> (Harness, ExpectedLocks) {
    let (harness, mut held) = (Harness::with(3, Memory::Log), ExpectedLocks::default());
    harness.init(false).unwrap();
    harness.fill(&mut held, 5);
    harness.wait_for_agreement();
    (harness, held)
}

fn back_up(harness: &mut Harness, slot: usize) {
    harness.kill(slot);
    let _ = fs::remove_dir_all(harness.directory(BACKUP));
    copy(&harness.directory(slot).join("node"), &harness.directory(BACKUP));
    harness.restart(slot);
}

/// Replaces the files of a stopped node with the backup.
fn restore(harness: &Harness, slot: usize) {
    let node = harness.directory(slot).join("node");
    fs::remove_dir_all(&node).unwrap();
    copy(&harness.directory(BACKUP), &node);
}

/// Makes `slot` a follower, as a busy machine can elect any node.
fn demote(harness: &Harness, slot: usize) {
    wait("another node is the leader", || {
        let node = harness.node(slot);
        node.runtime.as_ref().unwrap().block_on(node.cluster.hand_over(Duration::from_secs(5)));
        harness.leader().0 != slot
    });
}

/// Backs a follower up, has it acknowledge more entries, stops it and restores it. Returns the leader; the
/// third node is stopped too and lacks those entries.
fn regress(harness: &mut Harness, held: &mut ExpectedLocks, slot: usize) -> usize {
    back_up(harness, slot);
    loop {
        demote(harness, slot);
        let leader = harness.leader().0;
        if leader == slot {
            continue;
        }
        let other = 3 - leader - slot;
        harness.wait_for_agreement();
        harness.kill(other);
        harness.fill(held, 10);
        if harness.leader().0 == leader {
            harness.kill(slot);
            restore(harness, slot);
            return leader;
        }
        harness.restart(other);
    }
}

fn wait_for_repair(harness: &Harness, held: &ExpectedLocks, slot: usize, old: Option<u64>) {
    wait("the node has a new ID", || state(harness, slot).node.is_some_and(|node| Some(node) != old));
    harness.wait_for_vote(slot);
    wait("no node is degraded", || (0..3).all(|slot| !is_degraded(harness, slot)));
    harness.wait_for_agreement();
    harness.up().for_each(|node| held.assert_is_held_by(node));
}

#[test]
fn a_restored_follower_rejoins_under_a_new_id() {
    let (mut harness, mut held) = durable_cluster();
    let slot = 2;
    // The second round restores a node that was admitted by the leader, not a founder.
    for round in 1..=2 {
        let old = state(&harness, slot).node;
        let leader = regress(&mut harness, &mut held, slot);
        harness.restart(3 - leader - slot);
        harness.wait_for_agreement();
        harness.restart(slot);
        wait_for_repair(&harness, &held, slot, old);
        assert_eq!((state(&harness, slot).log_regressions, set_aside(&harness, slot)), (1, round));
    }
}

#[test]
fn without_a_quorum_a_restored_node_keeps_its_files_and_never_votes() {
    let (mut harness, mut held) = durable_cluster();
    let (slot, old) = (2, state(&harness, 2).node);
    let leader = regress(&mut harness, &mut held, slot);
    let other = 3 - leader - slot;
    harness.restart(slot);
    wait("both nodes report the regression", || is_degraded(&harness, slot) && is_degraded(&harness, leader));
    assert_eq!([slot, leader].map(|slot| state(&harness, slot).log_regressions), [1, 1]);

    // The only witness is gone, and the two remaining nodes both lack committed entries.
    harness.kill(leader);
    harness.kill(slot);
    harness.restart(slot);
    harness.restart(other);
    wait("the node remembers the regression", || is_degraded(&harness, slot));
    std::thread::sleep(ELECTIONS);
    assert!(harness.up().all(|node| node.epoch().is_none()));
    assert_eq!((harness.node(slot).stage(), set_aside(&harness, slot)), (Stage::Blank, 0));

    harness.restart(leader);
    wait_for_repair(&harness, &held, slot, old);
}

#[test]
fn a_former_leader_still_detects_the_regression() {
    let (mut harness, mut held) = durable_cluster();
    let (slot, old) = (2, state(&harness, 2).node);
    let leader = regress(&mut harness, &mut held, slot);
    harness.restart(3 - leader - slot);
    harness.wait_for_agreement();
    demote(&harness, leader);
    harness.restart(slot);
    wait_for_repair(&harness, &held, slot, old);
}

#[test]
fn a_regression_that_is_missed_at_startup_is_detected_at_the_first_append() {
    let (mut harness, mut held) = durable_cluster();
    let (slot, old) = (2, state(&harness, 2).node);
    let leader = regress(&mut harness, &mut held, slot);
    harness.restart(3 - leader - slot);
    harness.wait_for_agreement();
    // Outdated addresses in its configuration hide the peers from the startup check.
    let _unused = harness.restart_with_outdated_peers(slot);
    wait("the node reports the regression", || state(&harness, slot).log_regressions == 1);
    wait("the leader reports the regression", || is_degraded(&harness, leader));
    harness.kill(slot);
    harness.restart(slot);
    wait_for_repair(&harness, &held, slot, old);
}

#[test]
fn a_restored_leader_does_not_help_to_elect_a_node_that_lacks_committed_entries() {
    let (mut harness, mut held) = durable_cluster();
    let leader = harness.leader().0;
    let (witness, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    harness.kill(behind);
    // A snapshot of the disk of a running node.
    copy(&harness.directory(leader).join("node"), &harness.directory(BACKUP));
    harness.fill(&mut held, 10);
    harness.wait_for_agreement();
    harness.kill(leader);
    restore(&harness, leader);
    harness.restart(leader);
    wait("the startup check is complete", || harness.node(leader).stage() != Stage::Forming);
    harness.kill(witness);
    harness.restart(behind);
    std::thread::sleep(ELECTIONS);
    // The witness may have won an election and repaired the log before it was stopped.
    harness.up().filter(|node| node.epoch().is_some()).for_each(|node| held.assert_is_held_by(node));

    harness.restart(witness);
    harness.wait_for_agreement();
    harness.up().for_each(|node| held.assert_is_held_by(node));
}

#[test]
fn nodes_that_are_behind_or_have_uncommitted_entries_keep_their_ids() {
    let (mut harness, mut held) = durable_cluster();
    for round in 0..6 {
        let (leader, epoch) = harness.leader();
        let slot = (leader + round) % 3;
        if slot == leader {
            // Appends that are in flight, or never replicated, when the leader stops.
            let seq = harness.node(slot).cluster.replica().unwrap().progress().batches;
            (1..20).for_each(|batch| drop(harness.node(slot).propose(epoch, seq + batch, &[])));
        }
        harness.kill(slot);
        harness.fill(&mut held, 20);
        harness.restart(slot);
        harness.fill(&mut held, 20);
        harness.wait_for_agreement();
    }
    for slot in 0..3 {
        let state = state(&harness, slot);
        assert_eq!((state.node, state.log_regressions), (Some(slot as u64 + 1), 0));
    }
}
