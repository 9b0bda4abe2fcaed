//! The steps of a `hold`, for `swift/Hold.swift`. UniFFI cannot export a generic block, or cancel a Swift task.

use std::convert::Infallible;
use std::sync::OnceLock;

use ticketing::bridge::{AcquireArgs, Ending, ErrorInfo, Handle, OptionSource, Output};

use crate::broker::TicketBroker;
use crate::error::TicketError;
use crate::pending::{Pending, run, unexpected_output};
use crate::ticket::Ticket;
use crate::tickets::Tickets;

/// The options of a `hold`. Durations are in seconds.
#[derive(uniffi::Record)]
pub struct HoldOptions {
    /// The maximum time in the queue. Default: 60, or 0 for `tryHold`.
    #[uniffi(default = None)]
    pub wait: Option<f64>,
    /// The lease TTL, which is auto-renewed. Default: 30.
    #[uniffi(default = None)]
    pub lease: Option<f64>,
    /// The time after which the renewal ends, so that the lock is lost. Default: the server's `--max-hold`.
    #[uniffi(default = None)]
    pub keep: Option<f64>,
    /// The lease time that must remain when the block starts.
    #[uniffi(default = None)]
    pub min_remaining: Option<f64>,
    /// How long after its grant the lock stays held, even if the block ends earlier.
    #[uniffi(default = None)]
    pub hold_at_least: Option<f64>,
    /// The maximum number of holders of a semaphore. Only for a single key.
    #[uniffi(default = None)]
    pub limit: Option<i64>,
    /// Acquires a read lock. Only for a single key, and not together with `limit`.
    #[uniffi(default = false)]
    pub shared: bool,
    /// An unrounded limit on the duration of the acquire, as in `AcquireOptions`.
    #[uniffi(default = None)]
    pub deadline: Option<f64>,
}

impl OptionSource for HoldOptions {
    type Error = Infallible;

    fn seconds(&mut self, name: &'static str) -> Result<Option<f64>, Infallible> {
        Ok(match name {
            "wait" => self.wait,
            "lease" => self.lease,
            "keep" => self.keep,
            "min_remaining" => self.min_remaining,
            "hold_at_least" => self.hold_at_least,
            "deadline" => self.deadline,
            _ => None,
        })
    }

    fn integer(&mut self, name: &'static str) -> Result<Option<i64>, Infallible> {
        Ok(self.limit.filter(|_| name == "limit"))
    }

    fn flag(&mut self, name: &'static str) -> Result<Option<bool>, Infallible> {
        Ok((name == "hold" || name == "shared" && self.shared).then_some(true))
    }
}

impl From<HoldOptions> for AcquireArgs {
    fn from(mut options: HoldOptions) -> Self {
        let Ok(args) = Self::read(&mut options);
        args
    }
}

/// How the block of a [`HoldSteps`] has ended.
#[derive(uniffi::Enum)]
pub enum HoldEnding {
    /// It returned.
    Returned,
    /// It threw an error, which takes precedence over a loss.
    Failed,
    /// Its own signal has cancelled it.
    Cancelled,
}

/// The implementation of `TicketBroker.hold`. Not part of the stable API.
#[derive(Debug, uniffi::Object)]
pub struct HoldSteps {
    acquire: Pending,
    handle: OnceLock<Handle>,
}

#[uniffi::export]
impl HoldSteps {
    /// Starts the acquire of one lock.
    #[uniffi::constructor]
    #[must_use]
    pub fn one(broker: &TicketBroker, key: String, options: HoldOptions) -> Self {
        Self { acquire: Pending::submit(broker.0.acquire(key, options.into())), handle: OnceLock::new() }
    }

    /// Starts the acquire of several locks.
    #[uniffi::constructor]
    #[must_use]
    pub fn all(broker: &TicketBroker, keys: Vec<String>, options: HoldOptions) -> Self {
        Self { acquire: Pending::submit(broker.0.acquire_all(keys, options.into())), handle: OnceLock::new() }
    }

    /// Waits until `start` can be called.
    pub async fn join(&self) -> Result<(), TicketError> {
        Ok(self.acquire.join().await?)
    }

    /// Starts the block. Returns false if a late grant is being renewed first; call `join` again in that case.
    pub fn start(&self) -> Result<bool, TicketError> {
        let Output::Acquired(handle) = self.acquire.take()? else { return Ok(false) };
        self.handle.get_or_init(|| handle).enter()?;
        Ok(true)
    }

    /// Leaves the queue. Has no effect once the block has started.
    pub fn cancel(&self) -> Result<(), TicketError> {
        self.acquire.cancel()
    }

    /// The lock of a block that has started.
    pub fn ticket(&self) -> Result<Ticket, TicketError> {
        Ok(Ticket(self.handle()?.clone()))
    }

    /// The locks of a block that has started.
    pub fn tickets(&self) -> Result<Tickets, TicketError> {
        Ok(Tickets::new(self.handle()?.clone()))
    }

    /// Ends the block. Fails with `NotHeld` if its locks were lost, or if it was cancelled.
    pub async fn end(&self, ending: HoldEnding) -> Result<(), TicketError> {
        let ending = match ending {
            HoldEnding::Returned => Ending::Returned,
            HoldEnding::Failed => Ending::Failed,
            HoldEnding::Cancelled => Ending::Cancelled,
        };
        Ok(run(self.handle()?.end(ending)).await.map(drop)?)
    }
}

impl HoldSteps {
    fn handle(&self) -> Result<&Handle, ErrorInfo> {
        self.handle.get().ok_or_else(unexpected_output)
    }
}
