//! The client steps of a scenario: a sequence of API calls and their expected outcomes.

use serde::Deserialize;
use serde_json::Value;

use super::{DOMAIN, Key, NotBefore, Number, Owner, Range, Seconds, Since};

/// One client step.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum ClientStep {
    /// Starts a call and, with `is`, waits for its outcome.
    Do(Do),
    /// Waits for the outcome of a call that was started earlier.
    Outcome(Outcome),
    /// Polls the client's connections until all of these patterns match.
    Until(Until),
    Signal(String),
    Await(String),
    Since(Since),
    PauseMs(u64),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Do {
    pub(crate) call: Call,
    /// Name of the call, and of its ticket or error. Defaults to the kind of call.
    #[serde(rename = "as")]
    pub(crate) name: Option<String>,
    pub(crate) is: Option<Expected>,
    /// The minimum time from the start of the call to its outcome.
    #[serde(default)]
    pub(crate) not_before_ms: NotBefore,
    /// A language whose types cannot express this call may skip the scenario.
    #[serde(default)]
    pub(crate) may_be_inexpressible: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Outcome {
    pub(crate) of: String,
    pub(crate) is: Expected,
    /// The minimum time from the start of the call to its outcome.
    #[serde(default)]
    pub(crate) not_before_ms: NotBefore,
}

/// One call of the client's API. Durations are decimal seconds, or `nan`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Call {
    Broker(BrokerCall),
    WaitReady {
        #[serde(default = "default_broker")]
        broker: String,
        #[serde(default = "default_timeout")]
        timeout: Seconds,
    },
    Acquire(AcquireCall),
    /// A single attempt, using the method that does not wait.
    TryAcquire {
        #[serde(default = "default_broker")]
        broker: String,
        #[serde(default)]
        key: Key,
        #[serde(default = "default_lease_seconds")]
        lease: Seconds,
    },
    AcquireAll(AcquireAllCall),
    /// Takes over detached locks.
    Adopt {
        #[serde(default = "default_broker")]
        broker: String,
        /// A string is passed as it is, so it can be malformed. Any other value is passed as JSON text.
        grant: Value,
        #[serde(default = "default_lease_seconds")]
        lease: Seconds,
    },
    /// Ends the block of an acquire.
    Exit(String),
    /// Cancels a started acquire.
    Cancel(String),
    /// Queries the queue position of a started acquire.
    Place(String),
    /// Releases the ticket of an acquire or a verify.
    Release(String),
    ReleaseToken {
        #[serde(default = "default_broker")]
        broker: String,
        #[serde(default)]
        key: Key,
        #[serde(default)]
        token: Number,
    },
    /// Drops a ticket without an explicit release.
    Drop(String),
    /// Converts a ticket into plain data that is not released automatically.
    Detach(String),
    /// Returns the remaining lease time of a ticket.
    Remaining(String),
    /// Renews the lease of a ticket once.
    Renew {
        of: String,
        #[serde(default = "default_lease_seconds")]
        lease: Seconds,
    },
    /// Auto-renews the lease of a ticket for at most `up_to`.
    Keep {
        of: String,
        up_to: Seconds,
    },
    /// Waits until an auto-renewed lock, or the lock of a block, is lost or released.
    Lost(String),
    Verify {
        /// The acquire that returned `indeterminate`.
        of: String,
        #[serde(default = "default_timeout")]
        timeout: Seconds,
    },
    Close {
        #[serde(default = "default_broker")]
        broker: String,
    },
    /// Maps a name to a valid key.
    KeyFor(String),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BrokerCall {
    pub(crate) addresses: Vec<String>,
    pub(crate) secret: Option<String>,
    /// The former name of `secret`.
    pub(crate) token: Option<String>,
    pub(crate) tls: Option<BrokerTls>,
    pub(crate) expect_domain: Option<String>,
    pub(crate) max_pending: Option<usize>,
    #[serde(default)]
    pub(crate) only_configured: bool,
    pub(crate) client_name: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BrokerTls {
    #[serde(default)]
    pub(crate) trust: Trust,
    pub(crate) server_name: Option<String>,
}

/// Which certificates a TLS client trusts.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Trust {
    /// The known CA, as a file.
    #[default]
    KnownFile,
    /// The known CA, as PEM text.
    KnownPem,
    /// The system's root certificates.
    System,
    /// Any certificate: verification is disabled.
    Any,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AcquireCall {
    #[serde(default = "default_broker")]
    pub(crate) broker: String,
    #[serde(default)]
    pub(crate) key: Key,
    #[serde(default = "default_wait_seconds")]
    pub(crate) wait: Seconds,
    #[serde(default = "default_lease_seconds")]
    pub(crate) lease: Seconds,
    pub(crate) min_remaining: Option<Seconds>,
    pub(crate) hold_at_least: Option<Seconds>,
    /// Holds the lock with the language's block construct, until an `exit`.
    #[serde(default)]
    pub(crate) block: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AcquireAllCall {
    #[serde(default = "default_broker")]
    pub(crate) broker: String,
    pub(crate) keys: Vec<String>,
    #[serde(default = "default_wait_seconds")]
    pub(crate) wait: Seconds,
    #[serde(default = "default_lease_seconds")]
    pub(crate) lease: Seconds,
    pub(crate) min_remaining: Option<Seconds>,
    pub(crate) hold_at_least: Option<Seconds>,
    #[serde(default)]
    pub(crate) block: bool,
}

fn default_broker() -> String {
    "broker".into()
}

fn default_wait_seconds() -> Seconds {
    Seconds("30".into())
}

fn default_timeout() -> Seconds {
    Seconds("20".into())
}

fn default_lease_seconds() -> Seconds {
    Seconds("30".into())
}

/// The kind of an outcome. `Timeout` and all later variants are the client's error kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Ticket,
    Tickets,
    Released,
    Ready,
    Place,
    Remaining,
    Renewed,
    Lost,
    Ended,
    NotAcquired,
    Cancelled,
    Done,
    Connections,
    Key,
    Inexpressible,
    Timeout,
    Busy,
    NotConnected,
    Indeterminate,
    InsufficientLease,
    NotHeld,
    ReleaseUnconfirmed,
    Auth,
    Tls,
    WrongDomain,
    InvalidInput,
    ClientCapacity,
    Closed,
    Unsupported,
}

impl Kind {
    pub(crate) fn is_error(self) -> bool {
        self >= Self::Timeout
    }

    /// Whether a call that failed with this error may succeed if it is repeated unchanged.
    pub(crate) const fn is_transient(self) -> bool {
        matches!(
            self,
            Self::Timeout
                | Self::Busy
                | Self::NotConnected
                | Self::Indeterminate
                | Self::InsufficientLease
                | Self::ReleaseUnconfirmed
                | Self::ClientCapacity
        )
    }
}

/// Why a lock was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LossReason {
    TimeLimit,
    RenewalRejected,
    RenewalUnconfirmed,
    NotHeld,
    Closed,
    LeaseExpiring,
    Revoked,
}

/// An expected outcome, written as a kind or as an object with details. A list accepts any of its
/// elements, for scenarios that contain a race.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct Expected(pub(crate) Vec<Detail>);

impl TryFrom<Value> for Expected {
    type Error = serde_json::Error;

    fn try_from(value: Value) -> Result<Self, serde_json::Error> {
        let list = if let Value::Array(list) = value { list } else { vec![value] };
        let detail = |value: Value| {
            let short = value.is_string();
            serde_json::from_value(if short { serde_json::json!({ "kind": value }) } else { value })
        };
        list.into_iter().map(detail).collect::<Result<_, _>>().map(Self)
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Detail {
    pub(crate) kind: Kind,
    /// For a ticket, defaults to 7.
    pub(crate) token: Option<Number>,
    /// For a ticket, defaults to the owner bound to `o`.
    pub(crate) owner: Option<Owner>,
    /// For a ticket, defaults to the domain of the default greeting. `none` means no domain.
    pub(crate) domain: Option<String>,
    pub(crate) remaining_ms: Option<Range>,
    pub(crate) place: Option<u32>,
    pub(crate) waiters: Option<u32>,
    /// For several locks: the key and token of each, in order.
    pub(crate) tokens: Option<Vec<(String, Number)>>,
    /// For an error about several locks: the tokens of the additional errors, in order.
    pub(crate) others: Option<Vec<Number>>,
    /// Substrings that the error message, including its causes, must contain.
    #[serde(default)]
    pub(crate) says: Vec<String>,
    /// Required for `lost`.
    pub(crate) reason: Option<LossReason>,
    /// The result of `key_for`.
    pub(crate) key: Option<String>,
    /// For the `detach` of a ticket: the JSON object.
    pub(crate) grant: Option<GrantPattern>,
    /// For the `detach` of a set: the elements of the JSON array.
    pub(crate) grants: Option<Vec<GrantPattern>>,
}

/// The expected values in the JSON form of a grant.
#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct GrantPattern {
    pub(crate) key: String,
    pub(crate) token: Number,
    pub(crate) owner: Owner,
    pub(crate) domain: Option<String>,
    pub(crate) remaining_ms: Range,
}

impl Default for GrantPattern {
    fn default() -> Self {
        Self {
            key: "k".into(),
            token: Number::default(),
            owner: Owner::default(),
            domain: Some(DOMAIN.into()),
            // Any usable remainder of the default lease.
            remaining_ms: Range(1, 29_850),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Until {
    #[serde(default = "default_broker")]
    pub(crate) broker: String,
    pub(crate) connections: Vec<ConnectionPattern>,
}

/// Matches a connection on every field that is set.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConnectionPattern {
    pub(crate) address: String,
    /// The exact number of matching connections.
    #[serde(default = "one")]
    pub(crate) count: usize,
    pub(crate) open: Option<bool>,
    pub(crate) leads: Option<bool>,
    pub(crate) extension: Option<bool>,
    pub(crate) node: Option<String>,
    pub(crate) last_error_says: Option<String>,
}

const fn one() -> usize {
    1
}

impl Detail {
    /// Expects only the kind.
    pub(crate) const fn of(kind: Kind) -> Self {
        Self {
            kind,
            token: None,
            owner: None,
            domain: None,
            remaining_ms: None,
            place: None,
            waiters: None,
            tokens: None,
            others: None,
            says: Vec::new(),
            reason: None,
            key: None,
            grant: None,
            grants: None,
        }
    }
}

impl Call {
    /// The key argument, if any.
    pub(crate) const fn key(&self) -> Option<&Key> {
        let (Self::Acquire(AcquireCall { key, .. })
        | Self::TryAcquire { key, .. }
        | Self::ReleaseToken { key, .. }) = self
        else {
            return None;
        };
        Some(key)
    }

    /// The earlier call that this call refers to.
    pub(crate) fn of(&self) -> Option<&str> {
        let (Self::Cancel(of)
        | Self::Place(of)
        | Self::Exit(of)
        | Self::Release(of)
        | Self::Drop(of)
        | Self::Detach(of)
        | Self::Remaining(of)
        | Self::Renew { of, .. }
        | Self::Keep { of, .. }
        | Self::Lost(of)
        | Self::Verify { of, .. }) = self
        else {
            return None;
        };
        Some(of)
    }

    /// The name of the client on which the call is made.
    pub(crate) fn broker(&self) -> Option<&str> {
        let (Self::WaitReady { broker, .. }
        | Self::Acquire(AcquireCall { broker, .. })
        | Self::AcquireAll(AcquireAllCall { broker, .. })
        | Self::TryAcquire { broker, .. }
        | Self::Adopt { broker, .. }
        | Self::ReleaseToken { broker, .. }
        | Self::Close { broker }) = self
        else {
            return None;
        };
        Some(broker)
    }

    /// Whether the call holds its locks in a block.
    pub(crate) const fn is_block(&self) -> bool {
        matches!(
            self,
            Self::Acquire(AcquireCall { block: true, .. })
                | Self::AcquireAll(AcquireAllCall { block: true, .. })
        )
    }

    /// Whether the call completes immediately, with the outcome `done` by default.
    pub(crate) const fn is_instant(&self) -> bool {
        matches!(
            self,
            Self::Broker(_) | Self::Cancel(_) | Self::Drop(_) | Self::Detach(_) | Self::Keep { .. }
        )
    }

    /// The name of the call in the runner protocol.
    pub(crate) const fn kind(&self) -> &'static str {
        match self {
            Self::Broker(_) => "broker",
            Self::WaitReady { .. } => "wait_ready",
            Self::Acquire(_) => "acquire",
            Self::AcquireAll(_) => "acquire_all",
            Self::TryAcquire { .. } => "try_acquire",
            Self::Adopt { .. } => "adopt",
            Self::Exit(_) => "exit",
            Self::Cancel(_) => "cancel",
            Self::Place(_) => "place",
            Self::Release(_) => "release",
            Self::ReleaseToken { .. } => "release_token",
            Self::Drop(_) => "drop",
            Self::Detach(_) => "detach",
            Self::Remaining(_) => "remaining",
            Self::Renew { .. } => "renew",
            Self::Keep { .. } => "keep",
            Self::Lost(_) => "lost",
            Self::Verify { .. } => "verify",
            Self::Close { .. } => "close",
            Self::KeyFor(_) => "key_for",
        }
    }
}

impl Do {
    /// The name by which later steps refer to this call.
    pub(crate) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(self.call.kind())
    }
}
