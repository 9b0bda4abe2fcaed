//! Tests of the checker: it accepts everything that a correct service can do, and reports every violation.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod bugs;
mod elections;
mod example;
mod gaps;
mod mutations;
mod scale;
mod scenario;
mod service;
mod shares;
mod soundness;
mod world;
