//! Replication of the lock state over Raft: 3 or 5 nodes that hold the same
//! [`Replica`](ticketing_engine::Replica), of which one decides.
//!
//! This crate alone names a type of openraft. Its folders are floors, and each imports only from
//! those below:
//!
//! ```text
//! lifecycle/   from a blank process to the end of a node; how a cluster is initialised
//! tasks/       what a node does meanwhile, one file for each thing
//! node.rs      what its tasks share
//! transport/   the way to the other nodes
//! storage/     the log and the applied state, in memory and on disk
//! state/       what the log adds up to
//! types/       plain values
//! ```
//!
//! Without the feature `raft` there is the lowest floor alone.

#![cfg_attr(not(feature = "raft"), allow(dead_code, unused_macros, reason = "what the floors above use"))]

/// Whether a test has put this mistake in.
#[cfg(feature = "seeded-faults")]
macro_rules! fault {
    ($name:ident) => {
        crate::fault::Fault::$name.is_seeded()
    };
}
#[cfg(not(feature = "seeded-faults"))]
macro_rules! fault {
    ($name:ident) => {
        false
    };
}

#[cfg(feature = "seeded-faults")]
pub mod fault;
#[cfg(feature = "raft")]
mod lifecycle;
#[cfg(feature = "raft")]
mod node;
#[cfg(feature = "raft")]
mod state;
#[cfg(feature = "raft")]
mod storage;
#[cfg(feature = "raft")]
mod tasks;
#[cfg(feature = "raft")]
mod transport;
mod types;

pub use types::cluster_state::{ClusterState, Leader, NodeId, Stage};
pub use types::config::{Config, LOG_MEMORY};
pub use types::degradation::Degradation;
pub use types::histogram::{Histogram, HistogramSnapshot};
pub use types::readers::Readers;
pub use types::slots::{BadSlots, MAX_ADDRESS_BYTES, Slot, Slots, is_address, is_name};
pub use types::timing::{BadRoundTrip, RESTART_GRACE_SECS, Timing};
pub use types::tokens::wall_clock_token;
#[cfg(feature = "raft")]
pub use {
    lifecycle::alone::Alone,
    lifecycle::init::Init,
    lifecycle::init::error::InitError,
    lifecycle::start::StartError,
    node::Cluster,
    storage::error::DataDirError,
    storage::marker::StateDirError,
    tasks::status::{AppliedLocks, MemberProgress, MemberStatus, ROLES, Status},
};

// Older names, for programs that use them.
#[doc(hidden)]
pub use types::cluster_state::ClusterState as Standing;
