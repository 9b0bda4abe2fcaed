//! The outcome of a request.

use std::ffi::{c_char, c_int};
use std::mem;

use ticketing::bridge::{ErrorInfo, Handle, Output};
use ticketing::{Domain, Share};
use ticketing_protocol::limits::MAX_KEY_AND_VALUE_BYTES;

use crate::failure::Failure;
use crate::handles::{
    BrokerHandle, DETAILS, DetailsHandle, ElectorHandle, SlotsHandle, TICKETS, TicketHandle,
};
use crate::raw::char_array;
use crate::sized::Extensible;
use crate::status::{TICKETING_LOST, TICKETING_NOT_ACQUIRED};
use crate::warnings;

/// In a queue: the call with this tag has a result to claim.
pub const TICKETING_EVENT_COMPLETED: c_int = 1;
/// In a queue: the TICKETING_OP_SLOT_END with this tag has succeeded, and has freed its ticket.
pub const TICKETING_EVENT_ENDED: c_int = 2;
/// In a queue: the ticket with this name may have a signal, so check it.
pub const TICKETING_EVENT_SIGNAL: c_int = 3;
/// From a claim: the grant was late and is being renewed. The call completes once more.
pub const TICKETING_EVENT_PENDING: c_int = 4;
/// From a claim: the key is held; see TICKETING_SKIP_IF_HELD.
pub const TICKETING_EVENT_SKIPPED: c_int = 5;

/// The outcome of a request, or a log record. Initialize with TICKETING_EVENT_INIT. The receiver
/// owns the handles in it. Fields that do not apply are zero.
#[repr(C)]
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
    /// The ticket from an acquire, an election, an adoption or a verify.
    pub ticket: TicketHandle,
    /// The fencing token of its first lock. ticketing_ticket_info_all returns the others. For
    /// TICKETING_OP_STATUS and TICKETING_OP_WATCH: that of the leader, or 0 if there is none.
    pub token: u64,
    /// The owner ID of its first lock.
    pub owner: u64,
    /// Nonzero if the server reported its fencing domain.
    pub has_domain: c_int,
    /// The fencing domain of the ticket.
    pub domain: [u8; 16],
    /// The number of locks that the ticket holds.
    pub lock_count: u32,
    /// The queue position from TICKETING_OP_PLACE or TICKETING_OP_SET_LIMIT.
    pub place: u32,
    /// The queue length from those operations, TICKETING_OP_STATUS or TICKETING_OP_WATCH.
    pub waiters: u32,
    /// The generation of the first lock; see ticketing_grant.
    pub generation: u64,
    /// Its slot.
    pub slot: u16,
    /// Its limit if it is a share, and otherwise 0.
    pub share_limit: u16,
    /// The number of holders from TICKETING_OP_STATUS or TICKETING_OP_WATCH.
    pub holders: u32,
    /// The leader's value from those operations, NUL-terminated.
    pub value: [c_char; 160],
    /// Length of the value in bytes.
    pub value_len: usize,
    /// The elector from TICKETING_OP_ELECTOR_OPEN.
    pub elector: ElectorHandle,
    /// The slots from TICKETING_OP_SLOTS_OPEN.
    pub slots: SlotsHandle,
    /// A TICKETING_EVENT_ constant for the events of slots, and otherwise 0.
    pub kind: c_int,
    /// From TICKETING_OP_SLOT_INFO: a lower bound on the shortest remaining lease, in seconds.
    pub remaining: f64,
    /// From TICKETING_OP_SLOT_INFO: the number of running blocks.
    pub scopes: usize,
}

// SAFETY: `repr(C)`, the size is the first field, and every bit pattern is valid.
unsafe impl Extensible for Event {
    const FIRST_SIZE: usize = mem::offset_of!(Self, slots);
}

impl Default for Event {
    fn default() -> Self {
        // SAFETY: every bit pattern is valid.
        unsafe { mem::zeroed() }
    }
}

impl Event {
    /// Converts a result, and creates the handle of its ticket.
    pub(crate) fn of(output: Output) -> Result<Self, Failure> {
        let mut event = Self::default();
        match output {
            Output::Acquired(handle) => {
                // C has no scopes, so the ticket of a hold arrives inside one.
                if handle.is_hold() {
                    warnings::enable();
                    handle.enter()?;
                }
                event = Self::of_grant(&handle);
                event.ticket.id = TICKETS.insert(handle);
            }
            Output::Position(position) => (event.place, event.waiters) = (position.place, position.waiters),
            Output::Status(status) => {
                (event.holders, event.waiters) = (status.holders, status.waiters);
                if let Some(leader) = status.leader {
                    (event.token, event.value_len) = (leader.token, leader.value.len());
                    // A key has at least one byte, which leaves room for the NUL.
                    event.value = char_array::<MAX_KEY_AND_VALUE_BYTES>(&leader.value);
                }
            }
            Output::NotAcquired => {
                return Err(Failure::new(
                    TICKETING_NOT_ACQUIRED,
                    "the lock was not acquired, and never will be",
                ));
            }
            Output::Lost(loss) => return Err(Failure { status: TICKETING_LOST, ..loss.into() }),
            Output::Done | _ => {}
        }
        Ok(event)
    }

    /// Describes the locks of a ticket.
    pub(crate) fn of_grant(handle: &Handle) -> Self {
        let (mut event, first) = (Self::default(), handle.first());
        (event.token, event.owner) = (first.token, first.owner);
        (event.generation, event.slot, event.share_limit) = share_fields(first.token, first.share);
        (event.has_domain, event.domain) = domain_fields(handle.domain());
        event.lock_count = handle.locks().len().try_into().unwrap_or(u32::MAX);
        event
    }

    /// Converts the state of a monitor.
    pub(crate) fn of_loss(loss: Option<ErrorInfo>) -> Result<Self, Failure> {
        Self::of(loss.map_or(Output::Done, Output::Lost))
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

/// Returns `generation`, `slot` and `share_limit`.
pub(crate) fn share_fields(token: u64, share: Option<Share>) -> (u64, u16, u16) {
    share.map_or((token, 0, 0), |share| (share.generation, share.slot, share.limit))
}

/// Returns `has_domain` and `domain`.
pub(crate) fn domain_fields(domain: Option<Domain>) -> (c_int, [u8; 16]) {
    domain.map_or((0, [0; 16]), |Domain(bytes)| (1, bytes))
}
