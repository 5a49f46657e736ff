//! Aggregation spans: of a fixed length, or days, weeks and months of a time zone.

use jiff::civil::{DateTime, date};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use sensorctl_config::Span;
use sensorctl_formats::times::zone_named;
use sensorctl_values::time::Wall;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
/// 1970 began on a Thursday, four days before a Monday.
const MONDAY: i64 = 4 * DAY as i64;
/// The mean month of the calendar.
const MONTH: u64 = 2_629_746_000;

/// How time is divided.
#[derive(Clone, Debug)]
pub struct Spans {
    length: Length,
    /// Without one, spans are counted from the beginning of 1970 in UTC.
    zone: Option<TimeZone>,
}

#[derive(Clone, Copy, Debug)]
enum Length {
    Millis(u64),
    Months(u32),
}

/// Why the parameters of a request describe no spans.
#[derive(Debug, thiserror::Error)]
pub enum SpansError {
    #[error("`every` is not a duration; write 5m, 1h, 1d, 1w or 1mo")]
    Length,
    /// The error of [`zone_named`].
    #[error("{0}")]
    Zone(String),
}

impl Spans {
    /// Spans of so many milliseconds in UTC.
    pub(crate) fn fixed(millis: u64) -> Self {
        Self { length: Length::Millis(millis.max(1)), zone: None }
    }

    /// Reads a length such as `5m`, `1d`, `1w`, `1mo` or `1y`, and the name of a time zone.
    pub fn parse(every: &str, zone: Option<&str>) -> Result<Self, SpansError> {
        let (number, unit) = every.trim().split_at(every.trim().find(|c: char| !c.is_ascii_digit()).unwrap_or(0));
        let count = number.parse::<u32>().ok().filter(|count| (1..=1200).contains(count));
        let length = match (unit.trim(), count) {
            ("mo" | "month" | "months", Some(count)) => Length::Months(count),
            ("y" | "year" | "years", Some(count)) => Length::Months(12 * count),
            _ => match every.parse::<Span>().map(|every| u64::try_from(every.0.as_millis())) {
                Ok(Ok(millis)) if (1..=1200 * MONTH).contains(&millis) => Length::Millis(millis),
                _ => return Err(SpansError::Length),
            },
        };

        let zone = zone.map(zone_named).transpose().map_err(SpansError::Zone)?;
        // Other lengths do not align with a calendar, and all zones are a whole number of quarter hours apart.
        let follows_calendar = match length {
            Length::Months(_) => true,
            Length::Millis(millis) => {
                let fits_days = millis.is_multiple_of(DAY) || DAY.is_multiple_of(millis);
                fits_days && !(HOUR / 4).is_multiple_of(millis)
            }
        };
        Ok(Self { length, zone: if follows_calendar { zone } else { None } })
    }

    /// The zone in which the spans are counted.
    pub(crate) fn zone(&self) -> TimeZone {
        self.zone.clone().unwrap_or(TimeZone::UTC)
    }

    /// The usual length of a span, in milliseconds.
    pub fn millis(&self) -> u64 {
        match self.length {
            Length::Millis(millis) => millis,
            Length::Months(months) => u64::from(months) * MONTH,
        }
    }

    /// The parameters of a request for these spans, each after a `&`.
    pub fn query(&self) -> String {
        let zone = self.zone.as_ref().map(|zone| {
            let name = zone.iana_name().map_or_else(|| zone.to_offset(Timestamp::now()).to_string(), str::to_owned);
            format!("&tz={}", sensorctl_values::spelling::encode(&name))
        });
        match self.length {
            Length::Millis(millis) => format!("&every={millis}ms{}", zone.unwrap_or_default()),
            Length::Months(months) => format!("&every={months}mo{}", zone.unwrap_or_default()),
        }
    }

    /// The beginning and the end of the span that holds this time.
    pub fn around(&self, time: Wall) -> (Wall, Wall) {
        let start = time.as_millis() / self.millis() * self.millis();
        let fixed = (Wall::from_millis(start), Wall::from_millis(start.saturating_add(self.millis())));
        if self.zone.is_none() && matches!(self.length, Length::Millis(_)) {
            fixed
        } else {
            self.civil(time).unwrap_or(fixed)
        }
    }

    fn civil(&self, time: Wall) -> Option<(Wall, Wall)> {
        let zone = self.zone.as_ref().unwrap_or(&TimeZone::UTC).clone();
        let at = Timestamp::from_millisecond(time.as_millis().try_into().ok()?).ok()?;
        let wall = |millis: i64| Wall::from_millis(millis.max(0).unsigned_abs());

        let local: [Option<DateTime>; 2] = match self.length {
            Length::Months(months) => {
                let now = zone.to_datetime(at);
                let months = months as i32;
                let first = (i32::from(now.year()) * 12 + i32::from(now.month()) - 1) / months * months;
                [first, first + months].map(|month| {
                    let first_day = jiff::civil::Date::new((month / 12).try_into().ok()?, (month % 12 + 1) as i8, 1);
                    first_day.ok().map(DateTime::from)
                })
            }
            Length::Millis(millis) => {
                let offset = i64::from(zone.to_offset(at).seconds()) * 1000;
                let length = millis as i64;
                let origin = if millis.is_multiple_of(7 * DAY) { MONDAY } else { 0 };
                let first = (at.as_millisecond() + offset - origin).div_euclid(length) * length + origin;

                // The hour that repeats when clocks are set back is two spans.
                if millis <= HOUR {
                    return Some((wall(first - offset), wall(first - offset + length)));
                }

                let epoch = DateTime::from(date(1970, 1, 1));
                [first, first + length].map(|millis| epoch.checked_add(SignedDuration::from_millis(millis)).ok())
            }
        };

        let [start, end] = local.map(|local| Some(wall(zone.to_timestamp(local?).ok()?.as_millisecond())));
        // At a clock change, a span may begin in the skipped hour or end in the repeated hour.
        Some((start?.min(time), end?.max(Wall::from_millis(time.as_millis() + 1))))
    }

    /// True if all spans from one time until another begin at a multiple of `millis` in UTC.
    pub(crate) fn begin_at_multiples_of(&self, millis: u64, since: Wall, until: Wall) -> bool {
        if matches!(self.length, Length::Millis(length) if !length.is_multiple_of(millis)) {
            return false;
        }
        let Some(zone) = &self.zone else { return true };

        let [since, until] = [since, until].map(|time| {
            Timestamp::from_millisecond(time.as_millis().try_into().unwrap_or(i64::MAX)).unwrap_or(Timestamp::MAX)
        });
        let changes = zone.following(since).take_while(|change| change.timestamp() < until).take(200);
        let mut offsets = changes.map(|change| change.offset()).chain([zone.to_offset(since)]);
        offsets.all(|offset| (u64::from(offset.seconds().unsigned_abs()) * 1000).is_multiple_of(millis))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_api::rfc3339;

    #[test]
    fn spans_are_those_of_the_calendar_of_a_zone() {
        for (every, zone, time, start, hours) in [
            ("1d", Some("Europe/Berlin"), "2024-10-27T12:00Z", "2024-10-26T22:00", 25),
            ("1d", Some("Europe/Berlin"), "2024-03-31T12:00Z", "2024-03-30T23:00", 23),
            ("1h", Some("Europe/Berlin"), "2024-10-27T01:30Z", "2024-10-27T01:00", 1),
            ("6h", Some("Europe/Berlin"), "2024-10-27T01:30Z", "2024-10-26T22:00", 7),
            ("1h", Some("+05:30"), "2024-10-27T01:20Z", "2024-10-27T00:30", 1),
            ("1w", Some("UTC"), "2024-10-27T12:00Z", "2024-10-21T00:00", 168),
            ("1mo", Some("Europe/Berlin"), "2024-09-30T22:00Z", "2024-09-30T22:00", 31 * 24 + 1),
            ("1y", None, "2024-10-27T12:00Z", "2024-01-01T00:00", 366 * 24),
            ("7d", None, "2024-10-27T12:00Z", "2024-10-24T00:00", 168),
            ("1d", None, "2024-10-27T12:00Z", "2024-10-27T00:00", 24),
        ] {
            let time = Wall::from_millis(time.parse::<Timestamp>().unwrap().as_millisecond() as u64);
            let (from, to) = Spans::parse(every, zone).unwrap().around(time);
            assert_eq!((&rfc3339(from)[..16], to.millis_after(from)), (start, hours * HOUR as i64), "{every} {zone:?}");
        }
        let india = Spans::parse("1d", Some("+05:30")).unwrap();
        let fits = |millis| india.begin_at_multiples_of(millis, Wall::default(), Wall::from_millis(DAY));
        assert_eq!((fits(HOUR), fits(60_000)), (false, true));
        assert!(Spans::parse("0mo", None).is_err() && Spans::parse("1d", Some("Berlin/Europe")).is_err());
    }
}
