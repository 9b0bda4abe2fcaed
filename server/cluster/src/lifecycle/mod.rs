//! Process lifecycle: startup, cluster initialization, rejoining and shutdown.

#[cfg(test)]
pub(crate) mod idle_node;
pub(crate) mod init;
mod member;
mod quarantine;
mod raft_changes;
mod regression;
mod relocation;
mod run;
mod shutdown;
pub(crate) mod standalone;
pub(crate) mod start;
mod start_node;
mod uninitialized;
