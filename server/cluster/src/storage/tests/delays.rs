//! No delay during startup, recovery, a commit, a snapshot or shutdown makes a lease look older than it is.
//!
//! The storage code observes time only through the process clock and the uptime. Here a seeded amount of
//! virtual time passes before and after every read of either, which covers a delay at any I/O point.

use std::sync::{Mutex, MutexGuard};

use openraft::storage::{RaftSnapshotBuilder as _, RaftStateMachine as _};
use ticketing_engine::{Nanos, SECOND};

use super::ages::{compact, granted};
use super::torn::Rng;
use super::{all, append, config, copy_directory, entry, identity, runtime};
use crate::storage::data_dir::DataDir;
use crate::storage::identity::Identity;
use crate::storage::lifetime::Uptime;
use crate::storage::opened_node::OpenedNode;
use crate::types::config::Config;
use crate::types::lease_age::ProposedAt;
use crate::types::raft::Member;
use crate::types::raft::{proposed_at, proposed_at_mut};
use crate::types::slots::Slots;

struct Machine {
    true_time: Nanos,
    /// The true time of the last boot.
    booted: Nanos,
    rng: Rng,
}

static MACHINE: Mutex<Machine> = Mutex::new(Machine { true_time: 0, booted: 0, rng: Rng(1) });

fn machine() -> MutexGuard<'static, Machine> {
    MACHINE.lock().unwrap()
}

impl Machine {
    /// Half of the delays are zero, so that one error is not always hidden by another.
    fn delay(&mut self) {
        self.true_time += self.rng.below(2) * self.rng.below(5 * SECOND);
    }

    fn read_uptime(&mut self) -> Nanos {
        self.delay();
        let uptime = self.true_time - self.booted;
        self.delay();
        uptime
    }
}

/// The clock right after a boot. It exceeds the duration of a scenario, so no age is cut off.
const AT_BOOT: Nanos = 10_000 * SECOND;

fn clock() -> Nanos {
    AT_BOOT + machine().read_uptime()
}

fn uptime() -> Option<Uptime> {
    let mut machine = machine();
    let time = machine.read_uptime();
    Some(Uptime { boot: machine.booted.to_string(), time: time - time % (SECOND / 100) })
}

/// The true time at which the clock of this boot showed, or would have shown, `time`.
fn true_time(time: Nanos) -> Nanos {
    time + machine().booted - AT_BOOT
}

/// The lease's start time according to the snapshot and the log, for each that contains it.
fn lease_starts(opened: &mut OpenedNode) -> Vec<Nanos> {
    let in_snapshot = opened.state_machine.latest().replica.table().get(b"key").map(|held| held.since);
    let entries = runtime().block_on(all(&mut opened.log));
    let in_log = entries.iter().filter(|entry| entry.log_id.index == 1).find_map(proposed_at);
    in_snapshot.into_iter().chain(in_log.map(|proposed| proposed.since(Nanos::MAX))).collect()
}

fn scenario(seed: u64, config: &Config, identity: &Identity) {
    let mut rng = Rng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    *machine() = Machine { true_time: AT_BOOT, booted: AT_BOOT, rng: Rng(rng.below(u64::MAX) | 1) };
    let mut directory = tempfile::tempdir().unwrap();
    let (mut proposed, mut has_snapshot) = (0, false);
    for run in 0..5 {
        let mut dir = DataDir::take(directory.path()).unwrap();
        dir.uptime = uptime;
        let mut opened =
            dir.find(config).unwrap().unwrap_or_else(|| dir.create_node(identity, config).unwrap());
        if run == 0 {
            let (now, mut entries) = (clock(), granted(0));
            *proposed_at_mut(&mut entries[1]).unwrap() = ProposedAt::at(now);
            proposed = true_time(now);
            runtime().block_on(append(&mut opened.log, entries));
        } else {
            let starts = lease_starts(&mut opened);
            assert!(!starts.is_empty(), "seed {seed}, run {run}: the lease is lost");
            let early = proposed.saturating_sub(starts.into_iter().map(true_time).min().unwrap());
            assert_eq!(early, 0, "seed {seed}, run {run}: the lease expires {early} ns early");
        }
        match (rng.below(3), has_snapshot) {
            (0, false) => {
                compact(&mut opened);
                has_snapshot = true;
            }
            (0, true) => runtime().block_on(async {
                opened.state_machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
            }),
            _ => {}
        }
        runtime().block_on(append(&mut opened.log, [entry(2, 2 + run)]));

        let killed = (rng.below(2) == 0).then(|| copy_directory(directory.path()));
        drop((opened, dir));
        directory = killed.unwrap_or(directory);
        let mut machine = machine();
        machine.delay();
        if rng.below(6) == 0 {
            machine.booted = machine.true_time;
        }
    }
}

/// One test, because all scenarios share [`MACHINE`].
#[test]
fn no_delay_shortens_a_lease() {
    let member = Config { clock, ..config() };
    let standalone = Config { slots: Slots::standalone("h:1".to_owned()), slot: 0, ..member.clone() };
    let standalone_identity =
        Identity { member: Member::default(), slots: standalone.slots.names().into(), ..identity() };
    for seed in 1..=12 {
        scenario(seed, &member, &identity());
        scenario(100 + seed, &standalone, &standalone_identity);
    }
}
