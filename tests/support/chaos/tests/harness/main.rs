//! Tests of the harness itself: each fault has its intended effect, and the checker accepts the histories
//! of a standalone server under those faults.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod lab;
mod proxies;
mod queues;
mod standalone;
