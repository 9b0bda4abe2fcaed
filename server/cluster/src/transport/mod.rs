//! The way to the other nodes.

pub(crate) mod acknowledgements;
pub(crate) mod append;
pub(crate) mod hello;
pub(crate) mod listening;
pub(crate) mod network;
pub(crate) mod peers;
mod piggyback;
