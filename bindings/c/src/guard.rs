//! Guards that wrap every exported function.

use std::cell::Cell;
use std::ffi::c_int;
use std::panic::{self, AssertUnwindSafe};
use std::{process, thread};

use ticketing::embed::block_on;

use crate::failure::{Failure, set_last};
use crate::status::{TICKETING_OK, TICKETING_WOULD_DEADLOCK};

thread_local! {
    /// The ID of the process in which this thread is running a callback; 0 if it is not. A child forked
    /// from a callback has no connections that it could stall.
    static CALLED_BACK: Cell<u32> = const { Cell::new(0) };

    /// Detects the destruction of this thread's thread-local storage.
    static BELONGINGS: Box<()> = Box::new(());
}

/// Runs the body of an exported function and returns its status. A panic also becomes a status.
pub(crate) fn guarded(work: impl FnOnce() -> Result<(), Failure>) -> c_int {
    match caught(work) {
        Ok(()) => TICKETING_OK,
        Err(failure) => set_last(failure),
    }
}

/// Turns a panic into a failure.
pub(crate) fn caught<T>(work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|payload| {
        // Its drop could panic again.
        std::mem::forget(payload);
        Err(Failure::panicked())
    })
}

/// Whether this thread is running a callback, and therefore must not block.
pub(crate) fn is_called_back() -> bool {
    let process = CALLED_BACK.get();
    process != 0 && process == process::id()
}

/// Runs a user callback.
pub(crate) fn calling_back(callback: impl FnOnce()) {
    let outer = CALLED_BACK.replace(process::id());
    callback();
    CALLED_BACK.set(outer);
}

/// # Errors
/// Fails in a callback, where blocking would stall every connection of its client.
pub(crate) fn may_wait() -> Result<(), Failure> {
    if is_called_back() {
        let message = "cannot block in a callback; use a *_start function, or block on another thread";
        return Err(Failure::new(TICKETING_WOULD_DEADLOCK, message));
    }
    Ok(())
}

/// Blocks this thread on a client future.
///
/// `exit` destroys thread-local storage before it runs `atexit` handlers, where many programs release
/// their locks. Futures need that storage, so in this case another thread polls them.
pub(crate) fn wait<F>(future: F) -> Result<F::Output, Failure>
where
    F: Future<Output: Send> + Send,
{
    may_wait()?;
    if BELONGINGS.try_with(|_| ()).is_ok() {
        return Ok(block_on(future));
    }
    let waited = thread::scope(|scope| scope.spawn(|| block_on(future)).join());
    waited.map_err(|_| Failure::panicked())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::panic, clippy::unwrap_used)]

    use super::*;
    use crate::status::TICKETING_PANIC;

    #[test]
    fn a_panic_is_a_status() {
        struct Bomb;
        impl Drop for Bomb {
            fn drop(&mut self) {
                panic!("in the drop of a payload");
            }
        }
        assert_eq!(guarded(|| panic!("on purpose")), TICKETING_PANIC);
        assert_eq!(guarded(|| panic::panic_any(Bomb)), TICKETING_PANIC);
        assert_eq!(guarded(|| Ok(())), TICKETING_OK);
    }

    #[test]
    fn a_callback_cannot_wait() {
        calling_back(|| {
            assert_eq!(wait(async {}).unwrap_err().status, TICKETING_WOULD_DEADLOCK);
        });
        assert!(wait(async {}).is_ok());
    }
}
