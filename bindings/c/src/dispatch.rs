//! Runs a request on the calling thread, or with a callback.

use std::ffi::{c_int, c_void};
use std::sync::Arc;

use ticketing::bridge::Call;

use crate::callback::{check_may_block, run_callback};
use crate::cancellation::ignore_cancellation;
use crate::event::Event;
use crate::failure::{Failure, caught, guarded};
use crate::handles::{CALLS, CallHandle, CallSlot, TicketHandle};
use crate::raw::Out;
use crate::request::Request;
use crate::sized::Structs;
use crate::status::TICKETING_OK;

/// Completion callback. Invoked exactly once if the call was started with TICKETING_OK, even after
/// a close or cancel, and never otherwise.
///
/// It runs on the client's I/O thread and stalls all of the client's connections, so keep it short.
/// Functions that block on any client return TICKETING_WOULD_DEADLOCK here; starting, cancelling,
/// freeing and querying a ticket are allowed. It may run before the function that started the call
/// returns. It must not throw: an escaping C++ exception aborts the process. Its thread ignores
/// pthread_cancel.
///
/// status is the outcome. Unless it is TICKETING_OK, ticketing_last_message and
/// ticketing_last_error have the details. ticket is the lock if the call acquired one, and zero
/// otherwise. The callback takes ownership of it.
pub type Done =
    Option<unsafe extern "C-unwind" fn(user_data: *mut c_void, status: c_int, ticket: TicketHandle)>;

impl Request {
    /// Runs the request on the calling thread.
    pub(crate) unsafe fn run(&self) -> Result<Event, Failure> {
        if let Some(event) = self.run_immediate()? {
            return Ok(event);
        }
        check_may_block()?;
        Event::of(self.prepare()?.run()?)
    }

    /// The body of a blocking function without outputs.
    pub(crate) unsafe fn run_for_status(&self) -> c_int {
        guarded(|| self.run().map(drop))
    }

    /// The body of a blocking function that returns a ticket.
    pub(crate) unsafe fn run_for_ticket(&self, ticket: *mut TicketHandle) -> c_int {
        guarded(|| Out::new(ticket, "ticket").and_then(|out| self.run().map(|event| out.set(event.ticket))))
    }

    /// The body of a function with a `ticketing_done` callback.
    pub(crate) unsafe fn start(&self, done: Done, user_data: *mut c_void, call: *mut CallHandle) -> c_int {
        let deliver = done.map(|done| move |data, status, event: &Event| done(data, status, event.ticket));
        self.start_with(deliver, user_data, call)
    }

    /// The body of a function with any callback. `done` is `None` if the caller passed NULL.
    pub(crate) unsafe fn start_with(
        &self,
        done: Option<impl FnOnce(*mut c_void, c_int, &Event) + Send + 'static>,
        user_data: *mut c_void,
        call: *mut CallHandle,
    ) -> c_int {
        guarded(|| {
            let out = Out::optional(call);
            let done = done.ok_or_else(|| Failure::null("done"))?;
            let request = self.prepare()?;
            let slot = Arc::new(CallSlot::default());
            let (id, user_data) = (CALLS.insert(Arc::clone(&slot)), user_data.expose_provenance());
            let created = |call: &Call| {
                slot.set(call.clone());
                out.set(CallHandle { id });
            };
            let callback = move |call: Call| {
                ignore_cancellation();
                drop(CALLS.take(id));
                let (status, event) = match caught(|| Event::of(call.claim()?)) {
                    Ok(event) => (TICKETING_OK, event),
                    Err(failure) => (failure.record(), Event::default()),
                };
                run_callback(|| done(std::ptr::with_exposed_provenance_mut(user_data), status, &event));
            };
            request.submit_with(created, callback).map_err(|error| {
                drop(CALLS.take(id));
                out.set(CallHandle::default());
                error.into()
            })
        })
    }
}

/// Runs a request on the calling thread, fills *event with its outcome and returns event->status.
/// It blocks only if the function that the operation names does. Unless event itself is invalid,
/// every error is in event->details, so the caller needs no thread-local state.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_execute(request: *const Request, event: *mut Event) -> c_int {
    guarded(|| {
        let (out, mut tag) = (Structs::new(event, "event")?, 0);
        let outcome = caught(|| {
            let request = Structs::new(request, "request")?.read(0)?;
            tag = request.tag;
            request.run_in_slots()?.map_or_else(|| request.run(), Ok)
        });
        let failure = outcome.as_ref().err().cloned();
        out.write(0, &Event { tag, ..outcome.unwrap_or_else(Event::failed) });
        failure.map_or(Ok(()), Err)
    })
}

/// Cancels an asynchronous call. Its callback or event still follows, with TICKETING_CANCELLED or,
/// if the call completed first, with its outcome.
///
/// An unsent acquire is dropped, a waiter leaves its queue, and a late grant is released. A
/// cancelled release continues, and a cancelled renewal may still take effect. Returns
/// TICKETING_STALE_HANDLE, which is harmless, if the outcome was already delivered.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_cancel(call: CallHandle) -> c_int {
    guarded(|| call.get().map(|call| call.cancel()))
}
