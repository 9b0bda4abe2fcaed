//! Distinguishes a plateau from growth.
//!
//! Heaps and logs rise and fall in cycles, so a slope or a peak depends on where in its cycle a run ends. The
//! minimum over a whole cycle is what could not be reclaimed, and only a leak keeps raising it. Descriptors and
//! threads stay at one level with brief dips, for example during a reconnect, so their median is used instead.

use std::fmt;

/// The statistic that represents a quarter of the run.
#[derive(Clone, Copy)]
pub(super) enum Level {
    Minimum,
    Median,
}

pub(super) struct Trend {
    /// The level in each quarter of the run, except for the first, which is the warm-up.
    levels: [u64; 3],
    pub(super) peak: u64,
}

impl Trend {
    /// `series` has times and values, in order. Returns `None` if a quarter has no sample.
    pub(super) fn of(series: &[(u64, u64)], level: Level) -> Option<Self> {
        let end = series.last()?.0 + 1;
        let of = |quarter| {
            let mut values: Vec<_> =
                series.iter().filter(|it| it.0 * 4 / end == quarter).map(|it| it.1).collect();
            values.sort_unstable();
            match level {
                Level::Minimum => values.first().copied(),
                Level::Median => values.get(values.len() / 2).copied(),
            }
        };
        Some(Self { levels: [of(1)?, of(2)?, of(3)?], peak: series.iter().map(|it| it.1).max()? })
    }

    /// Whether the level has risen by more than `noise` and more than 3%, and has not stopped rising.
    pub(super) fn is_growing(&self, noise: u64) -> bool {
        let [first, middle, last] = self.levels;
        let tolerance = noise.max(first * 3 / 100);
        last > first + tolerance && last > middle + tolerance / 4
    }
}

impl fmt::Display for Trend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, middle, last] = self.levels;
        write!(f, "levels {first:6} {middle:6} {last:6}  peak {:6}", self.peak)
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

    fn trend(shape: impl Fn(u64) -> u64, level: Level) -> Trend {
        let series: Vec<_> = (0..3600).step_by(7).map(|time| (time, shape(time))).collect();
        Trend::of(&series, level).unwrap()
    }

    fn is_growing(shape: impl Fn(u64) -> u64, noise: u64) -> bool {
        trend(shape, Level::Minimum).is_growing(noise)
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
        assert!(is_growing(|time| 2000 + time.next_power_of_two(), 256), "a table that doubles");
        assert!(is_growing(|time| 2000 + time.saturating_sub(2000), 256), "a leak that starts late");
    }

    #[test]
    fn dips_in_a_count_pass_and_a_leak_on_top_of_them_fails() {
        let count = |time| if time < 2700 && time % 500 < 10 { 20 } else { 25 };
        assert!(!trend(count, Level::Median).is_growing(2));
        assert!(
            trend(|time| count(time) + time / 300, Level::Median).is_growing(2),
            "one every five minutes"
        );
    }

    #[test]
    fn a_gap_gives_no_verdict() {
        assert!(Trend::of(&[], Level::Minimum).is_none());
        assert!(Trend::of(&[(0, 1), (30, 1), (99, 1)], Level::Median).is_none());
    }
}
