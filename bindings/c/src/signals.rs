//! The stop and loss-only signals. `renewal` has the functions that report both as a loss.

use std::ffi::{c_int, c_void};

use ticketing::bridge::seconds;

use crate::callback::check_may_block;
use crate::dispatch::Done;
use crate::event::Event;
use crate::failure::{Failure, caught, guarded};
use crate::handles::{CallHandle, TICKETS, TicketHandle};
use crate::request::{Request, TICKETING_OP_LOSS_ONLY, TICKETING_OP_WAIT_LOSS_ONLY};
use crate::status::TICKETING_TIMEOUT;

/// Signals the work under a ticket to finish, from any thread. ticketing_is_lost then reports the
/// reason "closed". The lock stays held and auto-renewed until the ticket is released.
///
/// With an elector's ticket, this steps down: the function returns, and the elector campaigns again.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_request_stop(ticket: TicketHandle) -> c_int {
    guarded(|| TICKETS.get(ticket.id).map(|ticket| ticket.request_stop()))
}

/// Returns nonzero after a stop request, a loss or a release, and for an invalid handle. The result
/// is not a status. Closing the client or stopping the ticket's elector is also a stop request.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_should_stop(ticket: TicketHandle) -> c_int {
    caught(|| Ok(TICKETS.get(ticket.id)?.should_stop())).unwrap_or(true).into()
}

/// Blocks for up to timeout seconds until ticketing_should_stop is nonzero. Use it instead of a sleep.
///
/// TICKETING_TIMEOUT: the work may continue. The other statuses are those of ticketing_wait_lost.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_wait_stop(ticket: TicketHandle, timeout: f64) -> c_int {
    guarded(|| {
        let (monitor, timeout) = (ticket.with(|it| it.signal().cloned())?, seconds("timeout", timeout)?);
        check_may_block()?;
        let call = monitor.lost().submit();
        let _ = call.wait(Some(timeout));
        call.cancel();
        if !monitor.should_stop() {
            return Err(Failure::new(TICKETING_TIMEOUT, "no stop request or loss within the timeout"));
        }
        Event::of_loss(monitor.loss()).map(drop)
    })
}

/// Like ticketing_is_lost, but ignores stop requests, so that work that is finishing can still
/// detect a loss. Accepts any ticket. After TICKETING_LOST, the work must end immediately.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_loss_only(ticket: TicketHandle) -> c_int {
    Request { ticket, ..Request::new(TICKETING_OP_LOSS_ONLY) }.run_for_status()
}

/// Like ticketing_wait_lost, but ignores stop requests.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_wait_loss_only(ticket: TicketHandle) -> c_int {
    Request { ticket, ..Request::new(TICKETING_OP_WAIT_LOSS_ONLY) }.run_for_status()
}

/// Like ticketing_wait_lost_start, but ignores stop requests.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_wait_loss_only_start(
    ticket: TicketHandle,
    done: Done,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    Request { ticket, ..Request::new(TICKETING_OP_WAIT_LOSS_ONLY) }.start(done, user_data, call)
}
