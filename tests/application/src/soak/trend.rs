//! Distinguishes a plateau from growth.
//!
//! Heaps and logs rise and fall in cycles, so a slope or a peak depends on where in its cycle a run ends. The
//! minimum over a whole cycle is what could not be reclaimed, and only a leak keeps raising it.

use std::fmt;

pub(super) struct Trend {
    /// The minimum in each quarter of the run, except for the first, which is the warm-up.
    floors: [u64; 3],
    pub(super) peak: u64,
}

impl Trend {
    /// `series` has times and values, in order. Returns `None` if a quarter has no sample.
    pub(super) fn of(series: &[(u64, u64)]) -> Option<Self> {
        let end = series.last()?.0 + 1;
        let floor = |quarter| series.iter().filter(|it| it.0 * 4 / end == quarter).map(|it| it.1).min();
        Some(Self { floors: [floor(1)?, floor(2)?, floor(3)?], peak: series.iter().map(|it| it.1).max()? })
    }

    /// Whether the floor has risen by more than `noise` and more than 3%, and has not stopped rising.
    pub(super) fn is_growing(&self, noise: u64) -> bool {
        let [first, middle, last] = self.floors;
        let tolerance = noise.max(first * 3 / 100);
        last > first + tolerance && last > middle + tolerance / 4
    }
}

impl fmt::Display for Trend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, middle, last] = self.floors;
        write!(f, "floors {first:6} {middle:6} {last:6}  peak {:6}", self.peak)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A value as a function of the time in seconds.
    type Shape = fn(u64) -> u64;

    /// In KiB.
    const PLATEAUS: [(&str, Shape); 6] = [
        ("constant", |_| 2000),
        ("noise", |time| 2000 + time * 7919 % 251),
        ("warm-up", |time| 2000 + time.min(800) * 10),
        ("sawtooth", |time| 2000 + time % 700 * 8),
        ("spikes", |time| if time % 1100 < 30 { 50_000 } else { 2000 }),
        ("one step", |time| if time < 1700 { 2000 } else { 6000 }),
    ];

    fn is_growing(shape: impl Fn(u64) -> u64, noise: u64) -> bool {
        let series: Vec<_> = (0..3600).step_by(7).map(|time| (time, shape(time))).collect();
        Trend::of(&series).unwrap().is_growing(noise)
    }

    #[test]
    fn a_plateau_passes_and_a_slow_leak_on_top_of_it_fails() {
        for (name, shape) in PLATEAUS {
            assert!(!is_growing(shape, 256), "{name}");
            assert!(is_growing(|time| shape(time) + time / 4, 256), "{name}, and 256 bytes per second");
        }
    }

    #[test]
    fn other_leaks_fail() {
        assert!(is_growing(|time| 20 + time / 300, 2), "a descriptor every five minutes");
        assert!(is_growing(|time| 2000 + time.next_power_of_two(), 256), "a table that doubles");
        assert!(is_growing(|time| 2000 + time.saturating_sub(2000), 256), "a leak that starts late");
    }

    #[test]
    fn a_gap_gives_no_verdict() {
        assert!(Trend::of(&[]).is_none());
        assert!(Trend::of(&[(0, 1), (30, 1), (99, 1)]).is_none());
    }
}
