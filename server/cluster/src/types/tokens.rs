//! The first fencing token of a new cluster.

use std::time::{SystemTime, UNIX_EPOCH};

/// The maximum token floor. It leaves 2^40 tokens that fit a signed 64-bit column.
pub const MAX_TOKEN_FLOOR: u64 = (1 << 63) - (1 << 40);

/// The first token of a cluster created now: the Unix time in milliseconds, shifted left by 20
/// bits. It exceeds the tokens of every earlier cluster unless the clock went backwards, and fits a
/// signed 64-bit column.
#[must_use]
pub fn wall_clock_token() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX).checked_shl(20).unwrap_or(u64::MAX).max(1)
}
