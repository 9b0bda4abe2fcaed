//! Timestamps for the admin API.

use std::time::{SystemTime, UNIX_EPOCH};

/// Unix time in milliseconds, or 0 if the clock is set before 1970.
pub(crate) fn unix_millis(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
