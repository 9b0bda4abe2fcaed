//! The exports that only the Ruby gem uses. Each `begin_` method submits a request, for a `Waiter`.
//!
//! The generated Ruby takes several microseconds to convert each field of a list, so lists of locks are JSON text.

use std::collections::HashMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde_json::Value;
use ticketing::bridge::fencing::json;
use ticketing::bridge::{
    self, AcquireArgs, CampaignArgs, Client, Config, Ending, ErrorInfo, Handle, LockInfo, MAX_KEY_LIST,
    OptionSource, Output, Request,
};
use ticketing::{ErrorKind, PortableGrant};

use crate::acquire::Place;
use crate::broker::TicketBroker;
use crate::election::KeyStatus;
use crate::elector::Elector;
use crate::error::{IS_SNAKE_CASE, TicketError};
use crate::grant::Grant;
use crate::kept::Kept;
use crate::pending::Pending;
use crate::tickets::Tickets;
use crate::warnings;

/// The result of a request.
#[derive(Debug, uniffi::Enum)]
#[allow(missing_docs, reason = "internal to the gem")]
pub enum Response {
    Done,
    Pending,
    // Only a set has `tokens`, which is a JSON object with the token of each key, in byte order.
    Acquired { tickets: Arc<Tickets>, first: Grant, tokens: Option<String> },
    Position { place: Place },
    Status { status: KeyStatus },
    Lost,
    Failed { error: TicketError, others: Vec<TicketError>, loss_reason: Option<String> },
}

impl From<ErrorInfo> for Response {
    fn from(error: ErrorInfo) -> Self {
        Self::Failed {
            others: error.others().iter().cloned().map(TicketError::from).collect(),
            loss_reason: error.loss_reason().map(|reason| reason.as_str().to_owned()),
            error: error.into(),
        }
    }
}

/// The options of a call that are set, as in `wait=2.5 shared=true`. Ruby builds text much faster than a record.
pub(crate) struct OptionText<'a>(pub(crate) &'a str);

impl OptionText<'_> {
    /// The gem has checked the type, so only an integer that exceeds 64 bits is invalid.
    fn get<T: FromStr>(&self, name: &str) -> Result<Option<T>, ErrorInfo> {
        let value = self.0.split(' ').find_map(|option| option.strip_prefix(name)?.strip_prefix('='));
        let invalid = |value| ErrorInfo::invalid(format!("invalid {name} {value}: out of range"));
        value.map(|value| value.parse().map_err(|_| invalid(value))).transpose()
    }
}

impl OptionSource for OptionText<'_> {
    type Error = ErrorInfo;

    fn seconds(&mut self, name: &'static str) -> Result<Option<f64>, ErrorInfo> {
        self.get(name)
    }

    fn integer(&mut self, name: &'static str) -> Result<Option<i64>, ErrorInfo> {
        self.get(name)
    }

    fn flag(&mut self, name: &'static str) -> Result<Option<bool>, ErrorInfo> {
        self.get(name)
    }
}

pub(crate) const fn ending(has_failed: bool) -> Ending {
    if has_failed { Ending::Failed } else { Ending::Returned }
}

fn first_grant(handle: &Handle) -> Grant {
    let LockInfo { key, token, owner, share, .. } = handle.first();
    let mut grant = PortableGrant::new(&**key, *token);
    (grant.owner, grant.domain, grant.share) = (*owner, handle.domain(), *share);
    grant.into()
}

fn tokens_json(handle: &Handle) -> String {
    handle.locks().iter().map(|lock| (&*lock.key, lock.token)).collect::<Value>().to_string()
}

#[uniffi::export]
impl Pending {
    fn response(&self) -> Response {
        match self.take() {
            Ok(Output::Acquired(handle)) => {
                // Any other lock expires. Its request can outlive the ticket, and must not delay its collection.
                if handle.is_auto_renewed() {
                    self.delivered.get_or_init(|| handle.clone());
                }
                Response::Acquired {
                    first: first_grant(&handle),
                    tokens: handle.is_set().then(|| tokens_json(&handle)),
                    tickets: Arc::new(Tickets::new(handle)),
                }
            }
            Ok(Output::Position(place)) => Response::Position { place: place.into() },
            Ok(Output::Status(status)) => Response::Status { status: status.into() },
            Ok(Output::Pending) => Response::Pending,
            Ok(Output::Lost(_)) => Response::Lost,
            Ok(_) => Response::Done,
            Err(error) => error.into(),
        }
    }

    /// Cancels the request, and also releases auto-renewed locks that `response` has returned.
    fn abandon(&self) -> Result<(), TicketError> {
        self.cancel()?;
        if let Some(handle) = self.delivered.get() {
            handle.abandon();
        }
        Ok(())
    }

    fn is_complete(&self) -> bool {
        self.call.is_complete()
    }

    fn begin_place(&self) -> Self {
        Self::submit(self.call.position())
    }

    fn begin_set_limit(&self, limit: i64) -> Self {
        Self::submit(self.call.set_limit(limit))
    }

    fn begin_verify(&self, timeout: f64) -> Result<Self, TicketError> {
        Ok(Self::submit(self.verification(timeout)?))
    }
}

#[uniffi::export]
impl TicketBroker {
    /// The values are bytes, because a path or a secret need not be valid UTF-8.
    #[uniffi::constructor]
    fn from_variables(
        variables: HashMap<String, Vec<u8>>,
        max_pending: Option<u32>,
        only_configured: bool,
        drain_timeout: Option<f64>,
    ) -> Result<Self, TicketError> {
        warnings::subscribe();
        let mut config =
            Config::from_env(variables.into_iter().map(|(name, value)| (name, OsString::from_vec(value))))?;
        config.max_pending = max_pending.map(|requests| requests as usize);
        (config.only_configured, config.drain_timeout) = (only_configured, drain_timeout);
        Ok(Self(Client::open(config)?))
    }

    fn begin_acquire(&self, key: String, options: String) -> Result<Pending, TicketError> {
        let args = AcquireArgs::read(&mut OptionText(&options))?;
        Ok(Pending::submit(self.0.acquire(key, args).validate()?))
    }

    fn begin_acquire_all(&self, keys: String, options: String) -> Result<Pending, TicketError> {
        let keys: Vec<String> = serde_json::from_str(&keys)
            .map_err(|error| ErrorInfo::invalid(format!("invalid keys: {error}")))?;
        let args = AcquireArgs::read(&mut OptionText(&options))?;
        Ok(Pending::submit(self.0.acquire_all(keys, args).validate()?))
    }

    fn begin_campaign(&self, name: String, value: String, options: String) -> Result<Pending, TicketError> {
        let args = CampaignArgs::read(&mut OptionText(&options))?;
        Ok(Pending::submit(self.0.campaign(name, value, args).validate()?))
    }

    /// A JSON array is adopted as a set.
    fn begin_adopt(&self, json: String, lease: f64) -> Result<Pending, TicketError> {
        Ok(Pending::submit(self.0.adopt_json(&json, lease).validate()?))
    }

    fn begin_release(&self, key: String, token: u64) -> Pending {
        Pending::submit(self.0.release(key, token))
    }

    fn begin_status(&self, key: String) -> Pending {
        Pending::submit(self.0.status(key))
    }

    fn begin_wait_ready(&self, timeout: f64) -> Pending {
        Pending::submit(self.0.wait_ready(timeout))
    }

    fn begin_shutdown(&self) -> Pending {
        Pending::submit(self.0.close())
    }
}

/// See [`bridge::Watch`].
#[derive(Debug, uniffi::Object)]
pub struct Watch(bridge::Watch);

#[uniffi::export]
impl Watch {
    #[uniffi::constructor]
    fn new() -> Self {
        Self(bridge::Watch::default())
    }

    fn begin_next(&self, broker: &TicketBroker, name: String) -> Pending {
        Pending::submit(broker.0.next_leader(name, &self.0))
    }
}

/// The gem uses `Tickets` for a single lock too.
#[uniffi::export]
impl Tickets {
    fn begin_renew(&self, lease: f64) -> Pending {
        Pending::submit(self.handle.renew(lease))
    }

    fn begin_release(&self) -> Pending {
        Pending::submit(self.handle.release())
    }

    fn begin_exit(&self, has_failed: bool) -> Pending {
        Pending::submit(self.handle.end(ending(has_failed)))
    }

    /// `detach`, with the grants as a JSON array.
    fn detach_json(&self) -> Result<String, TicketError> {
        let grants: Vec<_> = self.handle.take_grants()?.iter().map(PortableGrant::to_json).collect();
        Ok(format!("[{}]", grants.join(",")))
    }

    /// `enter` without the monitor, which most blocks never need.
    fn start_block(&self) -> Result<(), TicketError> {
        Ok(self.handle.enter()?)
    }

    fn is_hold(&self) -> bool {
        self.handle.is_hold()
    }

    fn abandon(&self) {
        self.handle.abandon();
    }

    fn is_owned(&self) -> bool {
        self.handle.is_owned()
    }
}

#[uniffi::export]
impl Kept {
    fn begin_lost(&self) -> Pending {
        Pending::submit(self.0.lost())
    }
}

#[uniffi::export]
impl Elector {
    fn begin_next(&self) -> Pending {
        Pending::submit(self.0.next())
    }
}

/// Releases the plain tickets that were garbage-collected, and waits for that. No code can end a hold any more, so its
/// lease is left to expire.
#[uniffi::export]
fn release_at_exit() {
    Client::expire_collected_holds();
    let closes: Vec<_> = Client::close_collected().into_iter().map(Request::submit).collect();
    for close in closes {
        drop(close.join());
    }
}

/// A Ruby string need not be valid UTF-8.
#[uniffi::export]
fn key_for_bytes(name: Vec<u8>) -> String {
    ticketing::key_for(name)
}

/// See [`json::step`].
#[uniffi::export]
fn fence_step(request: String) -> String {
    json::step(request.as_bytes())
}

/// See [`json::schema`].
#[uniffi::export]
fn fence_schema(request: String) -> String {
    json::schema(request.as_bytes())
}

#[uniffi::export]
fn max_key_list() -> u64 {
    MAX_KEY_LIST as u64
}

/// The type of each option of an acquire or a campaign.
#[uniffi::export]
fn option_types() -> HashMap<String, String> {
    let options = AcquireArgs::OPTIONS.iter().chain(CampaignArgs::OPTIONS);
    options.map(|&(name, kind)| (name.to_owned(), kind.as_str().to_owned())).collect()
}

#[uniffi::export]
fn use_snake_case() {
    IS_SNAKE_CASE.store(true, Ordering::Relaxed);
}

#[uniffi::export]
fn transient_kinds() -> Vec<String> {
    ErrorKind::ALL.iter().filter(|kind| kind.is_transient()).map(ToString::to_string).collect()
}
