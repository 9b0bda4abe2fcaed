//! Asynchronous calls, which invoke a callback on completion.

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::future::Future;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;

use ticketing::embed::{Embedded, Submission};
use ticketing::{Placement, TicketError};

use crate::failure::{Failure, set_last};
use crate::guard::{calling_back, caught, guarded, wait};
use crate::raw::Out;
use crate::registry::{Call, CallHandle, TicketHandle, here};
use crate::status::{TICKETING_CANCELLED, TICKETING_CLOSED, TICKETING_OK};

/// Completion callback. Invoked exactly once if the call was started with TICKETING_OK, even after
/// a close or cancel, and never otherwise.
///
/// It runs on the client's I/O thread and stalls all of the client's connections, so keep it short.
/// Functions that block on any client return TICKETING_WOULD_DEADLOCK here; starting, cancelling,
/// freeing and querying a ticket are allowed. It may run before the function that started the call
/// returns. It must not throw: an escaping C++ exception aborts the process.
///
/// status is the outcome. Unless it is TICKETING_OK, ticketing_last_message and
/// ticketing_last_error have the details. ticket is the lock if the call acquired one, and zero
/// otherwise. The callback takes ownership of it.
#[allow(unsafe_code, reason = "a promise of the caller")]
pub type Done =
    Option<unsafe extern "C-unwind" fn(user_data: *mut c_void, status: c_int, ticket: TicketHandle)>;

/// The caller's callback function and user data.
pub(crate) struct Callback {
    done: unsafe extern "C-unwind" fn(*mut c_void, c_int, TicketHandle),
    user_data: *mut c_void,
}

// SAFETY: the data is only passed back, and the caller that starts a call guarantees that its callback
// may run on another thread.
#[allow(unsafe_code, reason = "the pointer is opaque here")]
unsafe impl Send for Callback {}

impl Callback {
    pub(crate) fn new(done: Done, user_data: *mut c_void) -> Result<Self, Failure> {
        Ok(Self { done: done.ok_or_else(|| Failure::null("done"))?, user_data })
    }

    #[allow(unsafe_code, reason = "the function is the user's")]
    pub(crate) fn call(self, outcome: Result<TicketHandle, Failure>) {
        let (status, ticket) = match outcome {
            Ok(ticket) => (TICKETING_OK, ticket),
            Err(failure) => (set_last(failure), TicketHandle::default()),
        };
        calling_back(|| {
            // This does not catch foreign exceptions, which abort the process.
            let _ = panic::catch_unwind(AssertUnwindSafe(|| {
                // SAFETY: the caller guarantees that this function may be called with this data.
                unsafe { (self.done)(self.user_data, status, ticket) }
            }));
        });
    }
}

thread_local! {
    /// The call that this thread is starting; [`REFUSED`] if it ended immediately.
    static STARTING: Cell<u64> = const { Cell::new(0) };
}

/// A sentinel that is never a call number.
const REFUSED: u64 = u64::MAX;

/// Submits a future of `broker`. `finish` converts its output to the callback's arguments.
///
/// # Safety
/// `call` is NULL, if cancellation is not needed, or valid for writing a handle.
#[allow(unsafe_code, reason = "a handle is written for the caller")]
pub(crate) unsafe fn start<F, T>(
    broker: &Arc<Embedded>,
    future: F,
    placement: Option<Placement>,
    finish: impl FnOnce(T, &Arc<Embedded>) -> Result<TicketHandle, Failure> + Send + 'static,
    callback: Callback,
    call: *mut CallHandle,
) -> Result<(), Failure>
where
    F: Future<Output = Result<T, TicketError>> + Send + 'static,
    T: Send + 'static,
{
    let under_way =
        Arc::new(Call { cancelled: AtomicBool::new(false), submission: OnceLock::new(), placement });
    let number = here().calls.insert(Arc::clone(&under_way));
    if !call.is_null() {
        // Set before the callback can run.
        // SAFETY: the caller guarantees that it is valid for writing a handle.
        unsafe { Out::new(call, "call") }?.set(CallHandle { id: number });
    }
    let (home, state) = (Arc::clone(broker), Arc::clone(&under_way));
    let submitted = submit(broker, number, future, move |outcome| {
        here().calls.take(number);
        let outcome = match outcome {
            Some(Ok(value)) => caught(|| finish(value, &home)),
            Some(Err(error)) => Err(Failure::told(error, &home)),
            None if thread::panicking() => Err(Failure::panicked()),
            None if state.cancelled.load(Ordering::SeqCst) => {
                Err(Failure::new(TICKETING_CANCELLED, "the call was cancelled"))
            }
            None => Err(closed()),
        };
        callback.call(outcome);
    });
    match submitted {
        Ok(submission) => {
            if under_way.submission.set(submission).is_ok() && under_way.cancelled.load(Ordering::SeqCst) {
                under_way.cancel();
            }
            Ok(())
        }
        Err(refusal) => {
            here().calls.take(number);
            if !call.is_null() {
                // SAFETY: as above.
                unsafe { Out::new(call, "call") }?;
            }
            Err(refusal)
        }
    }
}

/// Runs a future on the thread of `broker` and reports its completion exactly once. `number` is a handle
/// that uniquely identifies it during submission.
///
/// # Errors
/// `TICKETING_CLOSED`: the client thread has exited and cannot invoke the callback.
pub(crate) fn submit<F>(
    broker: &Embedded,
    number: u64,
    future: F,
    told: impl FnOnce(Option<F::Output>) + Send + 'static,
) -> Result<Submission, Failure>
where
    F: Future<Output: Send> + Send + 'static,
{
    let before = STARTING.replace(number);
    let submission = broker.submit(future, move |outcome| {
        if outcome.is_none() && STARTING.get() == number {
            return STARTING.set(REFUSED);
        }
        told(outcome);
    });
    if STARTING.replace(before) == REFUSED { Err(closed()) } else { Ok(submission) }
}

fn closed() -> Failure {
    Failure::new(TICKETING_CLOSED, "client is closed")
}

/// Cancels an asynchronous call. Its callback is still invoked, with TICKETING_CANCELLED or, if the
/// call completed first, with its outcome.
///
/// An unsent acquire is dropped, a waiter leaves its queue, and a late grant is released. A
/// cancelled release continues, and a cancelled renewal may still take effect. Returns
/// TICKETING_STALE_HANDLE, which is harmless, if the call has already completed.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "exported")]
pub extern "C" fn ticketing_cancel(call: CallHandle) -> c_int {
    guarded(|| {
        find(call)?.cancel();
        Ok(())
    })
}

/// Queries the queue position of an asynchronous acquire, blocking for up to 5 s. Sets *place to
/// the position (1 is the head; 0 means not queued, because the acquire is unsent or complete) and
/// *waiters to the queue length.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "exported, with pointers of the caller")]
pub unsafe extern "C" fn ticketing_place(call: CallHandle, place: *mut u32, waiters: *mut u32) -> c_int {
    guarded(|| {
        // SAFETY: NULL, or valid for writing a number.
        let (place, waiters) = unsafe { (Out::new(place, "place")?, Out::new(waiters, "waiters")?) };
        let call = find(call)?;
        let Some(placement) = &call.placement else {
            return Err(Failure::invalid("only a single-key acquire has a queue position"));
        };
        let seen = wait(placement.place())??;
        place.set(seen.place);
        waiters.set(seen.waiters);
        Ok(())
    })
}

fn find(call: CallHandle) -> Result<Arc<Call>, Failure> {
    let things = here();
    things.calls.get(call.id).ok_or_else(|| things.missing(call.id, "call"))
}
