//! Locks as plain data: grants, their JSON form, and keys.

use std::ffi::{c_char, c_int};

use ticketing::bridge::{MULTI_LOCK_KEYS, seconds};
use ticketing::{Domain, PortableGrant, Share, key_for};
use ticketing_protocol::limits::MAX_KEY_BYTES;

use crate::event::{domain_fields, share_fields};
use crate::failure::{Failure, guarded};
use crate::handles::{TICKETS, TicketHandle};
use crate::raw::{MAX_BYTES, Out, array, char_array, string, write_string};
use crate::sized::{Extensible, Structs};
use crate::status::TICKETING_BUFFER_TOO_SMALL;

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
    /// Length of the key in bytes. A key may contain NUL.
    pub key_len: usize,
    /// The number to fence with. For a share: the token of the grant that started the current
    /// uninterrupted run of shares. For an exclusive lock: the token.
    pub generation: u64,
    /// For a share: a number below share_limit that no concurrent holder has. Otherwise 0.
    pub slot: u16,
    /// For a share: the limit of its acquire, which is 65,535 for a read lock. Otherwise 0.
    pub share_limit: u16,
}

// SAFETY: `repr(C)`, the size is the first field, and every bit pattern is valid.
unsafe impl Extensible for Grant {}

impl Grant {
    fn of(grant: &PortableGrant) -> Self {
        let (key, key_len) = (char_array::<{ MAX_KEY_BYTES + 1 }>(&grant.key), grant.key.len());
        let (token, owner, remaining) = (grant.token, grant.owner, grant.remaining.as_secs_f64());
        let (has_domain, domain) = domain_fields(grant.domain);
        let (generation, slot, share_limit) = share_fields(token, grant.share);
        Self {
            size: 0,
            token,
            owner,
            remaining,
            has_domain,
            domain,
            key,
            key_len,
            generation,
            slot,
            share_limit,
        }
    }

    unsafe fn to_json(&self) -> Result<String, Failure> {
        let terminator = || self.key.iter().take_while(|&&byte| byte != 0).count();
        let key_len = if self.key_len == 0 { terminator() } else { self.key_len };
        let key = string(self.key.as_ptr(), Some(key_len), MAX_KEY_BYTES, "key")?;
        let domain = (self.has_domain != 0).then_some(Domain(self.domain));
        let remaining = seconds("remaining", self.remaining)?;
        let &Self { token, owner, generation, slot, share_limit, .. } = self;
        let mut grant = PortableGrant::new(key, token);
        (grant.owner, grant.domain, grant.remaining) = (owner, domain, remaining);
        grant.share = (share_limit != 0).then_some(Share::new(generation, slot, share_limit));
        Ok(grant.to_json())
    }
}

unsafe fn write_one(ticket: TicketHandle, grant: *mut Grant) -> Result<(), Failure> {
    match &TICKETS.get(ticket.id)?.to_grants()[..] {
        [only] => Structs::new(grant, "grant").map(|out| out.write(0, &Grant::of(only))),
        all => Err(Failure::invalid(format!(
            "this ticket holds {} locks; use ticketing_ticket_info_all or ticketing_ticket_detach_all",
            all.len()
        ))),
    }
}

unsafe fn write_all(
    ticket: TicketHandle,
    to: *mut Grant,
    room: usize,
    count: *mut usize,
) -> Result<(), Failure> {
    let (count, grants) = (Out::new(count, "count")?, TICKETS.get(ticket.id)?.to_grants());
    count.set(grants.len());
    write_grants(&grants, to, room)
}

/// Fills an array of `room` elements.
pub(crate) unsafe fn write_grants(
    grants: &[PortableGrant],
    to: *mut Grant,
    room: usize,
) -> Result<(), Failure> {
    if room < grants.len() {
        let message = format!("grants is too small: capacity {room}, need {}", grants.len());
        return Err(Failure::new(TICKETING_BUFFER_TOO_SMALL, message));
    }
    let out = Structs::new(to, "grants")?;
    grants.iter().enumerate().for_each(|(index, it)| out.write(index, &Grant::of(it)));
    Ok(())
}

/// Call this after writing the grants, or a failure would lose the tokens.
fn detach(ticket: TicketHandle) -> Result<(), Failure> {
    let block = TICKETS.get(ticket.id)?;
    // A hold rejects this, and its handle must stay valid.
    let block = if block.is_hold() { block } else { TICKETS.take(ticket.id)? };
    Ok(block.take_grants().map(drop)?)
}

/// Fills *grant with the details of a held lock, including its token and remaining lease. Returns
/// TICKETING_INVALID_INPUT if the ticket holds several locks.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_ticket_info(ticket: TicketHandle, grant: *mut Grant) -> c_int {
    guarded(|| write_one(ticket, grant))
}

/// Fills grants with the details of each lock from ticketing_acquire_all, in byte order of the
/// keys, and sets *count to the number of locks. room is the capacity of grants. The size field of
/// the first element is the stride, so initialize the array with { TICKETING_GRANT_INIT }.
///
/// TICKETING_BUFFER_TOO_SMALL: there are more than room locks, and grants is unchanged.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_ticket_info_all(
    ticket: TicketHandle,
    grants: *mut Grant,
    room: usize,
    count: *mut usize,
) -> c_int {
    guarded(|| write_all(ticket, grants, room, count))
}

/// Converts a ticket to plain data and frees its handle. The lock then stays held, even after the
/// client is closed, until its lease expires, ticketing_release_token releases it or ticketing_adopt
/// takes it over. Returns TICKETING_INVALID_INPUT for a hold, or if the ticket holds several locks.
///
/// Auto-renewal ends, and a lease is at most 250 s, so a detached lock cannot serve as a reservation.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_ticket_detach(ticket: TicketHandle, grant: *mut Grant) -> c_int {
    guarded(|| write_one(ticket, grant).and_then(|()| detach(ticket)))
}

/// Like ticketing_ticket_detach, for every lock from ticketing_acquire_all. The arguments are those
/// of ticketing_ticket_info_all. On failure, the ticket stays valid.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_ticket_detach_all(
    ticket: TicketHandle,
    grants: *mut Grant,
    room: usize,
    count: *mut usize,
) -> c_int {
    guarded(|| write_all(ticket, grants, room, count).and_then(|()| detach(ticket)))
}

/// Writes a grant as the JSON object that every SDK can adopt. A key_len of 0 means that the key is
/// NUL-terminated. The output is as for ticketing_connections; 1,024 bytes always suffice.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_grant_to_json(
    grant: *const Grant,
    buffer: *mut c_char,
    size: usize,
    length: *mut usize,
) -> c_int {
    guarded(|| write_string((buffer, size, length), || Structs::new(grant, "grant")?.read(0)?.to_json()))
}

/// Like ticketing_grant_to_json, but writes an array of count grants (1 to 256).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_grants_to_json(
    grants: *const Grant,
    count: usize,
    buffer: *mut c_char,
    size: usize,
    length: *mut usize,
) -> c_int {
    let list = || {
        if !MULTI_LOCK_KEYS.contains(&count) {
            return Err(Failure::invalid(format!("invalid count {count}: expected 1 to 256 grants")));
        }
        let grants = Structs::new(grants, "grants")?;
        let objects = (0..count).map(|index| grants.read(index)?.to_json());
        Ok(format!("[{}]", objects.collect::<Result<Vec<_>, _>>()?.join(",")))
    };
    guarded(|| write_string((buffer, size, length), list))
}

/// Parses the JSON form of one grant into *grant. Only "key" and "token" are required. Returns
/// TICKETING_INVALID_INPUT, with a message that names the invalid field, and leaves *grant unchanged.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_grant_from_json(
    json: *const c_char,
    json_len: usize,
    grant: *mut Grant,
) -> c_int {
    guarded(|| {
        let parsed = PortableGrant::from_json(&string(json, Some(json_len), MAX_BYTES, "json")?)?;
        Structs::new(grant, "grant").map(|out| out.write(0, &Grant::of(&parsed)))
    })
}

/// Maps any bytes to a valid key, the same in every language and version. A valid key (1 to 128
/// bytes of UTF-8 without a space, CR or LF) is unchanged. Any other name becomes a readable prefix
/// and a hash. The output is as for ticketing_connections; 129 bytes always suffice.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_key_for(
    name: *const c_char,
    name_len: usize,
    buffer: *mut c_char,
    size: usize,
    length: *mut usize,
) -> c_int {
    let key = || array(name.cast::<u8>(), name_len, MAX_BYTES, "name").map(key_for);
    guarded(|| write_string((buffer, size, length), key))
}
