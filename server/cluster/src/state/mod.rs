//! The replicated state, built by applying log entries.

pub(crate) mod image;
pub mod observer;
pub(crate) mod registry;
