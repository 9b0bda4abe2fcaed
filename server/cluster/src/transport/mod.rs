//! RPCs to other nodes.

pub(crate) mod acknowledgements;
pub(crate) mod append;
pub(crate) mod hello;
pub(crate) mod network;
pub(crate) mod peers;
mod piggyback;
pub(crate) mod probe;
pub(crate) mod vote;
