//! The parameters of a run, generated from its seed.

use std::sync::Arc;

use crate::mutant::Mutant;
use crate::network::SLOW;
use crate::random::Random;
use crate::time::{MICROSECOND, MILLISECOND, MINUTE, SECOND, Time};

/// The drift of node clocks, in parts per million. A client counts 0.5% less than a lease, so a
/// node may be at most that much faster than a client. A slow node only lengthens a lease.
const NODE_DRIFT: (i32, i32) = (-10_000, 2_500);
const CLIENT_DRIFT: (i32, i32) = (-2_500, 10_000);

/// The longest wait of an extended run, in seconds.
pub(crate) const MAX_LONG_WAIT_SECS: u64 = 600;

/// Whether the run of this seed uses shares, long waits and an election.
#[must_use]
pub const fn is_extended(seed: u64) -> bool {
    seed.is_multiple_of(3)
}

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) mutant: Option<Mutant>,
    /// The log has set feature level 4, and callers use its features.
    pub(crate) is_extended: bool,
    pub(crate) nodes: u8,
    pub(crate) clients: u8,
    /// Concurrent callers per client.
    pub(crate) workers: u8,
    pub(crate) keys: Vec<Arc<str>>,
    /// Nodes keep their state across restarts.
    pub(crate) durable: bool,
    /// A quorum loses its state at once, which stops the cluster permanently.
    pub(crate) loses_quorum: bool,
    /// The duration of the fault phase.
    pub(crate) faulty_for: Time,
    /// The sequence of releases that every node runs, by feature level. Empty if the cluster starts
    /// with the latest.
    pub(crate) upgrade: &'static [u8],
    /// The mean time between faults.
    pub(crate) fault_pause: Time,
    /// The mean time between a worker's acquires.
    pub(crate) think: Time,
    /// The usual maximum of leases and waits, in seconds.
    pub(crate) usual_secs: u64,
    pub(crate) delay: Time,
    /// The maximum delay of a proposal's outcome inside a server.
    pub(crate) outcome_delay: Time,
    /// Buffers of a byte stream.
    pub(crate) buffers: (u64, u64),
    /// Entries that a node keeps behind the last applied one.
    pub(crate) log_kept: u64,
    /// The first token of the cluster.
    pub(crate) first_token: u64,
}

impl Plan {
    pub(crate) fn draw(random: &mut Random, mutant: Option<Mutant>, is_extended: bool) -> Self {
        let nodes = if random.chance(0.7) { 3 } else { 5 };
        let durable = random.chance(0.3);
        let keys = random.between(1, 5);
        // Typical keys, and ones that are hard for wire formats.
        let names = ["seat:12", "k", "\u{1b}\t", "ключ", "a-name-that-is-longer-than-what-is-kept-inline"];
        Self {
            mutant,
            is_extended,
            nodes,
            clients: u8::try_from(random.between(2, 6)).unwrap_or(2),
            workers: u8::try_from(random.between(1, 4)).unwrap_or(1),
            keys: names.iter().take(usize::try_from(keys).unwrap_or(1)).map(|&name| name.into()).collect(),
            durable,
            loses_quorum: !durable && random.chance(0.12),
            faulty_for: random.between(20 * MINUTE, 100 * MINUTE),
            upgrade: random.pick(&[&[][..], &[], &[2], &[2, 1, 2]]).filter(|_| !is_extended).unwrap_or(&[]),
            fault_pause: random.around(40 * SECOND).max(2 * SECOND),
            think: random.around(8 * SECOND).max(50 * MILLISECOND),
            usual_secs: random.pick(&[3, 10, 30, 250]).unwrap_or(10),
            delay: random.between(30 * MICROSECOND, 5 * MILLISECOND),
            outcome_delay: random.pick(&[100 * MICROSECOND, 3 * MILLISECOND, 50 * MILLISECOND]).unwrap_or(0),
            buffers: random.pick(&[(20, 40), (60, 2_000), (65_536, 65_536)]).unwrap_or((100, 2_000)),
            log_kept: random.between(5, 400),
            first_token: random.pick(&[0, 1, 1_000, 1 << 60]).unwrap_or(1),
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

    /// The extra delay of a slow machine.
    pub(crate) fn slowness(&self, random: &mut Random) -> Time {
        random.between(5 * MILLISECOND, SLOW)
    }
}

/// A random drift between two bounds, biased towards the bounds.
fn drift(random: &mut Random, (low, high): (i32, i32)) -> i32 {
    let width = u64::from(high.abs_diff(low));
    let above = random.pick(&[0, width]).filter(|_| random.chance(0.3));
    let above = above.unwrap_or_else(|| random.between(0, width));
    low.saturating_add(i32::try_from(above).unwrap_or(0))
}
