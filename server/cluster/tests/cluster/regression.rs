//! Nodes that are restored from an old copy of their data directory.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ticketing_cluster::{ClusterState, Degradation, Stage};

use crate::lab::{Held, Lab, Memory, wait};

/// Several election timeouts: a forbidden election would have happened by then.
const ELECTIONS: Duration = Duration::from_secs(3);

const BACKUP: usize = 99;

fn state(lab: &Lab, slot: usize) -> ClusterState {
    lab.node(slot).cluster.state().borrow().clone()
}

fn is_degraded(lab: &Lab, slot: usize) -> bool {
    state(lab, slot).degraded.contains(&Degradation::LogRegression)
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

fn set_aside(lab: &Lab, slot: usize) -> usize {
    let names = fs::read_dir(lab.folder(slot)).unwrap().map(|file| file.unwrap().file_name());
    names.filter(|name| name.to_str().unwrap().starts_with("regressed-")).count()
}

fn durable_cluster() -> (Lab, Held) {
    let (lab, mut held) = (Lab::with(3, Memory::Log), Held::default());
    lab.init(false).unwrap();
    lab.fill(&mut held, 5);
    lab.wait_for_agreement();
    (lab, held)
}

fn back_up(lab: &mut Lab, slot: usize) {
    lab.kill(slot);
    let _ = fs::remove_dir_all(lab.folder(BACKUP));
    copy(&lab.folder(slot).join("node"), &lab.folder(BACKUP));
    lab.restart(slot);
}

/// Replaces the files of a stopped node with the backup.
fn restore(lab: &Lab, slot: usize) {
    let node = lab.folder(slot).join("node");
    fs::remove_dir_all(&node).unwrap();
    copy(&lab.folder(BACKUP), &node);
}

/// Makes `slot` a follower, as a busy machine can elect any node.
fn demote(lab: &Lab, slot: usize) {
    wait("another node is the leader", || {
        let node = lab.node(slot);
        node.runtime.as_ref().unwrap().block_on(node.cluster.hand_over(Duration::from_secs(5)));
        lab.leader().0 != slot
    });
}

/// Backs a follower up, has it acknowledge more entries, stops it and restores it. Returns the leader; the
/// third node is stopped too and lacks those entries.
fn regress(lab: &mut Lab, held: &mut Held, slot: usize) -> usize {
    back_up(lab, slot);
    loop {
        demote(lab, slot);
        let leader = lab.leader().0;
        if leader == slot {
            continue;
        }
        let other = 3 - leader - slot;
        lab.wait_for_agreement();
        lab.kill(other);
        lab.fill(held, 10);
        if lab.leader().0 == leader {
            lab.kill(slot);
            restore(lab, slot);
            return leader;
        }
        lab.restart(other);
    }
}

fn wait_for_repair(lab: &Lab, held: &Held, slot: usize, old: Option<u64>) {
    wait("the node has a new ID", || state(lab, slot).node.is_some_and(|node| Some(node) != old));
    lab.wait_for_vote(slot);
    wait("no node is degraded", || (0..3).all(|slot| !is_degraded(lab, slot)));
    lab.wait_for_agreement();
    lab.up().for_each(|node| held.assert_is_held_by(node));
}

#[test]
fn a_restored_follower_rejoins_under_a_new_id() {
    let (mut lab, mut held) = durable_cluster();
    let slot = 2;
    // The second round restores a node that was admitted by the leader, not a founder.
    for round in 1..=2 {
        let old = state(&lab, slot).node;
        let leader = regress(&mut lab, &mut held, slot);
        lab.restart(3 - leader - slot);
        lab.wait_for_agreement();
        lab.restart(slot);
        wait_for_repair(&lab, &held, slot, old);
        assert_eq!((state(&lab, slot).log_regressions, set_aside(&lab, slot)), (1, round));
    }
}

#[test]
fn without_a_quorum_a_restored_node_keeps_its_files_and_never_votes() {
    let (mut lab, mut held) = durable_cluster();
    let (slot, old) = (2, state(&lab, 2).node);
    let leader = regress(&mut lab, &mut held, slot);
    let other = 3 - leader - slot;
    lab.restart(slot);
    wait("both nodes report the regression", || is_degraded(&lab, slot) && is_degraded(&lab, leader));
    assert_eq!([slot, leader].map(|slot| state(&lab, slot).log_regressions), [1, 1]);

    // The only witness is gone, and the two remaining nodes both lack committed entries.
    lab.kill(leader);
    lab.kill(slot);
    lab.restart(slot);
    lab.restart(other);
    wait("the node remembers the regression", || is_degraded(&lab, slot));
    std::thread::sleep(ELECTIONS);
    assert!(lab.up().all(|node| node.epoch().is_none()));
    assert_eq!((lab.node(slot).stage(), set_aside(&lab, slot)), (Stage::Blank, 0));

    lab.restart(leader);
    wait_for_repair(&lab, &held, slot, old);
}

#[test]
fn a_former_leader_still_detects_the_regression() {
    let (mut lab, mut held) = durable_cluster();
    let (slot, old) = (2, state(&lab, 2).node);
    let leader = regress(&mut lab, &mut held, slot);
    lab.restart(3 - leader - slot);
    lab.wait_for_agreement();
    demote(&lab, leader);
    lab.restart(slot);
    wait_for_repair(&lab, &held, slot, old);
}

#[test]
fn a_regression_that_is_missed_at_startup_is_detected_at_the_first_append() {
    let (mut lab, mut held) = durable_cluster();
    let (slot, old) = (2, state(&lab, 2).node);
    let leader = regress(&mut lab, &mut held, slot);
    lab.restart(3 - leader - slot);
    lab.wait_for_agreement();
    // Outdated addresses in its configuration hide the peers from the startup check.
    let _unused = lab.restart_with_outdated_peers(slot);
    wait("the node reports the regression", || state(&lab, slot).log_regressions == 1);
    wait("the leader reports the regression", || is_degraded(&lab, leader));
    lab.kill(slot);
    lab.restart(slot);
    wait_for_repair(&lab, &held, slot, old);
}

#[test]
fn a_restored_leader_does_not_help_to_elect_a_node_that_lacks_committed_entries() {
    let (mut lab, mut held) = durable_cluster();
    let leader = lab.leader().0;
    let (witness, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    lab.kill(behind);
    // A snapshot of the disk of a running node.
    copy(&lab.folder(leader).join("node"), &lab.folder(BACKUP));
    lab.fill(&mut held, 10);
    lab.wait_for_agreement();
    lab.kill(leader);
    restore(&lab, leader);
    lab.restart(leader);
    wait("the startup check is complete", || lab.node(leader).stage() != Stage::Forming);
    lab.kill(witness);
    lab.restart(behind);
    std::thread::sleep(ELECTIONS);
    // The witness may have won an election and repaired the log before it was stopped.
    lab.up().filter(|node| node.epoch().is_some()).for_each(|node| held.assert_is_held_by(node));

    lab.restart(witness);
    lab.wait_for_agreement();
    lab.up().for_each(|node| held.assert_is_held_by(node));
}

#[test]
fn nodes_that_are_behind_or_have_uncommitted_entries_keep_their_ids() {
    let (mut lab, mut held) = durable_cluster();
    for round in 0..6 {
        let (leader, epoch) = lab.leader();
        let slot = (leader + round) % 3;
        if slot == leader {
            // Appends that are in flight, or never replicated, when the leader stops.
            let seq = lab.node(slot).cluster.replica().unwrap().progress().batches;
            (1..20).for_each(|batch| drop(lab.node(slot).propose(epoch, seq + batch, &[])));
        }
        lab.kill(slot);
        lab.fill(&mut held, 20);
        lab.restart(slot);
        lab.fill(&mut held, 20);
        lab.wait_for_agreement();
    }
    for slot in 0..3 {
        let state = state(&lab, slot);
        assert_eq!((state.node, state.log_regressions), (Some(slot as u64 + 1), 0));
    }
}
