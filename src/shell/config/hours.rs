//! Times of day and days of the week in which a receiver gets alarms.

use jiff::Timestamp;
use jiff::tz::TimeZone;

const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
const DAY_MINUTES: u32 = 24 * 60;

/// A time of each of some days. One that passes midnight belongs to the day on which it begins.
#[derive(Clone, Debug)]
pub(crate) struct Hours {
    /// Minutes since midnight.
    from: u32,
    until: u32,
    /// From Monday on.
    days: [bool; 7],
    zone: TimeZone,
}

impl Hours {
    /// Reads the settings `hours`, `days` and `time_zone`. Each may be empty.
    ///
    /// # Errors
    /// The setting that is wrong, and why.
    pub fn parse(hours: &str, days: &[String], zone: &str) -> Result<Self, (&'static str, String)> {
        let range = hours.split_once('-').and_then(|(from, until)| Some((minutes(from)?, minutes(until)?)));
        let (from, until) = match range {
            _ if hours.is_empty() => (0, DAY_MINUTES),
            Some((from, until)) if from != until && from < DAY_MINUTES => (from, until),
            _ => return Err(("hours", format!("is {hours:?}; write two different times, as in \"08:00-18:00\""))),
        };
        if let Some(day) = days.iter().find(|day| !DAYS.contains(&day.as_str())) {
            return Err(("days", format!("has {day:?}; days are {}", DAYS.join(", "))));
        }
        let zone = match zone {
            "" => TimeZone::system(),
            name => TimeZone::get(name).map_err(|_| {
                (
                    "time_zone",
                    format!("is {name:?}, which this machine does not know; write one like \"Europe/Berlin\""),
                )
            })?,
        };
        Ok(Self { from, until, days: DAYS.map(|day| days.is_empty() || days.iter().any(|named| named == day)), zone })
    }

    /// Whether a moment lies within them.
    pub fn contains(&self, moment: Timestamp) -> bool {
        let local = self.zone.to_datetime(moment);
        let minute = u32::from(local.hour().unsigned_abs()) * 60 + u32::from(local.minute().unsigned_abs());
        let today = usize::from(local.weekday().to_monday_zero_offset().unsigned_abs());
        match self.from < self.until {
            true => self.days[today] && (self.from..self.until).contains(&minute),
            false => (self.days[today] && minute >= self.from) || (self.days[(today + 6) % 7] && minute < self.until),
        }
    }
}

/// `08:30` in minutes since midnight.
fn minutes(text: &str) -> Option<u32> {
    let (hour, minute) = text.trim().split_once(':')?;
    let (hour, minute) = (u32::from(hour.parse::<u8>().ok()?), u32::from(minute.parse::<u8>().ok()?));
    Some(hour * 60 + minute).filter(|all| minute < 60 && *all <= DAY_MINUTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_night_belongs_to_the_day_on_which_it_begins() {
        let night = Hours::parse("22:00-06:00", &["fri".into()], "UTC").unwrap();
        // 1 May 2026 is a Friday.
        let moments = ["01T05:00", "01T21:59", "01T22:00", "02T05:59", "02T06:00", "02T23:00"];
        let within = moments.map(|time| night.contains(format!("2026-05-{time}:00Z").parse().unwrap()));
        assert_eq!(within, [false, false, true, true, false, false]);
    }

    #[test]
    fn wrong_times_name_their_setting() {
        for hours in ["8-18", "08:00", "08:00-08:00", "08:61-09:00", "08:00-25:00"] {
            assert_eq!(Hours::parse(hours, &[], "").unwrap_err().0, "hours", "{hours}");
        }
        assert_eq!(Hours::parse("", &["monday".into()], "").unwrap_err().0, "days");
        assert_eq!(Hours::parse("", &[], "Nowhere/Town").unwrap_err().0, "time_zone");
    }
}
