//! Releasing locks.

#![allow(unsafe_code, reason = "exported, with pointers of the caller")]

use std::ffi::{c_char, c_int, c_void};

use ticketing::TicketBroker;

use crate::call::{Callback, Done, start};
use crate::failure::Failure;
use crate::guard::{guarded, may_wait, wait};
use crate::raw::key as read_key;
use crate::registry::{BrokerHandle, CallHandle, Held, TicketHandle, here};
use crate::ticket::take;

/// Releases a lock and reports whether it was still held. Retries for up to 5 s on any usable
/// connection. Frees the handle on every outcome except TICKETING_WOULD_DEADLOCK.
///
/// TICKETING_NOT_HELD: the lease had expired, and another client may have held the lock since.
/// TICKETING_RELEASE_UNCONFIRMED: no response within 5 s, or a response was lost and the retry
/// found the lock not held. See may_have_released in ticketing_error.
///
/// The locks of a ticketing_acquire_all ticket are released concurrently. If several fail, the
/// status describes one of them and ticketing_last_other reports the rest.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_release(ticket: TicketHandle) -> c_int {
    guarded(|| {
        may_wait()?;
        let Held { locks, broker, .. } = take(ticket)?;
        wait(locks.release())?.map_err(|error| Failure::told(error, &broker))
    })
}

/// Starts a release without blocking; done receives the outcome and no ticket. Frees the handle
/// immediately, unless done is NULL. call may be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_release_start(
    ticket: TicketHandle,
    done: Done,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    guarded(|| {
        let callback = Callback::new(done, user_data)?;
        let Held { locks, broker, .. } = take(ticket)?;
        // SAFETY: NULL, or valid for writing a handle.
        unsafe { start(&broker, locks.release(), None, |(), _| Ok(TicketHandle::default()), callback, call) }
    })
}

/// Releases the lock granted with this token, regardless of which client acquired it. Use it for
/// locks detached with ticketing_ticket_detach. Otherwise like ticketing_release.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_release_token(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    token: u64,
) -> c_int {
    guarded(|| {
        let broker = here().broker(broker)?;
        // SAFETY: NULL, or valid for reading `key_len` bytes.
        let key = unsafe { read_key(key, key_len) }?;
        wait(broker.broker().release(key, token))?.map_err(|error| Failure::told(error, &broker))
    })
}

/// Starts ticketing_release_token without blocking; done receives the outcome and no ticket. call
/// may be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_release_token_start(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    token: u64,
    done: Done,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    guarded(|| {
        let callback = Callback::new(done, user_data)?;
        let broker = here().broker(broker)?;
        // SAFETY: NULL, or valid for reading `key_len` bytes.
        let release = release(broker.broker().clone(), unsafe { read_key(key, key_len) }?.to_owned(), token);
        // SAFETY: NULL, or valid for writing a handle.
        unsafe { start(&broker, release, None, |(), _| Ok(TicketHandle::default()), callback, call) }
    })
}

async fn release(broker: TicketBroker, key: String, token: u64) -> Result<(), ticketing::TicketError> {
    broker.release(&key, token).await
}
