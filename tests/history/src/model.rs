//! The data model of a history.

use serde::{Deserialize, Serialize};

/// Nanoseconds of one monotonic clock that all recorders of a history share.
pub type Nanos = u64;

/// Nanoseconds in a second.
pub const SECOND: Nanos = 1_000_000_000;

/// The requests to one lock service, and its responses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// In any order.
    pub ops: Vec<Op>,
    /// Other events, in any order.
    pub notes: Vec<Note>,
}

/// One request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Op {
    /// Unique in the history.
    pub id: u64,
    /// The client process.
    pub process: u64,
    /// The connection that carried it, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent: Option<Sent>,
    /// The key.
    pub key: String,
    /// The operation.
    #[serde(flatten)]
    pub call: Call,
    /// A time before its first byte was sent.
    pub invoked: Nanos,
    /// `None` if it was still pending when the history ended or the process died.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returned: Option<Returned>,
}

/// A request's position on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Sent {
    /// Unique in the history: a new number for every connection that is opened.
    pub connection: u64,
    /// Requests with a smaller number were sent before this one.
    pub order: u64,
}

/// The operation of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
pub enum Call {
    /// Acquires the lock.
    Acquire {
        /// The wait, in seconds.
        wait_secs: u8,
        /// Length of the lease, in seconds.
        lease_secs: u8,
        /// The client sent a cancel, so `Busy` is a valid outcome.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        cancelled: bool,
        /// When the client learned that it was queued, if it queried its position.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        queued: Option<Nanos>,
    },
    /// Releases the lock.
    Release {
        /// The fencing token of the grant.
        token: u64,
    },
    /// Queries the outcome of an acquire whose response was lost.
    Verify {
        /// The `id` of that acquire.
        of: u64,
    },
}

/// The completion of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Returned {
    /// A time after the response was read.
    pub at: Nanos,
    /// The response.
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum Outcome {
    /// An acquire was granted, or a verify found that it holds the lock.
    Granted {
        /// Fencing token.
        token: u64,
        /// The expiry of the lease as the client sees it. If absent, it is computed from the
        /// invocation of the acquire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ends: Option<Nanos>,
    },
    /// The wait of an acquire expired.
    TimedOut,
    /// An acquire was rejected: it does not hold the lock and never will.
    Busy,
    /// An acquire was abandoned, because its caller left or too little of the lease remained. The
    /// client releases any grant that arrives.
    GivenBack,
    /// A release was confirmed.
    Released,
    /// The lock is not held under the token of a release.
    NotHeld {
        /// An earlier attempt of this release lost its response and may have succeeded.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        retried: bool,
    },
    /// A verify found that the acquire does not hold the lock and never will.
    NotAcquired,
    /// No byte was sent, so the request had no effect.
    NotSent,
    /// The request was at least partly sent, and its outcome is unknown.
    Indeterminate,
}

/// An event other than a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// The earliest time of the event.
    pub from: Nanos,
    /// The latest time of the event.
    pub to: Nanos,
    /// What happened.
    #[serde(flatten)]
    pub event: Event,
}

/// The kinds of [`Note`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// The service lost its lock table, as an in-memory server does on restart, or a cluster with a
    /// new cluster ID. Tokens continue from a higher value.
    Forgot,
    /// Tokens continued from a higher value, and no state was lost.
    SkippedTokens,
    /// A client process was killed, so its requests may never complete.
    Died {
        /// The process.
        process: u64,
    },
    /// A response arrived that matches no pending request.
    Stray {
        /// The response, for reports.
        text: String,
    },
    /// The end of the history. A request that was due well before this and has no response never got one.
    End,
    /// Context for reports, such as a killed leader or a partition.
    Remark {
        /// The description.
        text: String,
    },
}

impl Call {
    /// An acquire with this wait and this lease, both in seconds.
    #[must_use]
    pub const fn acquire(wait_secs: u8, lease_secs: u8) -> Self {
        Self::Acquire { wait_secs, lease_secs, cancelled: false, queued: None }
    }
}

impl Op {
    /// The outcome, if the request returned.
    #[must_use]
    pub fn outcome(&self) -> Option<Outcome> {
        self.returned.map(|returned| returned.outcome)
    }
}
