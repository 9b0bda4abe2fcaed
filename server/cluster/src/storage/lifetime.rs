//! The node's lifetime: a monotonic clock that continues across restarts, so that a recovered node
//! knows the age of its leases.
//!
//! All timestamps on disk use this clock. Every commit also records the system uptime, from which
//! the next process computes the downtime. Downtime across a reboot is unknown and counts as zero,
//! so a recovered lease can look younger than it is, but never older.
//!
//! The uptime and the process clock cannot be read at the same instant, and any delay can fall between
//! the two reads. So the uptime is read before and after the clock, and each use takes the bound that
//! underestimates the downtime.

use std::fs;

use serde::{Deserialize, Serialize};
use ticketing_engine::{Nanos, SECOND};

/// The resolution of the system uptime.
const TICK: Nanos = SECOND / 100;

/// Appended to the boot ID. An earlier release stored uptimes that were too low by the duration of its
/// recovery. Its readings lack this suffix, so the downtime after them is not counted, as after a reboot.
const UPPER_BOUND: &str = "upper bound";

/// The system uptime, including time spent suspended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Uptime {
    /// The boot ID.
    pub(super) boot: String,
    pub(super) time: Nanos,
}

impl Uptime {
    /// Returns `None` if the system does not report its uptime.
    pub(super) fn now() -> Option<Self> {
        let read = |path: &str| fs::read_to_string(path).ok();
        // A container's time namespace can offset the uptime.
        let offsets = read("/proc/self/timens_offsets").unwrap_or_default();
        let boot = read("/proc/sys/kernel/random/boot_id")? + &offsets;
        let uptime = read("/proc/uptime")?;
        let (seconds, hundredths) = uptime.split_whitespace().next()?.split_once('.')?;
        let (seconds, hundredths) = (seconds.parse::<Nanos>().ok()?, hundredths.parse::<Nanos>().ok()?);
        Some(Self { boot, time: seconds * SECOND + hundredths * TICK })
    }
}

/// The system uptime and the node's lifetime at the same moment. Every commit stores one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Reading {
    uptime: Option<Uptime>,
    node_time: Nanos,
}

/// Converts between the process clock and the node's lifetime.
#[derive(Clone, Debug)]
pub(super) struct Lifetime {
    clock: fn() -> Nanos,
    /// The process clock when the database was opened. `uptime` and `node_time` refer to the same moment.
    opened: Nanos,
    /// An upper bound, to within one [`TICK`].
    uptime: Option<Uptime>,
    node_time: Nanos,
}

impl Lifetime {
    /// Resumes from the last reading. Without one, the lifetime starts with this process.
    pub(super) fn after(
        last: Option<Reading>,
        clock: fn() -> Nanos,
        uptime: impl Fn() -> Option<Uptime>,
    ) -> Self {
        let uptime = || uptime().map(|Uptime { boot, time }| Uptime { boot: boot + UPPER_BOUND, time });
        let at_least = uptime();
        let opened = clock();
        let at_most = uptime();
        let node_time = match last {
            None => opened,
            Some(Reading { uptime: before, node_time }) => {
                node_time.saturating_add(downtime(before, at_least.as_ref()))
            }
        };
        Self { clock, opened, uptime: at_most, node_time }
    }

    pub(super) fn now(&self) -> Nanos {
        (self.clock)()
    }

    /// The node's lifetime when this process opened the database.
    pub(super) const fn lifetime_at_open(&self) -> Nanos {
        self.node_time
    }

    pub(super) fn reading(&self) -> Reading {
        let now = self.now();
        let uptime = self.uptime.clone().map(|Uptime { boot, time }| {
            let time = shift(self.opened, time, now);
            Uptime { boot, time }
        });
        Reading { uptime, node_time: self.lifetime_at(now) }
    }

    /// Converts a process clock time to node lifetime.
    pub(super) const fn lifetime_at(&self, time: Nanos) -> Nanos {
        shift(self.opened, self.node_time, time)
    }

    /// Converts a node lifetime to process clock time.
    pub(super) const fn clock_time_at(&self, node_time: Nanos) -> Nanos {
        shift(self.node_time, self.opened, node_time)
    }
}

/// A lower bound of the node's downtime.
fn downtime(before: Option<Uptime>, now: Option<&Uptime>) -> Nanos {
    match before.zip(now) {
        Some((before, now)) if before.boot == now.boot => now.time.saturating_sub(before.time + TICK),
        Some(_) | None => 0,
    }
}

/// Computes `to + (time - from)`, saturating.
const fn shift(from: Nanos, to: Nanos, time: Nanos) -> Nanos {
    if time < from { to.saturating_sub(from - time) } else { to.saturating_add(time - from) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn up(boot: &str, seconds: u64) -> Option<Uptime> {
        Some(Uptime { boot: boot.to_owned(), time: seconds * SECOND })
    }

    fn clock<const SECONDS: u64>() -> Nanos {
        SECONDS * SECOND
    }

    /// The age in milliseconds that the next process computes for a timestamp that was 10 s old at
    /// the last reading, taken at an uptime of 100 s.
    fn age_after<const SECONDS: u64>(uptime: Option<Uptime>) -> Nanos {
        let first = Lifetime::after(None, clock::<5_000>, || up("one", 100));
        let (reading, stamped) = (first.reading(), first.lifetime_at(4_990 * SECOND));
        let next = Lifetime::after(Some(reading), clock::<SECONDS>, move || uptime.clone());
        (next.now() - next.clock_time_at(stamped)) / 1_000_000
    }

    #[test]
    fn ages_are_exact_without_a_reboot_and_never_overestimated() {
        assert_eq!(age_after::<5_000>(up("one", 100)), 10_000);
        assert_eq!(age_after::<5_007>(up("one", 107)), 16_990);
        assert_eq!(age_after::<90_000>(up("one", 107)), 16_990, "the process clock is irrelevant");
        assert_eq!(age_after::<5_000>(up("two", 900)), 10_000, "downtime across a reboot is not counted");
        assert_eq!(age_after::<5_000>(up("one", 3)), 10_000, "the uptime went backwards");
        assert_eq!(age_after::<5_000>(None), 10_000, "the uptime is unavailable");
        assert_eq!(age_after::<3>(up("two", 900)), 3_000, "timestamps saturate at zero");
    }

    #[test]
    fn ages_add_up_over_any_number_of_boots() {
        let first = Lifetime::after(None, clock::<5_000>, || up("one", 100));
        let stamped = first.lifetime_at(5_000 * SECOND);
        let second = Lifetime::after(Some(first.reading()), clock::<2_000>, || up("two", 5));
        let later = Lifetime::after(Some(second.reading()), clock::<2_000>, || up("two", 35));
        let third = Lifetime::after(Some(later.reading()), clock::<1_500>, || up("three", 7));
        assert_eq!((third.now() - third.clock_time_at(stamped)) / 1_000_000, 29_990);
    }

    #[test]
    fn downtime_after_a_reading_of_an_earlier_release_is_not_counted() {
        let skewed = Reading { uptime: up("one", 90), node_time: 5_000 * SECOND };
        let next = Lifetime::after(Some(skewed), clock::<5_001>, || up("one", 101));
        assert_eq!(next.lifetime_at_open(), 5_000 * SECOND);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_system_uptime_advances_with_real_time() {
        let (start, first) = (std::time::Instant::now(), Uptime::now().unwrap());
        std::thread::sleep(std::time::Duration::from_millis(50));
        let second = Uptime::now().unwrap();
        assert_eq!(first.boot, second.boot);
        let passed = u128::from(second.time - first.time);
        assert!(passed >= 40_000_000 && passed <= start.elapsed().as_nanos() + 10_000_000, "{passed}");
    }
}
