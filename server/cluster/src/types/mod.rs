//! Plain data types: log entries, peer messages and configuration.

#[cfg(feature = "raft")]
pub(crate) mod calls;
#[cfg(feature = "raft")]
pub(crate) mod cancelled_lease;
pub(crate) mod cluster_state;
pub(crate) mod config;
pub(crate) mod degradation;
pub(crate) mod feature_levels;
#[cfg(feature = "raft")]
pub(crate) mod handover;
pub(crate) mod histogram;
#[cfg(feature = "raft")]
pub(crate) mod lease_age;
#[cfg(feature = "raft")]
pub(crate) mod raft;
#[cfg(feature = "raft")]
pub(crate) mod report;
pub(crate) mod slots;
pub(crate) mod timing;
pub(crate) mod tokens;
