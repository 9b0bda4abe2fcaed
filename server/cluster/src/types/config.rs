//! The configuration of a cluster process.

use std::path::PathBuf;

use ticketing_engine::Nanos;

use crate::types::slots::Slots;
use crate::types::timing::Timing;
#[cfg(feature = "raft")]
use crate::types::{raft::Member, slots::Slot};

/// The default number of log bytes that are retained after a snapshot.
pub const LOG_MEMORY: usize = 32 << 20;

/// The configuration of a cluster process.
#[derive(Clone, Debug)]
pub struct Config {
    /// All members.
    pub slots: Slots,
    /// The index of this member.
    pub slot: u8,
    /// The peer transport configuration.
    pub peer: ticketing_peer::Config,
    /// The timeouts, derived from the round-trip time between nodes.
    pub timing: Timing,
    /// A monotonic clock that keeps running during suspend.
    pub clock: fn() -> Nanos,
    /// Random seed that prevents clients from choosing keys whose hashes collide.
    pub hash_seed: [u64; 2],
    /// The data directory, which lets the node keep its state and node ID across restarts. With
    /// `None`, all state is lost when the process exits.
    pub data_dir: Option<PathBuf>,
    /// The state directory, which records the last cluster ID and a token floor. It prevents
    /// accidental reinitialization, and keeps tokens increasing after a deliberate one.
    pub state_dir: Option<PathBuf>,
    /// Bytes of log retained in memory after a snapshot, so that a node can catch up from a short
    /// outage without a snapshot. [`LOG_MEMORY`] is a good default.
    pub log_memory: usize,
}

#[cfg(feature = "raft")]
impl Config {
    /// The Raft membership record of the member at index `slot`.
    pub(crate) fn member(&self, slot: u8) -> Option<Member> {
        let Slot { peer, client, .. } = self.slots.get(slot)?.clone();
        Some(Member { slot, peer, client })
    }
}
