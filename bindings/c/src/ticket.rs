//! Checking and freeing a ticket, and the block that holds it.

use std::ffi::c_int;

use crate::failure::caught;
use crate::handles::{TICKETS, TicketHandle};
use crate::request::{Request, TICKETING_OP_CHECK, TICKETING_OP_ENTER, TICKETING_OP_EXIT};

/// Checks that the remaining lease still meets the acquire's min_remaining. A ticket passed from a
/// callback to another thread may have been delayed, so call this just before starting the work.
///
/// TICKETING_INSUFFICIENT_LEASE: too little remains. The lock is released and the handle is freed,
/// unless a block is running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_ticket_check(ticket: TicketHandle) -> c_int {
    Request { ticket, ..Request::new(TICKETING_OP_CHECK) }.run_for_status()
}

/// Starts a block: the critical section, which lasts until ticketing_ticket_exit or until the handle
/// is freed in another way. Closing the client never releases the lock of a running block. Inside
/// it, ticketing_is_lost reports a close or an expiring lease, even without ticketing_keep. The ticket
/// of a hold is already in a block.
///
/// TICKETING_INSUFFICIENT_LEASE, TICKETING_CLOSED: do not start the work. The handle is freed,
/// unless a block is already running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_ticket_enter(ticket: TicketHandle) -> c_int {
    Request { ticket, ..Request::new(TICKETING_OP_ENTER) }.run_for_status()
}

/// Ends a block and releases its lock. Blocks can nest: only the last exit releases the lock and frees
/// the handle. After a loss, this returns immediately and lets the lease expire, because work that the
/// block started may still be stopping.
///
/// TICKETING_NOT_HELD, with a loss_reason: the lock was lost, and the work may have committed. Any
/// other failed release is only a warning.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_ticket_exit(ticket: TicketHandle) -> c_int {
    Request { ticket, ..Request::new(TICKETING_OP_EXIT) }.run_for_status()
}

/// Returns a lower bound on the shortest remaining lease of a ticket's locks, in seconds. It is 0
/// once they are no longer held, and for an invalid handle. It stays positive after a stop request,
/// so check ticketing_should_stop to decide whether the work may continue.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_ticket_remaining(ticket: TicketHandle) -> f64 {
    caught(|| Ok(TICKETS.get(ticket.id)?.remaining())).unwrap_or(0.0)
}

/// Frees a ticket without blocking. The lock is released in the background, best effort, for up to
/// 5 s; if that fails, the lease expires. A block ends as with ticketing_ticket_exit. A zero handle
/// is ignored.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_ticket_free(ticket: TicketHandle) -> c_int {
    TICKETS.free(ticket.id, |ticket| ticket.discard())
}

/// Like ticketing_ticket_free, for a ticket whose work never starts, such as one that overtook a
/// cancel. hold_at_least does not apply.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_ticket_abandon(ticket: TicketHandle) -> c_int {
    TICKETS.free(ticket.id, |ticket| ticket.abandon())
}
