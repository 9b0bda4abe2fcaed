//! In-memory nodes with a state directory, which remember only their cluster ID and token floor.

use std::fs;

use ticketing_cluster::{InitError, Stage};

use crate::harness::{Harness, Memory};

fn noted(harness: &Harness, slot: usize, name: &str) -> String {
    let marker = fs::read_to_string(harness.directory(slot).join("marker")).unwrap();
    marker.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().to_owned()
}

#[test]
fn a_second_cluster_requires_new_identity_and_starts_above_the_token_floor() {
    let mut harness = Harness::with(3, Memory::Marker);
    let first = harness.init(false).unwrap();
    harness.leader();
    harness.kill_all();
    harness.restart_all();
    assert!(harness.up().all(|node| node.stage() == Stage::Blank));
    let error = harness.init(false).unwrap_err();
    assert!(matches!(error, InitError::StateLost { .. }), "{error}");
    assert!(error.to_string().contains(&first), "{error}");
    let floor =
        (0..3).map(|slot| noted(&harness, slot, "token_floor").parse::<u64>().unwrap()).max().unwrap();
    let second = harness.init(true).unwrap();
    let (leader, _) = harness.leader();
    let first_token = harness.node(leader).cluster.replica().unwrap().progress().first_token;
    assert!(first_token > floor, "{first_token}, {floor}");
    assert!((0..3).all(|slot| noted(&harness, slot, "identity") == second));
}
