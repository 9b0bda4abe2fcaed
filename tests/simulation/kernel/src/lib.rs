//! A simulated operating system that runs unmodified programs deterministically, in virtual time.
//!
//! This crate defines the libc functions for threads, clocks, randomness, DNS, TCP and files, and the linker prefers
//! them to glibc's. Each simulated thread is a real thread, but only one runs at a time. When it blocks, the seed
//! selects the next one, and when all are blocked, time jumps to the next event. Calls from threads outside the
//! simulation pass through to glibc.
//!
//! turmoil was rejected because it needs its own socket and file types in production code and `tokio_unstable`,
//! and has no threads, process pauses or clock drift.
//!
//! All times are nanoseconds of true time, which the clocks of a host only approximate.
//!
//! # Limits
//!
//! - An OS process runs one simulation, whose simulated processes share all statics.
//! - Threads are never preempted, so a pause or kill cannot strand a global lock. Data races go undetected.
//! - Code that bypasses libc, such as rustix or `rdtsc`, sees the real machine.
//! - A deadlock, a livelock or an unsupported call prints a message and exits with status 70.

#![cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]
#![expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "libc mixes integer types")]

mod control;
#[expect(unsafe_code)]
mod heap;
mod model;
#[expect(unsafe_code)]
mod runtime;
#[expect(unsafe_code)]
mod shims;
mod types;

pub use control::{
    connections, digest, finish, now, set_bandwidth, set_blocked, set_buffer_bytes, set_free_clock_reads,
    set_latency, set_loss, set_max_packet, set_name, set_rto_min_supported, set_tap, start,
    take_oversized_packets,
};
pub use heap::{Allocator, untracked};
pub use types::{ConnId, Connection, Host, Io, Lookup, Pid, Side};
