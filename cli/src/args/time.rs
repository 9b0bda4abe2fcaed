//! Parses times as operators type them.

use jiff::Timestamp;
use jiff::civil::{Date, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

use crate::args::duration;

const FORMS: &str = "expected a time such as 03:12, \"yesterday 03:12\", \"2026-12-29 03:12\", \
                     2026-12-29T03:12:00Z, or an age such as 2h";

/// The current time and the local time zone.
#[derive(Debug)]
pub(crate) struct Clock {
    pub(crate) now: Timestamp,
    pub(crate) zone: TimeZone,
}

impl Clock {
    /// The time that an age such as `2h` or `2 hours ago` stands for.
    pub(crate) fn age(&self, text: &str) -> Option<Timestamp> {
        let text = text.to_ascii_lowercase().replace(' ', "");
        let age = text.strip_suffix("ago").or_else(|| text.strip_prefix('-')).unwrap_or(&text);
        if age == "now" {
            return Some(self.now);
        }
        // A bare number could be an hour, a year or seconds.
        let age = duration::parse(age).ok().filter(|_| age.ends_with(char::is_alphabetic))?;
        Some(self.now.checked_sub(age).unwrap_or(Timestamp::MIN))
    }

    /// Parses a time. A time of day without a date is its first occurrence from `after`, or else its latest one.
    ///
    /// # Errors
    /// The accepted forms; or the alternatives, if a change of daylight saving time skips or repeats the time.
    pub(crate) fn parse(&self, text: &str, after: Option<Timestamp>) -> Result<Timestamp, String> {
        if let Some(time) = self.age(text) {
            return Ok(time);
        }
        let Typed { day, time, zone } = Typed::parse(text).ok_or(FORMS)?;
        let (zone, abbreviation) = match zone {
            Zone::Local => (self.zone.clone(), None),
            Zone::Given(zone) => (zone, None),
            Zone::Abbreviation(name) => (self.zone.clone(), Some(name)),
        };
        let date_of = |time| zone.to_datetime(time).date();
        let earliest = |date: Date| zone.to_ambiguous_timestamp(date.to_datetime(time)).earlier().ok();
        let latest = |date: Date| zone.to_ambiguous_timestamp(date.to_datetime(time)).later().ok();
        let today = date_of(self.now);
        let date = match (day, after) {
            (Day::Date(date), _) => Ok(date),
            (Day::Today, _) => Ok(today),
            (Day::Yesterday, _) => today.yesterday(),
            (Day::Unspecified, None) if earliest(today) <= Some(self.now) => Ok(today),
            (Day::Unspecified, None) => today.yesterday(),
            (Day::Unspecified, Some(after)) if latest(date_of(after)) >= Some(after) => Ok(date_of(after)),
            (Day::Unspecified, Some(after)) => date_of(after).tomorrow(),
        };
        let date = date.map_err(|_| FORMS)?;
        let (first, second) = earliest(date).zip(latest(date)).ok_or(FORMS)?;
        let (name, typed) = (zone_name(&zone, self.now), date.to_datetime(time).strftime("%F %T"));
        let has_abbreviation = |time: &Timestamp| {
            let info = zone.to_offset_info(*time);
            abbreviation.is_none_or(|typed| typed.eq_ignore_ascii_case(info.abbreviation()))
        };
        let is_skipped = matches!(
            zone.to_ambiguous_timestamp(date.to_datetime(time)).offset(),
            AmbiguousOffset::Gap { .. }
        );
        let [one, other] = [first, second].map(|time| time.display_with_offset(zone.to_offset(time)));
        match [first, second].map(|time| Some(time).filter(has_abbreviation)) {
            // A date alone means the start of that day, even if the clocks skip midnight.
            _ if is_skipped && time == Time::MIN => Ok(second),
            _ if is_skipped => Err(format!("{typed} does not exist in {name}: the clocks skipped it")),
            [Some(first), Some(second)] if first != second && second <= self.now => {
                Err(format!("{typed} occurred twice in {name}: specify {one} or {other}"))
            }
            [Some(time), _] | [_, Some(time)] => Ok(time),
            [None, None] => Err(format!(
                "unknown time zone for {typed}: use UTC, an offset such as +01:00, or a name such as Europe/Berlin"
            )),
        }
    }

    /// `2026-12-29 03:12:05.123 CET`, which [`Self::parse`] accepts.
    pub(crate) fn format(&self, unix_ms: u64) -> String {
        let time = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let Some(time) = time else { return "unknown".to_owned() };
        format!("{} {}", self.zone.to_datetime(time).strftime("%F %T%.3f"), abbreviation(&self.zone, time))
    }
}

/// The IANA name of a zone, or else its abbreviation.
pub(crate) fn zone_name(zone: &TimeZone, now: Timestamp) -> String {
    zone.iana_name().map_or_else(|| abbreviation(zone, now), str::to_owned)
}

/// `TZ=UTC+1` gives the name UTC to another offset, so that offset is shown instead.
fn abbreviation(zone: &TimeZone, time: Timestamp) -> String {
    let info = zone.to_offset_info(time);
    match info.abbreviation() {
        "UTC" | "GMT" if !info.offset().is_zero() => info.offset().to_string(),
        name => name.to_owned(),
    }
}

/// The parts of a time that is not an age.
struct Typed<'a> {
    day: Day,
    time: Time,
    zone: Zone<'a>,
}

enum Day {
    Unspecified,
    Today,
    Yesterday,
    Date(Date),
}

enum Zone<'a> {
    Local,
    Given(TimeZone),
    /// Of the local zone, which is the only one in which it is unambiguous.
    Abbreviation(&'a str),
}

impl<'a> Typed<'a> {
    /// Parses `[DAY] [TIME][OFFSET] [am|pm] [ZONE]`, or RFC 3339.
    fn parse(text: &'a str) -> Option<Self> {
        let mut words = text.split_whitespace().peekable();
        let first = words.peek()?.to_ascii_lowercase();
        let (day, attached) = match first.split_at_checked(10) {
            _ if first == "today" => (Day::Today, None),
            _ if first == "yesterday" => (Day::Yesterday, None),
            Some((date, rest))
                if date.matches('-').count() == 2 && (rest.is_empty() || rest.starts_with('t')) =>
            {
                (Day::Date(date.parse().ok()?), rest.strip_prefix('t'))
            }
            _ => (Day::Unspecified, None),
        };
        words.next_if(|_| !matches!(day, Day::Unspecified));
        let is_time = |word: &&str| word.starts_with(|it: char| it.is_ascii_digit());
        let clock =
            attached.map(str::to_owned).or_else(|| words.next_if(is_time).map(str::to_ascii_lowercase));
        let mut clock = clock.or_else(|| (!matches!(day, Day::Unspecified)).then(|| "00:00".into()))?;
        clock.extend(
            words
                .next_if(|word| ["am", "pm"].contains(&&*word.to_ascii_lowercase()))
                .map(str::to_ascii_lowercase),
        );
        let half = [("am", 0), ("pm", 12)].into_iter().find(|(suffix, _)| clock.ends_with(suffix));
        let clock = half.and_then(|(suffix, _)| clock.strip_suffix(suffix)).unwrap_or(&clock);
        let (hour, rest) = clock.split_once(':').or_else(|| half.map(|_| (clock, "00")))?;
        let hour = match (hour.parse::<u8>().ok()?, half) {
            (hour @ 1..=12, Some((_, noon))) => hour % 12 + noon,
            (hour, None) => hour,
            (_, Some(_)) => return None,
        };
        let (time, offset) = time_and_offset(&format!("{hour:02}:{rest}"))?;
        let zone = match (offset, words.next()) {
            (None, None) => Zone::Local,
            (Some(offset), None) => Zone::Given(TimeZone::fixed(offset)),
            (None, Some(name)) => Zone::parse(name),
            (Some(_), Some(_)) => return None,
        };
        words.next().is_none().then_some(Self { day, time, zone })
    }
}

impl<'a> Zone<'a> {
    fn parse(name: &'a str) -> Self {
        let is_utc = ["utc", "gmt"].contains(&&*name.to_ascii_lowercase());
        let offset = time_and_offset(&format!("00:00{name}")).and_then(|(_, offset)| offset);
        let offset = offset.or(is_utc.then_some(Offset::UTC)).map(TimeZone::fixed);
        let named = || name.contains('/').then(|| TimeZone::get(name).ok()).flatten();
        offset.or_else(named).map_or(Self::Abbreviation(name), Self::Given)
    }
}

/// Parses the part of RFC 3339 after the date. The seconds and the offset are optional.
fn time_and_offset(text: &str) -> Option<(Time, Option<Offset>)> {
    let text = format!("2000-01-01T{text}");
    let pieces = Pieces::parse(&text).ok()?;
    let offset = pieces.to_numeric_offset();
    // A zone in brackets is only a comment on the offset.
    (offset.is_some() || pieces.time_zone_annotation().is_none()).then_some((pieces.time()?, offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In the zone of Berlin, whose clocks changed on 29 March and 25 October 2026.
    fn clock() -> Clock {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        Clock { now: "2026-10-25T09:00:00Z".parse().unwrap(), zone }
    }

    #[test]
    fn accepts_times_as_people_type_them() {
        for (text, utc) in [
            ("03:12", "10-25T02:12:00"),
            (" 3:12:05 ", "10-25T02:12:05"),
            ("23:30", "10-24T21:30:00"),
            ("11:30 PM", "10-24T21:30:00"),
            ("12am", "10-24T22:00:00"),
            ("03:12 UTC", "10-25T03:12:00"),
            ("03:12Z", "10-25T03:12:00"),
            ("Yesterday 03:12", "10-24T01:12:00"),
            ("today", "10-24T22:00:00"),
            ("2026-07-01", "06-30T22:00:00"),
            ("2026-01-29 03:12", "01-29T02:12:00"),
            ("2026-01-29T03:12", "01-29T02:12:00"),
            ("2026-01-29T03:12:00.5Z", "01-29T03:12:00.5"),
            ("2026-01-29t03:12:00-05:00", "01-29T08:12:00"),
            ("2026-01-29 03:12:00 +0530", "01-28T21:42:00"),
            ("02:30 CEST", "10-25T00:30:00"),
            ("02:30+01:00", "10-25T01:30:00"),
            ("2h", "10-25T07:00:00"),
            ("-1h30m", "10-25T07:30:00"),
            ("2 days ago", "10-23T09:00:00"),
            ("now", "10-25T09:00:00"),
        ] {
            assert_eq!(clock().parse(text, None), Ok(format!("2026-{utc}Z").parse().unwrap()), "{text}");
        }
        let since = "2026-01-29T22:00:00Z".parse().ok();
        assert_eq!(clock().parse("01:00", since), Ok("2026-01-30T00:00:00Z".parse().unwrap()));
        for clock in [clock(), Clock { zone: TimeZone::posix("UTC+1").unwrap(), ..clock() }] {
            for ms in [1_792_888_200_123, 1_792_891_800_123] {
                let parsed = clock.parse(&clock.format(ms), None).unwrap();
                assert_eq!(parsed.as_millisecond().unsigned_abs(), ms);
            }
        }
    }

    #[test]
    fn rejects_what_it_would_have_to_guess() {
        for (text, problem) in [
            ("02:30", "specify 2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00"),
            ("2026-03-29 02:30", "does not exist"),
            ("03:12 PST", "unknown time zone"),
            ("03:12 Mars/Olympus", "unknown time zone"),
        ] {
            assert!(clock().parse(text, None).is_err_and(|error| error.contains(problem)), "{text}");
        }
        for text in [
            "",
            "3",
            "2026",
            "25:00",
            "13pm",
            "3:1",
            "2026-02-30",
            "12/29/2026",
            "03:12Z UTC",
            "é",
            "UTC",
            "2y",
        ] {
            assert_eq!(clock().parse(text, None), Err(FORMS.into()), "{text}");
        }
    }
}
