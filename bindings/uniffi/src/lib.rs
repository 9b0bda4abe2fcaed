//! The Ticketing client for Kotlin, Swift and Ruby.
//!
//! This crate only maps names, errors and objects. Protocol handling, retries and timers are in the
//! `ticketing` crate. The sources in `generated/`, including their documentation, are generated from
//! the items exported here.
//!
//! * An acquire is an object rather than a future, because languages differ in what happens to a
//!   dropped future. See `acquire`.
//! * Languages with futures await the async methods. Ruby waits on a file descriptor instead, because
//!   this library's threads must never block on its global VM lock. See `pending`.
//! * Values inherited across a fork are inaccessible and never dropped. See `process`.

#![allow(unsafe_code, reason = "only in UniFFI macro expansions")]
#![allow(unreachable_pub, reason = "UniFFI macros require `pub` on exported items")]
#![allow(clippy::needless_pass_by_value, reason = "UniFFI passes arguments by value")]

mod acquire;
mod acquire_all;
mod acquire_state;
mod acquire_task;
mod broker;
mod error;
mod held;
mod kept;
#[cfg(unix)]
mod pending;
mod process;
mod settings;
mod ticket;
mod tickets;
#[cfg(unix)]
mod waker;

uniffi::setup_scaffolding!();

/// Returns the version of this library.
#[uniffi::export]
#[must_use]
pub fn version() -> String {
    env!("CARGO_PKG_VERSION").to_owned()
}
