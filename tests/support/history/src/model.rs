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
        wait_secs: u32,
        /// Length of the lease, in seconds.
        lease_secs: u8,
        /// The maximum number of holders that it tolerates; 1 is an exclusive lock. If the client
        /// changed it while waiting, this is the lowest one.
        #[serde(default = "exclusive")]
        limit: u16,
        /// Makes it a campaign: the client declares this value before the acquire returns, and then
        /// auto-renews the lease. No other campaign for the key may have the same value.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<u64>,
        /// The client may have resumed it on another connection, which gives a share a new token.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        reattached: bool,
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
    /// Reads the leader of the key's election.
    Observe,
}

const fn exclusive() -> u16 {
    1
}

/// What a grant with a limit above 1 has in addition to its token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// The token of the grant that started the key's uninterrupted run of shares.
    pub generation: u64,
    /// A number below `limit` that no concurrent holder has.
    pub slot: u16,
    /// The maximum number of holders that it tolerates, itself included.
    pub limit: u16,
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
        /// invocation of the acquire. For a campaign, this is when the client stopped leading.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ends: Option<Nanos>,
    },
    /// Like `Granted`, for an acquire with a limit above 1.
    Shared {
        /// Fencing token.
        token: u64,
        /// The expiry of the lease as the client sees it.
        ends: Nanos,
        /// Its generation, slot and limit.
        share: Share,
    },
    /// The result of an observation.
    Observed {
        /// The leader's token, or 0 if there is no leader.
        token: u64,
        /// The leader's value. Ignored if there is no leader.
        value: u64,
    },
    /// An acquire was rejected because the feature level of the service is too low.
    Unsupported,
    /// The wait of an acquire expired.
    TimedOut,
    /// An acquire was rejected: it does not hold the lock and never will.
    Busy,
    /// An acquire was abandoned, because its caller left or too little of the lease remained. The
    /// client releases any grant that arrives.
    #[serde(rename = "given_back")]
    Abandoned,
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
        Self::acquire_with_limit(wait_secs as u32, lease_secs, 1)
    }

    /// An acquire that tolerates `limit` holders, including itself.
    #[must_use]
    pub const fn acquire_with_limit(wait_secs: u32, lease_secs: u8, limit: u16) -> Self {
        Self::new_acquire(wait_secs, lease_secs, limit, None)
    }

    /// A campaign that declares `value`.
    #[must_use]
    pub const fn campaign(wait_secs: u32, lease_secs: u8, value: u64) -> Self {
        Self::new_acquire(wait_secs, lease_secs, 1, Some(value))
    }

    const fn new_acquire(wait_secs: u32, lease_secs: u8, limit: u16, value: Option<u64>) -> Self {
        Self::Acquire {
            wait_secs,
            lease_secs,
            limit,
            value,
            reattached: false,
            cancelled: false,
            queued: None,
        }
    }

    /// The value of a campaign.
    pub(crate) const fn value(&self) -> Option<u64> {
        if let Self::Acquire { value, .. } = self { *value } else { None }
    }
}

impl Outcome {
    /// A grant that the client holds until `ends`. It is exclusive if `share` is `None`.
    #[must_use]
    pub const fn grant(token: u64, ends: Nanos, share: Option<Share>) -> Self {
        match share {
            Some(share) => Self::Shared { token, ends, share },
            None => Self::Granted { token, ends: Some(ends) },
        }
    }

    /// The token, expiry and share of a grant.
    pub(crate) const fn as_grant(self) -> Option<(u64, Option<Nanos>, Option<Share>)> {
        if let Self::Granted { token, ends } = self {
            Some((token, ends, None))
        } else if let Self::Shared { token, ends, share } = self {
            Some((token, Some(ends), Some(share)))
        } else {
            None
        }
    }
}

impl Op {
    /// The outcome, if the request returned.
    #[must_use]
    pub fn outcome(&self) -> Option<Outcome> {
        self.returned.map(|returned| returned.outcome)
    }
}
