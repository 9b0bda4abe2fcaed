//! Completion queues.

use std::ffi::c_int;
use std::sync::Arc;

use ticketing::bridge::{self, Call, Level, Output, seconds};

use crate::callback::check_may_block;
use crate::event::{Event, TICKETING_EVENT_COMPLETED, TICKETING_EVENT_ENDED, TICKETING_EVENT_SIGNAL};
use crate::failure::{Failure, caught, guarded};
use crate::handles::{CALLS, CallHandle, CallSlot, DETAILS, DetailsHandle, QUEUES, Queue, QueueHandle};
use crate::raw::Out;
use crate::request::Request;
use crate::sized::Structs;
use crate::status::{TICKETING_CLIENT_CAPACITY, TICKETING_CLOSED, TICKETING_OK};
use crate::warnings;

/// The log levels, from the most severe.
pub const TICKETING_LOG_ERROR: c_int = 1;
pub const TICKETING_LOG_WARN: c_int = 2;
pub const TICKETING_LOG_INFO: c_int = 3;
pub const TICKETING_LOG_DEBUG: c_int = 4;

const LEVELS: [(c_int, Level); 4] = [
    (TICKETING_LOG_ERROR, Level::ERROR),
    (TICKETING_LOG_WARN, Level::WARN),
    (TICKETING_LOG_INFO, Level::INFO),
    (TICKETING_LOG_DEBUG, Level::DEBUG),
];

impl Queue {
    /// Returns `None` for a call that a concurrent `ticketing_queue_free` has cancelled, or that continues.
    fn convert(&self, event: bridge::Event) -> Option<Event> {
        let of_slot = |tag, kind| Some(Event { tag, kind, ..Event::default() });
        match event {
            bridge::Event::Completed { tag, .. } if self.has_slots() => {
                of_slot(tag, TICKETING_EVENT_COMPLETED)
            }
            bridge::Event::Ended { tag } => of_slot(tag, TICKETING_EVENT_ENDED),
            bridge::Event::Signal { tag } => of_slot(tag, TICKETING_EVENT_SIGNAL),
            bridge::Event::Completed { tag: id, call } => {
                let tag = *self.tags().get(&id)?;
                let output = caught(|| Ok(call.claim()?));
                if matches!(output, Ok(Output::Pending)) {
                    return None;
                }
                self.tags().remove(&id);
                drop(CALLS.take(id));
                Some(Event { tag, ..caught(|| Event::of(output?)).unwrap_or_else(Event::failed) })
            }
            bridge::Event::Log { level, message, .. } => {
                let (log_level, _) = LEVELS.into_iter().find(|&(_, known)| known == level)?;
                Some(Event { log_level, ..Event::failed(Failure::new(TICKETING_OK, message)) })
            }
            _ => None,
        }
    }
}

/// Creates a completion queue, for any number of clients and threads. With a queue, the library
/// never calls the program's code. Free it with ticketing_queue_free.
///
/// TICKETING_CLIENT_CAPACITY: the process has no free file descriptors.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_queue_open(queue: *mut QueueHandle) -> c_int {
    guarded(|| {
        let out = Out::new(queue, "queue")?;
        let events = bridge::Queue::with_descriptor().map_err(|error| {
            Failure::new(TICKETING_CLIENT_CAPACITY, format!("cannot open a queue: {error}"))
        })?;
        out.set(QueueHandle { id: QUEUES.insert(Arc::new(Queue::new(events))) });
        Ok(())
    })
}

/// Sets *fd to a descriptor that is readable while the queue has events, and occasionally when it is
/// empty. Poll it, but do not read or close it. It is valid until ticketing_queue_free. With
/// edge-triggered polling, take events until there are none. On Windows, *fd is a SOCKET.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_queue_fd(queue: QueueHandle, fd: *mut c_int) -> c_int {
    guarded(|| {
        Out::new(fd, "fd")?.set(QUEUES.get(queue.id)?.events.descriptor().unwrap_or(-1));
        Ok(())
    })
}

/// Delivers the log records of all clients in this process to the queue, from TICKETING_LOG_ERROR
/// down to level. A second call changes the level. The queue holds up to 1,024 records; further ones
/// are dropped, and the next message reports their number. The library then writes nothing to stderr.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_queue_subscribe_logs(queue: QueueHandle, level: c_int) -> c_int {
    guarded(|| {
        let invalid =
            || Failure::invalid(format!("invalid level {level}: expected a TICKETING_LOG_ constant"));
        let (_, level) = LEVELS.into_iter().find(|&(known, _)| known == level).ok_or_else(invalid)?;
        QUEUES.get(queue.id)?.events.subscribe_to_logs(level);
        warnings::disable();
        Ok(())
    })
}

/// Starts a request without blocking. Requests of one client start in the order of submission, and
/// their arguments are copied. call may be NULL unless it is needed for ticketing_cancel,
/// TICKETING_OP_PLACE or TICKETING_OP_SET_LIMIT.
///
/// If this returns TICKETING_OK, the queue receives exactly one event with the request's tag, even
/// after a cancel or close. Otherwise it receives none, and unless details is NULL, *details is the
/// error, which the caller frees.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_submit(
    queue: QueueHandle,
    request: *const Request,
    call: *mut CallHandle,
    details: *mut DetailsHandle,
) -> c_int {
    let (call_out, details_out) = (Out::optional(call), Out::optional(details));
    let submit = || {
        let (queue, request) = (QUEUES.get(queue.id)?, Structs::new(request, "request")?.read(0)?);
        if queue.has_slots() || request.slots.id != 0 {
            return Err(Failure::invalid("a call in a slot starts with ticketing_execute"));
        }
        let (prepared, slot) = (request.prepare()?, Arc::new(CallSlot::default()));
        let id = CALLS.insert(Arc::clone(&slot));
        queue.tags().insert(id, request.tag);
        let call = prepared.submit_to(&queue.events, id);
        slot.set(call.clone());
        call_out.set(CallHandle { id });
        // A concurrent `ticketing_queue_free` may have missed the call.
        if queue.events.is_closed() {
            call.cancel();
            drop(CALLS.take(id));
        }
        Ok(())
    };
    let store = |failure: &Failure| details_out.set(DetailsHandle { id: DETAILS.insert(failure.clone()) });
    guarded(|| if details.is_null() { submit() } else { caught(submit).inspect_err(store) })
}

/// Starts a batch if is_open is nonzero, and otherwise ends it. During a batch, requests that are
/// submitted to the queue may be deferred for up to 2 ms, so that they share one wake-up of the I/O
/// thread and one write. For a queue that borrows, the limit is 10 ms. Batches do not nest.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_queue_batch(queue: QueueHandle, is_open: c_int) -> c_int {
    let change = if is_open == 0 { bridge::Queue::end_batch } else { bridge::Queue::start_batch };
    guarded(|| QUEUES.get(queue.id).map(|queue| change(&queue.events)))
}

/// Waits up to wait seconds for an event, then moves up to capacity events to events, oldest first,
/// and sets *count, which may be 0. A wait of 0 never blocks. The size field of the first element is
/// the stride, so initialize the array with { TICKETING_EVENT_INIT }. The lease of a grant is
/// rechecked here; see ticketing_ticket_check. The renewal of a hold or a leadership starts here.
///
/// TICKETING_CLOSED: the queue was freed during the wait.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_queue_take(
    queue: QueueHandle,
    wait: f64,
    events: *mut Event,
    capacity: usize,
    count: *mut usize,
) -> c_int {
    guarded(|| {
        let (count, queue, wait) = (Out::new(count, "count")?, QUEUES.get(queue.id)?, seconds("wait", wait)?);
        if capacity == 0 {
            return Err(Failure::invalid("invalid capacity 0: must be at least 1"));
        }
        let out = Structs::new(events, "events")?;
        if !wait.is_zero() {
            check_may_block()?;
            queue.events.wait(Some(wait));
        }
        if queue.events.is_closed() {
            return Err(Failure::new(TICKETING_CLOSED, "the queue was freed"));
        }
        // An edge-triggered reader takes spare capacity as an empty queue, but not every entry results in an event.
        let mut written = 0;
        loop {
            let entries = queue.events.drain(capacity - written);
            let is_empty = entries.len() < capacity - written;
            for event in entries.into_iter().filter_map(|entry| queue.convert(entry)) {
                out.write(written, &event);
                written += 1;
                count.set(written);
            }
            if is_empty || written == capacity {
                break;
            }
        }
        Ok(())
    })
}

/// Frees a queue without blocking, and wakes the threads in ticketing_queue_take. Calls whose events
/// were not taken are cancelled, which releases their grants. A zero handle is ignored.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_queue_free(queue: QueueHandle) -> c_int {
    QUEUES.free(queue.id, |queue| {
        queue.events.close();
        let tags = std::mem::take(&mut *queue.tags());
        for slot in tags.into_keys().filter_map(|id| CALLS.take(id).ok()) {
            slot.get().inspect(Call::cancel);
        }
    })
}
