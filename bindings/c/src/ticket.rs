//! Tickets: held locks.

use std::ffi::{c_char, c_int};
use std::sync::{Arc, OnceLock};

use ticketing::embed::{Embedded, Locks};
use ticketing::{Domain, Ticket};
use ticketing_protocol::limits::MAX_KEY_BYTES;

use crate::failure::Failure;
use crate::guard::guarded;
use crate::raw::Out;
use crate::registry::{Held, TicketHandle, here};
use crate::sized::{Growing, write, write_all};

/// A lock as plain data. Set size to sizeof(ticketing_grant), as TICKETING_GRANT_INIT does.
#[repr(C)]
pub struct Grant {
    /// sizeof(ticketing_grant).
    pub size: usize,
    /// The fencing token, greater than that of every earlier grant in the domain.
    pub token: u64,
    /// The acquire's owner ID, as sent to the server.
    pub owner: u64,
    /// Lower bound on the remaining lease, in seconds; 0 once it has expired.
    pub remaining: f64,
    /// Nonzero if the server reported its fencing domain.
    pub has_domain: c_int,
    /// The fencing domain: the scope in which tokens are comparable.
    pub domain: [u8; 16],
    /// The key, NUL-terminated.
    pub key: [c_char; 129],
}

// SAFETY: `repr(C)`, the size is the first field, and every bit pattern is valid.
#[allow(unsafe_code, reason = "a promise about the layout")]
unsafe impl Growing for Grant {
    fn size(&mut self) -> &mut usize {
        &mut self.size
    }
}

impl Grant {
    fn of(ticket: &Ticket) -> Self {
        const { assert!(MAX_KEY_BYTES + 1 == 129) };
        let mut key = [0; 129];
        for (to, byte) in key.iter_mut().zip(ticket.key().bytes()) {
            *to = byte.cast_signed() as c_char;
        }
        Self {
            size: size_of::<Self>(),
            token: ticket.token(),
            owner: ticket.owner(),
            remaining: ticket.remaining().as_secs_f64(),
            has_domain: ticket.domain().is_some().into(),
            domain: ticket.domain().map_or([0; 16], |Domain(bytes)| bytes),
            key,
        }
    }
}

/// Creates a handle for the granted locks, unless too little lease remains by now.
pub(crate) fn keep(granted: impl Into<Locks>, broker: &Arc<Embedded>) -> Result<TicketHandle, Failure> {
    let locks = granted.into();
    locks.check_lease().map_err(|error| Failure::told(error, broker))?;
    let held = Held { locks, broker: Arc::clone(broker), kept: OnceLock::new() };
    Ok(TicketHandle { id: here().tickets.insert(held) })
}

/// Calls `at` with a ticket without removing it. No other thread can take it meanwhile.
pub(crate) fn look<R>(ticket: TicketHandle, at: impl FnOnce(&Held) -> R) -> Result<R, Failure> {
    let things = here();
    things.tickets.with(ticket.id, at).ok_or_else(|| things.missing(ticket.id, "ticket"))
}

/// Removes the ticket from the registry.
pub(crate) fn take(ticket: TicketHandle) -> Result<Held, Failure> {
    let things = here();
    things.tickets.take(ticket.id).ok_or_else(|| things.missing(ticket.id, "ticket"))
}

/// Returns the grant of a single-lock ticket.
fn only(held: &Held) -> Result<Grant, Failure> {
    held.locks.one().map(Grant::of).ok_or_else(|| {
        let count = held.locks.tickets().len();
        Failure::invalid(format!(
            "this ticket holds {count} locks; use ticketing_ticket_info_all or ticketing_ticket_detach_all"
        ))
    })
}

/// Writes the details of each lock of a ticket.
///
/// # Safety
/// `count` is NULL or valid for writes, and `grants` meets the requirements of [`write_all`].
#[allow(unsafe_code, reason = "pointers of the caller are followed here")]
unsafe fn tell_all(
    ticket: TicketHandle,
    grants: *mut Grant,
    room: usize,
    count: *mut usize,
) -> Result<(), Failure> {
    // SAFETY: guaranteed by the caller.
    let count = unsafe { Out::new(count, "count") }?;
    let seen: Vec<_> = look(ticket, |held| held.locks.tickets().iter().map(Grant::of).collect())?;
    count.set(seen.len());
    // SAFETY: guaranteed by the caller.
    unsafe { write_all(grants, room, seen, "grants") }
}

/// Fills *grant with the details of a held lock, including its token and remaining lease. Returns
/// TICKETING_INVALID_INPUT if the ticket holds several locks.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "exported, with a pointer of the caller")]
pub unsafe extern "C" fn ticketing_ticket_info(ticket: TicketHandle, grant: *mut Grant) -> c_int {
    guarded(|| {
        let seen = look(ticket, only)??;
        // SAFETY: NULL, or valid for writing as many bytes as its size field states.
        unsafe { write(grant, seen, "grant") }
    })
}

/// Fills grants with the details of each lock from ticketing_acquire_all, in byte order of the
/// keys, and sets *count to the number of locks. room is the capacity of grants. The size field of
/// the first element is the stride, so initialize the array with { TICKETING_GRANT_INIT }.
///
/// TICKETING_BUFFER_TOO_SMALL: there are more than room locks, and grants is unchanged.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "exported, with pointers of the caller")]
pub unsafe extern "C" fn ticketing_ticket_info_all(
    ticket: TicketHandle,
    grants: *mut Grant,
    room: usize,
    count: *mut usize,
) -> c_int {
    guarded(|| {
        // SAFETY: guaranteed by the caller.
        unsafe { tell_all(ticket, grants, room, count) }
    })
}

/// Checks that the remaining lease still meets the acquire's min_remaining. A ticket passed from a
/// callback to another thread may have been delayed, so call this just before starting the work.
///
/// TICKETING_INSUFFICIENT_LEASE: too little remains. The lock is released and the handle is freed.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "exported")]
pub extern "C" fn ticketing_ticket_check(ticket: TicketHandle) -> c_int {
    guarded(|| {
        let check =
            |held: &Held| held.locks.check_lease().map_err(|error| Failure::told(error, &held.broker));
        let checked = look(ticket, check)?;
        if checked.is_err() {
            drop(here().tickets.take(ticket.id));
        }
        checked
    })
}

/// Converts a ticket to plain data and frees its handle. The lock then stays held, even after the
/// client is closed, until its lease expires or ticketing_release_token is called with its key and
/// token. Returns TICKETING_INVALID_INPUT if the ticket holds several locks.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "exported, with a pointer of the caller")]
pub unsafe extern "C" fn ticketing_ticket_detach(ticket: TicketHandle, grant: *mut Grant) -> c_int {
    guarded(|| {
        let seen = look(ticket, only)??;
        // Write the token before detaching, or a failure would lose it. SAFETY: as above.
        unsafe { write(grant, seen, "grant") }?;
        let Held { locks, .. } = take(ticket)?;
        let _ = locks.detach();
        Ok(())
    })
}

/// Detaches every lock from ticketing_acquire_all. The arguments are those of
/// ticketing_ticket_info_all. On failure, the ticket stays valid.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "exported, with pointers of the caller")]
pub unsafe extern "C" fn ticketing_ticket_detach_all(
    ticket: TicketHandle,
    grants: *mut Grant,
    room: usize,
    count: *mut usize,
) -> c_int {
    guarded(|| {
        // SAFETY: guaranteed by the caller.
        unsafe { tell_all(ticket, grants, room, count) }?;
        let Held { locks, .. } = take(ticket)?;
        let _ = locks.detach();
        Ok(())
    })
}

/// Frees a ticket without blocking. The lock is released in the background, best effort, for up to
/// 5 s; if that fails, the lease expires. A zero handle is ignored.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "exported")]
pub extern "C" fn ticketing_ticket_free(ticket: TicketHandle) -> c_int {
    guarded(|| {
        if ticket.id != 0 {
            drop(take(ticket)?);
        }
        Ok(())
    })
}
