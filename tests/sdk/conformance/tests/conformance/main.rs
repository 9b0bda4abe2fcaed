//! Runs the conformance scenarios against the Rust clients, and tests the scripted server itself.
//!
//! `CONFORMANCE_ONLY=text` runs only the cases whose name contains that text.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod async_client;
mod blocking_client;
mod log;
mod runner;
mod scripted_server;
