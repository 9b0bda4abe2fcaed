//! Manual and automatic lease renewal, and loss notification.

use std::ffi::{c_int, c_void};

use crate::dispatch::Done;
use crate::failure::guarded;
use crate::handles::{CallHandle, TicketHandle};
use crate::request::{
    Request, TICKETING_OP_IS_LOST, TICKETING_OP_KEEP, TICKETING_OP_RENEW, TICKETING_OP_WAIT_LOST,
};

/// Extends the lease to lease seconds from now (1 s to 250 s). Retries for up to 5 s on any usable
/// connection. The token and the handle stay the same on every outcome. A renewal never shortens
/// the lease; ticketing_ticket_remaining returns the time remaining.
///
/// On failure, the previous expiry stands.
/// TICKETING_NOT_HELD: the lease has expired, and another client may hold the lock.
/// TICKETING_NOT_CONNECTED: no response within 5 s.
/// TICKETING_BUSY: the server will not extend the lease further, or cannot renew yet.
/// TICKETING_UNSUPPORTED: the server version does not support renewal.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_renew(ticket: TicketHandle, lease: f64) -> c_int {
    Request { ticket, seconds: lease, ..Request::new(TICKETING_OP_RENEW) }.run_for_status()
}

/// Starts a renewal without blocking; done receives the outcome and no ticket. call may be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_renew_start(
    ticket: TicketHandle,
    lease: f64,
    done: Done,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    Request { ticket, seconds: lease, ..Request::new(TICKETING_OP_RENEW) }.start(done, user_data, call)
}

/// Auto-renews the lease each time a third of it has elapsed, until the ticket is released,
/// detached or freed, or up_to seconds have elapsed. Renewal runs on the client's I/O thread, so a
/// busy program does not lose its lock.
///
/// lost is invoked once when auto-renewal stops, with no ticket; see ticketing_done.
/// TICKETING_OK: the ticket was released, detached or freed.
/// TICKETING_LOST: stop the protected work. A stop was requested, an operator revoked the lock, or
/// renewal failed or up_to was reached and the lease is about to expire (in a fifth of its duration,
/// at most 2 s). loss_reason in ticketing_error names the cause.
///
/// user_data must stay valid until the callback, which may run after a release has returned. lost
/// may be NULL; poll ticketing_is_lost instead.
///
/// Returns TICKETING_UNSUPPORTED if the server does not renew leases, and TICKETING_INVALID_INPUT
/// if the ticket is already auto-renewed. In both cases lost is not invoked and the lock is
/// unchanged.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_keep(
    ticket: TicketHandle,
    up_to: f64,
    lost: Done,
    user_data: *mut c_void,
) -> c_int {
    let request = Request { ticket, seconds: up_to, ..Request::new(TICKETING_OP_KEEP) };
    match lost {
        Some(_) => request.start(lost, user_data, std::ptr::null_mut()),
        None => guarded(|| request.prepare().map(drop)),
    }
}

/// Polls whether a lock is lost or a stop was requested. Call it between steps of the work.
/// ticketing_loss_only distinguishes the two.
///
/// TICKETING_OK: the lock is not lost.
/// TICKETING_LOST: stop the protected work. loss_reason in ticketing_error names the cause.
/// TICKETING_STALE_HANDLE: the ticket was released.
/// TICKETING_INVALID_INPUT: the ticket is neither auto-renewed nor in a block.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_is_lost(ticket: TicketHandle) -> c_int {
    Request { ticket, ..Request::new(TICKETING_OP_IS_LOST) }.run_for_status()
}

/// Blocks until a loss or a stop request (TICKETING_LOST), or until the ticket is released, detached
/// or freed (TICKETING_OK). Works with and without auto-renewal.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_wait_lost(ticket: TicketHandle) -> c_int {
    Request { ticket, ..Request::new(TICKETING_OP_WAIT_LOST) }.run_for_status()
}

/// Starts ticketing_wait_lost without blocking; done receives the outcome and no ticket. call may be
/// NULL. Cancelling the wait does not affect the ticket.
///
/// TICKETING_CLOSED: the client is already closed, so done is not invoked. Stop the protected work.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_wait_lost_start(
    ticket: TicketHandle,
    done: Done,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    Request { ticket, ..Request::new(TICKETING_OP_WAIT_LOST) }.start(done, user_data, call)
}
