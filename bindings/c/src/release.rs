//! Releasing locks.

use std::ffi::{c_char, c_int, c_void};

use crate::dispatch::Done;
use crate::handles::{BrokerHandle, CallHandle, TicketHandle};
use crate::request::{Request, TICKETING_OP_RELEASE, TICKETING_OP_RELEASE_TOKEN};

/// Releases a lock and reports whether it was still held. Retries for up to 5 s on any usable
/// connection. Frees the handle on every outcome except TICKETING_WOULD_DEADLOCK.
///
/// TICKETING_NOT_HELD: the lease had expired, and another client may have held the lock since.
/// TICKETING_RELEASE_UNCONFIRMED: no response within 5 s, or a response was lost and the retry
/// found the lock not held. See may_have_released in ticketing_error.
///
/// A hold reports a loss as its last ticketing_ticket_exit does. TICKETING_RELEASE_UNCONFIRMED does
/// not undo the work, so never repeat work because of it. ticketing_ticket_exit only logs it.
///
/// The locks of a ticketing_acquire_all ticket are released concurrently. If several fail, the
/// status describes one of them and ticketing_last_other reports the rest.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_release(ticket: TicketHandle) -> c_int {
    Request { ticket, ..Request::new(TICKETING_OP_RELEASE) }.run_for_status()
}

/// Starts a release without blocking; done receives the outcome and no ticket. Frees the handle
/// immediately, unless done is NULL. call may be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_release_start(
    ticket: TicketHandle,
    done: Done,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    Request { ticket, ..Request::new(TICKETING_OP_RELEASE) }.start(done, user_data, call)
}

/// Releases the lock granted with this token, regardless of which client acquired it. Use it for
/// locks detached with ticketing_ticket_detach. Otherwise like ticketing_release.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_release_token(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    token: u64,
) -> c_int {
    Request { broker, key, key_len, token, ..Request::new(TICKETING_OP_RELEASE_TOKEN) }.run_for_status()
}

/// Starts ticketing_release_token without blocking; done receives the outcome and no ticket. call
/// may be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_release_token_start(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    token: u64,
    done: Done,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    Request { broker, key, key_len, token, ..Request::new(TICKETING_OP_RELEASE_TOKEN) }
        .start(done, user_data, call)
}
