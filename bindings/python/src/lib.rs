//! The native layer of the Ticketing client for Python: it converts between Python values and
//! `ticketing::bridge`. Event loops, `with` and decorators are implemented in `python/ticketing`.
//!
//! This crate runs no Python code, except for signal handlers on the main thread and the methods that `scope` guards.

#![allow(unsafe_code, reason = "PyO3's macros expand to it; only `fork_gate` has its own")]

mod args;
mod call;
mod client;
mod elector;
mod error;
mod fencing;
mod fork_gate;
mod grant;
mod handle;
mod local_server;
mod log;
mod queue;
mod request;
mod scope;
mod telemetry;

use pyo3::prelude::*;

/// The extension module. `cargo xtask docs` generates its stub, `_ticketing.pyi`, from the Rust source.
#[pymodule(name = "_ticketing")]
mod module {
    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");

    #[pymodule_export]
    const MAX_KEY_LIST: usize = ticketing::bridge::MAX_KEY_LIST;

    #[pymodule_export]
    use super::{
        args::{check_acquire, check_min_hold, key_for, to_secs},
        call::Call,
        client::{Client, WatchState},
        elector::Candidate,
        error::{Unresolved, kinds, register_error},
        fencing::Fence,
        fork_gate::{fork_generation, install_fork_gate, set_python_forking},
        grant::{format_grant, parse_grant},
        handle::Handle,
        local_server::LocalServer,
        log::LogQueue,
        queue::Queue,
        request::Request,
        scope::{GuardedMethod, Scope},
        telemetry::Subscription,
    };
}
