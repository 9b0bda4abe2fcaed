//! The time that a node has lived, over all its processes: by it a node that comes back
//! knows how old is what it had.
//!
//! What is on disk is dated by it. With each commit goes how long the machine has been up,
//! so the next process goes on from there. As long as the machine has not booted, it knows
//! exactly how long the node was away. Over a boot nobody knows: that time is not counted, so
//! what the node had seems younger than it is, and never older.
//!
//! The uptime and the process clock cannot be read at the same instant, and any delay can fall between
//! the two reads. So the uptime is read before and after the clock, and each use takes the bound that
//! underestimates the downtime.

use std::fs;

use serde::{Deserialize, Serialize};
use ticketing_engine::{Nanos, SECOND};

/// How exact the system is about its uptime.
const TICK: Nanos = SECOND / 100;

/// Appended to the boot ID. An earlier release stored uptimes that were too low by the duration of its
/// recovery. Its readings lack this suffix, so the downtime after them is not counted, as after a reboot.
const UPPER_BOUND: &str = "upper bound";

/// How long the machine has been up, suspended or not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Uptime {
    /// Names the boot.
    pub(super) boot: String,
    pub(super) time: Nanos,
}

impl Uptime {
    /// `None`: this system does not tell.
    pub(super) fn now() -> Option<Self> {
        let read = |path: &str| fs::read_to_string(path).ok();
        // A container may count from another moment than the machine does.
        let offsets = read("/proc/self/timens_offsets").unwrap_or_default();
        let boot = read("/proc/sys/kernel/random/boot_id")? + &offsets;
        let uptime = read("/proc/uptime")?;
        let (seconds, hundredths) = uptime.split_whitespace().next()?.split_once('.')?;
        let (seconds, hundredths) = (seconds.parse::<Nanos>().ok()?, hundredths.parse::<Nanos>().ok()?);
        Some(Self { boot, time: seconds * SECOND + hundredths * TICK })
    }
}

/// What goes with each commit: when the machine was up for so long, the node had lived for so
/// long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Reading {
    uptime: Option<Uptime>,
    lived: Nanos,
}

/// Tells times of this process's clock as the node has lived them, and back.
#[derive(Clone, Debug)]
pub(super) struct Lifetime {
    clock: fn() -> Nanos,
    /// When this process opened the database, as its clock, the machine and the node tell it.
    opened: Nanos,
    /// An upper bound, but for one [`TICK`].
    uptime: Option<Uptime>,
    lived: Nanos,
}

impl Lifetime {
    /// Goes on after the last reading; without one the node's life begins with this process.
    pub(super) fn after(
        last: Option<Reading>,
        clock: fn() -> Nanos,
        uptime: impl Fn() -> Option<Uptime>,
    ) -> Self {
        let uptime = || uptime().map(|Uptime { boot, time }| Uptime { boot: boot + UPPER_BOUND, time });
        let at_least = uptime();
        let opened = clock();
        let at_most = uptime();
        let lived = match last {
            None => opened,
            Some(Reading { uptime: before, lived }) => lived.saturating_add(away(before, at_least.as_ref())),
        };
        Self { clock, opened, uptime: at_most, lived }
    }

    pub(super) fn now(&self) -> Nanos {
        (self.clock)()
    }

    /// How long the node had lived when this process began.
    pub(super) const fn lived_before(&self) -> Nanos {
        self.lived
    }

    pub(super) fn reading(&self) -> Reading {
        let now = self.now();
        let uptime = self.uptime.clone().map(|Uptime { boot, time }| {
            let time = shift(self.opened, time, now);
            Uptime { boot, time }
        });
        Reading { uptime, lived: self.lived_at(now) }
    }

    /// How long the node had lived at a time of its clock.
    pub(super) const fn lived_at(&self, time: Nanos) -> Nanos {
        shift(self.opened, self.lived, time)
    }

    /// What the clock of this process would have shown then.
    pub(super) const fn shown_at(&self, lived: Nanos) -> Nanos {
        shift(self.lived, self.opened, lived)
    }
}

/// How long a node was away, or less.
fn away(before: Option<Uptime>, now: Option<&Uptime>) -> Nanos {
    match before.zip(now) {
        Some((before, now)) if before.boot == now.boot => now.time.saturating_sub(before.time + TICK),
        Some(_) | None => 0,
    }
}

/// What lies as far from `to` as `time` does from `from`; or later, where time begins.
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

    /// How old, in milliseconds, the next process takes something for that was ten seconds old at
    /// the last reading, when the machine had been up for 100 seconds.
    fn age_after<const SECONDS: u64>(uptime: Option<Uptime>) -> Nanos {
        let first = Lifetime::after(None, clock::<5_000>, || up("one", 100));
        let (reading, dated) = (first.reading(), first.lived_at(4_990 * SECOND));
        let next = Lifetime::after(Some(reading), clock::<SECONDS>, move || uptime.clone());
        (next.now() - next.shown_at(dated)) / 1_000_000
    }

    #[test]
    fn an_age_is_exact_until_the_machine_boots_and_never_too_great() {
        assert_eq!(age_after::<5_000>(up("one", 100)), 10_000);
        assert_eq!(age_after::<5_007>(up("one", 107)), 16_990);
        assert_eq!(age_after::<90_000>(up("one", 107)), 16_990, "whatever the clock of the process shows");
        assert_eq!(age_after::<5_000>(up("two", 900)), 10_000, "the time away is not counted");
        assert_eq!(age_after::<5_000>(up("one", 3)), 10_000, "a machine that was set back");
        assert_eq!(age_after::<5_000>(None), 10_000, "a system that does not tell");
        assert_eq!(age_after::<3>(up("two", 900)), 3_000, "nothing lies before time began");
    }

    #[test]
    fn ages_add_up_over_any_number_of_boots() {
        let first = Lifetime::after(None, clock::<5_000>, || up("one", 100));
        let dated = first.lived_at(5_000 * SECOND);
        let second = Lifetime::after(Some(first.reading()), clock::<2_000>, || up("two", 5));
        let later = Lifetime::after(Some(second.reading()), clock::<2_000>, || up("two", 35));
        let third = Lifetime::after(Some(later.reading()), clock::<1_500>, || up("three", 7));
        assert_eq!((third.now() - third.shown_at(dated)) / 1_000_000, 29_990);
    }

    #[test]
    fn downtime_after_a_reading_of_an_earlier_release_is_not_counted() {
        let skewed = Reading { uptime: up("one", 90), lived: 5_000 * SECOND };
        let next = Lifetime::after(Some(skewed), clock::<5_001>, || up("one", 101));
        assert_eq!(next.lived_before(), 5_000 * SECOND);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn this_machine_tells_how_long_it_has_been_up() {
        let (start, first) = (std::time::Instant::now(), Uptime::now().unwrap());
        std::thread::sleep(std::time::Duration::from_millis(50));
        let second = Uptime::now().unwrap();
        assert_eq!(first.boot, second.boot);
        let passed = u128::from(second.time - first.time);
        assert!(passed >= 40_000_000 && passed <= start.elapsed().as_nanos() + 10_000_000, "{passed}");
    }
}
