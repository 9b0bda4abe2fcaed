//! A held lock as plain data, and its JSON form.
//!
//! # Adding a field
//! A grant passes between processes of different languages and releases, so a new field must be optional. Earlier
//! releases ignore it, and drop it if they pass the grant on. `git grep -w generation` shows a complete example.
//!
//! 1. If the server provides the value, add it to a response behind a new extension. Read it in
//!    `session/responses.rs`, and store it in the ticket.
//! 2. Add it to [`PortableGrant`] and its JSON form, and check that adoption preserves it. Write a 64-bit number
//!    as a decimal string. If a ticket exposes it too, add it to `LockInfo`.
//! 3. Convert it in each binding's files for grants, in JNI's `codec.rs`, in Go's `native.go` and `MarshalJSON`,
//!    and in the CLI's `grant_format.rs`. Users construct grants, so keep every documented constructor.
//! 4. In C's `grant.rs` and `event.rs`, append it at or after the struct's previous `sizeof`, and not in its tail
//!    padding, because the caller's `size` says which fields exist.
//! 5. If the guard needs it, change `fencing/rule.rs`. Users' fence tables are stored data, and must keep working.
//! 6. Add a conformance scenario that detaches and adopts such a grant. Run `cargo xtask docs`, and update the
//!    JSON in `docs/concepts/guarantees.md`.

use std::time::Duration;

use serde_json::{Value, json};
use ticketing_protocol::handshake::Domain;

use crate::operation::error::TicketError;
use crate::operation::input::{Invalid, check_key};
use crate::types::share::Share;

const NUMBER: &str = "an unsigned 64-bit integer as a decimal string";

/// A held lock, exclusive or shared, as plain data. Dropping it does not release the lock.
///
/// Use it to hand a lock to another process, in any language. That process fences its writes with the grant,
/// [adopts](crate::TicketBroker::adopt) it, or [releases](crate::TicketBroker::release) the lock by key and token.
///
/// ```
/// use ticketing::PortableGrant;
///
/// let json = r#"{"key":"builds","token":"9","generation":"7","slot":2,"limit":4}"#;
/// let permit = PortableGrant::from_json(json)?;
/// assert_eq!((permit.token, permit.generation(), permit.slot()), (9, 7, 2));
/// # Ok::<(), ticketing::TicketError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PortableGrant {
    /// The lock key.
    pub key: String,
    /// The fencing token.
    pub token: u64,
    /// The owner ID of the acquire.
    pub owner: u64,
    /// The fencing domain, if the server reported one.
    pub domain: Option<Domain>,
    /// A lower bound on the remaining lease time when this value was taken from its ticket.
    pub remaining: Duration,
    /// `None` for an exclusive lock.
    pub share: Option<Share>,
}

impl PortableGrant {
    /// Creates an exclusive grant with owner 0, no domain and no remaining time. Assign the fields that are known.
    #[must_use]
    pub fn new(key: impl Into<String>, token: u64) -> Self {
        Self { key: key.into(), token, owner: 0, domain: None, remaining: Duration::ZERO, share: None }
    }

    /// See [`Ticket::generation`](crate::Ticket::generation).
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.share.map_or(self.token, |share| share.generation)
    }

    /// See [`Ticket::slot`](crate::Ticket::slot).
    #[must_use]
    pub fn slot(&self) -> u16 {
        self.share.map_or(0, |share| share.slot)
    }

    /// Returns the JSON form that all SDKs share. `token` and `owner` are decimal strings, because a JSON
    /// number cannot hold 64 bits everywhere. `remaining` is in seconds. A share adds `generation`, as a decimal
    /// string, and the numbers `slot` and `limit`.
    #[must_use]
    pub fn to_json(&self) -> String {
        let Self { key, token, owner, domain, remaining, share } = self;
        let (key, domain) = (json!(key), json!(domain.map(|domain| domain.to_string())));
        let remaining = remaining.as_secs_f64();
        let share = share.map_or_else(String::new, |Share { generation, slot, limit }| {
            format!(r#","generation":"{generation}","slot":{slot},"limit":{limit}"#)
        });
        format!(
            r#"{{"key":{key},"token":"{token}","owner":"{owner}","domain":{domain},"remaining":{remaining}{share}}}"#
        )
    }

    /// Parses the [JSON form](Self::to_json). Only `key` and `token` are required, and unknown fields are
    /// ignored. The fields of a share are given either all or not at all.
    ///
    /// # Errors
    /// `InvalidInput`, which names the invalid field.
    pub fn from_json(json: &str) -> Result<Self, TicketError> {
        Ok(Self::from_value(&parse(json)?)?)
    }

    /// Parses a JSON array of grants, or a single grant.
    ///
    /// # Errors
    /// See [`from_json`](Self::from_json).
    pub fn list_from_json(json: &str) -> Result<Vec<Self>, TicketError> {
        let value = parse(json)?;
        let values = value.as_array().map_or(std::slice::from_ref(&value), Vec::as_slice);
        Ok(values.iter().map(Self::from_value).collect::<Result<_, _>>()?)
    }

    /// Parses every field but those of the share.
    fn common_fields(value: &Value) -> Result<Self, Invalid> {
        if !value.is_object() {
            return Err(Invalid::Grant("expected a JSON object with `key` and `token`".into()));
        }
        let key = field(value, "key", "a string", Value::as_str)?.ok_or_else(|| missing("key"))?;
        check_key(key).map_err(|invalid| Invalid::Grant(invalid.to_string()))?;
        let seconds = |value: &Value| Duration::try_from_secs_f64(value.as_f64()?).ok();
        Ok(Self {
            key: key.to_owned(),
            token: field(value, "token", NUMBER, number)?.ok_or_else(|| missing("token"))?,
            owner: field(value, "owner", NUMBER, number)?.unwrap_or_default(),
            domain: field(value, "domain", "32 hexadecimal digits", |it| Domain::parse(it.as_str()?))?,
            remaining: field(value, "remaining", "a number of seconds", seconds)?.unwrap_or_default(),
            share: None,
        })
    }

    pub(crate) fn from_value(value: &Value) -> Result<Self, Invalid> {
        let grant = Self::common_fields(value)?;
        let small = |name| field(value, name, "a number up to 65535", |it| u16::try_from(number(it)?).ok());
        let share = match (field(value, "generation", NUMBER, number)?, small("slot")?, small("limit")?) {
            (None, None, None) => return Ok(grant),
            (generation, slot, limit) => Share {
                generation: generation.ok_or_else(|| missing("generation"))?,
                slot: slot.ok_or_else(|| missing("slot"))?,
                limit: limit.ok_or_else(|| missing("limit"))?,
            },
        };
        // A fence would store a greater generation, and then reject later holders.
        if share.generation > grant.token {
            return Err(Invalid::Grant("`generation` must not exceed `token`".into()));
        }
        if share.slot >= share.limit {
            return Err(Invalid::Grant("`slot` must be less than `limit`".into()));
        }
        Ok(Self { share: Some(share), ..grant })
    }
}

fn missing(name: &str) -> Invalid {
    Invalid::Grant(format!("`{name}` is missing"))
}

pub(crate) fn parse(json: &str) -> Result<Value, Invalid> {
    let json = json.strip_prefix('\u{feff}').unwrap_or(json);
    serde_json::from_str(json).map_err(|error| Invalid::Grant(format!("not valid JSON: {error}")))
}

/// Reads a field. A missing field and `null` are both `None`.
fn field<'a, T>(
    object: &'a Value,
    name: &str,
    expected: &str,
    read: impl FnOnce(&'a Value) -> Option<T>,
) -> Result<Option<T>, Invalid> {
    let invalid = || Invalid::Grant(format!("`{name}` must be {expected}"));
    object.get(name).filter(|value| !value.is_null()).map(|value| read(value).ok_or_else(invalid)).transpose()
}

fn number(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_round_trips_extreme_values() {
        let grant = PortableGrant {
            key: "\"\\\0é😀".into(),
            token: u64::MAX,
            owner: u64::MAX - 1,
            domain: Some(Domain([0xab; 16])),
            remaining: Duration::from_millis(248_750),
            share: None,
        };
        assert_eq!(PortableGrant::from_json(&format!("\u{feff}{}\r\n", grant.to_json())).unwrap(), grant);
        let list = format!("[{0},{0}]", grant.to_json());
        assert_eq!(PortableGrant::list_from_json(&list).unwrap(), [grant.clone(), grant]);
        assert_eq!(PortableGrant::list_from_json(r#"{"key":"k","token":7,"new":1}"#).unwrap()[0].token, 7);
    }

    #[test]
    fn share_round_trips_and_is_validated() {
        let mut portable = PortableGrant::new("k", u64::MAX);
        portable.share = Some(Share::new(u64::MAX - 1, 65_534, 65_535));
        assert_eq!(PortableGrant::from_json(&portable.to_json()).unwrap(), portable);
        for (fields, expected) in [
            (r#""slot":0,"limit":2"#, "`generation` is missing"),
            (r#""generation":"5","limit":2"#, "`slot` is missing"),
            (r#""generation":"5","slot":0,"limit":65536"#, "`limit` must be"),
            (r#""generation":"5","slot":2,"limit":2"#, "`slot` must be less"),
            (r#""generation":"8","slot":0,"limit":2"#, "`generation` must not exceed"),
        ] {
            let error =
                PortableGrant::from_json(&format!(r#"{{"key":"k","token":"7",{fields}}}"#)).unwrap_err();
            assert!(error.is_invalid_input() && error.to_string().contains(expected), "{fields}: {error}");
        }
    }

    #[test]
    fn errors_name_the_invalid_field() {
        for (json, expected) in [
            ("", "not valid JSON"),
            ("[]", "JSON object"),
            (r#"{"token":"1"}"#, "`key` is missing"),
            (r#"{"key":"a b","token":"1"}"#, "0x20"),
            (r#"{"key":"k"}"#, "`token` is missing"),
            (r#"{"key":"k","token":1.8e19}"#, "`token` must be"),
            (r#"{"key":"k","token":"-1"}"#, "`token` must be"),
            (r#"{"key":"k","token":"1","owner":true}"#, "`owner` must be"),
            (r#"{"key":"k","token":"1","domain":"x"}"#, "`domain` must be"),
            (r#"{"key":"k","token":"1","remaining":-1}"#, "`remaining` must be"),
        ] {
            let error = PortableGrant::from_json(json).unwrap_err();
            assert!(error.is_invalid_input() && error.to_string().contains(expected), "{json}: {error}");
        }
    }
}
