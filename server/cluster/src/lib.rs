//! Raft replication of the lock state. Each of 3 or 5 nodes holds the same
//! [`Replica`](ticketing_engine::Replica), and the leader decides on requests.
//!
//! **This crate is internal to Ticketing and has no semver guarantee.** Use `ticketing-server` instead.
//!
//! A *member* ([`Slot`]) is an entry in the cluster configuration. A *node* is the Raft participant
//! that currently runs as that member. A member that loses its state rejoins under a new node ID.
//!
//! No other crate uses openraft types. The modules are layered, and each imports only from those below it:
//!
//! ```text
//! lifecycle/   startup, cluster initialization, rejoining and shutdown
//! tasks/       background tasks and operations of a running node, one per file
//! node.rs      state shared by those tasks
//! transport/   RPCs to other nodes
//! storage/     the Raft log and state machine, in memory and on disk
//! state/       the replicated state and its snapshot format
//! types/       plain data types
//! ```
//!
//! Without the `raft` feature, only `types/` is compiled.
//!
//! # Workarounds for openraft
//!
//! Check each of these when you upgrade openraft. Also compare every type of it that this crate serializes:
//! entries, votes, log IDs, memberships, snapshot metadata, and the messages that `transport/` sends unchanged.
//!
//! | Behaviour of openraft | Workaround | File |
//! |---|---|---|
//! | Its vote request and append response differ from the released ones | Own wire types | `transport/{vote,append}.rs` |
//! | It has one heartbeat in flight per follower | Heartbeats are pipelined | `transport/network.rs` |
//! | It sends an empty append for every commit | The commit index is piggybacked | `transport/piggyback.rs` |
//! | A follower wakes its state machine for every commit | The commit index advances in steps | `transport/commit_pacer.rs` |
//! | An append that completes at once costs another iteration of its core | The append yields | `storage/log.rs` |
//! | It retries without a pause if a follower has lost entries | Acknowledgements are tracked | `transport/acknowledgements.rs` |
//! | A follower with a stalled disk acknowledges heartbeats | The response is withheld | `tasks/peer_service.rs` |
//! | Its core blocks while it saves a vote, and messages accumulate | Their number is limited | `tasks/peer_service.rs` |
//! | Its timeout for an append is one heartbeat interval | The timeout adapts | `transport/adaptive_timeout.rs` |
//! | A follower cannot cancel the leader lease | A leadership transfer to no node cancels it | `tasks/health/dead_leader.rs` |
//! | A cancelled lease is not renewed in the same term | The failure detector rejects pre-votes | `types/failure_detector.rs` |
//! | A leader without a quorum pauses its heartbeats for a fixed time, or not at all | It probes until a quorum responds | `tasks/health/check_quorum.rs` |
//! | Heartbeats keep a leader in office although its entries are dropped | It yields | `tasks/health/stalled_replication.rs` |
//! | A leader rejects writes while its lease has lapsed | Writes are retried | `tasks/{proposal,epoch}.rs` |
//! | A leader that waits for its disk reports no change of role | The epoch is abandoned | `tasks/health/disk.rs` |
//! | Its snapshot policy counts entries, not bytes | Snapshots and purges are triggered | `tasks/compaction.rs` |
//! | It defers a purge while a replication stream needs the entries | The stream is failed | `transport/pipeline.rs` |
//! | It doubles a single backoff value, and a purge waits for the backoff | The value is repeated | `types/timing.rs` |
//! | It sends one snapshot after another, also to a follower that is down | Transfers are paced | `transport/snapshot.rs` |
//! | The election timeout is fixed, and runs while a vote is being saved | Pre-votes wait for the failure detector | `types/failure_detector.rs` |
//! | A follower waits for an election timeout after the leader lease | The election is triggered | `tasks/health/silent_leader.rs` |
//! | A follower's server metrics change with every append | Tasks watch a filtered channel | `lifecycle/raft_changes.rs` |
//! | It uses watch channels so often that tokio's limits throughput | A cheaper channel | `types/watch.rs` |
//! | It logs every undelivered message | The server filters its log | `program/log.rs` of the server |

#![cfg_attr(not(feature = "raft"), allow(dead_code, unused_macros, reason = "used by the upper layers"))]

/// Whether a test has injected this fault.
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

#[doc(hidden)]
#[cfg(feature = "raft")]
pub use state::observer;
pub use types::cluster_state::{
    ClusterState, Difference, Leader, NodeId, SecretDifferences, Secrets, Stage, Voters,
};
pub use types::config::{Config, LOG_MEMORY, StartMode};
pub use types::degradation::Degradation;
pub use types::histogram::{Histogram, HistogramSnapshot};
pub use types::slots::{BadSlots, MAX_ADDRESS_BYTES, Slot, Slots, is_address, is_name};
pub use types::timing::{BadRoundTrip, ENGINE_INTERVAL, RESTART_GRACE_SECS, Timing};
pub use types::tokens::{MAX_TOKEN_FLOOR, WrongClock, wall_clock_token};
#[cfg(feature = "raft")]
pub use {
    lifecycle::init::Init,
    lifecycle::init::error::InitError,
    lifecycle::standalone::StandaloneConfig,
    lifecycle::start::StartError,
    node::Cluster,
    storage::error::DataDirError,
    storage::marker::StateDirError,
    tasks::history::NoHistory,
    tasks::membership::progress::PlanStatus,
    tasks::status::{AppliedLocks, MemberProgress, MemberStatus, ROLES, Status},
    types::fitness::{ClientPort, PortCertificate},
    types::plan::PlanError,
    types::quorum_contact::Quorum,
    types::secret_tags::CLIENT_SECRET,
};
