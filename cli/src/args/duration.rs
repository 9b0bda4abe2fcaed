//! Parses duration arguments.

use std::time::Duration;

/// Parses `30`, `1.5`, `250ms`, `2m`, `1d`, `10min` or `1h30m`. A bare number is in seconds.
/// The error lists the accepted forms.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let secs = if text.chars().all(is_numeric) { text.parse().ok() } else { sum_of_parts(text) };
    secs.and_then(|secs| Duration::try_from_secs_f64(secs).ok()).ok_or_else(|| {
        "expected a duration in seconds or with a unit: 30, 1.5, 250ms, 30s, 2m, 1h30m, 1d".to_owned()
    })
}

/// Adds up numbers with units, in seconds.
fn sum_of_parts(mut text: &str) -> Option<f64> {
    let mut secs = 0.0;
    while !text.is_empty() {
        let (number, rest) = text.split_at(text.find(|c| !is_numeric(c))?);
        let (unit, rest) = rest.split_at(rest.find(is_numeric).unwrap_or(rest.len()));
        secs += number.parse::<f64>().ok()? * unit_secs(unit)?;
        text = rest;
    }
    Some(secs)
}

/// Allowing only digits and dots rules out negative numbers, NaN and infinity.
const fn is_numeric(c: char) -> bool {
    c.is_ascii_digit() || c == '.'
}

fn unit_secs(unit: &str) -> Option<f64> {
    Some(match unit {
        "ms" => 0.001,
        "s" | "sec" | "secs" | "second" | "seconds" => 1.0,
        "m" | "min" | "mins" | "minute" | "minutes" => 60.0,
        "h" | "hr" | "hrs" | "hour" | "hours" => 3600.0,
        "d" | "day" | "days" => 86_400.0,
        "w" | "week" | "weeks" => 604_800.0,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_valid_durations() {
        for (text, millis) in [
            ("0", 0),
            ("30", 30_000),
            ("1.5", 1_500),
            (".5", 500),
            ("250ms", 250),
            ("29000ms", 29_000),
            ("30s", 30_000),
            ("2m", 120_000),
            ("0.5m", 30_000),
            ("1h", 3_600_000),
            ("1d", 86_400_000),
            ("2w", 1_209_600_000),
            ("10min", 600_000),
            ("1h30m", 5_400_000),
            ("1m0.5s", 60_500),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_durations() {
        for text in [
            "",
            ".",
            "s",
            "-1",
            "+1",
            "1e3",
            "nan",
            "inf",
            "1y",
            "1M",
            "1h30",
            "1h-5m",
            "1 s",
            "1s ",
            "1.2.3",
            "99999999999999999999999",
        ] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }
}
