//! Status codes: 0 for success, otherwise the error.

use std::ffi::{CStr, c_char, c_int};

use ticketing::ErrorKind;
use ticketing::bridge::ErrorCode;

/// Success.
pub const TICKETING_OK: c_int = 0;
/// Timed out in the queue. The lock was not acquired.
pub const TICKETING_TIMEOUT: c_int = 1;
/// The server is at a limit or is not the leader. The lock was not acquired or not renewed.
pub const TICKETING_BUSY: c_int = 2;
/// No leader was reachable in time. An acquire is safe to retry; a renewal is unconfirmed.
pub const TICKETING_NOT_CONNECTED: c_int = 3;
/// The acquire was sent and its outcome is unknown. Do not enter the critical section; resolve the
/// outcome with ticketing_uncertain_keep and ticketing_verify.
pub const TICKETING_INDETERMINATE: c_int = 4;
/// The grant had too little lease remaining and was released.
pub const TICKETING_INSUFFICIENT_LEASE: c_int = 5;
/// The lock is not held with this token: the lease expired, or it was already released.
pub const TICKETING_NOT_HELD: c_int = 6;
/// The release may or may not have taken effect: no response arrived, or the first response was
/// lost. At worst, the lock is held until its lease expires.
pub const TICKETING_RELEASE_UNCONFIRMED: c_int = 7;
/// The server rejected the credential, or denied access to the key.
pub const TICKETING_AUTH: c_int = 8;
/// TLS setup failed, or the certificate is untrusted.
pub const TICKETING_TLS: c_int = 9;
/// The server's fencing domain differs from the expected one.
pub const TICKETING_WRONG_DOMAIN: c_int = 10;
/// An argument is invalid. Nothing was sent.
pub const TICKETING_INVALID_INPUT: c_int = 11;
/// This client has too many pending requests. Nothing was sent.
pub const TICKETING_CLIENT_CAPACITY: c_int = 12;
/// The client is closed.
pub const TICKETING_CLOSED: c_int = 13;
/// The server lacks a required protocol extension.
pub const TICKETING_UNSUPPORTED: c_int = 14;
/// The verified acquire was not granted and never will be.
pub const TICKETING_NOT_ACQUIRED: c_int = 30;
/// The call was cancelled. A late grant is released automatically.
pub const TICKETING_CANCELLED: c_int = 31;
/// A required pointer is NULL, or a required handle is zero.
pub const TICKETING_NULL_ARGUMENT: c_int = 32;
/// The handle was freed, has completed, or was never issued.
pub const TICKETING_STALE_HANDLE: c_int = 33;
/// A blocking function was called from a callback, which would stall the client's connections.
pub const TICKETING_WOULD_DEADLOCK: c_int = 34;
/// The handle belongs to the parent process. Only a client can be used after fork.
pub const TICKETING_FORKED: c_int = 35;
/// The buffer is too small. The required size was stored in the output argument.
pub const TICKETING_BUFFER_TOO_SMALL: c_int = 36;
/// The library panicked, which is a bug. If the call was an acquire, its outcome is unknown.
pub const TICKETING_PANIC: c_int = 37;
/// The lock is lost or about to expire. Stop the protected work.
pub const TICKETING_LOST: c_int = 38;

/// Returns the status that has the same language-independent name as the code.
pub(crate) fn of(code: ErrorCode) -> c_int {
    let has_name = |&status: &c_int| words(status).0.to_bytes() == code.as_str().as_bytes();
    (TICKETING_TIMEOUT..=TICKETING_LOST).find(has_name).unwrap_or(TICKETING_PANIC)
}

/// Returns the language-independent name and the description of a status.
fn words(status: c_int) -> (&'static CStr, &'static CStr) {
    match status {
        TICKETING_OK => (c"ok", c"success"),
        TICKETING_TIMEOUT => (c"timeout", c"timed out in the queue; not acquired"),
        TICKETING_BUSY => {
            (c"busy", c"the server is at a limit or is not the leader; not acquired or not renewed")
        }
        TICKETING_NOT_CONNECTED => {
            (c"not_connected", c"no usable connection in time; not acquired, or renewal unconfirmed")
        }
        TICKETING_INDETERMINATE => (
            c"indeterminate",
            c"the acquire was sent and its outcome is unknown; do not enter the critical section",
        ),
        TICKETING_INSUFFICIENT_LEASE => {
            (c"insufficient_lease", c"the grant had too little lease remaining and was released")
        }
        TICKETING_NOT_HELD => {
            (c"not_held", c"not held with this token: lease expired or lock already released")
        }
        TICKETING_RELEASE_UNCONFIRMED => (
            c"release_unconfirmed",
            c"release unconfirmed; at worst, the lock is held until its lease expires",
        ),
        TICKETING_AUTH => (c"auth", c"the server rejected the credential, or denied access to the key"),
        TICKETING_TLS => (c"tls", c"TLS setup failed, or the certificate is untrusted"),
        TICKETING_WRONG_DOMAIN => (c"wrong_domain", c"the server belongs to another fencing domain"),
        TICKETING_INVALID_INPUT => (c"invalid_input", c"invalid argument; nothing was sent"),
        TICKETING_CLIENT_CAPACITY => {
            (c"client_capacity", c"too many pending requests in this client; nothing was sent")
        }
        TICKETING_CLOSED => (c"closed", c"client is closed"),
        TICKETING_UNSUPPORTED => (c"unsupported", c"the server lacks a required protocol extension"),
        TICKETING_NOT_ACQUIRED => (c"not_acquired", c"the lock was not acquired, and never will be"),
        TICKETING_CANCELLED => (c"cancelled", c"the call was cancelled"),
        TICKETING_NULL_ARGUMENT => (c"null_argument", c"a pointer or a handle is NULL or zero"),
        TICKETING_STALE_HANDLE => (c"stale_handle", c"stale handle: freed, completed or never issued"),
        TICKETING_WOULD_DEADLOCK => (c"would_deadlock", c"cannot block in a callback"),
        TICKETING_FORKED => (c"forked", c"the handle belongs to the parent process"),
        TICKETING_BUFFER_TOO_SMALL => (c"buffer_too_small", c"the buffer is too small"),
        TICKETING_PANIC => (c"panic", c"the ticketing library panicked (this is a bug)"),
        TICKETING_LOST => (c"lost", c"the lock is lost or about to expire"),
        _ => (c"unknown", c"unknown status code"),
    }
}

/// Returns a human-readable description of a status. The string is static and never NULL.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_strerror(status: c_int) -> *const c_char {
    words(status).1.as_ptr()
}

/// Returns the language-independent name of a status, such as "not_connected". The string is static
/// and never NULL.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_status_name(status: c_int) -> *const c_char {
    words(status).0.as_ptr()
}

/// Returns nonzero if a call that failed with this status may succeed later without a change to the
/// program or its configuration.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_is_transient(status: c_int) -> c_int {
    ErrorKind::ALL.into_iter().any(|kind| kind.is_transient() && of(ErrorCode::Kind(kind)) == status).into()
}

#[test]
fn every_error_kind_has_a_status() {
    assert!(ErrorKind::ALL.into_iter().all(|kind| of(ErrorCode::Kind(kind)) != TICKETING_PANIC));
}
