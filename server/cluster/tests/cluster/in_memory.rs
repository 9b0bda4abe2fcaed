//! In-memory nodes, which lose all state when their process exits.

use ticketing_cluster::{InitError, Stage, wall_clock_token};
use ticketing_engine::{BatchOutcome, Effect, Epoch};

use crate::harness::{Harness, eventually, grant, outcome_of, wait};

#[test]
fn all_nodes_agree_on_what_was_proposed() {
    for count in [3, 5] {
        let harness = Harness::initialized(count);
        let (leader, epoch) = harness.leader();
        let first = harness.node(leader).cluster.replica().unwrap().progress().first_token;
        assert!(first > 1 << 60, "tokens start at the wall clock");
        let outcomes = (1..=100).map(|seq| {
            let key = seq.to_string();
            harness.node(leader).propose(epoch, seq, &[grant(key.as_bytes(), first + seq)])
        });
        for pending in outcomes.collect::<Vec<_>>() {
            assert_eq!(outcome_of(&pending), BatchOutcome::Applied);
        }
        wait("all nodes have the same state", || {
            let hash = harness.node(leader).status().state_hash;
            harness.up().all(|node| node.status().held == 100 && node.status().state_hash == hash)
        });
    }
}

#[test]
fn only_a_quorum_of_the_same_term_confirms_the_leader() {
    for count in [3, 5] {
        let mut harness = Harness::initialized(count);
        let (leader, epoch) = harness.leader();
        let confirm = |harness: &Harness, epoch| {
            let node = harness.node(leader);
            node.runtime.as_ref().unwrap().block_on(node.cluster.confirm_leadership(epoch))
        };
        let last_entry = harness.node(leader).cluster.last_entry();
        assert!(confirm(&harness, epoch));
        assert_eq!(harness.node(leader).cluster.last_entry(), last_entry);
        assert!(!confirm(&harness, Epoch { term: epoch.term - 1, ..epoch }));

        (1..=count / 2).for_each(|offset| harness.kill((leader + offset) % count));
        assert!(confirm(&harness, epoch));
        harness.kill((leader + count - 1) % count);
        assert!(!confirm(&harness, epoch));
    }
}

/// A restored cluster does not know which tokens it has issued since its backup.
#[test]
fn each_epoch_starts_at_the_wall_clock() {
    let mut harness = Harness::initialized(3);
    let first_token = |harness: &Harness| {
        harness.node(harness.leader().0).cluster.replica().unwrap().progress().first_token
    };
    let earlier = first_token(&harness);
    let clock = eventually("the clock has advanced", || wall_clock_token().ok().filter(|&it| it > earlier));
    harness.kill(harness.leader().0);
    assert!(first_token(&harness) >= clock);
}

#[test]
fn a_new_cluster_has_its_feature_level_in_its_first_epoch() {
    let harness = Harness::initialized(3);
    let (leader, _) = harness.leader();
    assert_eq!(harness.node(leader).status().feature_level, 6);
}

#[test]
fn batches_are_applied_in_order_and_only_in_their_epoch() {
    let harness = Harness::initialized(3);
    let (leader, epoch) = harness.leader();
    let node = harness.node(leader);
    let token = node.cluster.replica().unwrap().progress().first_token;
    let second = node.propose(epoch, 2, &[Effect::Release { key: b"k", token }]);
    let earlier = Epoch { run: epoch.run + 7, ..epoch };
    assert_eq!(outcome_of(&node.propose(earlier, 1, &[grant(b"k", token)])), BatchOutcome::Refused);
    let follower = harness.up().find(|node| node.epoch().is_none()).unwrap();
    assert_eq!(outcome_of(&follower.propose(epoch, 1, &[grant(b"k", token)])), BatchOutcome::Refused);
    assert!(second.try_recv().is_err(), "batch 2 waits for batch 1");
    assert_eq!(outcome_of(&node.propose(epoch, 1, &[grant(b"k", token)])), BatchOutcome::Applied);
    assert_eq!(outcome_of(&second), BatchOutcome::Applied);
    node.cluster.abandon_epoch(epoch);
    let next = eventually("a new epoch starts", || node.epoch().filter(|next| *next != epoch));
    assert_eq!((next.term, next.run), (epoch.term, epoch.run + 1));
    assert_eq!(outcome_of(&node.propose(epoch, 3, &[])), BatchOutcome::Refused);
    assert_eq!(outcome_of(&node.propose(next, 1, &[])), BatchOutcome::Applied);
}

#[test]
fn a_killed_leader_is_replaced_and_rejoins_under_a_new_id() {
    let mut harness = Harness::initialized(3);
    let (leader, epoch) = harness.leader();
    let token = harness.node(leader).cluster.replica().unwrap().progress().first_token;
    assert_eq!(
        outcome_of(&harness.node(leader).propose(epoch, 1, &[grant(b"k", token)])),
        BatchOutcome::Applied
    );
    let old = harness.node(leader).status().node.unwrap();
    harness.kill(leader);
    let (next, later) = harness.leader();
    assert!(later > epoch && next != leader);
    assert_eq!(harness.node(next).cluster.replica().unwrap().table().held(), 1, "the lock is still held");
    harness.restart(leader);
    wait("a new voter has replaced the old one", || {
        let voters = harness.node(next).status().voters;
        voters.len() == 3 && voters.iter().all(|voter| voter.node != old)
    });
    wait("the new node has the same state as the leader", || {
        harness.node(leader).status().state_hash == harness.node(next).status().state_hash
            && harness.node(leader).status().held == 1
    });
    assert!(harness.node(leader).status().node.unwrap() > 5);
    assert_eq!(harness.leader(), (next, later), "the rejoin did not depose the leader");
}

#[test]
fn a_rolling_restart_replaces_every_node() {
    let mut harness = Harness::initialized(3);
    for round in 0..6 {
        let slot = round % 3;
        harness.leader();
        harness.kill(slot);
        harness.restart(slot);
        harness.wait_for_vote(slot);
    }
    let (leader, _) = harness.leader();
    wait("no replaced node remains", || {
        let status = harness.node(leader).status();
        status.voters.len() == 3 && status.learners.is_empty()
    });
}

#[test]
fn a_cluster_is_permanently_lost_when_a_majority_restarts() {
    let mut harness = Harness::initialized(3);
    let (leader, _) = harness.leader();
    // A founder that has received no entries does not know the voters, and cannot detect their loss.
    harness.wait_for_agreement();
    let survivor = (leader + 1) % 3;
    let others = [leader, (leader + 2) % 3];
    others.iter().for_each(|&slot| harness.kill(slot));
    others.iter().for_each(|&slot| harness.restart(slot));
    wait("the survivor reports that the cluster is lost", || {
        harness.node(survivor).stage() == Stage::QuorumLost
    });
    assert!(harness.up().all(|node| node.epoch().is_none()));
    assert!(others.iter().all(|&slot| harness.node(slot).stage() == Stage::Blank));
    assert!(matches!(harness.init(false), Err(InitError::ClusterLost { .. })));
    let identity = harness.init(true).unwrap();
    harness.leader();
    wait("all are in the new cluster", || {
        harness.up().all(|node| node.status().identity.as_ref() == Some(&identity))
    });
}
