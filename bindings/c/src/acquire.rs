//! The functions that obtain a ticket.

use std::ffi::{c_char, c_int, c_void};

use crate::dispatch::Done;
use crate::failure::guarded;
use crate::handles::{BrokerHandle, CallHandle, DetailsHandle, TicketHandle, UncertainHandle};
use crate::options::AcquireOptions;
use crate::raw::Out;
use crate::request::{
    Request, TICKETING_OP_ACQUIRE, TICKETING_OP_ACQUIRE_ALL, TICKETING_OP_ADOPT, TICKETING_OP_PLACE,
    TICKETING_OP_SET_LIMIT, TICKETING_OP_VERIFY,
};

/// Prefer TICKETING_HOLD_OPTIONS_INIT: other options do not renew the lease by default.
///
/// Acquires a lock, blocking in the key's FIFO queue. options may be NULL for the defaults. Pass
/// the ticket to ticketing_release, ticketing_ticket_detach or ticketing_ticket_free.
///
/// Locks are not reentrant: the holder queues like any other client.
///
/// TICKETING_TIMEOUT, TICKETING_BUSY, TICKETING_NOT_CONNECTED: the lock was not acquired.
/// TICKETING_INDETERMINATE: the request was sent and its outcome is unknown. It is never retried
/// automatically. Do not enter the critical section; resolve the outcome with
/// ticketing_uncertain_keep and ticketing_verify, or set the option resolve.
/// TICKETING_UNSUPPORTED: the servers do not support shares or a wait above 255 s, or their upgrade
/// is unfinished.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_acquire(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    options: *const AcquireOptions,
    ticket: *mut TicketHandle,
) -> c_int {
    Request { broker, key, key_len, options, ..Request::new(TICKETING_OP_ACQUIRE) }.run_for_ticket(ticket)
}

/// Does not renew the lease. Prefer ticketing_acquire with TICKETING_HOLD_OPTIONS_INIT and a wait of 0.
///
/// Like ticketing_acquire, but never queues. Returns TICKETING_TIMEOUT if the lock is held. To try
/// for a share, call ticketing_acquire with a wait of 0.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_try_acquire(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    lease: f64,
    ticket: *mut TicketHandle,
) -> c_int {
    let options = AcquireOptions { size: size_of::<AcquireOptions>(), lease, ..Default::default() };
    ticketing_acquire(broker, key, key_len, &raw const options, ticket)
}

/// Starts an acquire without blocking; done receives the outcome. Acquires of the same key queue in
/// the order they were started, unless a connection fails. call may be NULL unless it is needed for
/// ticketing_cancel, ticketing_place or ticketing_set_limit. The key and options are copied.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_acquire_start(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    options: *const AcquireOptions,
    done: Done,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    Request { broker, key, key_len, options, ..Request::new(TICKETING_OP_ACQUIRE) }
        .start(done, user_data, call)
}

/// Acquires 1 to 256 distinct locks, all or none, under one ticket. Duplicate keys are ignored.
/// key_lens holds the key lengths, or is NULL if the keys are NUL-terminated. options may be NULL;
/// its wait applies to the whole call. The locks are exclusive, so shared and limit are invalid.
///
/// Keys are acquired sequentially in byte order, so calls with overlapping keys cannot deadlock.
/// Free keys take one round trip together.
/// Earlier leases are renewed while later keys are pending. If one acquire fails, the other locks
/// are released and ticketing_last_error reports the failed key.
///
/// Renew, auto-renew, check, release and free the ticket like a single-lock ticket.
/// ticketing_ticket_info_all returns each lock's token.
///
/// TICKETING_INDETERMINATE: treat none of the locks as held. Any that were granted are released in
/// the background.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_acquire_all(
    broker: BrokerHandle,
    keys: *const *const c_char,
    key_lens: *const usize,
    key_count: usize,
    options: *const AcquireOptions,
    ticket: *mut TicketHandle,
) -> c_int {
    Request { broker, keys, key_lens, key_count, options, ..Request::new(TICKETING_OP_ACQUIRE_ALL) }
        .run_for_ticket(ticket)
}

/// Starts ticketing_acquire_all without blocking; done receives the outcome. call may be NULL
/// unless it is needed for ticketing_cancel; ticketing_place does not apply. The keys and options
/// are copied.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_acquire_all_start(
    broker: BrokerHandle,
    keys: *const *const c_char,
    key_lens: *const usize,
    key_count: usize,
    options: *const AcquireOptions,
    done: Done,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    Request { broker, keys, key_lens, key_count, options, ..Request::new(TICKETING_OP_ACQUIRE_ALL) }
        .start(done, user_data, call)
}

/// Queries the queue position of an asynchronous acquire, blocking for up to 5 s. Sets *place to
/// the position (1 is the head; 0 means not queued, because the acquire is unsent or complete) and
/// *waiters to the queue length.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_place(call: CallHandle, place: *mut u32, waiters: *mut u32) -> c_int {
    run_for_position(&Request { call, ..Request::new(TICKETING_OP_PLACE) }, place, waiters)
}

/// Changes the limit (2 to 65,535) of a waiting shared acquire, which keeps its queue position. An
/// increase takes effect once the holders with a lower limit have left. Otherwise like
/// ticketing_place: a *place of 0 means that the acquire is not queued.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_set_limit(
    call: CallHandle,
    limit: i64,
    place: *mut u32,
    waiters: *mut u32,
) -> c_int {
    run_for_position(&Request { call, limit, ..Request::new(TICKETING_OP_SET_LIMIT) }, place, waiters)
}

unsafe fn run_for_position(request: &Request, place: *mut u32, waiters: *mut u32) -> c_int {
    guarded(|| {
        let (place, waiters) = (Out::new(place, "place")?, Out::new(waiters, "waiters")?);
        let event = request.run()?;
        place.set(event.place);
        waiters.set(event.waiters);
        Ok(())
    })
}

/// Takes over a detached lock, whichever client or language acquired it. json is a grant, or an
/// array of 1 to 256 grants, as ticketing_grant_to_json writes it. The ticket has a new token, and a
/// lease of lease seconds from now. A grant has only one adopter.
///
/// If the first key in bytewise order fails, nothing changes. If another fails, all locks are
/// released. After a lost response, the call can last as long as the lease. The statuses are those of
/// ticketing_renew, and:
/// TICKETING_NOT_HELD: the lock has expired or was released or adopted, or the grant is forged.
/// TICKETING_WRONG_DOMAIN: the grant comes from another fencing domain.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_adopt(
    broker: BrokerHandle,
    json: *const c_char,
    json_len: usize,
    lease: f64,
    ticket: *mut TicketHandle,
) -> c_int {
    Request { broker, json, json_len, seconds: lease, ..Request::new(TICKETING_OP_ADOPT) }
        .run_for_ticket(ticket)
}

/// Queries the leader for the outcome of an indeterminate acquire, blocking for up to timeout
/// seconds. The uncertain handle stays valid.
///
/// TICKETING_OK: the lock is held with the original acquire's lease, and *ticket is set.
/// TICKETING_NOT_ACQUIRED: the lock was not granted and never will be.
/// TICKETING_INDETERMINATE: the outcome is still unknown; the call can be retried.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_verify(
    uncertain: UncertainHandle,
    timeout: f64,
    ticket: *mut TicketHandle,
) -> c_int {
    let details = DetailsHandle { id: uncertain.id };
    Request { details, seconds: timeout, ..Request::new(TICKETING_OP_VERIFY) }.run_for_ticket(ticket)
}

/// Starts ticketing_verify without blocking; done receives the outcome. call may be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_verify_start(
    uncertain: UncertainHandle,
    timeout: f64,
    done: Done,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    let details = DetailsHandle { id: uncertain.id };
    Request { details, seconds: timeout, ..Request::new(TICKETING_OP_VERIFY) }.start(done, user_data, call)
}
