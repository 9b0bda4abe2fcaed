//! A durable standalone server.

use std::time::Instant;

use ticketing_cluster::{DataDirError, Stage, StartError};
use ticketing_engine::BatchOutcome;

use crate::harness::{ExpectedLocks, Harness, Memory, Node, grant, outcome_of};

#[test]
fn a_restart_recovers_all_locks() {
    let directory = tempfile::tempdir().unwrap();
    let mut held = ExpectedLocks::default();
    let mut identity = None;
    let mut first_token = None;
    for run in 0..5 {
        let start = Instant::now();
        let node = Node::reopen_standalone(directory.path()).unwrap();
        let epoch = node.wait_for_epoch();
        println!("serving after {:?}", start.elapsed());
        held.assert_is_held_by(&node);
        let status = node.status();
        assert_eq!(*identity.get_or_insert(status.identity.clone().unwrap()), status.identity.unwrap());
        let progress = node.cluster.replica().unwrap().progress();
        assert!(first_token.replace(progress.first_token) < Some(progress.first_token));
        assert!(progress.first_token > 1 << 60, "tokens start at the wall clock");
        assert_eq!((status.role.as_str(), node.stage()), ("leader", Stage::Member));
        assert_eq!(node.fill(&mut held, 100), 100);
        assert_eq!(node.status().out_of_touch_ms, 0, "a standalone server is its own quorum");
        if run % 2 == 0 {
            node.runtime.as_ref().unwrap().block_on(node.cluster.shutdown());
            assert_eq!(
                outcome_of(&node.propose(epoch, 101, &[grant(b"late", 1 << 62)])),
                BatchOutcome::Unknown
            );
        }
    }
}

#[test]
fn an_abandoned_epoch_is_followed_by_a_new_one() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::standalone(directory.path()).unwrap();
    let epoch = node.wait_for_epoch();
    let never = node.propose(epoch, 2, &[]);
    node.cluster.abandon_epoch(epoch);
    let next =
        crate::harness::eventually("a new epoch starts", || node.epoch().filter(|next| *next != epoch));
    assert_eq!((next.term, next.run), (epoch.term, epoch.run + 1));
    assert_eq!(outcome_of(&never), BatchOutcome::Refused, "batch 1 of that epoch was never proposed");
    assert_eq!(outcome_of(&node.propose(next, 1, &[])), BatchOutcome::Applied);
}

#[test]
fn a_data_directory_belongs_to_one_server() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::standalone(directory.path()).unwrap();
    let error = Node::standalone(directory.path()).err().unwrap();
    assert!(matches!(error, StartError::DataDir(DataDirError::InUse(_))), "{error}");
    drop(node);
    drop(Node::reopen_standalone(directory.path()).unwrap());

    let mut harness = Harness::with(3, Memory::Log);
    harness.init(false).unwrap();
    harness.leader();
    harness.kill_all();
    let error = Node::reopen_standalone(&harness.directory(0)).err().unwrap().to_string();
    assert!(
        error.contains("a cluster of n0, n1, n2, but this process is configured for a standalone server"),
        "{error}"
    );
    std::fs::remove_dir_all(harness.directory(0)).unwrap();
    std::fs::rename(directory.path().join("node"), harness.directory(0)).unwrap();
    std::fs::create_dir(directory.path().join("moved")).unwrap();
    std::fs::rename(harness.directory(0), directory.path().join("moved/node")).unwrap();
    drop(Node::reopen_standalone(&directory.path().join("moved")).unwrap());
    std::fs::rename(directory.path().join("moved"), harness.directory(0)).unwrap();
    let error = harness.try_restart(0).unwrap_err().to_string();
    assert!(error.contains("belongs to a standalone server"), "{error}");
}
