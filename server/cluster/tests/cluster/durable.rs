//! Durable nodes, which keep their state and node ID across restarts.

use std::fs;
use std::path::Path;

use ticketing_cluster::{DataDirError, InitError, Stage, StartError};
use ticketing_engine::{BatchOutcome, Effect};

use crate::harness::{ExpectedLocks, Harness, Memory, eventually, grant, outcome_of, wait};

#[test]
fn a_wiped_member_gets_a_new_id_and_the_old_node_cannot_rejoin() {
    let mut harness = Harness::with(3, Memory::Log);
    harness.init(false).unwrap();
    let mut held = ExpectedLocks::default();
    let (leader, _) = harness.leader();
    harness.fill(&mut held, 10);
    let slot = (leader + 1) % 3;
    let old = harness.node(slot).status().node.unwrap();
    harness.kill(slot);
    let (directory, kept) = (harness.directory(slot), harness.directory(7));
    fs::rename(&directory, &kept).unwrap();
    harness.restart(slot);
    wait("a new voter has replaced the old one", || {
        let voters = harness.node(leader).status().voters;
        voters.len() == 3 && voters.iter().all(|voter| voter.node != old)
    });
    harness.wait_for_agreement();
    held.assert_is_held_by(harness.node(slot));
    let new = harness.node(slot).status().node.unwrap();
    assert!(new > 5);

    // The new node is durable too.
    harness.kill(slot);
    harness.restart(slot);
    harness.wait_for_agreement();
    assert_eq!(harness.node(slot).status().node, Some(new));

    harness.kill(slot);
    fs::rename(&directory, harness.directory(9)).unwrap();
    fs::rename(&kept, &directory).unwrap();
    harness.restart(slot);
    wait("the old node learns that it was replaced", || harness.node(slot).stage() == Stage::Superseded);
    harness.kill(slot);
    let error = harness.try_restart(slot).unwrap_err();
    assert!(
        matches!(error, StartError::DataDir(DataDirError::Superseded { node, .. }) if node == old),
        "{error}"
    );
    assert!(error.to_string().contains("has been replaced"), "{error}");
    assert!(directory.join("node/log.redb").exists(), "no file was deleted");
    fs::remove_dir_all(&directory).unwrap();
    fs::rename(harness.directory(9), &directory).unwrap();
    harness.restart(slot);
    harness.wait_for_agreement();
}

#[test]
fn a_cluster_whose_majority_lost_its_data_can_be_reinitialized() {
    let mut harness = Harness::with(3, Memory::Log);
    let first = harness.init(false).unwrap();
    let mut held = ExpectedLocks::default();
    let (leader, _) = harness.leader();
    harness.fill(&mut held, 10);
    // A founder that has received no entries does not know the voters, and cannot detect their loss.
    harness.wait_for_agreement();
    let survivor = (leader + 1) % 3;
    harness.kill_all();
    for slot in (0..3).filter(|slot| *slot != survivor) {
        fs::remove_dir_all(harness.directory(slot)).unwrap();
    }
    harness.restart_all();
    wait("the survivor reports that the cluster is lost", || {
        harness.node(survivor).stage() == Stage::QuorumLost
    });
    assert!(matches!(harness.init(false), Err(InitError::ClusterLost { .. })));
    let second = harness.init(true).unwrap();
    assert_ne!(first, second);
    harness.leader();
    harness.wait_for_agreement();
    let aside = harness.directory(survivor).join(format!("ended-{first}/log.redb"));
    assert!(aside.exists(), "the old cluster's data is set aside");
    harness.kill_all();
    harness.restart_all();
    harness.leader();
    assert_eq!(harness.wait_for_agreement().identity, Some(second));
}

/// Writes a few megabytes of batches that leave the lock table unchanged.
fn grow_log(harness: &Harness) {
    let (leader, epoch) = harness.leader();
    let node = harness.node(leader);
    let replica = node.cluster.replica().unwrap();
    let (mut seq, mut token) = (replica.progress().batches, replica.table().last_token());
    let long = [b'k'; 200];
    for _ in 0..20 {
        let mut effects = Vec::new();
        for _ in 0..500 {
            token += 1;
            effects.push(grant(&long, token));
            effects.push(Effect::Release { key: &long, token });
        }
        seq += 1;
        if outcome_of(&node.propose(epoch, seq, &effects)) != BatchOutcome::Applied {
            // The epoch has ended. The caller continues with the next leader.
            return;
        }
    }
}

fn has_snapshot(directory: &Path) -> bool {
    let mut files = fs::read_dir(directory.join("node")).unwrap().map(|file| file.unwrap().file_name());
    files.any(|name| name.to_str().unwrap().starts_with("snapshot-"))
}

#[test]
#[ignore = "slow: replicates over 64 MiB to trigger compaction"]
fn a_full_cluster_restart_recovers_from_snapshots() {
    let mut harness = Harness::with(3, Memory::Log);
    harness.init(false).unwrap();
    let mut held = ExpectedLocks::default();
    harness.fill(&mut held, 50);
    harness.wait_for_agreement();
    let slot = (harness.leader().0 + 1) % 3;
    harness.kill(slot);
    eventually("the log is replaced by a snapshot", || {
        grow_log(&harness);
        let (leader, _) = harness.leader();
        let is_short = harness.node(leader).status().log_bytes < 40 << 20;
        (has_snapshot(&harness.directory(leader)) && is_short).then_some(())
    });
    harness.restart(slot);
    harness.wait_for_agreement();
    assert!(has_snapshot(&harness.directory(slot)), "the follower has persisted the leader's snapshot");
    harness.kill_all();
    harness.restart_all();
    harness.leader();
    harness.wait_for_agreement();
    harness.up().for_each(|node| held.assert_is_held_by(node));
}
