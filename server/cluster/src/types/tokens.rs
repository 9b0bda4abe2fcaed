//! The first fencing token of a new cluster, and of each epoch.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The maximum token floor. It leaves 2^40 tokens that fit a signed 64-bit column.
pub const MAX_TOKEN_FLOOR: u64 = (1 << 63) - (1 << 40);

/// The token of a clock in May 2109. Half of the signed 64-bit range remains above it.
const MAX_CLOCK_TOKEN: u64 = 1 << 62;

/// The mean length of a Gregorian year.
const SECS_PER_YEAR: u64 = 31_556_952;

/// The wall clock is so far ahead that it must be wrong. Tokens never fall again, so following it would exhaust them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the system clock is in the year {year}, but fencing tokens cannot start from a time after May 2109: \
     correct the clock"
)]
pub struct WrongClock {
    year: u64,
}

/// The first token of a cluster created now: the Unix time in milliseconds, shifted left by 20
/// bits. It exceeds the tokens of every earlier cluster unless the clock went backwards, and fits a
/// signed 64-bit column.
///
/// # Errors
/// [`WrongClock`] if the clock is beyond May 2109.
pub fn wall_clock_token() -> Result<u64, WrongClock> {
    token_at(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn token_at(unix_time: Duration) -> Result<u64, WrongClock> {
    let token = u64::try_from(unix_time.as_millis() << 20).ok().filter(|token| *token <= MAX_CLOCK_TOKEN);
    token.map(|token| token.max(1)).ok_or(WrongClock { year: 1970 + unix_time.as_secs() / SECS_PER_YEAR })
}

#[test]
fn only_a_plausible_clock_yields_a_token() {
    let last_ms = MAX_CLOCK_TOKEN >> 20;
    for (ms, token) in [(0, 1), (1, 1 << 20), (last_ms, MAX_CLOCK_TOKEN)] {
        assert_eq!(token_at(Duration::from_millis(ms)), Ok(token));
    }
    // From 2527 on, a shift of 64 bits would wrap around to a plausible token.
    for (ms, year) in [(last_ms + 1, 2109), (2 * last_ms, 2248), (4 * last_ms + 1, 2527)] {
        assert_eq!(token_at(Duration::from_millis(ms)), Err(WrongClock { year }));
    }
    assert!(token_at(Duration::MAX).is_err());
}
