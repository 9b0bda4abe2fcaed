//! Test harness: starts Ticketing processes and provides a raw protocol client.
//!
//! * [`Server`]: a `ticketing-server` process on free ports.
//! * [`Cluster`]: several of them on loopback. [`startup`] has the steps that the chaos tests share.
//! * [`Raw`]: a blocking client that sends arbitrary bytes, valid or not.
//! * [`wire`] and [`Reply`]: request encoding and response decoding. They are written from the protocol
//!   specification, so that they cannot share a bug with the product's codec.
//! * [`Authority`]: test certificates.
//! * [`FaultyDisk`]: a disk that is slow, hangs or fails.
//! * [`noise`]: a tenant that exhausts a shared resource.
//! * [`play_matrix`]: runs every request against every key state.
//! * [`wait_until`]: polls for a condition, in place of a fixed sleep.
//! * [`binary`]: the path of a workspace binary, rebuilt if it is missing or stale.
//!
//! This crate is for tests only: its functions panic on failure. On Windows, it cannot start processes.
//!
//! ```
//! use ticketing_test_support::{Raw, Reply, Server};
//!
//! let server = Server::start(&[]);
//! let mut client = Raw::open(server.addr());
//! client.acquire("seat:12", 7, 0, 10);
//! let token = client.expect_granted("seat:12", 7);
//! client.release("seat:12", token);
//! client.expect(&Reply::released(token, "seat:12"));
//! ```
// Panics fail the calling test, and wildcard arms report an unexpected response.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::missing_panics_doc,
    clippy::wildcard_enum_match_arm
)]

mod binary;
mod certificate;
#[cfg(unix)]
mod cluster;
#[cfg(unix)]
mod disk;
mod matrix;
#[cfg(unix)]
pub mod noise;
mod operator;
#[cfg(unix)]
mod ports;
#[cfg(unix)]
mod process;
mod queue;
mod raw;
#[cfg(unix)]
mod server;
#[cfg(unix)]
pub mod startup;
mod stream;
pub mod wire;

use std::time::{Duration, Instant};

pub use binary::{binary, target_dir};
pub use certificate::{Authority, Identity};
#[cfg(unix)]
pub use cluster::Cluster;
#[cfg(unix)]
pub use disk::FaultyDisk;
pub use matrix::{MATRIX_ARGS, play_matrix};
pub use operator::{ADMIN_SECRET, operator_request};
#[cfg(unix)]
pub use ports::free_addr;
#[cfg(unix)]
pub use process::Usage;
pub use queue::{place, wait_for_queue};
pub use raw::{Closed, Raw};
#[cfg(unix)]
pub use rustix::process::Signal;
#[cfg(unix)]
pub use server::{Server, ServerBuilder, metric};
#[cfg(unix)]
pub use startup::PEER_SECRET;
pub use wire::Reply;

/// The timeout for operations that normally complete immediately. It is generous because test machines
/// are often overloaded.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// Polls until `condition` holds. Panics after `timeout` with a message that names `what`.
#[track_caller]
pub fn wait_until(what: &str, timeout: Duration, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < timeout, "timed out after {timeout:?} waiting for: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}
