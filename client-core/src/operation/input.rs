//! Argument validation, done before anything is sent. Values are never clamped. Fractional seconds are
//! rounded up because the wire protocol uses whole seconds.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use ticketing_protocol::limits::{LEASE_SECS, MAX_WAIT_SECS, UNLIMITED_HOLDERS};
use ticketing_protocol::{Extensions, Key, Value};

use crate::config::address::BadAddress;
use crate::config::options::{AcquireOptions, HoldOptions};
use crate::session::USABLE_LEASE_PER_MILLE;
use crate::state::lifecycle::Rules;
use crate::system::clock::nanos;
use crate::types::error_kind::ErrorKind;
use crate::types::message::Message;

/// An invalid argument or API misuse.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Invalid {
    /// An error that names options, which a binding spells in its own way.
    #[error("{0}")]
    Named(Message),
    #[error("cannot set the limit of an acquire that has started; use its placement")]
    AlreadyStarted,
    #[error("the elector was already started")]
    ElectorStarted,
    #[error("the elector was stopped and cannot be started; create a new one")]
    ElectorStopped,
    #[error("an async elector must be started inside a tokio runtime")]
    ElectorRuntime,
    #[error("cannot change the limit of an exclusive acquire")]
    NotShared,
    #[error("the server rejected the value: the grant is shared, or already has another value")]
    ConflictingValue,
    #[error("{0}")]
    Address(BadAddress),
    #[error("no address given: specify at least one server as host:port")]
    NoAddress,
    #[error("invalid limit of 0 pending requests: must be at least 1")]
    MaxPending,
    #[error("the async client must be built inside a tokio runtime (the blocking client has its own)")]
    NoRuntime,
    #[error("only an indeterminate acquire can be verified, but the error kind is {0}")]
    NotIndeterminate(ErrorKind),
    #[error("acquire was already verified and its ticket returned")]
    AlreadyVerified,
    #[error("acquire has already completed; start a new one")]
    AlreadyCompleted,
    #[error(
        "invalid {}: expected {} to {} distinct locks, got {}",
        .0, MULTI_LOCK_KEYS.start(), MULTI_LOCK_KEYS.end(), if *.1 == 0 { "none" } else { "more" }
    )]
    KeyCount(&'static str, usize),
    #[error("invalid keys: the list has more than {MAX_KEY_LIST} elements")]
    KeyList,
    #[error("invalid grant: {0}")]
    Grant(String),
}

impl Invalid {
    /// A misuse. Names in the template are in backticks.
    pub(crate) fn named(template: &'static str) -> Self {
        Self::Named(Message::new(template))
    }

    /// The message "invalid `name`", followed by the `problem`.
    pub(crate) fn option(name: &str, problem: impl Display) -> Self {
        Self::Named(Message::new("invalid ").name(name).text(problem))
    }

    pub(crate) fn key(problem: impl Display) -> Self {
        Self::Named(Message::from(problem.to_string()).template("; `key_for` maps any name to a valid key"))
    }

    pub(crate) fn shared_multi_lock() -> Self {
        Self::named("a multi-lock acquire is exclusive: omit `shared` and `limit`")
    }

    pub(crate) fn late_option(name: &str) -> Self {
        Self::Named(Message::new("cannot set ").name(name).text(" on an acquire that has started"))
    }
}

/// The number of distinct keys that a multi-lock acquire accepts.
pub const MULTI_LOCK_KEYS: RangeInclusive<usize> = 1..=256;

/// The length limit of a key list, including duplicates.
pub const MAX_KEY_LIST: usize = 4096;

pub(crate) const MAX_LEASE: Duration = Duration::from_secs(*LEASE_SECS.end() as u64);

/// The longest wait. One frame carries at most [`MAX_WAIT_SECS`].
const MAX_LONG_WAIT_SECS: u32 = 24 * 3600;

/// Validated acquire options, in wire units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AcquireParams {
    pub(crate) wait_secs: u32,
    pub(crate) lease_secs: u8,
    /// The maximum number of holders; 1 for an exclusive lock.
    pub(crate) limit: u16,
    /// The extensions that the server must support. With any, the acquire is sent as `S`.
    pub(crate) extensions: Extensions,
    /// In nanoseconds.
    pub(crate) min_remaining: u64,
    /// See [`Acquire::resolve`](crate::Acquire::resolve).
    pub(crate) resolve: bool,
    /// See [`TicketBroker::hold`](crate::TicketBroker::hold).
    pub(crate) is_hold: bool,
    /// Whether a `hold` may outlast its first lease.
    pub(crate) needs_renewal: bool,
    /// See [`hold_renewal_secs`].
    pub(crate) max_renewal_secs: Option<u8>,
}

impl AcquireParams {
    /// Placeholder for an acquire that failed validation.
    pub(crate) const NONE: Self = Self {
        wait_secs: 0,
        lease_secs: 0,
        limit: 1,
        extensions: Extensions::NONE,
        min_remaining: 0,
        resolve: false,
        is_hold: false,
        needs_renewal: false,
        max_renewal_secs: None,
    };

    pub(crate) fn check(options: &AcquireOptions) -> Result<Self, Invalid> {
        let AcquireOptions { wait, lease, min_remaining } = *options;
        let Some(wait_secs) = whole_secs::<u32>(wait).filter(|&secs| secs <= MAX_LONG_WAIT_SECS) else {
            let problem =
                format!(" of {} s: must be at most {MAX_LONG_WAIT_SECS} s (24 hours)", wait.as_secs_f64());
            return Err(Invalid::option("wait", problem));
        };
        let lease_secs = check_lease(lease)?;
        let min_remaining = min_remaining.unwrap_or_default();
        // The usable part of a new lease at zero latency.
        let max = Duration::from_millis(u64::from(lease_secs) * USABLE_LEASE_PER_MILLE);
        if min_remaining >= max {
            let (wanted, lease, max) = (secs(&min_remaining), secs(&lease), secs(&max));
            let problem = format!(" of {wanted} for a lease of {lease}: must be less than {max}");
            return Err(Invalid::option("min_remaining", problem));
        }
        let params = Self { wait_secs, lease_secs, min_remaining: nanos(min_remaining), ..Self::NONE };
        Ok(if params.is_long() { Self { extensions: Extensions::SHARES, ..params } } else { params })
    }

    /// Whether the wait exceeds what one frame carries.
    pub(crate) fn is_long(&self) -> bool {
        self.wait_secs > u32::from(MAX_WAIT_SECS)
    }

    /// What the state machine of the grant needs to know.
    pub(crate) fn rules(&self) -> Rules {
        let &Self { is_hold, lease_secs, max_renewal_secs, .. } = self;
        Rules {
            is_hold,
            lacks_renewal: false,
            lease_secs,
            renewal_secs: max_renewal_secs.map_or(lease_secs, |max| lease_secs.min(max)),
        }
    }

    pub(crate) fn is_extended(&self) -> bool {
        self.extensions != Extensions::NONE
    }
}

/// Validates a limit of at least `min` holders.
pub(crate) fn check_limit(limit: i64, min: u16) -> Result<u16, Invalid> {
    let invalid = || Invalid::option("limit", format!(" of {limit}: must be {min} to {UNLIMITED_HOLDERS}"));
    u16::try_from(limit).ok().filter(|&limit| limit >= min).ok_or_else(invalid)
}

/// Validates the key and the value of a campaign.
pub(crate) fn check_value(key: &str, value: &str) -> Result<(), Invalid> {
    let value = Value::new(Key::new(key).map_err(Invalid::key)?, value);
    value.map(drop).map_err(|problem| Invalid::option("value", format!(": {problem}")))
}

/// Validates a lease and converts it to whole seconds.
pub(crate) fn check_lease(lease: Duration) -> Result<u8, Invalid> {
    whole_secs::<u8>(lease).filter(|secs| LEASE_SECS.contains(secs)).ok_or_else(|| {
        let (secs, min, max) = (lease.as_secs_f64(), LEASE_SECS.start(), LEASE_SECS.end());
        let message =
            Message::new("invalid `lease`").text(format!(" of {secs} s: must be {min} s to {max} s"));
        if lease.is_zero() {
            return Invalid::Named(message);
        }
        // Most other lock libraries count in milliseconds.
        let as_millis = secs / 1000.0;
        let is_plausible = (f64::from(*min)..=f64::from(*max)).contains(&as_millis);
        let unit = is_plausible.then(|| format!("; if you meant milliseconds, pass {as_millis} s"));
        Invalid::Named(message.text(unit.unwrap_or_default()).template(
            "; use `keep` to hold a lock for longer, which `hold` does by default; a reservation \
             belongs in the database, not in a lock",
        ))
    })
}

/// The longest renewal of a `hold`, given its lease before a minimum hold has raised it. Renewing the raised one
/// would make a crashed process hold the lock past the job's next firing.
pub(crate) fn hold_renewal_secs(lease: Duration) -> u8 {
    whole_secs(lease.max(HoldOptions::LEASE)).unwrap_or(u8::MAX)
}

/// Raises a lease to the minimum hold, as far as a lease can last. A lease of 0 stays invalid.
pub(crate) fn lease_for_min_hold(lease: Duration, min_hold: Duration) -> Result<Duration, Invalid> {
    check_min_hold(min_hold)?;
    Ok(if lease.is_zero() { lease } else { lease.max(min_hold.min(MAX_LEASE)) })
}

/// Rejects a minimum hold that no server's maximum hold time can reach.
pub(crate) fn check_min_hold(hold: Duration) -> Result<(), Invalid> {
    whole_secs::<u32>(hold).map(drop).ok_or_else(|| {
        let secs = hold.as_secs_f64();
        Invalid::option("hold_at_least", format!(" of {secs} s: must be at most the server's --max-hold"))
    })
}

pub(crate) fn check_key(key: &str) -> Result<(), Invalid> {
    Key::new(key).map(drop).map_err(Invalid::key)
}

/// Rounds up to whole seconds. `None` if they do not fit.
pub(crate) fn whole_secs<T: TryFrom<u64>>(duration: Duration) -> Option<T> {
    let up = u64::from(duration.subsec_nanos() > 0);
    duration.as_secs().checked_add(up).and_then(|secs| T::try_from(secs).ok())
}

/// Formats a duration in seconds, with millisecond precision.
pub(crate) fn secs(duration: &Duration) -> String {
    let millis = duration.as_secs_f64() * 1000.0;
    format!("{} s", millis.round() / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn params(wait: f64, lease: f64) -> Result<(u32, u8), Invalid> {
        let options = AcquireOptions {
            wait: Duration::from_secs_f64(wait),
            lease: Duration::from_secs_f64(lease),
            min_remaining: None,
        };
        AcquireParams::check(&options).map(|params| (params.wait_secs, params.lease_secs))
    }

    #[test]
    fn a_minimum_hold_must_fit_32_bits_of_seconds() {
        let longest = Duration::from_secs(u32::MAX.into());
        assert!(check_min_hold(longest).is_ok());
        assert!(names(check_min_hold(longest + Duration::from_secs(1)), "hold_at_least"));
    }

    fn names<T>(result: Result<T, Invalid>, option: &str) -> bool {
        result
            .is_err_and(|it| matches!(it, Invalid::Named(message) if message.parts().nth(1) == Some(option)))
    }

    #[test]
    fn fractions_are_rounded_up() {
        for (wait, lease, expected) in [
            (0.0, 1.0, (0, 1)),
            (0.001, 0.5, (1, 1)),
            (254.5, 249.1, (255, 250)),
            (255.0, 250.0, (255, 250)),
            (86_399.5, 1.0, (86_400, 1)),
            (1.000_000_001, 1.000_000_001, (2, 2)),
        ] {
            assert_eq!(params(wait, lease).unwrap(), expected);
        }
    }

    #[test]
    fn out_of_range_values_are_rejected_not_clamped() {
        for lease in [0.0, 250.1, 251.0, 256.0, 1e9] {
            assert!(names(params(1.0, lease), "lease"), "{lease}");
        }
        for wait in [86_400.1, 86_401.0, 1e9, 4_294_967_296.0] {
            assert!(names(params(wait, 1.0), "wait"), "{wait}");
        }
        let message = params(1.0, 250.000_000_1).unwrap_err().to_string();
        assert_eq!(
            message,
            "invalid lease of 250.0000001 s: must be 1 s to 250 s; use keep to hold a lock for longer, \
             which hold does by default; a reservation belongs in the database, not in a lock"
        );
        let message = params(1.0, 30_000.0).unwrap_err().to_string();
        assert!(message.contains("250 s; if you meant milliseconds, pass 30 s; use keep"), "{message}");
        let longest = AcquireOptions { wait: Duration::MAX, ..AcquireOptions::default() };
        assert!(names(AcquireParams::check(&longest), "wait"));
        // The 0.5% drift margin applies to the lease after rounding up.
        let with_min = |min_remaining| AcquireOptions {
            lease: Duration::from_millis(1_500),
            min_remaining: Some(min_remaining),
            ..AcquireOptions::default()
        };
        for too_much in [1_990, 1_995, 2_000, 2_001] {
            let result = AcquireParams::check(&with_min(Duration::from_millis(too_much)));
            assert!(names(result, "min_remaining"), "{too_much}");
        }
        let max = Duration::from_millis(1_990) - Duration::from_nanos(1);
        assert_eq!(
            AcquireParams::check(&with_min(max)).map(|params| params.min_remaining).ok(),
            Some(1_989_999_999)
        );
    }

    #[test]
    fn key_errors_name_the_violated_rule() {
        for (key, rule) in [("", "empty"), ("a b", "0x20"), ("a\n", "0x0a"), (&"k".repeat(129), "129 bytes")]
        {
            let text = check_key(key).unwrap_err().to_string();
            assert!(text.contains(rule) && text.contains("key_for"), "{text}");
        }
    }
}
