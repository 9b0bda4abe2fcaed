//! Protection from `pthread_cancel`.
//!
//! A cancelled thread unwinds from its next cancellation point, such as `read`, `write` or `close`. Unwinding
//! through Rust frames in that way aborts the process, so cancellation is disabled while they are on the stack.

use std::ffi::c_int;

const PTHREAD_CANCEL_DISABLE: c_int = if cfg!(target_vendor = "apple") { 0 } else { 1 };

// The libc crate does not declare it for Linux.
/// cbindgen:ignore
#[cfg(unix)]
#[allow(unused_doc_comments, reason = "it keeps the declaration out of the header")]
unsafe extern "C" {
    fn pthread_setcancelstate(state: c_int, previous: *mut c_int) -> c_int;
}

/// Defers cancellation until `body`, which must not panic, has returned. It costs no system call.
pub(crate) fn without_cancellation<T>(body: impl FnOnce() -> T) -> T {
    let previous = set_state(PTHREAD_CANCEL_DISABLE);
    let result = body();
    if previous != PTHREAD_CANCEL_DISABLE {
        set_state(previous);
    }
    result
}

/// Makes one of the library's own threads ignore cancellation for good, before it runs the program's code.
pub(crate) fn ignore_cancellation() {
    set_state(PTHREAD_CANCEL_DISABLE);
}

/// Windows has no cancellation points.
#[cfg(windows)]
const fn set_state(state: c_int) -> c_int {
    state
}

#[cfg(unix)]
fn set_state(state: c_int) -> c_int {
    let mut previous = state;
    // SAFETY: the pointer is valid. With deferred cancellation, this call is not a cancellation point.
    unsafe { pthread_setcancelstate(state, &raw mut previous) };
    previous
}
