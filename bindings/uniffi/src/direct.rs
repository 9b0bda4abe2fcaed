//! Plain C functions for the hot path of the Ruby gem, which is a block on one key. See `direct_hold.rb`.
//!
//! A call through the Ruby that UniFFI generates allocates several objects, and each exported object needs a
//! finalizer. That tripled the CPU time of a lock. These functions identify objects by ID, and cover only the steps
//! that succeed. For an error or any other method, the gem fetches the generated objects of the same hold.
//!
//! Ruby holds its GVL during each call, so a fork never finds a mutex locked.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::{slice, str};

use ticketing::bridge::{AcquireArgs, Client, ErrorInfo, Handle, Output, Request, Table, catch_panic};

use crate::broker::TicketBroker;
use crate::error::TicketError;
use crate::pending::{Pending, unexpected_output};
use crate::ruby::{OptionText, Response, ending};
use crate::tickets::Tickets;
use crate::waiter::Waiter;

static CLIENTS: Table<Client> = Table::new();
static WAITERS: Table<Arc<Waiter>> = Table::new();
static HOLDS: Table<Arc<Hold>> = Table::new();

/// Makes a client or a waiter available under an ID, until this object is dropped.
#[derive(Debug, uniffi::Object)]
pub struct Registration(u64);

#[uniffi::export]
impl Registration {
    #[uniffi::constructor]
    fn of_broker(broker: &TicketBroker) -> Self {
        Self(CLIENTS.insert(broker.0.clone()))
    }

    #[uniffi::constructor]
    fn of_waiter(waiter: Arc<Waiter>) -> Self {
        Self(WAITERS.insert(waiter))
    }

    fn id(&self) -> u64 {
        self.0
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        // IDs are unique across tables.
        drop((CLIENTS.remove(self.0), WAITERS.remove(self.0)));
    }
}

/// The state of one call, from its acquire until Ruby has collected its ticket.
struct Hold {
    acquire: Arc<Pending>,
    handle: OnceLock<Handle>,
    exit: OnceLock<Arc<Pending>>,
    /// The error of the last step that has failed.
    failure: Mutex<Option<ErrorInfo>>,
}

impl Hold {
    fn request(&self) -> &Arc<Pending> {
        self.exit.get().unwrap_or(&self.acquire)
    }

    fn handle(&self) -> Result<&Handle, ErrorInfo> {
        self.handle.get().ok_or_else(unexpected_output)
    }
}

/// The result of a step. `direct_hold.rb` has the same numbers.
#[repr(i32)]
pub enum Status {
    /// [`direct_failure`] returns the error.
    Failed = 0,
    Done = 1,
    Pending = 2,
    Acquired = 3,
}

/// A grant, without its key. `direct_hold.rb` has the same layout.
#[repr(C)]
pub struct RawGrant {
    token: u64,
    owner: u64,
    generation: u64,
    slot: u16,
    /// 0 for an exclusive lock.
    limit: u16,
    /// Hexadecimal digits, or zero bytes if the server reported no domain.
    domain: [u8; 32],
}

impl From<&Handle> for RawGrant {
    fn from(handle: &Handle) -> Self {
        let lock = handle.first();
        let domain = handle.domain().and_then(|domain| domain.to_string().into_bytes().try_into().ok());
        Self {
            token: lock.token,
            owner: lock.owner,
            generation: lock.generation,
            slot: lock.slot,
            limit: lock.share.map_or(0, |share| share.limit),
            domain: domain.unwrap_or_default(),
        }
    }
}

fn find(id: u64) -> Result<Arc<Hold>, ErrorInfo> {
    HOLDS.get(id).ok_or_else(unexpected_output)
}

/// Runs a step of a hold, and stores its error or panic.
fn step(id: u64, work: impl FnOnce(&Hold) -> Result<Status, ErrorInfo>) -> Status {
    let Ok(hold) = find(id) else { return Status::Failed };
    catch_panic(|| work(&hold)).flatten().unwrap_or_else(|error| {
        *hold.failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
        Status::Failed
    })
}

/// Submits an acquire, and returns the ID of its hold. Invalid input becomes the result of the acquire. After a
/// panic, the ID is 0, for which every step fails.
///
/// # Safety
/// `key` and `options` must be non-null, and readable for their lengths.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_ruby_acquire(
    client: u64,
    key: *const u8,
    key_len: usize,
    options: *const u8,
    options_len: usize,
) -> u64 {
    // SAFETY: The caller guarantees both ranges.
    let texts = unsafe { [slice::from_raw_parts(key, key_len), slice::from_raw_parts(options, options_len)] };
    let request = || -> Result<Request, ErrorInfo> {
        let [key, options] = texts.map(|text| str::from_utf8(text).map_err(|_| unexpected_output()));
        let args = AcquireArgs::read(&mut OptionText(options?))?;
        Ok(CLIENTS.get(client).ok_or_else(unexpected_output)?.acquire(key?.to_owned(), args))
    };
    let submit = || {
        let acquire = Arc::new(Pending::submit(request().unwrap_or_else(Request::from)));
        let hold =
            Hold { acquire, handle: OnceLock::new(), exit: OnceLock::new(), failure: Mutex::default() };
        HOLDS.insert(Arc::new(hold))
    };
    catch_panic(submit).unwrap_or(0)
}

/// Returns `Pending` until the acquire, or later the exit, has completed. Unless `waiter` is 0, its descriptor then
/// becomes readable.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_ruby_poll(id: u64, waiter: u64) -> Status {
    step(id, |hold| {
        let is_complete = match WAITERS.get(waiter) {
            Some(waiter) => waiter.poll(Arc::clone(hold.request())),
            None => hold.request().call.is_complete(),
        };
        Ok(if is_complete { Status::Done } else { Status::Pending })
    })
}

/// Takes the result of the completed acquire or exit. It sets `grant` if it returns `Acquired`.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_ruby_take(id: u64, grant: Option<&mut RawGrant>) -> Status {
    step(id, |hold| {
        let output = hold.request().take()?;
        let Output::Acquired(handle) = output else {
            return Ok(if matches!(output, Output::Pending) { Status::Pending } else { Status::Done });
        };
        *grant.ok_or_else(unexpected_output)? = hold.handle.get_or_init(|| handle).into();
        Ok(Status::Acquired)
    })
}

/// Starts the block.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_ruby_enter(id: u64) -> Status {
    step(id, |hold| hold.handle()?.enter().map(|()| Status::Done))
}

/// Submits the end of the block.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_ruby_exit(id: u64, has_failed: bool) -> Status {
    step(id, |hold| {
        let handle = hold.handle()?;
        hold.exit.get_or_init(|| Arc::new(Pending::submit(handle.end(ending(has_failed)))));
        Ok(Status::Done)
    })
}

/// Whether the hold has a lock that has not been released.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_ruby_is_owned(id: u64) -> bool {
    catch_panic(|| find(id).is_ok_and(|hold| hold.handle().is_ok_and(Handle::is_owned))).unwrap_or(false)
}

/// Drops the hold, with the same effect as the collection of its generated objects.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_ruby_free(id: u64) {
    // A finalizer has no caller to which it could report a panic.
    let _ = catch_panic(|| drop(HOLDS.remove(id)));
}

#[uniffi::export]
fn direct_failure(id: u64) -> Response {
    let failure = find(id).ok().and_then(|hold| hold.failure.lock().ok()?.clone());
    failure.unwrap_or_else(unexpected_output).into()
}

#[uniffi::export]
fn direct_acquire(id: u64) -> Result<Arc<Pending>, TicketError> {
    Ok(Arc::clone(&find(id)?.acquire))
}

#[uniffi::export]
fn direct_tickets(id: u64) -> Result<Tickets, TicketError> {
    Ok(Tickets::new(find(id)?.handle()?.clone()))
}
