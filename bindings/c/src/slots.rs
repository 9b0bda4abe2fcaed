//! The packet interface, for language bindings. See [`bridge::Slots`].

use std::ffi::c_int;

use ticketing::bridge::{self, Ending, Handle, Output, Packet, Slots};

use crate::callback::check_may_block;
use crate::event::{Event, TICKETING_EVENT_PENDING, TICKETING_EVENT_SKIPPED};
use crate::failure::Failure;
use crate::grant::write_grants;
use crate::handles::{QUEUES, SLOTS};
use crate::request::Request;
use crate::status::TICKETING_NOT_HELD;

/// Creates the slots of a language binding, with queue, and returns them in the event. The queue then
/// serves only these slots. They stay valid after it is freed, so a block can outlast its client.
///
/// With a nonzero mode, a busy queue borrows the connections of its client: ticketing_queue_take reads
/// them, and the start of a call or the end of its batch writes them. Call ticketing_queue_fd afterwards,
/// and take events with a wait of 0 whenever that descriptor is readable. The I/O thread takes the
/// connections back within 10 ms of the last take. Only Linux has such loans. A program whose signal
/// handlers can close a client or call exit must not borrow, because that could deadlock.
///
/// With slots, the binding names each call by a tag of its choice: the index of a slot in the low bits,
/// and that slot's generation in the high bits. The call's ticket inherits the name. A name is never
/// reused, so a stale one cannot affect the slot's next caller. These calls and tickets have no handles.
///
/// To start any operation of ticketing_submit that takes no ticket or call, pass it to ticketing_execute
/// with slots and tag. Unless that fails, the queue receives TICKETING_EVENT_COMPLETED. With a tag of 0,
/// the call runs on the calling thread instead, as it must after the queue is freed.
///
/// Any thread can use a ticket, but the start, the cancellation and the claim of one call must not overlap.
/// Every TICKETING_OP_SLOT_ operation is only for ticketing_execute. It reads slots, and the name of
/// its ticket or call in target.
pub const TICKETING_OP_SLOTS_OPEN: c_int = 32;
/// Frees the slots, and treats their tickets as TICKETING_OP_SLOT_FREE does.
pub const TICKETING_OP_SLOTS_FREE: c_int = 33;
/// Takes the result of a completed call. Execute it just before the caller's code resumes, because it
/// rechecks the lease and starts any renewal. It fills the event as ticketing_queue_take does, and a
/// lock_count above 0 means that the slot now has a ticket. A nonzero mode also enters that ticket's
/// block and subscribes to its signals.
pub const TICKETING_OP_SLOT_CLAIM: c_int = 34;
/// ticketing_cancel. It undoes an acquire until the claim.
pub const TICKETING_OP_SLOT_CANCEL: c_int = 35;
/// Starts a call under tag that ends a ticket, with a TICKETING_END_ constant in mode. After
/// TICKETING_EVENT_ENDED, it has succeeded and the ticket is freed. After TICKETING_EVENT_COMPLETED,
/// claim its result; the ticket then stays readable until TICKETING_OP_SLOT_FREE.
pub const TICKETING_OP_SLOT_END: c_int = 36;
/// Starts ticketing_renew under tag, with seconds.
pub const TICKETING_OP_SLOT_RENEW: c_int = 37;
/// Starts ticketing_place under tag, or with a nonzero mode, ticketing_set_limit with limit.
/// TICKETING_NOT_HELD: the acquire has completed.
pub const TICKETING_OP_SLOT_PLACE: c_int = 38;
/// ticketing_ticket_check.
pub const TICKETING_OP_SLOT_CHECK: c_int = 39;
/// ticketing_ticket_enter.
pub const TICKETING_OP_SLOT_ENTER: c_int = 40;
/// ticketing_keep without a callback, with seconds.
pub const TICKETING_OP_SLOT_KEEP: c_int = 41;
/// Reports a stop request and a loss of the ticket, each as TICKETING_EVENT_SIGNAL.
pub const TICKETING_OP_SLOT_SUBSCRIBE: c_int = 42;
/// ticketing_is_lost for any ticket, or with a nonzero mode, ticketing_loss_only.
pub const TICKETING_OP_SLOT_SIGNAL: c_int = 43;
/// ticketing_request_stop.
pub const TICKETING_OP_SLOT_REQUEST_STOP: c_int = 44;
/// Sets remaining and scopes in the event, and fills grants, which has key_count elements or is NULL.
/// For a freed ticket, it succeeds and sets nothing.
pub const TICKETING_OP_SLOT_INFO: c_int = 45;
/// ticketing_ticket_detach_all, with grants and key_count. The ticket stays in its slot.
pub const TICKETING_OP_SLOT_DETACH: c_int = 46;
/// Frees a ticket. It never releases the lock, because the work of a garbage-collected ticket may still
/// be running: a hold stays renewed, and any other lease expires. With a nonzero mode, it is
/// ticketing_ticket_abandon instead.
pub const TICKETING_OP_SLOT_FREE: c_int = 47;

/// An explicit release, as by ticketing_release. A block that is running must still end.
pub const TICKETING_END_RELEASE: c_int = 0;
/// The block has returned normally.
pub const TICKETING_END_RETURNED: c_int = 1;
/// The block has failed with an error of its own.
pub const TICKETING_END_FAILED: c_int = 2;
/// The block's own signal has interrupted it, so the result is always an error.
pub const TICKETING_END_CANCELLED: c_int = 3;

/// In the mode of an acquire that starts in a slot: its claim reports a held key as
/// TICKETING_EVENT_SKIPPED instead of TICKETING_TIMEOUT.
pub const TICKETING_SKIP_IF_HELD: c_int = 1;

impl Request {
    /// Runs an operation on slots. Returns `None` for a request that has none.
    pub(crate) unsafe fn run_in_slots(&self) -> Result<Option<Event>, Failure> {
        let mut event = Event::default();
        if self.operation == TICKETING_OP_SLOTS_OPEN {
            let queue = QUEUES.get(self.queue.id)?;
            if self.mode != 0 {
                queue.events.enable_loans(usize::MAX);
            }
            event.slots.id = SLOTS.insert(queue.open_slots());
            return Ok(Some(event));
        }
        if self.slots.id == 0 && !(TICKETING_OP_SLOTS_FREE..=TICKETING_OP_SLOT_FREE).contains(&self.operation)
        {
            return Ok(None);
        }
        let (slots, target, is_set) = (SLOTS.get(self.slots.id)?, self.target, self.mode != 0);
        let ticket = || slots.ticket(target);
        match self.operation {
            TICKETING_OP_SLOTS_FREE => drop(SLOTS.take(self.slots.id)?),
            TICKETING_OP_SLOT_CLAIM => event = claimed(slots.claim(target, is_set)?)?,
            TICKETING_OP_SLOT_CANCEL => slots.send(Packet::Cancel { slot: target }),
            TICKETING_OP_SLOT_END if self.tag == 0 => {
                event = self.start_in(&slots, slots.end(target, self.ending()?))?;
            }
            TICKETING_OP_SLOT_END => {
                slots.send(Packet::End { slot: self.tag, ticket: target, ending: self.ending()? });
            }
            TICKETING_OP_SLOT_RENEW => {
                event = self.start_in(&slots, ticket()?.renew(self.seconds).validate()?)?;
            }
            TICKETING_OP_SLOT_PLACE => {
                let completed = || Failure::new(TICKETING_NOT_HELD, "the acquire has completed");
                let call = slots.pending(target).ok_or_else(completed)?;
                event =
                    self.start_in(&slots, if is_set { call.set_limit(self.limit) } else { call.position() })?;
            }
            TICKETING_OP_SLOT_CHECK => ticket()?.check()?,
            TICKETING_OP_SLOT_ENTER => ticket()?.enter()?,
            TICKETING_OP_SLOT_KEEP => drop(ticket()?.keep(self.seconds)?),
            TICKETING_OP_SLOT_SUBSCRIBE => slots.subscribe(target)?,
            TICKETING_OP_SLOT_SIGNAL => event = Event::of_loss(slots.loss(target, is_set))?,
            TICKETING_OP_SLOT_REQUEST_STOP => drop(ticket().inspect(Handle::request_stop)),
            TICKETING_OP_SLOT_INFO => {
                if let Ok(ticket) = ticket() {
                    (event.remaining, event.scopes) = (ticket.remaining(), ticket.scopes());
                    if !self.grants.is_null() {
                        write_grants(&ticket.to_grants(), self.grants, self.key_count)?;
                    }
                }
            }
            TICKETING_OP_SLOT_DETACH => {
                // First, so that a buffer that is too small leaves the locks attached.
                write_grants(&ticket()?.to_grants(), self.grants, self.key_count)?;
                drop(ticket()?.take_grants()?);
            }
            TICKETING_OP_SLOT_FREE => {
                ticket().ok().filter(|_| is_set).inspect(Handle::abandon);
                slots.free(target);
            }
            _ if self.mode == TICKETING_SKIP_IF_HELD => {
                event = self.start_in(&slots, self.prepare()?.skip_if_held())?;
            }
            _ => event = self.start_in(&slots, self.prepare()?)?,
        }
        Ok(Some(event))
    }

    fn start_in(&self, slots: &Slots, request: bridge::Request) -> Result<Event, Failure> {
        if self.tag == 0 {
            check_may_block()?;
            return Event::of(request.run()?);
        }
        slots.send(Packet::Start { slot: self.tag, request });
        Ok(Event::default())
    }

    fn ending(&self) -> Result<Option<Ending>, Failure> {
        Ok(match self.mode {
            TICKETING_END_RELEASE => None,
            TICKETING_END_RETURNED => Some(Ending::Returned),
            TICKETING_END_FAILED => Some(Ending::Failed),
            TICKETING_END_CANCELLED => Some(Ending::Cancelled),
            other => {
                return Err(Failure::invalid(format!(
                    "invalid mode {other}: expected a TICKETING_END_ constant"
                )));
            }
        })
    }
}

/// Converts the result of a claim. Its ticket stays in the slot, and so gets no handle.
fn claimed(output: Output) -> Result<Event, Failure> {
    if let Output::Acquired(handle) = &output {
        Ok(Event::of_grant(handle))
    } else if matches!(output, Output::Pending) {
        Ok(Event { kind: TICKETING_EVENT_PENDING, ..Event::default() })
    } else if matches!(output, Output::Skipped) {
        Ok(Event { kind: TICKETING_EVENT_SKIPPED, ..Event::default() })
    } else {
        Event::of(output)
    }
}
