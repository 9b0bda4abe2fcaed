//! The expected outcome of a call.

use serde::Deserialize;
use serde_json::{Map, Value};

use super::{DOMAIN, Number, Owner, Range};

/// The kind of an outcome. `Timeout` and all later variants are the client's error kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Ticket,
    Tickets,
    Released,
    Ready,
    Place,
    Status,
    Leader,
    Remaining,
    Renewed,
    Lost,
    Ended,
    NotAcquired,
    Skipped,
    Cancelled,
    BlockError,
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
    /// For a ticket, defaults to 7. For `status` and `leader`, defaults to no leader.
    pub(crate) token: Option<Number>,
    /// For a ticket, defaults to its token.
    pub(crate) generation: Option<Number>,
    /// For a ticket, defaults to 0.
    pub(crate) slot: Option<u16>,
    /// The value of the leader.
    pub(crate) value: Option<String>,
    pub(crate) holders: Option<u32>,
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
    /// Substrings that it must not contain.
    #[serde(default)]
    pub(crate) omits: Vec<String>,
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
    /// The additional fields of a shared grant, exactly as they must appear.
    pub(crate) share: Map<String, Value>,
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
            share: Map::new(),
        }
    }
}

impl Detail {
    /// Expects only the kind.
    pub(crate) const fn of(kind: Kind) -> Self {
        Self {
            kind,
            token: None,
            generation: None,
            slot: None,
            value: None,
            holders: None,
            owner: None,
            domain: None,
            remaining_ms: None,
            place: None,
            waiters: None,
            tokens: None,
            others: None,
            says: Vec::new(),
            omits: Vec::new(),
            reason: None,
            key: None,
            grant: None,
            grants: None,
        }
    }
}
