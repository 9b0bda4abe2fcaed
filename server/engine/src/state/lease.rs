//! Lease time arithmetic.

use crate::types::{Nanos, SECOND};

/// Returns the lease end that is reported to the client: the time from the receipt of the request
/// to its proposal (`now`), plus the lease.
pub(crate) fn ends_ms(received: Nanos, now: Nanos, lease_secs: u8) -> u32 {
    let waited_ms = now.saturating_sub(received) / 1_000_000;
    let lease_ms = u32::from(lease_secs) * if fault!(ReportsDoubleLease) { 2000 } else { 1000 };
    u32::try_from(waited_ms).unwrap_or(u32::MAX).saturating_add(lease_ms)
}

/// A time of the engine's clock in whole seconds, for hold times. Signed, because a hold can start before
/// the clock does: the clock restarts with the machine.
pub(crate) fn seconds(now: Nanos) -> i32 {
    i32::try_from(now / SECOND).unwrap_or(i32::MAX)
}
