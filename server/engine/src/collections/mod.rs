//! Compact containers and hashers, with no knowledge of locks.

pub(crate) mod hash;
pub(crate) mod key_arena;
pub(crate) mod small_map;
pub(crate) mod store;
