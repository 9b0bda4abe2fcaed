//! A lock-free, allocation-free histogram of durations.

use std::array::from_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The inclusive upper bound of each bucket in microseconds. They range from an in-memory grant to
/// the longest wait.
const BOUNDS: [u64; 23] = [
    10,
    20,
    50,
    100,
    200,
    500,
    1_000,
    2_000,
    5_000,
    10_000,
    20_000,
    50_000,
    100_000,
    200_000,
    500_000,
    1_000_000,
    2_000_000,
    5_000_000,
    10_000_000,
    20_000_000,
    50_000_000,
    100_000_000,
    200_000_000,
];

/// A histogram of durations. The last bucket counts those that exceed every bound.
#[derive(Debug, Default)]
pub struct Histogram {
    counts: [AtomicU64; BOUNDS.len() + 1],
    sum_nanos: AtomicU64,
}

impl Histogram {
    /// Records a duration. Safe to call concurrently.
    pub fn observe(&self, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let bucket = BOUNDS.partition_point(|bound| bound * 1_000 < nanos);
        if let Some(count) = self.counts.get(bucket) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        self.sum_nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// The current counts.
    #[must_use]
    pub fn snapshot(&self) -> HistogramSnapshot {
        HistogramSnapshot {
            counts: from_fn(|bucket| {
                self.counts.get(bucket).map_or(0, |count| count.load(Ordering::Relaxed))
            }),
            sum_nanos: self.sum_nanos.load(Ordering::Relaxed),
        }
    }
}

/// The counts of a [`Histogram`] at one moment, or the difference between two moments.
///
/// ```
/// use std::time::Duration;
/// use ticketing_cluster::Histogram;
///
/// let histogram = Histogram::default();
/// histogram.observe(Duration::from_secs(9));
/// let earlier = histogram.snapshot();
/// histogram.observe(Duration::from_micros(700));
/// let lately = histogram.snapshot().since(&earlier);
/// assert_eq!((lately.count(), lately.sum()), (1, Duration::from_micros(700)));
/// assert_eq!(lately.quantile(0.99), Some(Duration::from_micros(995)), "between 0.5 and 1 ms");
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistogramSnapshot {
    counts: [u64; BOUNDS.len() + 1],
    sum_nanos: u64,
}

impl HistogramSnapshot {
    /// The observations made since an earlier snapshot of the same histogram.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let before = |bucket| earlier.counts.get(bucket).copied().unwrap_or(0);
        let mut counts = self.counts;
        counts
            .iter_mut()
            .enumerate()
            .for_each(|(bucket, count)| *count = count.saturating_sub(before(bucket)));
        Self { counts, sum_nanos: self.sum_nanos.saturating_sub(earlier.sum_nanos) }
    }

    /// The number of observations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of all observations.
    #[must_use]
    pub const fn sum(&self) -> Duration {
        Duration::from_nanos(self.sum_nanos)
    }

    /// Each bucket bound with the number of observations at or below it.
    pub fn cumulative(&self) -> impl Iterator<Item = (Duration, u64)> {
        let counts = self.counts.iter().scan(0, |sum, count| {
            *sum += count;
            Some(*sum)
        });
        BOUNDS.into_iter().map(Duration::from_micros).zip(counts)
    }

    /// Estimates the quantile `share` (0 to 1) by linear interpolation within its bucket, as
    /// Prometheus does. Returns `None` if there are no observations.
    #[must_use]
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let count = self.count();
        if count == 0 {
            return None;
        }
        let rank = share.clamp(0.0, 1.0) * count as f64;
        let (mut lower, mut below) = (Duration::ZERO, 0);
        for (upper, upto) in self.cumulative() {
            if upto > below && upto as f64 >= rank {
                let part = ((rank - below as f64) / (upto - below) as f64).max(0.0);
                return Some(lower + (upper - lower).mul_f64(part));
            }
            (lower, below) = (upper, upto);
        }
        // The quantile exceeds every bound, so report the highest.
        Some(lower)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_bounds_are_inclusive() {
        let histogram = Histogram::default();
        let bound = Duration::from_millis(1);
        for time in [bound, bound + Duration::from_nanos(1), Duration::ZERO, Duration::MAX] {
            histogram.observe(time);
        }
        let snapshot = histogram.snapshot();
        let upto = |bound| snapshot.cumulative().find(|&(upper, _)| upper == bound).unwrap().1;
        assert_eq!((upto(Duration::from_micros(500)), upto(bound), upto(bound * 2)), (1, 2, 3));
        assert_eq!((snapshot.cumulative().last().unwrap().1, snapshot.count()), (3, 4));
    }

    #[test]
    fn a_quantile_lies_in_the_bucket_of_its_rank() {
        let histogram = Histogram::default();
        assert_eq!(histogram.snapshot().quantile(0.5), None);
        (0..90).for_each(|_| histogram.observe(Duration::from_micros(15)));
        (0..10).for_each(|_| histogram.observe(Duration::from_secs(1000)));
        let quantile = |share| histogram.snapshot().quantile(share).unwrap();
        assert_eq!(quantile(0.0), Duration::from_micros(10));
        assert_eq!(quantile(0.45), Duration::from_micros(15));
        assert_eq!(quantile(0.9), Duration::from_micros(20));
        assert_eq!(quantile(0.99), Duration::from_secs(200), "capped at the highest bound");
    }
}
