//! The native layer of the Ticketing client for Node.js.
//!
//! All client logic is in the `ticketing` crate and runs on a dedicated thread. Numbered requests arrive
//! in batches (`Submissions`), in-flight calls and held tickets are tracked here (`CallTable`), and
//! `Outcome`s return to the JavaScript thread in batches (`Completions`). Promises, signals, error
//! classes and disposal are implemented in `lib/`.
//!
//! Each Node environment (the main thread and each worker) has its own objects. When one exits, Node
//! finalizes them, which is the only cleanup needed: requests are cancelled, tickets are released, and
//! the client closes.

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

/// Constants that JavaScript shares with the core.
#[napi(object, object_from_js = false)]
pub struct Constants {
    /// The version of this addon.
    pub version: &'static str,
    /// The default of `wait`, in seconds.
    pub wait: f64,
    /// The default of `lease`, in seconds.
    pub lease: f64,
    /// The maximum number of locks in a multi-lock acquire.
    pub together: u32,
    /// The language-independent name of every error kind.
    pub kinds: Vec<&'static str>,
}

/// Returns the constants that JavaScript shares with the core.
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
