//! The parameters of a run, generated from its seed.

use std::path::PathBuf;
use std::sync::Arc;

use clap::ValueEnum;

use crate::mix::Mix;
use crate::mutant::Mutant;
use crate::random::Random;
use crate::time::{MICROSECOND, MILLISECOND, MINUTE, SECOND, Time};

/// The drift of node clocks, in parts per million. A client counts 0.5% less than a lease, so a
/// node may be at most that much faster than a client. A slow node only lengthens a lease.
const NODE_DRIFT: (i32, i32) = (-10_000, 2_500);
const CLIENT_DRIFT: (i32, i32) = (-2_500, 10_000);

/// The longest wait of an extended run, in seconds.
pub(crate) const MAX_LONG_WAIT_SECS: u64 = 600;

/// The checkers that can fail a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Checkers {
    /// All of them.
    #[default]
    All,
    /// All but the engine's own invariants, so a bug must be detected from its effects.
    Ledger,
    /// Only the history checker, which knows what the clients observed.
    History,
}

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) mutant: Option<Mutant>,
    pub(crate) checkers: Checkers,
    pub(crate) mix: Mix,
    /// The directory with the tenants file and its secrets.
    pub(crate) tenants_directory: Option<PathBuf>,
    /// Each node has a subdirectory with its own copy of those files. The operator does not change their quotas.
    pub(crate) has_tenants_per_node: bool,
    /// The run lasts long enough for the longest leases, waits and tombstones.
    pub(crate) is_long: bool,
    /// Callers use shares, long waits, limit changes and an election.
    pub(crate) is_extended: bool,
    pub(crate) nodes: u8,
    pub(crate) clients: u8,
    /// The first clients are given only the first node's address.
    pub(crate) has_one_address: bool,
    /// Concurrent callers per client.
    pub(crate) workers: u8,
    pub(crate) keys: Vec<Arc<str>>,
    /// Nodes keep their state across restarts.
    pub(crate) durable: bool,
    pub(crate) has_state_dir: bool,
    /// Finally, a quorum loses its state at once, which stops the cluster permanently.
    pub(crate) loses_quorum: bool,
    /// The duration of the fault phase.
    pub(crate) faulty_for: Time,
    /// The mean time between faults.
    pub(crate) fault_pause: Time,
    /// The mean time between a worker's acquires.
    pub(crate) think: Time,
    /// The usual maximum of leases and waits, in seconds.
    pub(crate) usual_secs: u64,
    /// The maximum one-way latency.
    pub(crate) delay: Time,
    /// The maximum duration of an fsync.
    pub(crate) sync_time: Time,
    /// The duration of an fsync and the round-trip time between nodes, once a script has slowed the cluster.
    pub(crate) slow_sync_time: Time,
    pub(crate) round_trip_millis: u16,
    /// The capacity of each direction of a connection.
    pub(crate) buffer_bytes: usize,
    /// The retained log, in bytes. A small one forces snapshots.
    pub(crate) log_memory: Option<usize>,
    /// Members and clients are given host names instead of IP addresses.
    pub(crate) uses_names: bool,
}

impl Plan {
    pub(crate) fn generate(
        random: &mut Random,
        mutant: Option<Mutant>,
        checkers: Checkers,
        mix: Mix,
    ) -> Self {
        let is_long = random.chance(0.04);
        let nodes = if random.chance(0.7) { 3 } else { 5 };
        let durable = random.chance(0.4);
        let keys = random.between(1, 5);
        // Typical keys, and ones that are hard for wire formats.
        let names = ["seat:12", "k", "\u{1b}\t", "ключ", "a-name-that-is-longer-than-what-is-kept-inline"];
        Self {
            mutant,
            checkers,
            mix,
            tenants_directory: None,
            has_tenants_per_node: false,
            is_long,
            is_extended: random.chance(0.6),
            nodes,
            clients: u8::try_from(random.between(2, 6)).unwrap_or(2),
            has_one_address: false,
            workers: u8::try_from(random.between(1, 4)).unwrap_or(1),
            keys: names.iter().take(usize::try_from(keys).unwrap_or(1)).map(|&name| name.into()).collect(),
            durable,
            has_state_dir: !durable && random.chance(0.3),
            loses_quorum: !durable && random.chance(0.1),
            faulty_for: if is_long { 12 * MINUTE } else { random.between(MINUTE, 3 * MINUTE) },
            fault_pause: random.between(SECOND / 2, if is_long { 20 * SECOND } else { 5 * SECOND }),
            think: random.around(SECOND).max(50 * MILLISECOND),
            usual_secs: random.pick(if is_long { &[30, 250] } else { &[2, 3, 6, 10] }).unwrap_or(10),
            delay: random.between(30 * MICROSECOND, 5 * MILLISECOND),
            sync_time: random.pick(&[200 * MICROSECOND, 2 * MILLISECOND, 15 * MILLISECOND]).unwrap_or(0),
            slow_sync_time: 0,
            round_trip_millis: 0,
            buffer_bytes: random.pick(&[2_000, 65_536]).unwrap_or(0),
            log_memory: random.pick(&[Some(2_000), Some(20_000), None]).flatten(),
            uses_names: random.chance(0.4),
        }
    }

    pub(crate) fn is(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// The drift of a node's clock, in parts per million.
    pub(crate) fn node_drift(&self, random: &mut Random) -> i32 {
        drift(random, NODE_DRIFT)
    }

    /// The drift of a client's clock, in parts per million.
    pub(crate) fn client_drift(&self, random: &mut Random) -> i32 {
        if self.is(Mutant::DriftBeyondMargin) { -12_000 } else { drift(random, CLIENT_DRIFT) }
    }
}

/// A random drift between two bounds, biased towards the bounds.
fn drift(random: &mut Random, (low, high): (i32, i32)) -> i32 {
    let width = u64::from(high.abs_diff(low));
    let above = random.pick(&[0, width]).filter(|_| random.chance(0.3));
    let above = above.unwrap_or_else(|| random.between(0, width));
    low.saturating_add(i32::try_from(above).unwrap_or(0))
}
