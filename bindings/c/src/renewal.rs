//! Manual and automatic lease renewal.

#![allow(unsafe_code, reason = "exported, with pointers of the caller")]

use std::ffi::{c_int, c_void};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use ticketing::embed::{Embedded, Locks};
use ticketing::{Kept, LossReason, TicketError};

use crate::call::{Callback, Done, start, submit};
use crate::failure::Failure;
use crate::guard::{guarded, wait};
use crate::raw::seconds;
use crate::registry::{CallHandle, Held, TicketHandle};
use crate::status::TICKETING_LOST;
use crate::ticket::look;

/// Extends the lease to lease seconds from now (1 s to 250 s). Retries for up to 5 s on any usable
/// connection. The token and the handle stay the same on every outcome. A renewal never shortens
/// the lease; ticketing_ticket_info returns the time remaining.
///
/// On failure, the previous expiry stands.
/// TICKETING_NOT_HELD: the lease has expired, and another client may hold the lock.
/// TICKETING_NOT_CONNECTED: no response within 5 s.
/// TICKETING_BUSY: the server will not extend the lease further, or cannot renew yet.
/// TICKETING_UNSUPPORTED: the server version does not support renewal.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_renew(ticket: TicketHandle, lease: f64) -> c_int {
    guarded(|| {
        let (renewal, broker) = renewal(ticket, lease)?;
        wait(renewal)?.map_err(|error| Failure::told(error, &broker))
    })
}

/// Starts a renewal without blocking; done receives the outcome and no ticket. call may be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_renew_start(
    ticket: TicketHandle,
    lease: f64,
    done: Done,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    guarded(|| {
        let callback = Callback::new(done, user_data)?;
        let (renewal, broker) = renewal(ticket, lease)?;
        // SAFETY: NULL, or room for a handle.
        unsafe { start(&broker, renewal, None, |(), _| Ok(TicketHandle::default()), callback, call) }
    })
}

fn renewal(
    ticket: TicketHandle,
    lease: f64,
) -> Result<(impl Future<Output = Result<(), TicketError>> + Send + use<>, Arc<Embedded>), Failure> {
    let lease = seconds(lease, "lease")?;
    look(ticket, |held| (held.locks.renew(lease), Arc::clone(&held.broker)))
}

/// Auto-renews the lease each time a third of it has elapsed, until the ticket is released,
/// detached or freed, but for at most up_to seconds from now. Renewal runs on the client's I/O
/// thread, so a busy program does not lose its lock.
///
/// lost is invoked once when auto-renewal stops, with no ticket; see ticketing_done.
/// TICKETING_OK: the ticket was released, detached or freed.
/// TICKETING_LOST: stop the protected work. Either the client was closed, or renewal failed or
/// up_to was reached and the lease is about to expire (in a fifth of its duration, at most 2 s).
///
/// user_data must stay valid until the callback, which may run after a release has returned. lost
/// may be NULL; poll ticketing_is_lost instead.
///
/// Returns TICKETING_UNSUPPORTED if the server does not renew leases, and TICKETING_INVALID_INPUT
/// if the ticket is already auto-renewed. In both cases lost is not invoked and the lock is
/// unchanged.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_keep(
    ticket: TicketHandle,
    up_to: f64,
    lost: Done,
    user_data: *mut c_void,
) -> c_int {
    guarded(|| {
        let callback = lost.map(|_| Callback::new(lost, user_data)).transpose()?;
        let up_to = seconds(up_to, "up_to")?;
        let (kept, broker, key) = look(ticket, |held| begin(held, up_to))??;
        if let Some(callback) = callback {
            let outcome = async move {
                kept.lost().await;
                kept.loss_reason()
            };
            submit(&broker, ticket.id, outcome, move |outcome| {
                // There is no outcome if the client has shut down.
                let reason = outcome.unwrap_or(Some(LossReason::Closed));
                callback.call(reason.map_or(Ok(TicketHandle::default()), |reason| Err(loss(&key, reason))));
            })?;
        }
        Ok(())
    })
}

fn begin(held: &Held, up_to: Duration) -> Result<(Kept, Arc<Embedded>, String), Failure> {
    let kept = held.locks.keep(up_to).map_err(|error| Failure::told(error, &held.broker))?;
    let _ = held.kept.set(kept.clone());
    Ok((kept, Arc::clone(&held.broker), names(&held.locks)))
}

/// Polls whether a lock auto-renewed by ticketing_keep is lost. Call it between steps of the work.
///
/// TICKETING_OK: the lock is not lost.
/// TICKETING_LOST: stop the protected work.
/// TICKETING_STALE_HANDLE: the ticket was released.
/// TICKETING_INVALID_INPUT: the ticket is not auto-renewed.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_is_lost(ticket: TicketHandle) -> c_int {
    guarded(|| {
        look(ticket, |held| match held.kept.get().map(Kept::loss_reason) {
            Some(None) => Ok(()),
            Some(Some(reason)) => Err(loss(&names(&held.locks), reason)),
            None => Err(Failure::invalid("auto-renewal is not enabled; call ticketing_keep first")),
        })?
    })
}

/// Formats the keys for an error message.
fn names(locks: &Locks) -> String {
    let keys = locks.tickets().iter().map(|ticket| format!("{:?}", ticket.key()));
    keys.collect::<Vec<_>>().join(", ")
}

fn loss(names: &str, reason: LossReason) -> Failure {
    Failure::new(TICKETING_LOST, format!("lock {names} is lost: {reason}; stop the protected work"))
}
