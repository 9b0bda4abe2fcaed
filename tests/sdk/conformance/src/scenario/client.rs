//! The client steps of a scenario: a sequence of API calls and their expected outcomes.

use serde::Deserialize;
use serde_json::Value;

use super::{Ca, Expected, Key, NotBefore, Number, Seconds, Since, default_value};

/// One client step.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum ClientStep {
    /// Starts a call and, with `is`, waits for its outcome.
    Do(Box<Do>),
    /// Waits for the outcome of a call that was started earlier.
    Outcome(Outcome),
    /// Polls the client's connections until all of these patterns match.
    Until(Until),
    Signal(String),
    Await(String),
    Since(Since),
    PauseMs(u64),
    /// Replaces the contents of the client's CA file.
    WriteCaFile(Ca),
    /// Replaces the client's certificate and key files.
    WriteCertificate(ClientCertificate),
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
        limit: Option<i64>,
        shared: Option<bool>,
    },
    AcquireAll(AcquireAllCall),
    /// Wins an election, and holds the leadership in a block until an `exit`.
    Campaign {
        #[serde(default = "default_broker")]
        broker: String,
        #[serde(default)]
        key: Key,
        #[serde(default = "default_value")]
        value: String,
        wait: Option<Seconds>,
        lease: Option<Seconds>,
        deadline: Option<Seconds>,
    },
    /// Creates and starts an elector.
    Elector {
        #[serde(default = "default_broker")]
        broker: String,
        #[serde(default)]
        key: Key,
        #[serde(default = "default_value")]
        value: String,
        lease: Option<Seconds>,
    },
    /// Waits for the next run of an elector's function, which lasts until an `exit`.
    Term(String),
    /// Stops an elector.
    Stop(String),
    Status(KeyCall),
    Leader(KeyCall),
    /// Creates a watch, without advancing it.
    Watch(KeyCall),
    /// Advances a watch.
    Next(String),
    /// Changes the limit of a started acquire.
    SetLimit {
        of: String,
        limit: i64,
    },
    /// Takes over detached locks.
    Adopt {
        #[serde(default = "default_broker")]
        broker: String,
        /// A string is passed as it is, so it can be malformed. Any other value is passed as JSON text.
        grant: Value,
        #[serde(default = "default_lease_seconds")]
        lease: Seconds,
    },
    /// Ends the block of an acquire or a campaign.
    Exit(String),
    /// Ends the block of a `hold` with an error of the runner.
    Fail(String),
    /// Waits until the client's log has a line that contains this text.
    Logged(String),
    /// Cancels a started acquire, campaign or `next`.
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
    /// Like `lost`, and ignores stop requests.
    LossOnly(String),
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
    pub(crate) tls: Option<BrokerTls>,
    pub(crate) expect_domain: Option<String>,
    pub(crate) max_pending: Option<usize>,
    #[serde(default)]
    pub(crate) only_configured: bool,
    pub(crate) client_name: Option<String>,
    pub(crate) drain_timeout: Option<Seconds>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BrokerTls {
    #[serde(default)]
    pub(crate) trust: Trust,
    pub(crate) server_name: Option<String>,
    pub(crate) certificate: Option<ClientCertificate>,
}

/// The contents of the client's certificate and key files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ClientCertificate {
    /// A valid pair from the known CA.
    Known,
    /// A valid pair from the other CA.
    Other,
    Expired,
    /// The certificate file is half-written.
    Truncated,
    /// The key belongs to another certificate.
    WrongKey,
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
    pub(crate) wait: Option<Seconds>,
    pub(crate) lease: Option<Seconds>,
    pub(crate) min_remaining: Option<Seconds>,
    pub(crate) hold_at_least: Option<Seconds>,
    pub(crate) limit: Option<i64>,
    pub(crate) shared: Option<bool>,
    pub(crate) resolve: Option<bool>,
    pub(crate) deadline: Option<Seconds>,
    /// Uses `hold`, to which only the given options are passed.
    pub(crate) hold: Option<bool>,
    /// Uses the form of `hold` that has no callback or scope.
    pub(crate) unscoped: Option<bool>,
    #[serde(rename = "try")]
    pub(crate) is_try: Option<bool>,
    pub(crate) keep: Option<Seconds>,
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
    pub(crate) wait: Option<Seconds>,
    pub(crate) lease: Option<Seconds>,
    pub(crate) min_remaining: Option<Seconds>,
    pub(crate) hold_at_least: Option<Seconds>,
    pub(crate) limit: Option<i64>,
    pub(crate) shared: Option<bool>,
    pub(crate) resolve: Option<bool>,
    pub(crate) deadline: Option<Seconds>,
    pub(crate) hold: Option<bool>,
    /// Uses the form of `hold` that has no callback or scope.
    pub(crate) unscoped: Option<bool>,
    #[serde(default)]
    pub(crate) block: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeyCall {
    #[serde(default = "default_broker")]
    broker: String,
    #[serde(default)]
    key: Key,
}

fn default_broker() -> String {
    "broker".into()
}

fn default_timeout() -> Seconds {
    Seconds("20".into())
}

fn default_lease_seconds() -> Seconds {
    Seconds("30".into())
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

impl Call {
    /// The key argument, if any.
    pub(crate) const fn key(&self) -> Option<&Key> {
        let (Self::Acquire(AcquireCall { key, .. })
        | Self::TryAcquire { key, .. }
        | Self::Campaign { key, .. }
        | Self::Elector { key, .. }
        | Self::Status(KeyCall { key, .. })
        | Self::Leader(KeyCall { key, .. })
        | Self::Watch(KeyCall { key, .. })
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
        | Self::SetLimit { of, .. }
        | Self::Next(of)
        | Self::Exit(of)
        | Self::Fail(of)
        | Self::Release(of)
        | Self::Drop(of)
        | Self::Detach(of)
        | Self::Remaining(of)
        | Self::Renew { of, .. }
        | Self::Keep { of, .. }
        | Self::Lost(of)
        | Self::LossOnly(of)
        | Self::Term(of)
        | Self::Stop(of)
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
        | Self::Campaign { broker, .. }
        | Self::Elector { broker, .. }
        | Self::Status(KeyCall { broker, .. })
        | Self::Leader(KeyCall { broker, .. })
        | Self::Watch(KeyCall { broker, .. })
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
                | Self::Campaign { .. }
                | Self::Term(_)
        )
    }

    /// Whether the call completes immediately, with the outcome `done` by default.
    pub(crate) const fn is_instant(&self) -> bool {
        matches!(
            self,
            Self::Broker(_)
                | Self::Cancel(_)
                | Self::Drop(_)
                | Self::Detach(_)
                | Self::Keep { .. }
                | Self::Watch(_)
                | Self::Elector { .. }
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
            Self::Campaign { .. } => "campaign",
            Self::Status(_) => "status",
            Self::Leader(_) => "leader",
            Self::Watch(_) => "watch",
            Self::Next(_) => "next",
            Self::SetLimit { .. } => "set_limit",
            Self::Adopt { .. } => "adopt",
            Self::Exit(_) => "exit",
            Self::Fail(_) => "fail",
            Self::Logged(_) => "logged",
            Self::Cancel(_) => "cancel",
            Self::Place(_) => "place",
            Self::Release(_) => "release",
            Self::ReleaseToken { .. } => "release_token",
            Self::Drop(_) => "drop",
            Self::Detach(_) => "detach",
            Self::Remaining(_) => "remaining",
            Self::Renew { .. } => "renew",
            Self::Keep { .. } => "keep",
            Self::Lost(_) | Self::LossOnly(_) => "lost",
            Self::Elector { .. } => "elector",
            Self::Term(_) => "term",
            Self::Stop(_) => "stop",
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
