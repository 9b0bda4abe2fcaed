//! The native layer of the Ticketing client for Python.
//!
//! All client logic is in the `ticketing` crate and runs on a dedicated thread. This crate wraps
//! requests as `Call`s and errors as data (`Failure`). Outcomes are delivered through a
//! `CompletionQueue` per event loop, or to a thread that blocks without holding the GIL. Exceptions,
//! event loops, `with` and decorators are implemented in `python/ticketing`.
//!
//! This crate never calls Python code, so a thread that the interpreter terminates has no Rust frames on
//! its stack.

#![cfg(unix)]
#![allow(unsafe_code, reason = "the macros of PyO3 expand to it; only `forks_in_c` has some of its own")]

mod broker;
mod call;
mod completion;
mod completion_queue;
mod failure;
mod forks_in_c;
mod keeping;
mod local_server;
mod log;
mod outcome;
mod process;
mod refusal;
mod seconds;
mod ticket;

use pyo3::prelude::*;

/// The extension module: the core client and the delivery of outcomes.
///
/// Each method that starts a request takes a `CompletionQueue` and a call number, under which the
/// outcome is delivered. Without a queue, `Call.wait` blocks for the outcome.
///
/// `cargo xtask docs` generates the stub, `_ticketing.pyi`, from the Rust source.
#[pymodule(name = "_ticketing")]
mod module {
    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");

    #[pymodule_export]
    use super::broker::Broker;
    #[pymodule_export]
    use super::call::Call;
    #[pymodule_export]
    use super::completion_queue::CompletionQueue;
    #[pymodule_export]
    use super::failure::Failure;
    #[pymodule_export]
    use super::forks_in_c::{python_forks, read_log, watch_forks, yield_to_forks};
    #[pymodule_export]
    use super::keeping::{Keeping, read_secs};
    #[pymodule_export]
    use super::local_server::LocalServer;
    #[pymodule_export]
    use super::log::{close_log, open_log};
    #[pymodule_export]
    use super::process::{forks, settle};
    #[pymodule_export]
    use super::refusal::kinds;
    #[pymodule_export]
    use super::seconds::defaults;
    #[pymodule_export]
    use super::ticket::Held;
}
