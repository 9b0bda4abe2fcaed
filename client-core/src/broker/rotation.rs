//! Whose turn it is among the sessions that may be asked.
//!
//! A write costs as much as ten requests, on both ends. So sessions with the leader take turns by the
//! write: what is asked for together leaves together. Where no leader is known, each request tries another
//! server.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Requests of one turn, at most. The server works on them while the next ones are made, and a crowd is
/// spread evenly over the connections, each of which has a limit there.
const MOST: usize = 32;

/// Counts requests, and skips what is left of a turn that ends.
#[derive(Debug, Default)]
pub(super) struct Rotation(AtomicUsize);

impl Rotation {
    /// The turn of the next request, among sessions that are known to lead or not.
    pub(super) fn next(&self, leads: bool) -> usize {
        self.0.fetch_add(if leads { 1 } else { MOST }, Ordering::Relaxed) / MOST
    }

    /// A session has taken its requests: what comes now is too late to leave with them.
    pub(super) fn end_batch(&self) {
        let rounded = |count: usize| count.checked_next_multiple_of(MOST);
        // At the end of all numbers one turn is a whole one.
        let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, rounded);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_lasts_until_its_requests_are_taken_or_it_is_full() {
        let rotation = Rotation::default();
        let turns = |requests| (0..requests).map(|_| rotation.next(true)).collect::<Vec<_>>();
        assert_eq!(turns(3), [0; 3]);
        // A turn without a request is not skipped, or one of two sessions would never be asked.
        rotation.end_batch();
        rotation.end_batch();
        assert_eq!(turns(1), [1]);
        rotation.end_batch();
        assert_eq!(turns(2 * MOST), [[2; MOST], [3; MOST]].concat());
        assert_eq!([rotation.next(false), rotation.next(false)], [4, 5]);
    }
}
