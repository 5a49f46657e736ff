//! Parses the start date of a calibration record. Checkpoints are verified with it, so it depends on no time zone or
//! library.

use std::ops::RangeInclusive;

use sensorctl_values::time::Wall;

/// Reads `2026-01-31`, `2026-01-31 14:30` or RFC 3339, to the second. Without an offset the time is UTC.
pub fn parse(text: &str) -> Option<Wall> {
    let (day, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    let (clock, zone) = time.split_at(time.find(['Z', '+', '-']).unwrap_or(time.len()));
    let ahead = match zone.split_at_checked(1) {
        None | Some(("Z", "")) => 0,
        Some(("+", offset)) => seconds(offset)?,
        Some(("-", offset)) => -seconds(offset)?,
        Some(_) => return None,
    };
    let since_1970 = days(day)? * 86_400 + seconds(clock.split('.').next()?)? - ahead;
    u64::try_from(since_1970 * 1000).ok().map(Wall::from_millis)
}

/// Days from 1970 to `YYYY-MM-DD`.
fn days(text: &str) -> Option<i64> {
    let mut parts = text.splitn(3, '-');
    let year = number(parts.next()?, 1970..=9999)?;
    let month = number(parts.next()?, 1..=12)? as usize - 1;
    let leap_days = |year: i64| year / 4 - year / 100 + year / 400;
    let lengths = [31, 28 + leap_days(year) - leap_days(year - 1), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let day = number(parts.next()?, 1..=lengths[month])? - 1;
    Some(365 * (year - 1970) + leap_days(year - 1) - leap_days(1969) + lengths[..month].iter().sum::<i64>() + day)
}

/// Seconds of `HH:MM` or `HH:MM:SS`.
fn seconds(text: &str) -> Option<i64> {
    let mut parts = text.splitn(3, ':');
    let minutes = 60 * number(parts.next()?, 0..=23)? + number(parts.next()?, 0..=59)?;
    Some(60 * minutes + number(parts.next().unwrap_or("0"), 0..=59)?)
}

fn number(text: &str, range: RangeInclusive<i64>) -> Option<i64> {
    text.parse().ok().filter(|number| range.contains(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_and_times_are_read_and_other_texts_are_not() {
        for text in ["2024-03-01", "2024-03-01 00:00", "2024-02-29T19:00:00-05:00", "2024-03-01T00:00:00.250Z"] {
            assert_eq!(parse(text), Some(Wall::from_millis(1_709_251_200_000)), "{text}");
        }
        for text in ["", "2026", "spring 2026", "31.01.2026", "2026-02-29", "2026-01-31T25:00", "2026-01-31 früh"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
