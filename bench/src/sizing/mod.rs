//! Measurements for the rules of thumb in docs/operations/sizing.md. Servers have default settings and are not pinned.

pub(crate) mod disk;
mod load;
pub(crate) mod memory;
pub(crate) mod network;
pub(crate) mod pauses;
pub(crate) mod recovery;
