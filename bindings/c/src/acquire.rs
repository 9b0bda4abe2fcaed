//! Acquiring a lock.

#![allow(unsafe_code, reason = "exported, with pointers of the caller")]

use std::ffi::{c_char, c_int, c_void};

use crate::call::{Callback, Done, start};
use crate::failure::Failure;
use crate::guard::{guarded, wait};
use crate::options::AcquireOptions;
use crate::raw::{Out, key as read_key, seconds};
use crate::registry::{BrokerHandle, CallHandle, TicketHandle, here};
use crate::ticket::keep;

/// Acquires a lock, blocking in the key's FIFO queue. options may be NULL for the defaults. Pass
/// the ticket to ticketing_release, ticketing_ticket_detach or ticketing_ticket_free.
///
/// Locks are not reentrant: the holder queues like any other client.
///
/// TICKETING_TIMEOUT, TICKETING_BUSY, TICKETING_NOT_CONNECTED: the lock was not acquired.
/// TICKETING_INDETERMINATE: the request was sent and its outcome is unknown. It is never retried
/// automatically. Do not enter the critical section; resolve the outcome with
/// ticketing_uncertain_keep and ticketing_verify.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_acquire(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    options: *const AcquireOptions,
    ticket: *mut TicketHandle,
) -> c_int {
    guarded(|| {
        // SAFETY: each pointer is NULL or valid, as the header's preamble requires.
        let out = unsafe { Out::new(ticket, "ticket") }?;
        let broker = here().broker(broker)?;
        // SAFETY: as above.
        let (key, options) = unsafe { (read_key(key, key_len)?, AcquireOptions::read(options)?) };
        let ticket = wait(broker.broker().acquire_with(key, options))?;
        out.set(keep(ticket.map_err(|error| Failure::told(error, &broker))?, &broker)?);
        Ok(())
    })
}

/// Like ticketing_acquire, but never queues. Returns TICKETING_TIMEOUT if the lock is held.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_try_acquire(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    lease: f64,
    ticket: *mut TicketHandle,
) -> c_int {
    guarded(|| {
        // SAFETY: each pointer is NULL or valid, as the header's preamble requires.
        let out = unsafe { Out::new(ticket, "ticket") }?;
        let broker = here().broker(broker)?;
        // SAFETY: as above.
        let key = unsafe { read_key(key, key_len) }?;
        let ticket = wait(broker.broker().try_acquire(key, seconds(lease, "lease")?))?;
        out.set(keep(ticket.map_err(|error| Failure::told(error, &broker))?, &broker)?);
        Ok(())
    })
}

/// Starts an acquire without blocking; done receives the outcome. Acquires of the same key queue in
/// the order they were started. call may be NULL unless it is needed for ticketing_cancel or
/// ticketing_place. The key and options are copied.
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
    guarded(|| {
        let callback = Callback::new(done, user_data)?;
        let broker = here().broker(broker)?;
        // SAFETY: each pointer is NULL or valid, as the header's preamble requires.
        let (key, options) = unsafe { (read_key(key, key_len)?, AcquireOptions::read(options)?) };
        let acquire = broker.broker().acquire_with(key, options);
        let placement = Some(acquire.placement());
        // SAFETY: as above.
        unsafe { start(&broker, acquire, placement, keep, callback, call) }
    })
}
