//! The sequence of a client's owner IDs.
//!
//! Processes that are restored from one memory snapshot inherit the same sequence, and a waiter that reattaches with
//! the holder's ID takes over its grant. A restore cannot be detected, so an idle client always skips a random number
//! of IDs.
//!
//! Restarting at a random ID would separate old clients better, but an ordinary client could then repeat the ID of its
//! own minimum hold or detached grant. The sequence therefore only advances, which also preserves the call order.
//!
//! The gaps separate clones only if the source of randomness is reseeded after a restore. Without the feature `ring`,
//! that depends on the application's TLS provider. Clones also share their first ID, so after a failover, the server can
//! show one clone's address for another's lock.

use std::sync::atomic::{AtomicU64, Ordering};

/// The nth gap is at most this divided by n. A server attributes an ID to its client only within 15 × 2^32 of the first,
/// and all gaps together stay below 12 × 2^32. On average, they use half of that.
const MAX_GAP: u64 = 1 << 31;

#[derive(Debug)]
pub(super) struct Owners {
    next: AtomicU64,
    gaps: AtomicU64,
}

impl Owners {
    pub(super) const fn new(first: u64) -> Self {
        Self { next: AtomicU64::new(first), gaps: AtomicU64::new(0) }
    }

    /// Returns an unused ID, after a gap if there is a `random` number.
    pub(super) fn allocate(&self, random: Option<u64>) -> u64 {
        let max_gap = || MAX_GAP / self.gaps.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        let gap = random.map_or(0, |random| random % (max_gap() + 1));
        self.next.fetch_add(gap + 1, Ordering::Relaxed).wrapping_add(gap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_only_advance_and_stay_attributable() {
        let sources: [fn(u64) -> Option<u64>; 4] =
            [|_| None, |_| Some(0), |_| Some(u64::MAX), |nth| Some(MAX_GAP / nth)];
        for random in sources {
            let first = u64::MAX - 5;
            let owners = Owners::new(first);
            let offsets: Vec<_> =
                (1..100_000).map(|nth| owners.allocate(random(nth)).wrapping_sub(first)).collect();
            assert!(offsets.is_sorted_by(|earlier, later| earlier < later));
            assert!(offsets.last() < Some(&(7 << 32)));
        }
    }
}
