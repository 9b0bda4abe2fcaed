//! Round-robin selection among eligible sessions.
//!
//! A write costs as much as ten requests, on both sides. Sessions with the leader therefore rotate per
//! write, so that concurrent requests share one. If no leader is known, each request tries a different
//! server.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Maximum requests per batch. The server can process one batch while the next is built, and a burst is
/// spread evenly over the connections, each of which has a server-side limit.
pub(crate) const MAX_BATCH: usize = 32;

/// How many writes stay on the session of a contended key.
const STICKY_WRITES: usize = 64;

/// With more pending acquires, an even spread matters more than the number of writes.
const MAX_STICKY_PENDING: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Rotation {
    /// A request counter that moves to a multiple of `MAX_BATCH` when a batch ends.
    requests: AtomicUsize,
    /// The number of writes until the rotation resumes.
    sticky_writes: AtomicUsize,
}

impl Rotation {
    /// The batch number of the next request. Unless `leads` is set, each request is its own batch.
    pub(super) fn next(&self, leads: bool) -> usize {
        // A lost update only lengthens a batch, which does not justify an atomic addition for every request.
        let requests = self.requests.load(Ordering::Relaxed);
        self.requests.store(requests.wrapping_add(if leads { 1 } else { MAX_BATCH }), Ordering::Relaxed);
        requests / MAX_BATCH
    }

    /// Moves to the other session, which an acquire had to use to stay behind the earlier ones of its key.
    /// Otherwise contended keys would split most batches into two writes.
    pub(super) fn follow(&self, pending_acquires: usize) {
        if pending_acquires <= MAX_STICKY_PENDING {
            self.requests.fetch_add(MAX_BATCH, Ordering::Relaxed);
            self.sticky_writes.store(STICKY_WRITES, Ordering::Relaxed);
        }
    }

    /// Ends the batch because a session has dequeued its requests. Later ones would miss that write.
    pub(super) fn end_batch(&self) {
        let decrement = |writes: usize| writes.checked_sub(1);
        let stays = self.sticky_writes.try_update(Ordering::Relaxed, Ordering::Relaxed, decrement).is_ok();
        let rounded = |count: usize| {
            if stays { Some(count - count % MAX_BATCH) } else { count.checked_next_multiple_of(MAX_BATCH) }
        };
        // On overflow, the batch simply runs to its full size.
        let _ = self.requests.try_update(Ordering::Relaxed, Ordering::Relaxed, rounded);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_ends_when_dequeued_or_full() {
        let rotation = Rotation::default();
        let batches = |requests| (0..requests).map(|_| rotation.next(true)).collect::<Vec<_>>();
        assert_eq!(batches(3), [0; 3]);
        // An empty batch is not skipped, or one of two sessions would never be used.
        rotation.end_batch();
        rotation.end_batch();
        assert_eq!(batches(1), [1]);
        rotation.end_batch();
        assert_eq!(batches(2 * MAX_BATCH), [[2; MAX_BATCH], [3; MAX_BATCH]].concat());
        assert_eq!([rotation.next(false), rotation.next(false)], [4, 5]);
    }

    #[test]
    fn follows_a_contended_key_for_some_writes_except_in_a_burst() {
        let rotation = Rotation::default();
        let write = || (rotation.next(true), rotation.end_batch()).0;
        rotation.follow(MAX_STICKY_PENDING + 1);
        assert_eq!([write(), write()], [0, 1]);
        rotation.follow(2);
        assert!((0..=STICKY_WRITES).all(|_| write() == 3));
        assert_eq!(write(), 4);
    }
}
