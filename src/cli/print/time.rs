//! Displays times in the local zone with its UTC offset, or in UTC with `--utc`. Machine-readable output is always UTC.

use std::sync::OnceLock;
use std::time::Duration;

use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

use crate::print::output::{duration_ms, print_note};
use sensorctl_config::Span;
use sensorctl_gateway::spans::Spans;
use sensorctl_values::spelling::encode;
use sensorctl_values::time::Wall;

/// The display time zone.
static ZONE: OnceLock<TimeZone> = OnceLock::new();

/// Shows all times in UTC from here on.
pub(crate) fn show_utc() {
    let _ = ZONE.set(TimeZone::UTC);
}

fn zone() -> &'static TimeZone {
    ZONE.get_or_init(TimeZone::system)
}

/// Formats a gateway's RFC 3339 timestamp as date and time.
pub(crate) fn date_time(time: &str) -> String {
    format_time(time, zone(), "%Y-%m-%dT%H:%M:%S%.3f")
}

/// Like [`date_time`], to the second.
pub(crate) fn second(time: &str) -> String {
    format_time(time, zone(), "%Y-%m-%dT%H:%M:%S")
}

/// The time of day alone.
pub(crate) fn clock(time: &str) -> String {
    format_time(time, zone(), "%H:%M:%S%.3f")
}

/// The time of day, with the date unless it is today.
pub(crate) fn clock_or_date_time(time: &str) -> String {
    clock_or_date_time_at(time, &Timestamp::now().to_zoned_datetime(zone().clone()))
}

fn clock_or_date_time_at(time: &str, now: &ZonedDateTime) -> String {
    let is_today = time.parse().is_ok_and(|time| is_same_day(time, now));
    format_time(time, now.time_zone(), if is_today { "%H:%M:%S%.3f" } else { "%Y-%m-%dT%H:%M:%S%.3f" })
}

fn is_same_day(time: Timestamp, now: &ZonedDateTime) -> bool {
    now.time_zone().to_datetime(time).date() == now.date()
}

/// The time of day, to the second, from Unix milliseconds.
pub(crate) fn clock_at(ms: i64) -> String {
    Timestamp::from_millisecond(ms).map(|time| format_with_offset(time, zone(), "%H:%M:%S")).unwrap_or_default()
}

/// Time axis labels from Unix milliseconds: times of day, with dates unless all are today.
pub(crate) fn axis_labels<const N: usize>(times: [i64; N]) -> [String; N] {
    labels_at(times, &Timestamp::now().to_zoned_datetime(zone().clone()))
}

fn labels_at<const N: usize>(times: [i64; N], now: &ZonedDateTime) -> [String; N] {
    let zone = now.time_zone();
    let times = times.map(|ms| Timestamp::from_millisecond(ms).unwrap_or_default());
    let is_today = times.iter().all(|time| is_same_day(*time, now));
    times.map(|time| format_with_offset(time, zone, if is_today { "%H:%M:%S" } else { "%Y-%m-%d %H:%M" }))
}

/// The day (unless today) and minute, from Unix milliseconds.
pub(crate) fn minute_at(ms: u64) -> String {
    let Some(time) = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()) else {
        return "a time out of range".to_owned();
    };

    let is_today = is_same_day(time, &Timestamp::now().to_zoned_datetime(zone().clone()));
    time.to_zoned_datetime(zone().clone()).strftime(if is_today { "%H:%M" } else { "%Y-%m-%d %H:%M" }).to_string()
}

/// A timestamp as wall-clock time. One before 1970 becomes zero.
pub(crate) fn wall(time: Timestamp) -> Wall {
    Wall::from_millis(time.as_millisecond().max(0).unsigned_abs())
}

/// A duration in milliseconds to the second, for records: `3 h 45 min`.
pub(crate) fn exact_duration(ms: u64) -> String {
    let seconds = ms.saturating_add(500) / 1000;
    let parts = [(seconds / 86_400, "d"), (seconds / 3600 % 24, "h"), (seconds / 60 % 60, "min"), (seconds % 60, "s")];
    let parts: Vec<_> =
        parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count} {unit}")).collect();
    if ms < 1000 { duration_ms(ms) } else { parts.join(" ") }
}

/// An argument that is not a time. The message lists the accepted formats.
#[derive(Debug, thiserror::Error)]
#[error("{text:?} is not a time; write 1h, 1mo, yesterday, noon, 14:30, 2026-01, 2026-01-31 or 2026-01-31T14:30")]
pub(crate) struct ParseTimeError {
    text: String,
}

/// Parses an informal time: `1h` or `1mo` ago, `yesterday`, `noon`, `14:30`, a month or a date, in local time.
///
/// # Errors
/// If the text has none of these formats.
pub(crate) fn moment(text: &str) -> Result<Timestamp, ParseTimeError> {
    moment_at(text, &Timestamp::now().to_zoned_datetime(zone().clone()))
        .ok_or_else(|| ParseTimeError { text: text.to_owned() })
}

/// Parses the start of a period that is yet to end. A time of day is today's, unless the period would be over by now.
/// `None` if the text is no time.
pub(crate) fn start_of_period(text: &str, length: Duration) -> Option<Timestamp> {
    start_of_period_at(text, length, &Timestamp::now().to_zoned_datetime(zone().clone()))
}

fn start_of_period_at(text: &str, length: Duration, now: &ZonedDateTime) -> Option<Timestamp> {
    let start = moment_at(text, now)?;
    let is_over = start.checked_add(length).is_ok_and(|end| end <= now.timestamp());
    if is_over && time_of_day(text).is_some() { moment_at(text, &now.tomorrow().ok()?) } else { Some(start) }
}

/// A requested time, and the time zone in which it was given.
#[derive(Clone, Copy)]
pub struct Since {
    pub time: Timestamp,
    is_utc: bool,
}

impl Since {
    /// Parses a time as [`moment`] does.
    ///
    /// # Errors
    /// If the text has none of these formats.
    pub(crate) fn parse(text: &str) -> Result<Self, ParseTimeError> {
        Ok(Self { time: moment(text)?, is_utc: text.ends_with(['Z', 'z']) || text.ends_with("+00:00") })
    }

    /// Warns if the period from this time to `until`, or to now, is empty. That is no error: a script that polls may
    /// ask for one.
    pub(crate) fn warn_if_empty(&self, until: Option<Timestamp>) {
        if self.time >= until.unwrap_or_else(Timestamp::now) {
            let end = if until.is_some() { "--until" } else { "now" };
            print_note(&format!(
                "warning: the period is empty: --since is {}, which is not before {end}",
                date_time(&self.time.to_string())
            ));
        }
    }

    /// The time zone in which the time was given.
    pub(crate) fn zone(&self) -> TimeZone {
        if self.is_utc { TimeZone::UTC } else { zone().clone() }
    }

    /// Query parameters for spans of length `every`, aligned to the user's zone unless the time was given in UTC.
    pub(crate) fn spans(&self, every: &str) -> String {
        self.local_spans(every).map_or_else(|| format!("&every={}", encode(every)), |local| local.query())
    }

    /// The spans that [`Since::spans`] asks for.
    pub(crate) fn parse_spans(&self, every: &str) -> Option<Spans> {
        self.local_spans(every).or_else(|| Spans::parse(every, None).ok())
    }

    /// The spans in the user's zone, if they apply and differ from those in UTC.
    fn local_spans(&self, every: &str) -> Option<Spans> {
        let name = zone().iana_name().map_or_else(|| zone().to_offset(self.time).to_string(), str::to_owned);
        let local = Spans::parse(every, Some(&name)).ok()?;
        let utc = Spans::parse(every, None).ok()?;
        let times =
            [0, 183].map(|days| Wall::from_millis(self.time.as_millisecond().unsigned_abs() + days * 86_400_000));
        let differs = times.into_iter().any(|time| local.around(time) != utc.around(time));
        (differs && !self.is_utc).then_some(local)
    }
}

impl From<Timestamp> for Since {
    fn from(time: Timestamp) -> Self {
        Self { time, is_utc: true }
    }
}

fn moment_at(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    let today = now.date();
    let at = |time: DateTime| time.to_zoned_datetime(now.time_zone().clone()).ok().map(|time| time.timestamp());

    // Before durations, which `17:55:00` would parse as too.
    if let Some(time) = time_of_day(text) {
        return at(today.to_datetime(time));
    }

    if let Ok(ago) = text.parse::<Span>() {
        return now.timestamp().checked_sub(ago.0).ok();
    }
    if let Ok(ago) = text.parse::<jiff::Span>()
        && ago.is_positive()
    {
        return Some(now.checked_sub(ago).ok()?.timestamp());
    }

    if text.len() == "2026-01".len()
        && let Ok(first_day) = format!("{text}-01").parse()
    {
        return at(first_day);
    }

    match text {
        "now" => return Some(now.timestamp()),
        "today" => return at(today.at(0, 0, 0, 0)),
        "yesterday" => return at(today.yesterday().ok()?.at(0, 0, 0, 0)),
        _ => {}
    }
    text.parse().ok().or_else(|| at(text.parse().ok()?))
}

/// Parses a time without a date.
fn time_of_day(text: &str) -> Option<Time> {
    match text {
        "midnight" => Some(Time::midnight()),
        "noon" => Some(jiff::civil::time(12, 0, 0, 0)),
        _ if text.contains(':') && !text.contains('-') => text.parse().ok(),
        _ => None,
    }
}

fn format_time(text: &str, zone: &TimeZone, format: &str) -> String {
    text.parse().map_or_else(|_| text.to_owned(), |time| format_with_offset(time, zone, format))
}

fn format_with_offset(time: Timestamp, zone: &TimeZone, format: &str) -> String {
    let time = time.to_zoned_datetime(zone.clone());
    let offset = if time.offset().seconds() == 0 { "Z" } else { "%:z" };
    time.strftime(&format!("{format}{offset}")).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_with_seconds_is_a_time_of_today() {
        let now: ZonedDateTime = "2026-03-31T12:00+02:00[+02:00]".parse().unwrap();
        let read = |text| moment_at(text, &now).unwrap().to_string();
        assert_eq!(["09:30:15", "09:30"].map(read), ["2026-03-31T07:30:15Z", "2026-03-31T07:30:00Z"]);
    }

    #[test]
    fn a_period_from_a_time_of_day_begins_today_unless_it_would_be_over() {
        // The clocks go forward in the next night.
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now = jiff::civil::date(2026, 3, 28).at(15, 0, 0, 0).to_zoned_datetime(zone).unwrap();
        for (text, hours, expected) in [
            ("22:00", 1, "2026-03-28T21:00:00Z"),
            ("14:00", 2, "2026-03-28T13:00:00Z"),
            ("14:00", 1, "2026-03-29T12:00:00Z"),
            ("midnight", 1, "2026-03-28T23:00:00Z"),
            ("2026-03-28T04:00", 1, "2026-03-28T03:00:00Z"),
        ] {
            let start = start_of_period_at(text, Duration::from_secs(hours * 3600), &now);
            assert_eq!(start.unwrap().to_string(), expected, "{text} for {hours} h");
        }
    }

    #[test]
    fn months_follow_the_local_calendar() {
        let now: ZonedDateTime = "2026-03-31T12:00+02:00[+02:00]".parse().unwrap();
        let read = |text| moment_at(text, &now).map(|time| time.to_string());
        assert_eq!(read("1mo").unwrap(), "2026-02-28T10:00:00Z");
        assert_eq!(read("2025-11").unwrap(), "2025-10-31T22:00:00Z");
        assert_eq!(["2025-13", "-1mo", "19998y"].map(read), [None, None, None]);
    }

    #[test]
    fn an_axis_has_dates_unless_it_is_of_today() {
        let now: ZonedDateTime = "2026-03-05T15:30:00+00:00[UTC]".parse().unwrap();
        let ago = |hours: i64| now.timestamp().as_millisecond() - hours * 3_600_000;
        assert_eq!(labels_at([ago(2), ago(0)], &now), ["13:30:00Z", "15:30:00Z"]);
        assert_eq!(labels_at([ago(48), ago(0)], &now), ["2026-03-03 15:30Z", "2026-03-05 15:30Z"]);
    }

    #[test]
    fn a_time_has_its_date_unless_it_is_of_the_local_today() {
        let now: ZonedDateTime = "2026-03-05T01:00+02:00[+02:00]".parse().unwrap();
        let shown = ["2026-03-04T22:30:00Z", "2026-03-04T21:30:00Z"].map(|time| clock_or_date_time_at(time, &now));
        assert_eq!(shown, ["00:30:00.000+02:00", "2026-03-04T23:30:00.000+02:00"]);
    }

    #[test]
    fn a_time_is_read_as_people_say_it() {
        let now: ZonedDateTime = "2026-03-05T15:30:00-05:00[-05:00]".parse().unwrap();
        let moment = |text: &str| moment_at(text, &now).map(|time| time.to_string());
        for (text, expected) in [
            ("1h", "2026-03-05T19:30:00Z"),
            ("7d", "2026-02-26T20:30:00Z"),
            ("yesterday", "2026-03-04T05:00:00Z"),
            ("noon", "2026-03-05T17:00:00Z"),
            ("14:30", "2026-03-05T19:30:00Z"),
            ("2026-01-31", "2026-01-31T05:00:00Z"),
            ("2026-01-31 14:30", "2026-01-31T19:30:00Z"),
            ("2026-01-31T14:30:00Z", "2026-01-31T14:30:00Z"),
        ] {
            assert_eq!(moment(text).as_deref(), Some(expected), "{text}");
        }
        assert_eq!(moment("soon"), None);
    }

    #[test]
    fn times_are_shown_in_the_local_zone() {
        let zone = |hours| TimeZone::fixed(jiff::tz::offset(hours));
        let date = |hours| format_time("2026-01-09T15:29:00.5Z", &zone(hours), "%Y-%m-%dT%H:%M:%S%.3f");
        assert_eq!(date(-5), "2026-01-09T10:29:00.500-05:00");
        assert_eq!(date(0), "2026-01-09T15:29:00.500Z");
        assert_eq!(format_time("2026-01-09T15:29:00Z", &zone(9), "%H:%M:%S"), "00:29:00+09:00");
        assert_eq!(format_time("long ago", &zone(9), "%H:%M:%S"), "long ago");
    }

    #[test]
    fn an_exact_duration_keeps_its_smaller_units() {
        assert_eq!([13_500_000, 86_440_000, 20].map(exact_duration), ["3 h 45 min", "1 d 40 s", "20 ms"]);
    }
}
