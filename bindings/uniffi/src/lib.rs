//! The Ticketing client for Swift and Ruby.
//!
//! This crate only maps names, errors and objects onto `ticketing::bridge`. Each language's source,
//! including its documentation, is generated from the items exported here.
//!
//! * An acquire is an object rather than a future, because languages differ in what happens to a
//!   dropped future. See `acquire`.
//! * Swift awaits the async methods. Ruby waits on a file descriptor instead, because this
//!   library's threads must never block on its global VM lock. See `waiter` and `ruby`.
//! * Ruby's hot path bypasses the generated source. See `direct`.

#![allow(unsafe_code, reason = "only in UniFFI macro expansions, and in the C functions of `direct`")]
#![allow(unreachable_pub, reason = "UniFFI macros require `pub` on exported items")]
#![allow(clippy::needless_pass_by_value, reason = "UniFFI passes arguments by value")]

mod acquire;
mod acquire_all;
mod broker;
#[cfg(unix)]
mod direct;
mod election;
mod elector;
mod error;
mod grant;
mod hold;
mod kept;
mod pending;
#[cfg(unix)]
mod ruby;
mod settings;
#[cfg(test)]
mod tests;
mod ticket;
mod tickets;
#[cfg(unix)]
mod waiter;
mod warnings;

uniffi::setup_scaffolding!();

/// Returns the version of this library.
#[uniffi::export]
#[must_use]
pub fn version() -> String {
    env!("CARGO_PKG_VERSION").to_owned()
}

/// Maps any name to a valid key. The result is the same in every language.
///
/// A valid key is returned unchanged: 1 to 128 bytes of UTF-8 without a space, CR or LF. Any other name
/// becomes a readable prefix followed by a hash.
#[uniffi::export]
#[must_use]
pub fn key_for(name: String) -> String {
    ticketing::key_for(name)
}
