//! Times of day and days of the week in which a receiver gets alarms.

use jiff::Timestamp;
use jiff::tz::TimeZone;

const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
const DAY_MINUTES: u32 = 24 * 60;

/// A daily time window on selected weekdays. A window that spans midnight belongs to the day on which it begins.
#[derive(Clone, Debug)]
pub struct Hours {
    /// Minutes since midnight.
    from: u32,
    until: u32,
    /// From Monday on.
    days: [bool; 7],
    zone: TimeZone,
}

impl Hours {
    /// Reads the settings `hours`, `days` and `time_zone`. Each may be empty.
    pub(crate) fn parse(hours: &str, days: &[String], zone: &str) -> Result<Self, (&'static str, String)> {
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
        Ok(Self {
            from,
            until,
            days: DAYS.map(|day| days.is_empty() || days.iter().any(|configured| configured == day)),
            zone,
        })
    }

    /// A one-minute window on the same weekdays. `None` if `time` is not a time of day.
    pub(crate) fn minute_at(self, time: &str) -> Option<Self> {
        let from = minutes(time).filter(|minute| *minute < DAY_MINUTES)?;
        Some(Self { from, until: from + 1, ..self })
    }

    /// Whether the window contains this instant.
    pub fn contains(&self, moment: Timestamp) -> bool {
        let local = self.zone.to_datetime(moment);
        let minute = u32::from(local.hour().unsigned_abs()) * 60 + u32::from(local.minute().unsigned_abs());
        let today = usize::from(local.weekday().to_monday_zero_offset().unsigned_abs());

        if self.from < self.until {
            self.days[today] && (self.from..self.until).contains(&minute)
        } else {
            // The hours pass midnight, and belong to the day on which they begin.
            let began_today = self.days[today] && minute >= self.from;
            let began_yesterday = self.days[(today + 6) % 7] && minute < self.until;
            began_today || began_yesterday
        }
    }
}

/// A time of the week outside all these windows, in the first window's zone: `Sat 00:00`.
pub(crate) fn first_gap(all: &[Hours], from: Timestamp) -> Option<String> {
    let zone = all.first()?.zone.clone();
    let midnight = from.to_zoned_datetime(zone.clone()).start_of_day().ok()?.timestamp();
    let mut week = midnight.series(jiff::Span::new().minutes(1)).take(7 * DAY_MINUTES as usize);
    let gap = week.find(|moment| !all.iter().any(|hours| hours.contains(*moment)))?;
    Some(gap.to_zoned_datetime(zone).strftime("%a %H:%M").to_string())
}

/// `08:30` in minutes since midnight.
fn minutes(text: &str) -> Option<u32> {
    let (hour, minute) = text.trim().split_once(':')?;
    let hour = u32::from(hour.parse::<u8>().ok()?);
    let minute = u32::from(minute.parse::<u8>().ok()?);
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
    fn a_time_that_no_shift_covers_is_found() {
        let gap = |night| {
            let shifts = ["06:00-22:00", night].map(|hours| Hours::parse(hours, &[], "UTC").unwrap());
            first_gap(&shifts, "2026-05-01T12:00:00Z".parse().unwrap())
        };
        assert_eq!((gap("22:00-06:00"), gap("22:00-05:30")), (None, Some("Fri 05:30".to_owned())));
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
