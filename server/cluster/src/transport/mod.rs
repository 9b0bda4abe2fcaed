//! RPCs to other nodes.

pub(crate) mod acknowledgements;
mod adaptive_timeout;
pub(crate) mod append;
pub(crate) mod backup_heartbeats;
mod commit_pacer;
pub(crate) mod hello;
pub(crate) mod network;
pub(crate) mod peers;
mod piggyback;
mod pipeline;
pub(crate) mod probe;
pub(crate) mod receipts;
mod snapshot;
pub(crate) mod vote;
