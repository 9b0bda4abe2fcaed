//! Tracks the threads that are running one of the program's callbacks.

use std::cell::Cell;

use ticketing::bridge::{catch_panic, fork_generation};

use crate::failure::Failure;
use crate::status::TICKETING_WOULD_DEADLOCK;

thread_local! {
    /// The fork generation in which this thread is running a callback. A child that was forked from a
    /// callback has no connections that it could stall.
    static CALLBACK: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Runs a callback on a client thread. This does not catch foreign exceptions, which abort the process.
pub(crate) fn run_callback(callback: impl FnOnce()) {
    let outer = CALLBACK.replace(Some(fork_generation()));
    let _ = catch_panic(callback);
    CALLBACK.set(outer);
}

/// Fails in a callback, where blocking would stall every connection of its client.
pub(crate) fn check_may_block() -> Result<(), Failure> {
    if CALLBACK.get() == Some(fork_generation()) {
        let message = "cannot block in a callback; use a *_start function, or block on another thread";
        return Err(Failure::new(TICKETING_WOULD_DEADLOCK, message));
    }
    Ok(())
}
