//! What every exported function goes through.

use std::cell::Cell;
use std::ffi::c_int;
use std::panic::{self, AssertUnwindSafe};
use std::{process, thread};

use ticketing::embed::block_on;

use crate::failure::{Failure, set_last};
use crate::status::{TICKETING_OK, TICKETING_WOULD_DEADLOCK};

thread_local! {
    /// The process in which a callback runs on this thread; 0 if none does. A child that is
    /// forked in one has no connections that could wait for it.
    static CALLED_BACK: Cell<u32> = const { Cell::new(0) };

    /// Ends with all else that belongs to this thread.
    static BELONGINGS: Box<()> = Box::new(());
}

/// Does the work of a call and gives its status. A panic is one, too.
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

/// Whether a callback runs on this thread, so that nothing may wait.
pub(crate) fn is_called_back() -> bool {
    let process = CALLED_BACK.get();
    process != 0 && process == process::id()
}

/// Runs a callback of the user.
pub(crate) fn calling_back(callback: impl FnOnce()) {
    let outer = CALLED_BACK.replace(process::id());
    callback();
    CALLED_BACK.set(outer);
}

/// # Errors
/// In a callback, on which every connection of its broker waits.
pub(crate) fn may_wait() -> Result<(), Failure> {
    if is_called_back() {
        let message = "cannot block in a callback; use a *_start function, or block on another thread";
        return Err(Failure::new(TICKETING_WOULD_DEADLOCK, message));
    }
    Ok(())
}

/// Waits on this thread for a future of a broker.
///
/// `exit` ends what belongs to its thread before it calls what `atexit` has registered, where many
/// programs give their locks back. Futures need some of that, so another thread waits for them then.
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
