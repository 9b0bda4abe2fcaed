//! Parses duration arguments.

use std::time::Duration;

/// Parses `30`, `1.5`, `250ms`, `30s`, `2m` or `1h`. A bare number is in seconds.
/// The error lists the accepted forms.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    // Allowing only digits and dots rules out negative numbers, NaN and infinity.
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let unit_secs = match unit {
        "ms" => 0.001,
        "" | "s" => 1.0,
        "m" => 60.0,
        "h" => 3600.0,
        _ => return Err(invalid()),
    };
    let number: f64 = number.parse().map_err(|_| invalid())?;
    Duration::try_from_secs_f64(number * unit_secs).map_err(|_| invalid())
}

fn invalid() -> String {
    "expected a duration in seconds or with a unit: 30, 1.5, 250ms, 30s, 2m, 1h".to_owned()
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
            "1d",
            "1 s",
            "1s ",
            "1.2.3",
            "99999999999999999999999",
        ] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }
}
