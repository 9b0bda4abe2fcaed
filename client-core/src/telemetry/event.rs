//! The events that a subscriber receives.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::types::error_kind::ErrorKind;
use crate::types::loss_reason::LossReason;

/// An event of one client.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Event {
    /// An acquire has finished. The interval is its wait, including any retries. A call with invalid arguments
    /// has no event.
    Acquire(Interval, Outcome),
    /// A hold has ended: the ticket was released, detached or dropped, or the client was closed. The interval
    /// starts at the grant. Every grant has one such event, even after a loss.
    Release(Interval),
    /// A lock was lost. The interval starts at the grant. A grant has at most one such event, which follows
    /// `Release` if only the response to the release revealed the loss.
    Loss(Interval, LossReason),
    /// The connection state at the start of the subscription, or a change of it.
    #[non_exhaustive]
    Connection {
        /// Whether the client has a connection that can serve acquires.
        is_connected: bool,
        /// When the client observed the state.
        at: SystemTime,
    },
    /// This many events were dropped, because the subscription's queue was full.
    Dropped(u64),
}

/// A wait for locks, or a hold of them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Interval {
    /// The key, or the keys of a set in bytewise order. Their number is unbounded, so never use them as metric
    /// labels.
    pub keys: Arc<[Arc<str>]>,
    /// The fencing token of the first key, if the locks were acquired.
    pub token: Option<u64>,
    /// How the locks were requested.
    pub mode: Mode,
    /// The start of the interval.
    pub start: SystemTime,
    /// Its length, measured on a monotonic clock.
    pub duration: Duration,
    /// The [context](super::with_context) of the acquire.
    pub context: Option<Arc<str>>,
}

/// How locks were requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Mode {
    /// One exclusive lock.
    Exclusive,
    /// A shared lock or a semaphore permit.
    Shared,
    /// A multi-lock acquire.
    Multi,
    /// A campaign, or a term of an elector.
    Election,
    /// An adoption of detached locks.
    Adopted,
}

impl Mode {
    /// Returns the name of the mode, which is the same in every language.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Exclusive => "exclusive",
            Self::Shared => "shared",
            Self::Multi => "multi",
            Self::Election => "election",
            Self::Adopted => "adopted",
        }
    }

    pub(crate) const fn of_limit(limit: u16) -> Self {
        if limit > 1 { Self::Shared } else { Self::Exclusive }
    }
}

/// The outcome of an acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Outcome {
    /// The locks were granted.
    Acquired,
    /// The caller stopped waiting.
    Cancelled,
    /// The acquire returned an error. `Timeout` is ordinary contention.
    Failed(ErrorKind),
}

impl Outcome {
    /// Returns `acquired`, `cancelled` or the name of the error kind.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Acquired => "acquired",
            Self::Cancelled => "cancelled",
            Self::Failed(kind) => kind.as_str(),
        }
    }
}
