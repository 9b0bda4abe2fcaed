//! The configuration of a cluster process.

use std::path::PathBuf;

use ticketing_engine::Nanos;
use ticketing_peer::ClusterId;

#[cfg(feature = "raft")]
use crate::types::raft::Member;
use crate::types::slots::Slots;
use crate::types::timing::Timing;

/// The default number of log bytes that are retained after a snapshot.
pub const LOG_MEMORY: usize = 32 << 20;

/// The difference between the data directory and the configuration that an operator has allowed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StartMode {
    /// None.
    #[default]
    Normal,
    /// The directory of a standalone server becomes the first node of the cluster, in the same fencing domain.
    FromStandalone,
    /// The nodes of this cluster have moved to the configured addresses, with the only copies of their directories.
    Readdress(ClusterId),
}

/// The configuration of a cluster process.
#[derive(Clone, Debug)]
pub struct Config {
    /// All members. After `init` the log defines them, and this list only helps to find the cluster.
    pub slots: Slots,
    /// The index of this member in `slots`.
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
        Some(Member::new(slot, self.slots.get(slot)?))
    }

    pub(crate) fn is_standalone(&self) -> bool {
        self.slots.len() == 1
    }
}
