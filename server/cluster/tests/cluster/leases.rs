//! The lease start times on nodes that receive a grant late.

use std::time::Duration;

use ticketing_engine::{BatchOutcome, Effect};

use crate::harness::{Clock, Harness, Memory, eventually, grant, outcome_of, wait};

/// The simulated time for which a node is down or has not joined yet.
const DOWNTIME: Duration = Duration::from_secs(1_000);

/// The allowance for transit time, in nanoseconds. A node that ignored the age of an entry would be late by
/// at least twice this.
const MAX_LATENESS: u64 = 500_000_000_000;

/// Commits a grant of `key`, and returns a lower bound of its proposal time.
fn take(harness: &Harness, key: &[u8]) -> u64 {
    let (leader, epoch) = harness.leader();
    let node = harness.node(leader);
    let replica = node.cluster.replica().unwrap();
    let progress = replica.progress();
    let token = progress.first_token.max(replica.table().next_token());
    let before = harness.now();
    assert_eq!(
        outcome_of(&node.propose(epoch, progress.batches + 1, &[grant(key, token)])),
        BatchOutcome::Applied
    );
    before
}

/// Waits until a node has applied a grant, and checks its lease start time.
fn assert_counts_from(harness: &Harness, slot: usize, key: &[u8], granted: u64) {
    let since = eventually("the node has applied the grant", || harness.since(slot, key));
    assert!(since >= granted, "node {slot} is early by {} ns", granted - since);
    assert!(since - granted < MAX_LATENESS, "node {slot} is late by {} ns", since - granted);
}

#[test]
fn a_node_that_joins_late_learns_the_age_of_a_lease() {
    let mut harness = Harness::with_clock(3, Memory::Nothing, Clock::LateJoin);
    harness.init(false).unwrap();
    let granted = take(&harness, b"k");
    (0..3).for_each(|slot| assert_counts_from(&harness, slot, b"k", granted));
    harness.advance(DOWNTIME);
    // Replace every node, so that none remains that saw the grant.
    for slot in 0..3 {
        harness.kill(slot);
        harness.restart(slot);
        assert_counts_from(&harness, slot, b"k", granted);
        harness.wait_for_vote(slot);
    }
    let (leader, _) = harness.leader();
    assert_counts_from(&harness, leader, b"k", granted);
}

/// A restarted node may not know its downtime, but it learns the ages of the entries that it missed.
#[test]
fn a_node_with_a_disk_is_never_early_after_a_restart() {
    let mut harness = Harness::with_clock(3, Memory::Log, Clock::Restart);
    harness.init(false).unwrap();
    let before = take(&harness, b"before");
    let (leader, _) = harness.leader();
    let follower = (leader + 1) % 3;
    wait("the follower has applied the grant", || harness.since(follower, b"before").is_some());
    harness.kill(follower);
    let missed = take(&harness, b"missed");
    harness.advance(DOWNTIME);
    let restarted = harness.now();
    harness.restart(follower);
    assert_counts_from(&harness, follower, b"missed", missed);
    let since = harness.since(follower, b"before").unwrap();
    assert!(since >= before, "early by {} ns", before - since);
    assert!(since < restarted + MAX_LATENESS, "the lease counts from the restart at the latest");
}

/// The lease of the next holder counts from the hand-off, not from the previous grant.
#[test]
fn a_handed_off_lease_counts_from_the_hand_off() {
    let harness = Harness::initialized(3);
    take(&harness, b"k");
    let (leader, epoch) = harness.leader();
    let replica = harness.node(leader).cluster.replica().unwrap();
    let ended = replica.table().get(b"k").unwrap().token;
    let granted = harness.now();
    let handed =
        Effect::HandOff { key: b"k", ended, expired: false, owner: 2, token: ended + 1, lease_secs: 9 };
    let pending = harness.node(leader).propose(epoch, replica.progress().batches + 1, &[handed]);
    assert_eq!(outcome_of(&pending), BatchOutcome::Applied);
    for slot in 0..3 {
        // A follower may not know of the first grant yet.
        let token = || Some(harness.node(slot).cluster.replica()?.table().get(b"k")?.token);
        wait("the node has applied the hand-off", || token().is_some_and(|token| token > ended));
        assert_counts_from(&harness, slot, b"k", granted);
    }
}
