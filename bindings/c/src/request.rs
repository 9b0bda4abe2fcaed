//! Requests: the one description of every operation, however it is run.

use std::ffi::{c_char, c_int};
use std::sync::Arc;

use ticketing::bridge::{self, Client, Ending, ErrorInfo, Handle};

use crate::event::Event;
use crate::failure::Failure;
use crate::grant::Grant;
use crate::handles::{
    BROKERS, BrokerHandle, CallHandle, DETAILS, DetailsHandle, ELECTORS, Elector, ElectorHandle, QueueHandle,
    SlotsHandle, TICKETS, TicketHandle,
};
use crate::options::{AcquireOptions, BrokerOptions, CampaignOptions};
use crate::raw::{self, MAX_BYTES};
use crate::sized::Extensible;
use crate::warnings;

/// ticketing_acquire, with broker, key and options.
pub const TICKETING_OP_ACQUIRE: c_int = 1;
/// ticketing_acquire_all, with broker, keys and options.
pub const TICKETING_OP_ACQUIRE_ALL: c_int = 2;
/// ticketing_adopt, with broker, json and seconds (the lease).
pub const TICKETING_OP_ADOPT: c_int = 3;
/// ticketing_release, with ticket.
pub const TICKETING_OP_RELEASE: c_int = 4;
/// ticketing_release_token, with broker, key and token.
pub const TICKETING_OP_RELEASE_TOKEN: c_int = 5;
/// ticketing_ticket_exit, with ticket.
pub const TICKETING_OP_EXIT: c_int = 6;
/// ticketing_renew, with ticket and seconds (the lease).
pub const TICKETING_OP_RENEW: c_int = 7;
/// ticketing_keep, with ticket and seconds (up_to), followed by TICKETING_OP_WAIT_LOST.
pub const TICKETING_OP_KEEP: c_int = 8;
/// ticketing_wait_lost, with ticket.
pub const TICKETING_OP_WAIT_LOST: c_int = 9;
/// ticketing_verify, with details (of an indeterminate acquire) and seconds (the timeout).
pub const TICKETING_OP_VERIFY: c_int = 10;
/// ticketing_place, with call.
pub const TICKETING_OP_PLACE: c_int = 11;
/// ticketing_wait_ready, with broker and seconds (the timeout).
pub const TICKETING_OP_WAIT_READY: c_int = 12;
/// ticketing_broker_close, with broker. Other calls of the client may complete after this one.
pub const TICKETING_OP_CLOSE: c_int = 13;
/// ticketing_broker_open, with broker_options. Only for ticketing_execute.
pub const TICKETING_OP_OPEN: c_int = 14;
/// ticketing_ticket_check, with ticket. Only for ticketing_execute.
pub const TICKETING_OP_CHECK: c_int = 15;
/// ticketing_ticket_enter, with ticket. Only for ticketing_execute.
pub const TICKETING_OP_ENTER: c_int = 16;
/// ticketing_is_lost, with ticket. Only for ticketing_execute.
pub const TICKETING_OP_IS_LOST: c_int = 17;
/// ticketing_set_limit, with call and limit.
pub const TICKETING_OP_SET_LIMIT: c_int = 18;
/// ticketing_campaign, with broker, key, value and campaign_options.
pub const TICKETING_OP_CAMPAIGN: c_int = 19;
/// ticketing_status, with broker and key.
pub const TICKETING_OP_STATUS: c_int = 20;
/// ticketing_watch, with broker, key and token (seen).
pub const TICKETING_OP_WATCH: c_int = 21;
/// ticketing_loss_only, with ticket. Only for ticketing_execute.
pub const TICKETING_OP_LOSS_ONLY: c_int = 22;
/// ticketing_wait_loss_only, with ticket.
pub const TICKETING_OP_WAIT_LOSS_ONLY: c_int = 23;
/// ticketing_elector_open, with broker, key, value and campaign_options. Only for ticketing_execute.
pub const TICKETING_OP_ELECTOR_OPEN: c_int = 24;
/// ticketing_elector_start without a thread, with elector. The program requests each term with
/// TICKETING_OP_ELECTOR_NEXT. Only for ticketing_execute.
pub const TICKETING_OP_ELECTOR_START: c_int = 25;
/// Wins the next term of elector once the previous ticket is freed. The event is that of a campaign,
/// or TICKETING_OK without a ticket once the elector is stopped. After an error, submit it again: the
/// library logs the error and backs off.
pub const TICKETING_OP_ELECTOR_NEXT: c_int = 26;
/// Frees a ticket that a garbage collector has reclaimed. Its work may still be running, so the lock is
/// not released: a hold stays renewed, and any other lease expires. A close treats the lock as before.
/// Only for ticketing_execute.
pub const TICKETING_OP_COLLECTED: c_int = 30;

const MAX_CONTEXT_BYTES: usize = 4096;

/// An operation and its arguments, for ticketing_submit or ticketing_execute. Initialize with
/// TICKETING_REQUEST_INIT. Each TICKETING_OP_ constant names the function that defines its behaviour
/// and the fields that it reads; it ignores the others.
#[repr(C)]
#[derive(Default)]
pub struct Request {
    /// sizeof(ticketing_request).
    pub size: usize,
    /// A TICKETING_OP_ constant.
    pub operation: c_int,
    /// Any number. It is copied to the event.
    pub tag: u64,
    pub broker: BrokerHandle,
    pub ticket: TicketHandle,
    pub call: CallHandle,
    pub details: DetailsHandle,
    pub key: *const c_char,
    pub key_len: usize,
    pub keys: *const *const c_char,
    /// NULL if the keys are NUL-terminated.
    pub key_lens: *const usize,
    pub key_count: usize,
    /// NULL for the defaults.
    pub options: *const AcquireOptions,
    pub broker_options: *const BrokerOptions,
    pub json: *const c_char,
    pub json_len: usize,
    pub token: u64,
    pub seconds: f64,
    pub value: *const c_char,
    pub value_len: usize,
    /// NULL for the defaults.
    pub campaign_options: *const CampaignOptions,
    pub limit: i64,
    pub elector: ElectorHandle,
    /// NULL, or up to 4,096 bytes of UTF-8, such as a W3C traceparent. Every operation that acquires
    /// locks copies it to their telemetry records; see ticketing_subscribe.
    pub context: *const c_char,
    pub context_len: usize,
    pub queue: QueueHandle,
    /// The remaining fields are for language bindings; see TICKETING_OP_SLOTS_OPEN.
    pub slots: SlotsHandle,
    pub target: u64,
    pub mode: c_int,
    pub grants: *mut Grant,
}

// SAFETY: `repr(C)`, the size is the first field, and every bit pattern is valid.
unsafe impl Extensible for Request {
    const FIRST_SIZE: usize = std::mem::offset_of!(Self, slots);
}

impl Request {
    pub(crate) fn new(operation: c_int) -> Self {
        Self { operation, ..Self::default() }
    }

    unsafe fn key(&self) -> Result<String, Failure> {
        raw::key(self.key, Some(self.key_len), "key")
    }

    unsafe fn value(&self) -> Result<String, Failure> {
        raw::string(self.value, Some(self.value_len), MAX_BYTES, "value")
    }

    /// Converts an operation that may have to wait.
    pub(crate) unsafe fn prepare(&self) -> Result<bridge::Request, Failure> {
        // Windows has no fork. There, this means that the process is exiting, and can no longer start a thread.
        if cfg!(windows) && bridge::fork_generation() > 0 {
            return Err(Failure::new(crate::status::TICKETING_FORKED, "the process is exiting"));
        }
        let &Self { ticket, seconds, .. } = self;
        let client = || BROKERS.get(self.broker.id);
        let key = || self.key();
        let keys = || raw::keys(self.keys, self.key_lens, self.key_count);
        // Read first, because a release consumes its ticket.
        let context = || raw::string(self.context, Some(self.context_len), MAX_CONTEXT_BYTES, "context");
        let context = (self.context_len > 0).then(context).transpose()?;
        let request = match self.operation {
            TICKETING_OP_ACQUIRE => client()?.acquire(key()?, AcquireOptions::read(self.options)?),
            TICKETING_OP_ACQUIRE_ALL => client()?.acquire_all(keys()?, AcquireOptions::read(self.options)?),
            TICKETING_OP_ADOPT => {
                let json = raw::string(self.json, Some(self.json_len), MAX_BYTES, "json")?;
                client()?.adopt_json(&json, seconds)
            }
            TICKETING_OP_RELEASE => TICKETS.take(ticket.id)?.release(),
            TICKETING_OP_RELEASE_TOKEN => client()?.release(key()?, self.token),
            TICKETING_OP_EXIT => {
                let handle = TICKETS.get(ticket.id)?;
                let exit = handle.end(Ending::Returned);
                // An enclosing block still needs the ticket.
                if !handle.is_owned() {
                    drop(TICKETS.take(ticket.id));
                }
                exit
            }
            TICKETING_OP_RENEW => ticket.with(|ticket| ticket.renew(seconds).validate())?,
            TICKETING_OP_KEEP => ticket.with(|ticket| Ok(ticket.keep(seconds)?.lost()))?,
            TICKETING_OP_WAIT_LOST => ticket.with(|ticket| Ok(ticket.signal()?.lost()))?,
            TICKETING_OP_WAIT_LOSS_ONLY => ticket.with(|it| Ok(it.signal()?.loss_only()))?.lost(),
            TICKETING_OP_VERIFY => DETAILS.get(self.details.id)?.error.verify(seconds),
            TICKETING_OP_PLACE => self.call.get()?.position(),
            TICKETING_OP_SET_LIMIT => self.call.get()?.set_limit(self.limit),
            TICKETING_OP_CAMPAIGN => {
                let value = self.value()?;
                client()?.campaign(key()?, value, CampaignOptions::read(self.campaign_options)?)
            }
            TICKETING_OP_ELECTOR_NEXT => ELECTORS.get(self.elector.id)?.core.next(),
            TICKETING_OP_STATUS => client()?.status(key()?),
            TICKETING_OP_WATCH => client()?.watch(key()?, Some(self.token)),
            TICKETING_OP_WAIT_READY => client()?.wait_ready(seconds),
            TICKETING_OP_CLOSE => client()?.close(),
            other => {
                return Err(Failure::invalid(format!("operation {other} is unknown or cannot be submitted")));
            }
        };
        Ok(match context {
            Some(context) => request.with_context(&context).validate()?,
            None => request.validate()?,
        })
    }

    /// Runs an operation that never waits. Returns `None` for any other.
    pub(crate) unsafe fn run_immediate(&self) -> Result<Option<Event>, Failure> {
        let mut event = Event::default();
        // A ticket that fails the check or cannot be entered releases its locks, unless a block is running.
        let free = |_: &Failure| {
            if TICKETS.get(self.ticket.id).is_ok_and(|ticket| !ticket.is_owned() && !ticket.needs_outcome()) {
                drop(TICKETS.take(self.ticket.id));
            }
        };
        match self.operation {
            TICKETING_OP_OPEN => {
                event.broker.id = BROKERS.insert(Client::open(BrokerOptions::read(self.broker_options)?)?);
            }
            TICKETING_OP_ELECTOR_OPEN => {
                let args = CampaignOptions::read(self.campaign_options)?;
                let core = BROKERS.get(self.broker.id)?.elector(self.key()?, self.value()?, args)?;
                warnings::enable();
                event.elector.id = ELECTORS.insert(Arc::new(Elector::new(core)));
            }
            TICKETING_OP_ELECTOR_START => ELECTORS.get(self.elector.id)?.core.start()?,
            TICKETING_OP_COLLECTED => drop(TICKETS.take(self.ticket.id)?),
            TICKETING_OP_CHECK => self.ticket.with(Handle::check).inspect_err(free)?,
            TICKETING_OP_ENTER => {
                // The loss of a running block is logged.
                warnings::enable();
                self.ticket.with(Handle::enter).inspect_err(free)?;
            }
            TICKETING_OP_IS_LOST => event = Event::of_loss(self.ticket.with(loss)?)?,
            TICKETING_OP_LOSS_ONLY => {
                event = Event::of_loss(self.ticket.with(|it| Ok(it.signal()?.loss_only()))?.loss())?;
            }
            _ => return Ok(None),
        }
        Ok(Some(event))
    }
}

fn loss(ticket: &Handle) -> Result<Option<ErrorInfo>, ErrorInfo> {
    if !ticket.is_auto_renewed() && !ticket.has_block() {
        let message = "the ticket is not monitored; call ticketing_keep or ticketing_ticket_enter first";
        return Err(ErrorInfo::invalid(message));
    }
    Ok(ticket.signal()?.loss())
}
