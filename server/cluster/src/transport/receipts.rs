//! A follower's record of the log entries that reach it.
//!
//! To the leader, an append that the network has dropped looks like one that is slow to transfer or to persist.
//! Only the follower can tell them apart, so the leader [queries](crate::types::calls::kind::RECEIPTS) this record.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

use tokio::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct Receipts {
    count: AtomicU64,
    /// The appends and snapshots that have arrived, and are not acknowledged yet.
    unacknowledged: AtomicUsize,
    stall_reported_at: Mutex<Option<Instant>>,
}

/// Counts an append or a snapshot as unacknowledged until it is dropped.
#[must_use]
pub(crate) struct ReceiptGuard<'a>(&'a Receipts);

impl Receipts {
    /// Records that a part of an append or of a snapshot has arrived.
    pub(crate) fn record(&self) {
        self.count.fetch_add(1, Relaxed);
    }

    /// Records a complete append or snapshot, whose response may wait for the disk.
    pub(crate) fn track(&self) -> ReceiptGuard<'_> {
        self.unacknowledged.fetch_add(1, Relaxed);
        ReceiptGuard(self)
    }

    /// A number that differs from the previous one if entries have arrived or awaited the disk since then.
    pub(crate) fn sample(&self) -> u64 {
        if self.unacknowledged.load(Relaxed) > 0 {
            self.record();
        }
        self.count.load(Relaxed)
    }

    /// Records the time of the leader's report that this node is stalled, or withdraws the report.
    pub(crate) fn set_stall_reported_at(&self, time: Option<Instant>) {
        *self.stall_reported_at.lock().unwrap_or_else(PoisonError::into_inner) = time;
    }

    pub(crate) fn stall_reported_at(&self) -> Option<Instant> {
        *self.stall_reported_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ReceiptGuard<'_> {
    fn drop(&mut self) {
        self.0.unacknowledged.fetch_sub(1, Relaxed);
        self.0.record();
    }
}
