//! Latency histograms for the metrics and the status page.

use ticketing_cluster::{Histogram, HistogramSnapshot};

/// The latency histograms. They are lock-free, because every grant updates them.
#[derive(Debug, Default)]
pub(crate) struct Timings {
    /// From the arrival of an uncontended acquire to its response.
    pub(crate) grant: Histogram,
    /// From the arrival of a queued acquire to its grant.
    pub(crate) queue: Histogram,
    /// From the proposal of a batch until a quorum has committed it.
    pub(crate) commit: Histogram,
}

/// A snapshot of [`Timings`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TimingsSnapshot {
    /// See [`Timings::grant`].
    pub(crate) grant: HistogramSnapshot,
    /// See [`Timings::queue`].
    pub(crate) queue: HistogramSnapshot,
    /// See [`Timings::commit`]. Empty for a standalone in-memory server.
    pub(crate) commit: HistogramSnapshot,
}

impl Timings {
    pub(crate) fn snapshot(&self) -> TimingsSnapshot {
        TimingsSnapshot {
            grant: self.grant.snapshot(),
            queue: self.queue.snapshot(),
            commit: self.commit.snapshot(),
        }
    }
}
