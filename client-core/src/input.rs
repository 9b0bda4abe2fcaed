//! The rules of arguments, checked before anything is sent. Nothing is clamped;
//! only fractions of a second are rounded up, since the wire has whole ones.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::limits::{LEASE_SECS, MAX_WAIT_SECS};
use ticketing_protocol::{InvalidKey, Key};

use crate::address::BadAddress;
use crate::clock::nanos;
use crate::error_kind::ErrorKind;
use crate::options::AcquireOptions;
use crate::session::USABLE_LEASE_PER_MILLE;

/// Which rule an argument breaks.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Invalid {
    #[error("{0}")]
    Key(InvalidKey),
    #[error("a lease of {} s; it must be {} s to {} s", .0.as_secs_f64(), LEASE_SECS.start(), LEASE_SECS.end())]
    Lease(Duration),
    #[error("a wait of {} s; it must be at most {MAX_WAIT_SECS} s", .0.as_secs_f64())]
    Wait(Duration),
    #[error(
        "{} of a lease of {} can never be left at its grant: less than {} is",
        secs(.min_remaining), secs(.lease), secs(.most)
    )]
    MinRemaining { min_remaining: Duration, lease: Duration, most: Duration },
    #[error("{0}")]
    Address(BadAddress),
    #[error("no address was given; name at least one server as host:port")]
    NoAddress,
    #[error("the secret is given twice, as secret and as token, its older name; give secret alone")]
    TwoSecrets,
    #[error("at most 0 pending requests: nothing could ever be sent")]
    MaxPending,
    #[error("a broker must be built inside a tokio runtime (the blocking client brings its own)")]
    NoRuntime,
    #[error("the thread of the blocking client cannot be started: {0}")]
    NoThread(std::io::Error),
    #[error("only an indeterminate acquire can be verified, and this one is {0}")]
    NotIndeterminate(ErrorKind),
    #[error("this acquire was verified before, and its ticket was handed out then")]
    AlreadyVerified,
    #[error("this acquire has told its outcome before; begin another one")]
    AlreadyCompleted,
    #[error("this ticket is kept already, up to the end that was named first")]
    AlreadyKept,
    #[error(
        "{} to {} locks can be asked for together, not {}{}",
        MULTI_LOCK_KEYS.start(), MULTI_LOCK_KEYS.end(), if .0 > MULTI_LOCK_KEYS.end() { "as many as " } else { "" }, .0
    )]
    HowMany(usize),
    #[error("key {0} of those that were asked for together: {1}")]
    KeyAt(usize, InvalidKey),
    #[error("{0:?} is asked for twice, and would wait for itself")]
    DuplicateKey(Arc<str>),
}

/// How many locks can be acquired together.
pub const MULTI_LOCK_KEYS: RangeInclusive<usize> = 2..=32;

/// What an acquire asks for, in the units of the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AcquireParams {
    pub(crate) wait_secs: u8,
    pub(crate) lease_secs: u8,
    /// In nanoseconds.
    pub(crate) min_remaining: u64,
}

impl AcquireParams {
    /// For an acquire that is refused.
    pub(crate) const NONE: Self = Self { wait_secs: 0, lease_secs: 0, min_remaining: 0 };

    pub(crate) fn check(options: &AcquireOptions) -> Result<Self, Invalid> {
        let AcquireOptions { wait, lease, min_remaining } = *options;
        // A byte on the wire, of which every value is legal.
        let wait_secs = whole_secs(wait).ok_or(Invalid::Wait(wait))?;
        let lease_secs = check_lease(lease)?;
        let min_remaining = min_remaining.unwrap_or_default();
        // What is left of a fresh lease, had its grant come in no time at all.
        let most = Duration::from_millis(u64::from(lease_secs) * USABLE_LEASE_PER_MILLE);
        if min_remaining >= most {
            return Err(Invalid::MinRemaining { min_remaining, lease, most });
        }
        Ok(Self { wait_secs, lease_secs, min_remaining: nanos(min_remaining) })
    }
}

/// A lease as the wire has it.
pub(crate) fn check_lease(lease: Duration) -> Result<u8, Invalid> {
    whole_secs(lease).filter(|secs| LEASE_SECS.contains(secs)).ok_or(Invalid::Lease(lease))
}

pub(crate) fn check_key(key: &str) -> Result<(), Invalid> {
    Key::new(key).map(drop).map_err(Invalid::Key)
}

fn whole_secs(duration: Duration) -> Option<u8> {
    let up = u64::from(duration.subsec_nanos() > 0);
    duration.as_secs().checked_add(up).and_then(|secs| u8::try_from(secs).ok())
}

/// A duration as people write it, to the millisecond.
pub(crate) fn secs(duration: &Duration) -> String {
    let millis = duration.as_secs_f64() * 1000.0;
    format!("{} s", millis.round() / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn params(wait: f64, lease: f64) -> Result<(u8, u8), Invalid> {
        let options = AcquireOptions {
            wait: Duration::from_secs_f64(wait),
            lease: Duration::from_secs_f64(lease),
            min_remaining: None,
        };
        AcquireParams::check(&options).map(|params| (params.wait_secs, params.lease_secs))
    }

    #[test]
    fn fractions_are_rounded_up() {
        for (wait, lease, expected) in [
            (0.0, 1.0, (0, 1)),
            (0.001, 0.5, (1, 1)),
            (254.5, 249.1, (255, 250)),
            (255.0, 250.0, (255, 250)),
            (1.000_000_001, 1.000_000_001, (2, 2)),
        ] {
            assert_eq!(params(wait, lease).unwrap(), expected);
        }
    }

    #[test]
    fn what_is_out_of_range_is_refused_and_never_clamped() {
        for lease in [0.0, 250.1, 251.0, 256.0, 1e9] {
            assert!(matches!(params(1.0, lease), Err(Invalid::Lease(_))), "{lease}");
        }
        for wait in [255.1, 256.0, 1e9] {
            assert!(matches!(params(wait, 1.0), Err(Invalid::Wait(_))), "{wait}");
        }
        let told = params(1.0, 250.000_000_1).unwrap_err().to_string();
        assert_eq!(told, "a lease of 250.0000001 s; it must be 1 s to 250 s");
        let longest = AcquireOptions { wait: Duration::MAX, ..AcquireOptions::default() };
        assert!(matches!(AcquireParams::check(&longest), Err(Invalid::Wait(_))));
        // Half a percent of a lease is never counted on; the lease is that of the wire.
        let wanting = |min_remaining| AcquireOptions {
            lease: Duration::from_millis(1_500),
            min_remaining: Some(min_remaining),
            ..AcquireOptions::default()
        };
        for too_much in [1_990, 1_995, 2_000, 2_001] {
            let refused = AcquireParams::check(&wanting(Duration::from_millis(too_much)));
            assert!(matches!(refused, Err(Invalid::MinRemaining { .. })), "{refused:?}");
        }
        let most = Duration::from_millis(1_990) - Duration::from_nanos(1);
        assert_eq!(
            AcquireParams::check(&wanting(most)).map(|params| params.min_remaining).ok(),
            Some(1_989_999_999)
        );
    }

    #[test]
    fn the_broken_rule_of_a_key_is_named() {
        for (key, rule) in [("", "empty"), ("a b", "0x20"), ("a\n", "0x0a"), (&"k".repeat(129), "129 bytes")]
        {
            let text = check_key(key).unwrap_err().to_string();
            assert!(text.contains(rule), "{text}");
        }
    }
}
