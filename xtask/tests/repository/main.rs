//! Checks of the repository as a whole.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test")]

mod docs;
mod features;
mod layers;
mod packages;
