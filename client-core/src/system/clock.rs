//! The clock for all deadlines: monotonic nanoseconds that include suspend, because the lease keeps running
//! on the server.
//!
//! `Instant` stops during suspend on Linux and macOS, so an expired ticket would look valid after resume.

/// Nanoseconds in a second.
pub(crate) const SECOND: u64 = 1_000_000_000;

/// Nanoseconds in a millisecond.
pub(crate) const MILLISECOND: u64 = 1_000_000;

/// Returns nanoseconds since an arbitrary point before the process started.
#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
pub(crate) fn now() -> u64 {
    // Through libc, where the simulation replaces the clock.
    use nix::time::ClockId;

    // On Apple systems `CLOCK_MONOTONIC` counts sleep; `Instant` uses `CLOCK_UPTIME_RAW`, which does not.
    #[cfg(target_vendor = "apple")]
    let time = ClockId::CLOCK_MONOTONIC.now();
    #[cfg(not(target_vendor = "apple"))]
    let time = ClockId::CLOCK_BOOTTIME.now();
    #[expect(clippy::expect_used, reason = "as in `Instant::now`: every supported kernel has this clock")]
    let time = std::time::Duration::from(time.expect("a monotonic clock"));
    time.as_secs() * SECOND + u64::from(time.subsec_nanos())
}

/// Returns nanoseconds since an arbitrary, process-specific point. On Windows, `Instant` reads the performance
/// counter, which includes sleep and hibernation.
#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
pub(crate) fn now() -> u64 {
    use std::sync::OnceLock;
    use std::time::Instant;
    static START: OnceLock<Instant> = OnceLock::new();
    // The offset leaves room to subtract durations from the current time.
    nanos(START.get_or_init(Instant::now).elapsed()).saturating_add(3600 * SECOND)
}

/// Converts a duration to nanoseconds, saturating at about 584 years.
pub(crate) fn nanos(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
