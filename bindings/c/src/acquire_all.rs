//! Acquiring several locks at once.

#![allow(unsafe_code, reason = "exported, with pointers of the caller")]

use std::ffi::{c_char, c_int, c_void};

use crate::call::{Callback, Done, start};
use crate::failure::Failure;
use crate::guard::{guarded, wait};
use crate::options::AcquireOptions;
use crate::raw::{Out, keys as read_keys};
use crate::registry::{BrokerHandle, CallHandle, TicketHandle, here};
use crate::ticket::keep;

/// Acquires key_count locks (2 to 32), all or none, under one ticket. key_lens holds the key
/// lengths, or is NULL if the keys are NUL-terminated. options may be NULL; its wait applies to the
/// whole call.
///
/// Keys are acquired sequentially in byte order, so calls with overlapping keys cannot deadlock.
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
    guarded(|| {
        // SAFETY: each pointer is NULL or valid, as the header's preamble requires.
        let out = unsafe { Out::new(ticket, "ticket") }?;
        let broker = here().broker(broker)?;
        // SAFETY: as above.
        let (keys, options) =
            unsafe { (read_keys(keys, key_lens, key_count)?, AcquireOptions::read(options)?) };
        let tickets = wait(broker.broker().acquire_all_with(keys, options))?;
        out.set(keep(tickets.map_err(|error| Failure::told(error, &broker))?, &broker)?);
        Ok(())
    })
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
    guarded(|| {
        let callback = Callback::new(done, user_data)?;
        let broker = here().broker(broker)?;
        // SAFETY: each pointer is NULL or valid, as the header's preamble requires.
        let (keys, options) =
            unsafe { (read_keys(keys, key_lens, key_count)?, AcquireOptions::read(options)?) };
        let acquire = broker.broker().acquire_all_with(keys, options);
        // SAFETY: as above.
        unsafe { start(&broker, acquire, None, keep, callback, call) }
    })
}
