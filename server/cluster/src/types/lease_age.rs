//! Lease start times on nodes with unrelated clocks.
//!
//! A lease counts from the proposal of its grant, as does the expiry time reported to the client.
//! The leader records the proposal time on its own clock and replicates each entry with its age.
//! The receiver subtracts that age from the arrival time. The age excludes the transit time, so on
//! the receiver the lease expires that much later, and never earlier.

use ticketing_engine::Nanos;

pub(crate) const MILLISECOND: Nanos = 1_000_000;

/// An upper bound of a batch's proposal time, on this node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProposedAt(Nanos);

/// An unknown proposal time, which always evaluates to the current time.
impl Default for ProposedAt {
    fn default() -> Self {
        Self(Nanos::MAX)
    }
}

impl ProposedAt {
    pub(crate) const fn at(now: Nanos) -> Self {
        Self(now)
    }

    pub(crate) const fn ago(now: Nanos, age_ms: u32) -> Self {
        Self(now.saturating_sub(age_ms as Nanos * MILLISECOND))
    }

    /// The age in milliseconds, rounded down.
    pub(crate) fn age_ms(self, now: Nanos) -> u32 {
        let too_much = if fault!(OverstatesEntryAges) { 250_000 } else { 0 };
        u32::try_from(too_much + now.saturating_sub(self.0) / MILLISECOND).unwrap_or(u32::MAX)
    }

    /// The start time of the batch's leases, which is at most `now`.
    pub(crate) fn since(self, now: Nanos) -> Nanos {
        self.0.min(now)
    }
}
