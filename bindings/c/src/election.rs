//! Leader election, and the status of a key.

use std::ffi::{c_char, c_int, c_void};
use std::ptr;

use crate::dispatch::Done;
use crate::event::Event;
use crate::failure::guarded;
use crate::handles::{BrokerHandle, CallHandle, TicketHandle};
use crate::options::CampaignOptions;
use crate::request::{Request, TICKETING_OP_CAMPAIGN, TICKETING_OP_STATUS, TICKETING_OP_WATCH};
use crate::sized::{Extensible, Structs};

/// The state of a key at one instant during a query. Initialize with TICKETING_KEY_STATUS_INIT.
#[repr(C)]
pub struct KeyStatus {
    /// sizeof(ticketing_key_status).
    pub size: usize,
    /// The number of holders: 0 if the key is free, and more than 1 only for shares.
    pub holders: u32,
    /// The queue length.
    pub waiters: u32,
    /// The fencing token of the elected leader, or 0 if there is none.
    pub token: u64,
    /// The leader's value, NUL-terminated. Empty if there is no leader.
    pub value: [c_char; 160],
    /// Length of the value in bytes. A value may contain NUL.
    pub value_len: usize,
}

// SAFETY: `repr(C)`, the size is the first field, and every bit pattern is valid.
unsafe impl Extensible for KeyStatus {}

impl KeyStatus {
    const fn of(&Event { holders, waiters, token, value, value_len, .. }: &Event) -> Self {
        Self { size: size_of::<Self>(), holders, waiters, token, value, value_len }
    }
}

/// Completion callback of a status query. The rules of ticketing_done apply. key_status is valid
/// until the callback returns, and is empty unless status is TICKETING_OK.
pub type StatusDone =
    Option<unsafe extern "C-unwind" fn(user_data: *mut c_void, status: c_int, key_status: *const KeyStatus)>;

impl Request {
    unsafe fn run_for_key_status(&self, key_status: *mut KeyStatus) -> c_int {
        guarded(|| {
            let out = Structs::new(key_status, "key_status")?;
            out.write(0, &KeyStatus::of(&Event::default()));
            self.run().map(|event| out.write(0, &KeyStatus::of(&event)))
        })
    }

    unsafe fn start_query(&self, done: StatusDone, user_data: *mut c_void, call: *mut CallHandle) -> c_int {
        let deliver = done.map(|done| {
            move |data, status, event: &Event| done(data, status, ptr::from_ref(&KeyStatus::of(event)))
        });
        self.start_with(deliver, user_data, call)
    }
}

/// Blocks until this client is elected leader of the key, and has published its value. The value
/// is one non-empty line of UTF-8, at most 160 bytes together with the key. options may be NULL for
/// the defaults.
///
/// The ticket is an exclusive lock that is already auto-renewed. Lead inside a block: call
/// ticketing_ticket_enter, work until ticketing_is_lost or ticketing_wait_lost reports a loss, and
/// resign with ticketing_ticket_exit. Fence the leader's writes with the ticket's token.
///
/// After any error, this client is not the leader.
/// TICKETING_TIMEOUT: another candidate was still the leader when the wait elapsed.
/// TICKETING_BUSY: the server is at a limit. Campaign again later.
/// TICKETING_UNSUPPORTED: the servers do not support elections, or their upgrade is unfinished.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_campaign(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    value: *const c_char,
    value_len: usize,
    options: *const CampaignOptions,
    ticket: *mut TicketHandle,
) -> c_int {
    let request = Request { broker, key, key_len, ..Request::new(TICKETING_OP_CAMPAIGN) };
    Request { value, value_len, campaign_options: options, ..request }.run_for_ticket(ticket)
}

/// Starts ticketing_campaign without blocking; done receives the outcome. call may be NULL unless it
/// is needed for ticketing_cancel; ticketing_place does not apply. The arguments are copied.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_campaign_start(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    value: *const c_char,
    value_len: usize,
    options: *const CampaignOptions,
    done: Done,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    let request = Request { broker, key, key_len, ..Request::new(TICKETING_OP_CAMPAIGN) };
    Request { value, value_len, campaign_options: options, ..request }.start(done, user_data, call)
}

/// Reads the leader, holders and waiters of any key, blocking for up to 5 s. The read is
/// linearizable, but can be outdated on arrival.
///
/// TICKETING_NOT_CONNECTED: no response within 5 s.
/// TICKETING_BUSY: the server is at a limit.
/// TICKETING_UNSUPPORTED: the server version does not support elections.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_status(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    key_status: *mut KeyStatus,
) -> c_int {
    Request { broker, key, key_len, ..Request::new(TICKETING_OP_STATUS) }.run_for_key_status(key_status)
}

/// Starts ticketing_status without blocking; done receives the outcome. call may be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_status_start(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    done: StatusDone,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    Request { broker, key, key_len, ..Request::new(TICKETING_OP_STATUS) }.start_query(done, user_data, call)
}

/// Like ticketing_status, but first blocks until the leader's token differs from seen, however long
/// that takes and also during an outage. Pass the token of the previous result, or 0 to wait for any
/// leader. A leader that is replaced between two calls is skipped.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_watch(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    seen: u64,
    key_status: *mut KeyStatus,
) -> c_int {
    Request { broker, key, key_len, token: seen, ..Request::new(TICKETING_OP_WATCH) }
        .run_for_key_status(key_status)
}

/// Starts ticketing_watch without blocking; done receives one result. call may be NULL unless it is
/// needed for ticketing_cancel.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_watch_start(
    broker: BrokerHandle,
    key: *const c_char,
    key_len: usize,
    seen: u64,
    done: StatusDone,
    user_data: *mut c_void,
    call: *mut CallHandle,
) -> c_int {
    Request { broker, key, key_len, token: seen, ..Request::new(TICKETING_OP_WATCH) }
        .start_query(done, user_data, call)
}
