//! The fencing statements and decision rule, as JSON, for bindings over the C ABI.

use std::ffi::{c_char, c_int};

use ticketing::bridge::fencing::json;

use crate::failure::guarded;
use crate::raw::{MAX_BYTES, array, write_string};

/// Returns the next step of a fence check: a SQL statement to execute, or the verdict. The function
/// has no state, so each request repeats the responses to all earlier statements. The request and
/// the result are JSON, as the C reference defines; an invalid request yields the step "invalid". The
/// output is as for ticketing_connections.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_fence_step(
    request: *const c_char,
    request_len: usize,
    buffer: *mut c_char,
    size: usize,
    length: *mut usize,
) -> c_int {
    let request = || array(request.cast::<u8>(), request_len, MAX_BYTES, "request");
    guarded(|| write_string((buffer, size, length), || Ok(json::step(request()?))))
}

/// Like ticketing_fence_step, but the only step is the statement that creates the fence table.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_fence_schema(
    request: *const c_char,
    request_len: usize,
    buffer: *mut c_char,
    size: usize,
    length: *mut usize,
) -> c_int {
    let request = || array(request.cast::<u8>(), request_len, MAX_BYTES, "request");
    guarded(|| write_string((buffer, size, length), || Ok(json::schema(request()?))))
}
