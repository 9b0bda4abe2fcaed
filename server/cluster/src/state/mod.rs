//! The replicated state, built by applying log entries.

pub(crate) mod image;
pub(crate) mod registry;
