//! Forced recovery after a majority of machines and disks is lost.

use std::fs;
use std::time::{Duration, Instant};

use ticketing_cluster::{Init, InitError};

use crate::lab::{Held, Lab, Memory, block_on, init};

/// Far above the wall clock, so that only the survivors can know the old tokens.
const OLD_TOKEN_FLOOR: u64 = 1 << 62;

const GRACE_SECS: u8 = 3;

fn force(lab: &Lab) -> Result<String, InitError> {
    let init = Init { restart_grace_secs: GRACE_SECS, ..init(&lab.slots) };
    block_on(init.force()).map(|identity| identity.to_string())
}

fn assert_rejected(lab: &Lab) {
    let error = force(lab).unwrap_err().to_string();
    assert!(error.contains("is alive, so --force is rejected"), "{error}");
}

/// Destroys these nodes and starts empty ones at new addresses.
fn replace_machines(lab: &mut Lab, lost: &[usize]) {
    for &slot in lost {
        lab.kill(slot);
        let _ = fs::remove_dir_all(lab.folder(slot));
    }
    drop(lab.move_members(lost));
    lost.iter().for_each(|&slot| lab.restart(slot));
}

fn recover(count: usize, memory: Memory, lost: &[usize], survivor: usize) {
    let mut lab = Lab::with(count, memory);
    let old = block_on(Init { token_floor: OLD_TOKEN_FLOOR, ..init(&lab.slots) }.run()).unwrap().to_string();
    let mut held = Held::default();
    lab.fill(&mut held, 10);
    lab.wait_for_agreement();
    if memory == Memory::Log {
        // The survivor misses the last grants.
        lab.kill(survivor);
        lab.fill(&mut held, 10);
    }
    let last_token = lab.node(lab.leader().0).cluster.replica().unwrap().table().last_token();
    lost.iter().for_each(|&slot| lab.kill(slot));
    replace_machines(&mut lab, lost);
    if memory == Memory::Log {
        lab.restart(survivor);
    }

    let error = lab.init(true).unwrap_err().to_string();
    assert!(error.contains("--force"), "{error}");
    let start = Instant::now();
    let new = force(&lab).unwrap();
    assert_ne!(new, old);
    let leader = lab.leader().0;
    assert!(start.elapsed() >= Duration::from_secs(GRACE_SECS.into()), "old leases expire first");
    assert!(lab.node(leader).cluster.replica().unwrap().progress().first_token > last_token);
    lab.fill(&mut Held::default(), 10);
    assert_eq!(lab.wait_for_agreement().identity, Some(new));
    assert_eq!(lab.folder(survivor).join(format!("ended-{old}")).exists(), memory == Memory::Log);
}

#[test]
fn one_of_three_nodes_survives_with_its_disk() {
    recover(3, Memory::Log, &[1, 2], 0);
}

#[test]
fn two_of_five_nodes_survive_in_memory() {
    recover(5, Memory::Nothing, &[0, 1, 3], 4);
}

#[test]
fn force_is_rejected_while_a_quorum_is_alive() {
    let lab = Lab::with(3, Memory::Log);
    let identity = lab.init(false).unwrap();
    let mut held = Held::default();
    lab.fill(&mut held, 10);
    lab.wait_for_agreement();

    // The list leaves out two live nodes. Their replacements know no other address, so they cannot join.
    let mut mistaken = Lab::with(3, Memory::Nothing);
    let survivor = lab.slots.get(0).unwrap().clone();
    let others = mistaken.slots.iter().skip(1).map(|(_, slot)| slot.clone());
    mistaken.slots = ticketing_cluster::Slots::new([survivor].into_iter().chain(others).collect()).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| assert_rejected(&mistaken));
        assert_rejected(&lab);
    });

    lab.fill(&mut held, 10);
    assert_eq!(lab.wait_for_agreement().identity, Some(identity));
    lab.up().for_each(|node| held.assert_is_held_by(node));
    assert!(mistaken.up().all(|node| node.status().identity.is_none()));
}
