//! What a node does as long as it takes part, one file for each thing.

pub(crate) mod answering;
mod bootstrap;
pub(crate) mod compaction;
pub(crate) mod dead_leader;
pub(crate) mod distance;
pub(crate) mod epoch;
pub(crate) mod grace;
mod handover;
mod proposal;
pub(crate) mod quorum;
mod reads;
pub(crate) mod records;
pub(crate) mod replacement;
pub(crate) mod status;
mod successor;
mod transfer;
