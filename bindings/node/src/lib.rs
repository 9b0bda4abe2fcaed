//! The Ticketing client for Node.js, up to where JavaScript takes over.
//!
//! Everything that a client does is done by the crate `ticketing`, on a thread
//! of its own. Requests have numbers; they come in batches (`Submissions`), what is
//! under way and held is kept here (`CallTable`), and `Outcome`s go back to the thread
//! of JavaScript in batches, too (`Completions`).
//! Promises, signals, error classes and disposal are JavaScript's own business,
//! in `lib/`.
//!
//! Each environment of Node (the main thread, each worker) has its own objects.
//! When one ends, Node finalizes them, and that is all the cleaning up there is:
//! requests are cancelled, tickets given back, the broker ends.

#![allow(unsafe_code, reason = "the macros of napi expand to it; what is written here says why")]
#![allow(clippy::needless_pass_by_value, reason = "arguments of JavaScript come as values")]
#![allow(unreachable_pub, reason = "the macros of napi want it on what they export")]

mod call_table;
mod completions;
mod core;
mod failure;
#[cfg(feature = "seeded-faults")]
mod faults;
mod local_server;
mod outcome;
mod settings;
mod submissions;

use napi_derive::napi;
use ticketing::embed::MULTI_LOCK_KEYS;
use ticketing::{AcquireOptions, ErrorKind};

/// What JavaScript must know as the core does.
#[napi(object, object_from_js = false)]
pub struct Constants {
    /// The version of this addon.
    pub version: &'static str,
    /// The default of `wait`, in seconds.
    pub wait: f64,
    /// The default of `lease`, in seconds.
    pub lease: f64,
    /// The most locks that can be acquired together.
    pub together: u32,
    /// Every kind of error, by its shared name.
    pub kinds: Vec<&'static str>,
}

/// What JavaScript must know as the core does.
#[napi(catch_unwind)]
#[must_use]
pub fn constants() -> Constants {
    let AcquireOptions { wait, lease, .. } = AcquireOptions::default();
    Constants {
        version: env!("CARGO_PKG_VERSION"),
        wait: wait.as_secs_f64(),
        lease: lease.as_secs_f64(),
        together: u32::try_from(*MULTI_LOCK_KEYS.end()).unwrap_or(u32::MAX),
        kinds: ErrorKind::ALL.iter().map(|kind| kind.as_str()).collect(),
    }
}
