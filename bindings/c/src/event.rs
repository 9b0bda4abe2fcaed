//! The outcome of a request.

use std::ffi::c_int;
use std::sync::Arc;

use ticketing::Domain;
use ticketing::bridge::Output;

use crate::failure::Failure;
use crate::handles::{BrokerHandle, DETAILS, DetailsHandle, TICKETS, Ticket, TicketHandle};
use crate::sized::Extensible;
use crate::status::{TICKETING_LOST, TICKETING_NOT_ACQUIRED};

/// The outcome of a request, or a log record. Initialize with TICKETING_EVENT_INIT. The receiver
/// owns the handles in it. Fields that do not apply are zero.
#[repr(C)]
#[derive(Default)]
pub struct Event {
    /// sizeof(ticketing_event).
    pub size: usize,
    /// The tag of the request.
    pub tag: u64,
    /// The status of the request.
    pub status: c_int,
    /// A TICKETING_LOG_ level for a log record, and 0 for the outcome of a request.
    pub log_level: c_int,
    /// The error or the log message. Free it with ticketing_details_free.
    pub details: DetailsHandle,
    /// The client from TICKETING_OP_OPEN.
    pub broker: BrokerHandle,
    /// The ticket from an acquire, an adoption or a verify.
    pub ticket: TicketHandle,
    /// The fencing token of its first lock. ticketing_ticket_info_all returns the others.
    pub token: u64,
    /// The owner ID of its first lock.
    pub owner: u64,
    /// Nonzero if the server reported its fencing domain.
    pub has_domain: c_int,
    /// The fencing domain of the ticket.
    pub domain: [u8; 16],
    /// The number of locks that the ticket holds.
    pub lock_count: u32,
    /// The queue position from TICKETING_OP_PLACE.
    pub place: u32,
    /// The queue length from TICKETING_OP_PLACE.
    pub waiters: u32,
}

// SAFETY: `repr(C)`, the size is the first field, and every bit pattern is valid.
unsafe impl Extensible for Event {}

impl Event {
    /// Converts a result, and creates the handle of its ticket.
    pub(crate) fn of(output: Output) -> Result<Self, Failure> {
        let mut event = Self::default();
        match output {
            Output::Acquired(handle) => {
                (event.token, event.owner) = (handle.first().token, handle.first().owner);
                (event.has_domain, event.domain) = domain_fields(handle.domain());
                event.lock_count = handle.locks().len().try_into().unwrap_or(u32::MAX);
                event.ticket.id = TICKETS.insert(Arc::new(Ticket::new(handle)));
            }
            Output::Position(position) => (event.place, event.waiters) = (position.place, position.waiters),
            Output::NotAcquired => {
                return Err(Failure::new(
                    TICKETING_NOT_ACQUIRED,
                    "the lock was not acquired, and never will be",
                ));
            }
            Output::Lost(loss) => return Err(Failure { status: TICKETING_LOST, ..loss.into() }),
            Output::Done | Output::Status(_) | _ => {}
        }
        Ok(event)
    }

    /// Converts a failure, and creates the handle of its details.
    pub(crate) fn failed(failure: Failure) -> Self {
        Self {
            status: failure.status,
            details: DetailsHandle { id: DETAILS.insert(failure) },
            ..Self::default()
        }
    }
}

/// Returns `has_domain` and `domain`.
pub(crate) fn domain_fields(domain: Option<Domain>) -> (c_int, [u8; 16]) {
    domain.map_or((0, [0; 16]), |Domain(bytes)| (1, bytes))
}
