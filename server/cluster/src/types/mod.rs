//! Plain data types: log entries, peer messages and configuration.

#[cfg(feature = "raft")]
pub(crate) mod announcement;
#[cfg(feature = "raft")]
pub(crate) mod calls;
pub(crate) mod cluster_state;
pub(crate) mod config;
#[cfg(feature = "raft")]
pub(crate) mod coordination;
pub(crate) mod degradation;
#[cfg(feature = "raft")]
pub(crate) mod description;
#[cfg(feature = "raft")]
pub(crate) mod failure_detector;
pub(crate) mod feature_levels;
#[cfg(feature = "raft")]
pub(crate) mod fitness;
#[cfg(feature = "raft")]
pub(crate) mod handover;
pub(crate) mod histogram;
#[cfg(feature = "raft")]
pub(crate) mod leader_health;
#[cfg(feature = "raft")]
pub(crate) mod lease_age;
#[cfg(feature = "raft")]
pub(crate) mod member;
#[cfg(feature = "raft")]
pub(crate) mod plan;
#[cfg(feature = "raft")]
pub(crate) mod quorum_contact;
#[cfg(feature = "raft")]
pub(crate) mod raft;
#[cfg(feature = "raft")]
pub(crate) mod relocations;
#[cfg(feature = "raft")]
pub(crate) mod report;
#[cfg(feature = "raft")]
pub(crate) mod roster;
#[cfg(feature = "raft")]
mod runtime;
pub(crate) mod slots;
pub(crate) mod stall_detector;
pub(crate) mod timing;
pub(crate) mod tokens;
#[cfg(feature = "raft")]
mod watch;
