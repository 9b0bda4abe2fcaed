//! The elector, and the thread that runs its function.

use std::cell::Cell;
use std::ffi::{c_char, c_int, c_void};
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use std::{ptr, thread};

use ticketing::bridge::seconds;

use crate::callback::check_may_block;
use crate::cancellation::ignore_cancellation;
use crate::event::Event;
use crate::failure::{Failure, caught, guarded};
use crate::handles::{BrokerHandle, ELECTORS, Elector, ElectorHandle, TicketHandle};
use crate::options::CampaignOptions;
use crate::raw::Out;
use crate::request::{Request, TICKETING_OP_ELECTOR_OPEN, TICKETING_OP_ENTER, TICKETING_OP_EXIT};
use crate::signals::ticketing_request_stop;
use crate::status::{TICKETING_CLIENT_CAPACITY, TICKETING_STALE_HANDLE, TICKETING_TIMEOUT};

/// What C code expects of a thread on Linux. Rust's default is 2 MiB.
const STACK_BYTES: usize = 8 << 20;

thread_local! {
    /// The address of the elector that owns this thread. On Windows, `thread::current` panics while a thread exits.
    static CURRENT: Cell<usize> = const { Cell::new(0) };
}

/// The work of a leader. It runs as a block on the elector's own thread, and may call blocking
/// functions. Return when ticketing_should_stop is nonzero. After any return, the elector requests a
/// stop of the ticket, resigns, and frees the ticket. A C++ exception or pthread_exit aborts the
/// process, and pthread_cancel is ignored.
pub type Lead = Option<unsafe extern "C-unwind" fn(user_data: *mut c_void, ticket: TicketHandle)>;

/// Creates an elector, which wins one term after another until it is stopped or its client is closed.
/// The arguments are those of ticketing_campaign, but options may set only the lease. Free it with
/// ticketing_elector_free.
///
/// From this call on, the library writes warnings to stderr, unless the program calls
/// ticketing_queue_subscribe_logs.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_elector_open(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    value: *const c_char,
    value_len: usize,
    options: *const CampaignOptions,
    elector: *mut ElectorHandle,
) -> c_int {
    let request = Request { broker, key, key_len, ..Request::new(TICKETING_OP_ELECTOR_OPEN) };
    let request = Request { value, value_len, campaign_options: options, ..request };
    guarded(|| Out::new(elector, "elector").and_then(|out| request.run().map(|event| out.set(event.elector))))
}

/// Starts a thread that campaigns, and calls lead during each term. It campaigns again, with backoff,
/// after an outage or a rejection, and after lead has returned. The thread inherits the caller's
/// signal mask. user_data must stay valid until the elector has stopped.
///
/// TICKETING_INVALID_INPUT: the elector was already started or stopped.
/// TICKETING_CLOSED: the client is closed.
/// TICKETING_CLIENT_CAPACITY: the process cannot start a thread. The call can be retried.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_elector_start(
    elector: ElectorHandle,
    lead: Lead,
    user_data: *mut c_void,
) -> c_int {
    guarded(|| {
        let (elector, lead) = (ELECTORS.get(elector.id)?, lead.ok_or_else(|| Failure::null("lead"))?);
        // Held until the thread is recorded, so that a concurrent stop waits for that thread.
        let mut running = elector.thread();
        let (own, user_data) = (Arc::clone(&elector), user_data.expose_provenance());
        let run = move || {
            ignore_cancellation();
            // The start has failed.
            if *own.thread() != Some(thread::current().id()) {
                return;
            }
            CURRENT.set(Arc::as_ptr(&own).addr());
            while !own.core.is_stopped() {
                // The core logs a failed campaign, and backs off.
                let _ = caught(|| {
                    run_term(&own, |ticket| lead(ptr::with_exposed_provenance_mut(user_data), ticket))
                });
            }
            *own.thread() = None;
            own.thread_exited.notify_all();
        };
        let thread = thread::Builder::new().name("ticketing-lead".into()).stack_size(STACK_BYTES).spawn(run);
        let failed =
            |error| Failure::new(TICKETING_CLIENT_CAPACITY, format!("cannot start a thread: {error}"));
        let thread = thread.map_err(failed)?;
        // Only now, so that a shortage of threads does not use up the elector.
        elector.core.start()?;
        *running = Some(thread.thread().id());
        Ok(())
    })
}

unsafe fn run_term(elector: &Elector, lead: impl FnOnce(TicketHandle)) -> Result<(), Failure> {
    let ticket = Event::of(elector.core.next().run()?)?.ticket;
    if ticket.id == 0 {
        return Ok(());
    }
    Request { ticket, ..Request::new(TICKETING_OP_ENTER) }.run()?;
    lead(ticket);
    // Threads that the function started may still be working.
    ticketing_request_stop(ticket);
    let exit = Request { ticket, ..Request::new(TICKETING_OP_EXIT) }.run();
    // The handle is stale if the function has released the ticket itself.
    if let Some(failure) = exit.err().filter(|failure| failure.status != TICKETING_STALE_HANDLE) {
        tracing::warn!(error = failure.error.message(), "election term ended without a release");
    }
    Ok(())
}

/// Returns the fencing token of the current term, or 0 if the elector is not the leader or the handle
/// is invalid. The result can be outdated, so fence writes with the token.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_elector_token(elector: ElectorHandle) -> u64 {
    caught(|| Ok(ELECTORS.get(elector.id)?.core.token())).ok().flatten().unwrap_or(0)
}

/// Withdraws a standby, or signals the running function. Then blocks for up to timeout seconds until
/// the function has returned and the elector has resigned. It does not wait if it is called from the
/// function, or if the elector has no thread. A second stop, or one before the start, logs a warning.
///
/// TICKETING_TIMEOUT: the stop continues, and the lease is renewed until the function returns.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_elector_stop(elector: ElectorHandle, timeout: f64) -> c_int {
    guarded(|| {
        let (elector, timeout) = (ELECTORS.get(elector.id)?, seconds("timeout", timeout)?);
        if !timeout.is_zero() {
            check_may_block()?;
        }
        elector.core.stop();
        join(&elector, timeout)
    })
}

/// Stops the elector like ticketing_elector_stop, without a time limit or a warning, and frees its
/// handle. A zero handle is ignored. For a bounded wait, as in an atexit handler, close the client
/// instead.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_elector_free(elector: ElectorHandle) -> c_int {
    guarded(|| {
        let id = elector.id;
        if id == 0 {
            return Ok(());
        }
        check_may_block()?;
        let elector = ELECTORS.get(id)?;
        // Marking it as started makes a concurrent start fail, and avoids the warning.
        let _ = elector.core.start();
        if !elector.core.is_stopped() {
            elector.core.stop();
        }
        // The handle stays valid while the function is finishing.
        join(&elector, Duration::MAX)?;
        ELECTORS.take(id).map(drop)
    })
}

fn join(elector: &Elector, timeout: Duration) -> Result<(), Failure> {
    let waited = elector.thread_exited.wait_timeout_while(elector.thread(), timeout, |running| {
        running.is_some() && CURRENT.try_with(Cell::get) != Ok(ptr::from_ref(elector).addr())
    });
    if waited.unwrap_or_else(PoisonError::into_inner).1.timed_out() {
        let message = "the elector has not stopped yet; its lease is renewed until its function returns";
        return Err(Failure::new(TICKETING_TIMEOUT, message));
    }
    Ok(())
}
