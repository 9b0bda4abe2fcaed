//! Formats durations and timestamps for operators.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::Timestamp;

/// `3 s`, `4 min 7 s`, `2 h 5 min`.
pub(crate) fn duration(time: Duration) -> String {
    let secs = time.as_secs();
    match (secs / 3600, secs / 60 % 60, secs % 60) {
        (0, 0, secs) => format!("{secs} s"),
        (0, minutes, secs) => format!("{minutes} min {secs} s"),
        (hours, minutes, _) => format!("{hours} h {minutes} min"),
    }
}

/// Formats Unix milliseconds as `2026-12-24 16:11:20 UTC`. UTC matches the server logs in any local
/// time zone.
pub(crate) fn timestamp(unix_millis: u64) -> String {
    let time = i64::try_from(unix_millis).ok().and_then(|millis| Timestamp::from_millisecond(millis).ok());
    time.map_or_else(|| "unknown".to_owned(), |time| time.strftime("%F %T UTC").to_string())
}

/// `2026-12-24 16:11:20 UTC, for 35 s`.
pub(crate) fn since(elapsed: Duration) -> String {
    let start = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(elapsed);
    let start = u64::try_from(start.as_millis()).unwrap_or(u64::MAX);
    format!("{}, for {}", timestamp(start), duration(elapsed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_durations_and_timestamps() {
        for (secs, text) in
            [(0, "0 s"), (59, "59 s"), (247, "4 min 7 s"), (7_500, "2 h 5 min"), (90_000, "25 h 0 min")]
        {
            assert_eq!(duration(Duration::from_secs(secs)), text);
        }
        assert_eq!(timestamp(1_709_164_805_999), "2024-02-29 00:00:05 UTC");
        assert_eq!(timestamp(u64::MAX), "unknown");
    }
}
