//! Dates and times as loggers write them: `2024-03-04 12:00`, `04.03.2024 12:00`, `3/4/24 1:05 PM`, `1709553600`.
//!
//! Nothing is guessed. The date order is inferred from a whole column, see [`Dates`]. Row order disambiguates the hour
//! that repeats when clocks are set back, see [`Passes`].

mod printed;

use std::str::FromStr;

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};

pub(crate) use printed::in_usual_order;

/// The order of day, month and year in a numeric date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Year, month, day.
    Ymd,
    /// Day, month, year.
    Dmy,
    /// Month, day, year.
    Mdy,
}

const ORDERS: [Order; 3] = [Order::Ymd, Order::Dmy, Order::Mdy];
const ORDER_NAMES: [&str; 3] = ["ymd", "dmy", "mdy"];
/// Smaller numbers are not Unix times, but count from another origin, such as a start.
const SECONDS_MIN: u64 = 100_000_000;
/// Numbers from here on are milliseconds; a thousand times as much are microseconds, and so on.
const MILLIS_MIN: u64 = 100_000_000_000;
/// The maximum UTC offset of any time zone.
const AHEAD_MAX: SignedDuration = SignedDuration::from_hours(14);
/// With rows at least this far apart, a repeated local time means that the clock was set back between them.
const FAR_APART_MS: i64 = 30 * 60 * 1000;

impl FromStr for Order {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.to_lowercase().as_str() {
            "ymd" => Ok(Self::Ymd),
            "dmy" => Ok(Self::Dmy),
            "mdy" => Ok(Self::Mdy),
            _ => Err("write dmy if the day comes first, mdy for the month, ymd for the year".to_owned()),
        }
    }
}

/// A parsed time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Moment {
    /// One moment, in milliseconds since 1970.
    Sure(i64),
    /// A local time without a zone.
    Local(DateTime),
}

impl Moment {
    /// The civil time; in UTC for an absolute instant.
    fn civil(self) -> DateTime {
        match self {
            Self::Sure(ms) => {
                Timestamp::from_millisecond(ms).map_or(DateTime::MAX, |time| Offset::UTC.to_datetime(time))
            }
            Self::Local(time) => time,
        }
    }

    /// Whether the time is in the future in every zone.
    pub(crate) fn is_future(self) -> bool {
        self.civil() > Offset::UTC.to_datetime(Timestamp::now() + AHEAD_MAX)
    }
}

/// Parses a date with optional time of day and zone. Without an order, ambiguous dates such as `03/04/2024` and
/// `21.04.08` are rejected.
pub fn read(text: &str, order: Option<Order>) -> Option<Moment> {
    let text = text.trim();
    if text.bytes().all(|byte| byte.is_ascii_digit() || b".,".contains(&byte))
        && let Some(moment) = number(text)
    {
        return Some(moment);
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(Moment::Sure(time.as_millisecond()));
    }
    let text = in_usual_order(text.into());
    let (local, offset) = zone(&text);
    let local = local.parse().ok().or_else(|| civil(local, order))?;
    match offset {
        Some(offset) => Some(Moment::Sure(offset.to_timestamp(local).ok()?.as_millisecond())),
        None => Some(Moment::Local(local)),
    }
}

/// Whether this is a date in any order.
pub(crate) fn is_date(text: &str) -> bool {
    let text = in_usual_order(text.into());
    let (text, _) = split_unclear_zone(&text);
    read(text, None).is_some() || ORDERS.iter().any(|order| read(text, Some(*order)).is_some())
}

/// Whether this begins with a time of day.
pub(crate) fn is_time_of_day(text: &str) -> bool {
    let text = text.trim();
    text.starts_with(|c: char| c.is_ascii_digit()) && text.find(':').is_some_and(|at| at <= 2)
}

/// Seconds, milliseconds, microseconds or nanoseconds since 1970, or a date without separators.
fn number(text: &str) -> Option<Moment> {
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    if fraction.is_empty()
        && let Some(time) = compact(whole)
    {
        return Some(Moment::Local(time));
    }
    let number: u64 = whole.parse().ok().filter(|number| *number >= SECONDS_MIN)?;
    let millis = match number {
        ..MILLIS_MIN => number * 1000 + format!("{fraction:0<3}")[..3].parse::<u64>().ok()?,
        _ if number < MILLIS_MIN * 1000 => number,
        _ if number < MILLIS_MIN * 1_000_000 => number / 1000,
        _ => number / 1_000_000,
    };
    Some(Moment::Sure(i64::try_from(millis).ok()?))
}

/// `20240304`, `2024030412`, `202403041200` or `20240304120000`.
fn compact(digits: &str) -> Option<DateTime> {
    if !matches!(digits.len(), 8 | 10 | 12 | 14) || !(digits.starts_with("19") || digits.starts_with("20")) {
        return None;
    }
    // Read ten digits as date and hour only if, as Unix seconds, they would be in the future.
    if digits.len() == 10 && !Moment::Sure(digits.parse::<i64>().ok()? * 1000).is_future() {
        return None;
    }
    let part = |from: usize, to: usize| digits.get(from..to).map_or(Some(0), |part| part.parse::<i8>().ok());
    let date = Date::new(digits[..4].parse().ok()?, part(4, 6)?, part(6, 8)?).ok()?;
    Some(date.to_datetime(Time::new(part(8, 10)?, part(10, 12)?, part(12, 14)?, 0).ok()?))
}

/// Abbreviations of zones, and their distance from UTC in hours.
const ZONES: [(&str, i8); 30] = [
    ("UTC", 0),
    ("GMT", 0),
    ("CEST", 2),
    ("MESZ", 2),
    ("CET", 1),
    ("MEZ", 1),
    ("Z", 0),
    ("EET", 2),
    ("EEST", 3),
    ("ADT", -3),
    ("EST", -5),
    ("EDT", -4),
    ("CDT", -5),
    ("MST", -7),
    ("MDT", -6),
    ("PST", -8),
    ("PDT", -7),
    ("AKST", -9),
    ("AKDT", -8),
    ("HST", -10),
    ("SAST", 2),
    ("HKT", 8),
    ("SGT", 8),
    ("AWST", 8),
    ("JST", 9),
    ("KST", 9),
    ("AEST", 10),
    ("AEDT", 11),
    ("NZST", 12),
    ("NZDT", 13),
];

/// Abbreviations that are in common use for several zones.
const AMBIGUOUS_ZONES: [&str; 4] = ["CST", "IST", "BST", "AST"];

/// Whether a word is the abbreviation of a zone.
pub(crate) fn is_zone(word: &str) -> bool {
    ZONES
        .iter()
        .map(|(name, _)| name)
        .chain(&AMBIGUOUS_ZONES)
        .any(|name| name.len() > 1 && name.eq_ignore_ascii_case(word))
}

/// Whether a header names a zone with an ambiguous UTC offset: `CST`, `PST/PDT`.
pub(crate) fn has_unclear_zone(header: &str) -> bool {
    let mut names: Vec<&str> = header.split(|c: char| !c.is_alphabetic()).filter(|word| is_zone(word)).collect();
    names.dedup();
    let has_utc = names.iter().any(|name| zone(name).1 == Some(Offset::UTC));
    !has_utc && (names.len() > 1 || names.iter().any(|name| AMBIGUOUS_ZONES.contains(name)))
}

/// Takes an abbreviation off the end of a time, if it looks like that of a zone and has no single known offset.
pub(crate) fn split_unclear_zone(text: &str) -> (&str, Option<&str>) {
    let rest = text.trim_end().trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let word = text[rest.len()..].trim_end();
    if !(2..=5).contains(&word.len()) || !rest.contains(':') || trailing_zone_name(word).is_some() {
        return (text, None);
    }

    // Nearly all abbreviations end in the T of "time". The others are those of Moscow and Indonesia.
    let is_in_capitals = word.bytes().all(|byte| byte.is_ascii_uppercase());
    let is_abbreviation = is_in_capitals && (word.ends_with('T') || ["MSK", "WIB", "WITA"].contains(&word));
    if is_abbreviation || is_zone(word) { (rest.trim_end(), Some(word)) } else { (text, None) }
}

/// Reads a time that ends in an abbreviation with a known offset, if `zone` uses that too. It may mean another offset
/// there: `PST` is also the time of the Philippines.
pub(crate) fn read_abbreviated_in(text: &str, order: Option<Order>, zone: &TimeZone) -> Option<Moment> {
    let text = text.trim_end();
    let (at, _) = trailing_zone_name(text).filter(|(_, hours)| *hours != 0)?;
    let Moment::Local(local) = read(&text[..at], order)? else { return None };
    abbreviated_time_ms(local, &text[at..], zone).map(Moment::Sure)
}

/// The instant of a local time that has this abbreviation, if the zone uses the abbreviation in that year. Some
/// loggers write `CST` in summer too, and mean it.
pub(crate) fn abbreviated_time_ms(local: DateTime, abbreviation: &str, zone: &TimeZone) -> Option<i64> {
    let offset = offset_in(zone, abbreviation, Offset::UTC.to_timestamp(local).ok()?)?;
    Some(offset.to_timestamp(local).ok()?.as_millisecond())
}

/// What an abbreviation means in a zone, if the zone uses it in the year around a time.
pub(crate) fn offset_in(zone: &TimeZone, abbreviation: &str, around: Timestamp) -> Option<Offset> {
    [0, -120, 120, -240, 240].into_iter().find_map(|days| {
        let info = zone.to_offset_info(around.checked_add(SignedDuration::from_hours(24 * days)).ok()?);
        info.abbreviation().eq_ignore_ascii_case(abbreviation).then(|| info.offset())
    })
}

/// The abbreviation that ends a text and its usual offset, unless that is UTC.
pub(crate) fn trailing_abbreviation(text: &str) -> Option<(&str, Offset)> {
    let (at, hours) = trailing_zone_name(text).filter(|(_, hours)| *hours != 0)?;
    Some((&text[at..], jiff::tz::offset(hours)))
}

/// Reads the day number of a spreadsheet, from 1970 to 2099, to the second.
pub(crate) fn day_number(text: &str) -> Option<Moment> {
    const DAYS: std::ops::Range<f64> = 25_569.0..73_051.0;
    let days = text.replacen(',', ".", 1).parse::<f64>().ok().filter(|days| DAYS.contains(days))?;
    let time = Timestamp::from_second(((days - DAYS.start) * 86_400.0).round() as i64).ok()?;
    Some(Moment::Local(Offset::UTC.to_datetime(time)))
}

/// Takes the zone off the end of a text: `UTC`, `GMT+01:00`, `+0100`.
pub fn zone(text: &str) -> (&str, Option<Offset>) {
    let text = text.trim_end();
    if let Some((at, hours)) = trailing_zone_name(text) {
        return (text[..at].trim_end(), Some(jiff::tz::offset(hours)));
    }

    let Some(at) = text.rfind(['+', '-', '−']) else { return (text, None) };
    let before = text[..at].trim_end();
    let sign = if text[at..].starts_with('+') { 1 } else { -1 };
    let digits: String = text[at..].chars().skip(1).filter(|c| *c != ':').collect();
    let is_offset = matches!(digits.len(), 1..=4) && digits.bytes().all(|byte| byte.is_ascii_digit());
    let utc = trailing_zone_name(before).filter(|(_, hours)| *hours == 0);
    // Directly after a date, this is part of the date.
    let is_behind_time = before.rsplit(['-', '/']).next().is_some_and(|last| last.contains(':'));
    if !is_offset || (utc.is_none() && !is_behind_time) {
        return (text, None);
    }

    let (hours, minutes) = digits.split_at(if digits.len() == 3 { 1 } else { digits.len().min(2) });
    let seconds = hours.parse::<i32>().unwrap_or(0) * 3600 + minutes.parse::<i32>().unwrap_or(0) * 60;
    let offset = Offset::from_seconds(sign * seconds).ok();
    if offset.is_none() { (text, None) } else { (utc.map_or(before, |(at, _)| text[..at].trim_end()), offset) }
}

/// Where the abbreviation of a zone begins that ends a text, and its distance from UTC in hours.
fn trailing_zone_name(text: &str) -> Option<(usize, i8)> {
    // Most times end in a digit, and a table has millions.
    if !text.ends_with(|c: char| c.is_ascii_alphabetic()) {
        return None;
    }

    ZONES.iter().find_map(|(name, hours)| {
        let at = text.len().checked_sub(name.len()).filter(|at| text.is_char_boundary(*at))?;
        let is_name = text[at..].eq_ignore_ascii_case(name) && !text[..at].ends_with(char::is_alphabetic);
        is_name.then_some((at, *hours))
    })
}

/// Suffixes of 12-hour times, and whether each means the afternoon.
const AM_PM: [(&str, bool); 4] = [("am", false), ("pm", true), ("a", false), ("p", true)];

/// Moves a leading time of day after the date.
fn date_first(text: String) -> String {
    if !is_time_of_day(&text) {
        return text;
    }
    let Some((time, rest)) = text.split_once(char::is_whitespace) else {
        return text;
    };
    let time = time.trim_end_matches(',');
    let rest = rest.trim_start();
    match rest.split_once([' ', ',']).filter(|(half, _)| AM_PM.iter().any(|(word, _)| word == half)) {
        Some((half, date)) => format!("{date} {time} {half}"),
        None => format!("{rest} {time}"),
    }
}

/// Date and time of day, both as people write them.
fn civil(text: &str, order: Option<Order>) -> Option<DateTime> {
    let lower = date_first(text.to_lowercase().replace("a.m.", "am").replace("p.m.", "pm"));
    let half = AM_PM.iter().find_map(|(word, is_pm)| Some((lower.strip_suffix(word)?.trim_end(), Some(*is_pm))));
    let (text, noon) = half.unwrap_or((&lower, None));
    let Some(colon) = text.find(':') else { return Some(date(text, order)?.at(0, 0, 0, 0)) };

    let (day, time) = text.split_at(text[..colon].trim_end_matches(|c: char| c.is_ascii_digit()).len());
    let mut parts = time.split(':').map(str::trim);
    let hour = parts.next()?.parse::<i8>().ok()?;
    let minute = parts.next()?.parse::<i8>().ok()?;
    let (second, fraction) = parts.next().map_or(("0", ""), |text| text.split_once(['.', ',']).unwrap_or((text, "")));
    if parts.next().is_some() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let nanos = format!("{fraction:0<9}").get(..9)?.parse().ok()?;

    let hour = match noon {
        Some(_) if !(1..=12).contains(&hour) => return None,
        Some(is_pm) => hour % 12 + if is_pm { 12 } else { 0 },
        None => hour,
    };

    let day = day.trim_end_matches(|c: char| !c.is_alphanumeric());
    let day = date(day.trim_suffix('t'), order)?;
    let second = second.parse().ok()?;
    match (hour, minute, second) {
        // The end of a day.
        (24, 0, 0) => day.tomorrow().ok().map(|day| day.at(0, 0, 0, 0)),
        _ => Some(day.to_datetime(Time::new(hour, minute, second, nanos).ok()?)),
    }
}

/// Beginnings of the names of months, in English and German.
const MONTHS: [&[&str]; 12] = [
    &["jan", "jän"],
    &["feb"],
    &["mar", "mär", "mrz"],
    &["apr"],
    &["may", "mai"],
    &["jun"],
    &["jul"],
    &["aug"],
    &["sep"],
    &["oct", "okt"],
    &["nov"],
    &["dec", "dez"],
];

/// The number of the month with this name.
fn month_of(name: &str) -> Option<i16> {
    let index = MONTHS.iter().position(|starts| starts.iter().any(|start| name.starts_with(start)))?;
    Some(index as i16 + 1)
}

fn date(text: &str, order: Option<Order>) -> Option<Date> {
    let is_dotted = text.contains('.');
    let mut parts: Vec<&str> = text.split(|c: char| !c.is_alphanumeric()).filter(|part| !part.is_empty()).collect();
    if parts.len() == 4 && parts[0].chars().all(char::is_alphabetic) {
        // A day of the week.
        parts.remove(0);
    }
    let [a, b, c] = parts[..] else { return None };

    let number = |part: &str| if part.len() <= 4 { part.parse::<i16>().ok() } else { None };
    let may_begin_with_year = a.len() == 4 || (order == Some(Order::Ymd) && c.len() < 3);
    let (year, month, day) = match (month_of(a), month_of(b)) {
        (Some(month), _) => (c, month, b),
        (None, Some(month)) if may_begin_with_year => (a, month, c),
        (None, Some(month)) => (c, month, a),
        (None, None) => match order {
            _ if a.len() == 4 => (a, number(b)?, c),
            // Dotted dates that end in a four-digit year begin with the day.
            None if is_dotted && c.len() == 4 => (c, number(b)?, a),
            Some(Order::Dmy) => (c, number(b)?, a),
            Some(Order::Mdy) => (c, number(a)?, b),
            Some(Order::Ymd) if c.len() < 3 => (a, number(b)?, c),
            Some(Order::Ymd) | None => return None,
        },
    };

    let full = match year.len() {
        4 => number(year)?,
        2 => number(year).map(|year| year + if year < 70 { 2000 } else { 1900 })?,
        _ => return None,
    };
    Date::new(full, i8::try_from(month).ok()?, i8::try_from(number(day)?).ok()?).ok()
}

/// Infers the date order from a column of dates.
#[derive(Debug, Default)]
pub struct Dates {
    /// For each order, a text that is not a valid date in it.
    impossible: [Option<String>; 3],
    /// For each pair of orders, a text that they parse as different dates.
    differ: [Option<String>; 3],
    /// For each order, whether it puts some date in the future.
    is_future: [bool; 3],
    is_needed: bool,
}

/// All pairs of orders, by index.
const PAIRS: [(usize, usize); 3] = [(0, 1), (0, 2), (1, 2)];

impl Dates {
    /// Whether a date so far needs an order.
    pub fn is_needed(&self) -> bool {
        self.is_needed
    }

    /// Looks at one more text.
    pub fn learn(&mut self, text: &str) {
        if read(text, None).is_some() {
            return;
        }
        let read = ORDERS.map(|order| read(text, Some(order)));
        if read.iter().all(Option::is_none) {
            return;
        }

        self.is_needed = true;
        for (impossible, _) in self.impossible.iter_mut().zip(&read).filter(|(_, read)| read.is_none()) {
            impossible.get_or_insert_with(|| text.to_owned());
        }
        for (is_future, read) in self.is_future.iter_mut().zip(&read) {
            *is_future |= read.is_some_and(Moment::is_future);
        }
        for (differ, (a, b)) in self.differ.iter_mut().zip(PAIRS) {
            if read[a] != read[b] {
                differ.get_or_insert_with(|| text.to_owned());
            }
        }
    }

    /// Whether all texts so far are dates in this order.
    pub fn allow(&self, order: Order) -> bool {
        ORDERS.iter().zip(&self.impossible).any(|(known, impossible)| *known == order && impossible.is_none())
    }

    /// The order of all dates, `None` if they need none.
    ///
    /// # Errors
    /// If more than one order fits, or none.
    pub fn order(&self) -> Result<Option<Order>, String> {
        if !self.is_needed {
            return Ok(None);
        }

        let mut fits: Vec<usize> = (0..3).filter(|i| self.impossible[*i].is_none()).collect();
        // Prefer the orders that put no date in the future.
        if fits.iter().any(|i| !self.is_future[*i]) {
            fits.retain(|i| !self.is_future[*i]);
        }

        let Some(&first) = fits.first() else {
            let two: Vec<&str> = self.impossible[1..].iter().flatten().map(String::as_str).collect();
            let advice = "correct them, or choose the order with --date-order dmy, mdy or ymd";
            return Err(format!("its dates are not all written in one order: {}; {advice}", two.join(" and ")));
        };

        // Several orders may fit and give the same dates.
        let mut open = PAIRS.iter().zip(&self.differ).filter(|((a, b), _)| fits.contains(a) && fits.contains(b));
        let Some(text) = open.find_map(|(_, text)| text.as_ref()) else { return Ok(Some(ORDERS[first])) };

        let choices = fits.iter().filter_map(|i| {
            let date = read(text, Some(ORDERS[*i]))?.civil();
            Some(format!("--date-order {} for {}", ORDER_NAMES[*i], date.strftime("%-d %B %Y")))
        });
        let advice = choices.collect::<Vec<_>>().join(", or ");
        Err(format!("{text} may be more than one date, and no other row tells which: pass {advice}"))
    }
}

/// Disambiguates the hour that repeats when clocks are set back, using the rows of one device.
#[derive(Clone, Copy, Debug, Default)]
pub struct Passes {
    last: Option<i64>,
    /// Time between the last two rows.
    step: i64,
    /// Rows seen so far in the repeated hour.
    folded: u64,
    /// Whether that hour is listed in pairs: 02:00, 02:00, 02:15, 02:15.
    may_be_paired: bool,
    /// Whether the last row has the time of the one before.
    repeats: bool,
}

impl Passes {
    /// Converts a local time in this zone to an instant. `newest_first` is the order of the rows.
    ///
    /// # Errors
    /// If the local time does not exist in this zone.
    pub fn moment(&mut self, local: DateTime, zone: &TimeZone, newest_first: bool) -> Result<i64, String> {
        let at = |offset: Offset| offset.to_timestamp(local).map(Timestamp::as_millisecond).map_err(|e| e.to_string());
        let time = match zone.to_ambiguous_timestamp(local).offset() {
            AmbiguousOffset::Unambiguous { offset } => {
                self.folded = 0;
                at(offset)?
            }
            AmbiguousOffset::Gap { before, .. } => {
                return Err(format!(
                    "{} was skipped in this time zone when clocks were set forward; if the logger ignores \
                     daylight saving time, pass --timezone {before}",
                    local.strftime("%Y-%m-%d %H:%M")
                ));
            }
            AmbiguousOffset::Fold { before, after } => self.pick_in_fold(at(before)?, at(after)?, newest_first),
        };

        self.note(time);
        Ok(time)
    }

    /// Chooses between the two instants of a local time in the repeated hour.
    fn pick_in_fold(&mut self, earlier: i64, later: i64, newest_first: bool) -> i64 {
        let [first, second] = if newest_first { [later, earlier] } else { [earlier, later] };
        let is_repeated = self.last == Some(first);
        let is_past = self.last.is_some_and(|last| if newest_first { first > last } else { first < last });
        let has_gone_back = is_past || (is_repeated && self.step >= FAR_APART_MS);

        self.folded += 1;
        match self.folded {
            1 => self.may_be_paired = self.last.is_some() && !self.repeats,
            2 => self.may_be_paired &= is_repeated,
            _ => {}
        }

        let is_second = if self.may_be_paired && self.folded > 1 { is_repeated } else { has_gone_back };
        if is_second { second } else { first }
    }

    /// Records the resolved time of a row.
    pub fn note(&mut self, time: i64) {
        if let Some(last) = self.last.filter(|last| *last != time) {
            self.step = (time - last).abs();
        }
        self.repeats = self.last == Some(time);
        self.last = Some(time);
    }
}

/// A zone by its name, `Europe/Berlin`, or its distance from UTC, `+01:00`.
pub fn zone_named(text: &str) -> Result<TimeZone, String> {
    if let (at, Some(offset)) = zone(&format!("0:0 {text}"))
        && at == "0:0"
    {
        return Ok(TimeZone::fixed(offset));
    }
    TimeZone::get(text).map_err(|_| format!("{text:?} is not a time zone; write Europe/Berlin, UTC or +01:00"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str, order: Option<Order>) -> Option<String> {
        read(text, order).map(|moment| match moment {
            Moment::Sure(ms) => Timestamp::from_millisecond(ms).unwrap().to_string(),
            Moment::Local(time) => time.to_string(),
        })
    }

    #[test]
    fn times_are_read_as_loggers_write_them() {
        for (text, time) in [
            ("2024-03-04T12:00:00Z", "2024-03-04T12:00:00Z"),
            ("2024-03-04 12:00:00+01:00", "2024-03-04T11:00:00Z"),
            ("2024-03-04 12:00:00 +0100", "2024-03-04T11:00:00Z"),
            ("2024-03-04 12:00:00 UTC", "2024-03-04T12:00:00Z"),
            ("2024/03/04 12:00:00 GMT-5", "2024-03-04T17:00:00Z"),
            ("04.03.2024 12:00 CET", "2024-03-04T11:00:00Z"),
            ("1709553600", "2024-03-04T12:00:00Z"),
            ("1709553600,25", "2024-03-04T12:00:00.25Z"),
            ("1709553600000", "2024-03-04T12:00:00Z"),
            ("1709553600000000000", "2024-03-04T12:00:00Z"),
            ("2024-03-04 12:00", "2024-03-04T12:00:00"),
            ("2024-03-04", "2024-03-04T00:00:00"),
            ("20240304120000", "2024-03-04T12:00:00"),
            ("202403041200", "2024-03-04T12:00:00"),
            ("4.3.2024, 7:05:09,5", "2024-03-04T07:05:09.5"),
            ("04.03.2024 24:00", "2024-03-05T00:00:00"),
            ("2021/08/01T00:00:41z", "2021-08-01T00:00:41Z"),
            ("2024-03-04 12:00 GMT+5:30", "2024-03-04T06:30:00Z"),
            ("2023091507", "2023-09-15T07:00:00"),
            ("10:00:00 01/Mar/2024", "2024-03-01T10:00:00"),
            ("1:05 PM, 01-Mar-24", "2024-03-01T13:05:00"),
            ("4.3.2024 12:30 a", "2024-03-04T00:30:00"),
            ("4.3.2024 1:30\u{202F}PM", "2024-03-04T13:30:00"),
            ("4. März 2024 12:00", "2024-03-04T12:00:00"),
            ("Mar 4, 2024 12:05 AM", "2024-03-04T00:05:00"),
            ("Mon, 04-Mar-24 1:00 p.m.", "2024-03-04T13:00:00"),
            ("Sat Oct 26 14:00:00 CEST 2024", "2024-10-26T12:00:00Z"),
            ("Sun Oct  6 02:00:00 PM UTC 2024", "2024-10-06T14:00:00Z"),
            ("Sat 26 Oct 14:00:00 -03 2024", "2024-10-26T17:00:00Z"),
            ("Sa 26. Okt 14:00:00 CEST 2024", "2024-10-26T12:00:00Z"),
            ("Sat 26 Oct 2024 02:00:00 PM CEST", "2024-10-26T12:00:00Z"),
            ("Sat, 26 Oct 2024 14:00:00 +0200", "2024-10-26T12:00:00Z"),
            ("Sat\u{a0}Oct\u{a0}26\u{a0}14:00:00\u{a0}CEST\u{a0}2024", "2024-10-26T12:00:00Z"),
            ("Sat Oct 26 14:00:00 2024", "2024-10-26T14:00:00"),
            ("2024-10-26 14:00:00.25 +0200 CEST", "2024-10-26T12:00:00.25Z"),
            ("2024-10-26 14:00:00 +0800 PST m=+0.000012", "2024-10-26T06:00:00Z"),
            ("2024-10-26 14:00:00 -0300 -03", "2024-10-26T17:00:00Z"),
        ] {
            assert_eq!(parsed(text, None).as_deref(), Some(time), "{text}");
        }

        for text in [
            "",
            "12:00",
            "45355.5",
            "17",
            "1.70955E+12",
            "03/04/2024",
            "21.04.08",
            "2024-13-01",
            "soon",
            "Mittel",
            "é:é",
            "1:é",
            "Sat Oct 26 14:00:00 CEST",
            "Oct 26 2024 14:00:00 1013",
            "Sat Oct 26 14:00:00 21.5 2024",
            "2024-10-26 14:00:00 +0200 door open",
        ] {
            assert_eq!(parsed(text, None), None, "{text}");
        }
    }

    #[test]
    fn a_column_tells_whether_its_days_come_first() {
        let order = |texts: &[&str]| {
            let mut dates = Dates::default();
            for text in texts {
                dates.learn(text);
            }
            dates.order()
        };
        assert_eq!(order(&["03/04/2024 10:00", "13/04/2024 10:00"]), Ok(Some(Order::Dmy)));
        assert_eq!(order(&["03/04/2024", "03/14/2024"]), Ok(Some(Order::Mdy)));
        assert_eq!(order(&["06/25/12 10:00:00 AM"]), Ok(Some(Order::Mdy)));
        assert_eq!(order(&["2024-03-04", "04.03.2024"]), Ok(None));
        assert!(order(&["03/03/2024"]).unwrap().is_some(), "the same date in either order");
        assert!(order(&["03/04/2024"]).unwrap_err().contains("--date-order dmy"));
        assert!(order(&["25/06/12"]).unwrap_err().contains("--date-order"), "25 June 2012, or 12 June 2025");
        assert!(order(&["13/04/2024", "04/13/2024"]).unwrap_err().contains("13/04/2024"));
        assert_eq!(parsed("03/04/2024 1:00 pm", Some(Order::Mdy)).unwrap(), "2024-03-04T13:00:00");
    }

    #[test]
    fn a_two_digit_year_is_ambiguous_unless_one_order_is_in_the_future() {
        let mut dates = Dates::default();
        dates.learn("21.04.08 12:00");
        let message = dates.order().unwrap_err();
        assert!(
            message.ends_with("--date-order ymd for 8 April 2021, or --date-order dmy for 21 April 2008"),
            "{message}"
        );
        dates.learn("21.04.00 12:00");
        assert_eq!(dates.order(), Ok(Some(Order::Dmy)), "no day is 0");

        let mut dates = Dates::default();
        dates.learn("21.05.31 12:00");
        let is_past = !read("2031-05-21 12:00", None).unwrap().is_future();
        assert_eq!(dates.order().ok(), (!is_past).then_some(Some(Order::Ymd)));
    }

    #[test]
    fn the_repeated_hour_at_the_end_of_dst_is_disambiguated() {
        let zone = zone_named("Europe/Berlin").unwrap();
        let read = |times: &[&str], newest_first: bool| {
            let mut passes = Passes::default();
            let moment = |time: &&str| {
                let local = format!("2024-10-27 {time}").parse().unwrap();
                let ms = passes.moment(local, &zone, newest_first).unwrap();
                Timestamp::from_millisecond(ms).unwrap().strftime("%H:%M").to_string()
            };
            times.iter().map(moment).collect::<Vec<_>>()
        };
        assert_eq!(
            read(&["01:30", "02:00", "02:30", "02:00", "02:30", "03:00"], false),
            ["23:30", "00:00", "00:30", "01:00", "01:30", "02:00"]
        );
        assert_eq!(read(&["01:00", "02:00", "02:00", "03:00"], false), ["23:00", "00:00", "01:00", "02:00"]);
        assert_eq!(
            read(&["03:00", "02:30", "02:00", "02:30", "02:00", "01:30"], true),
            ["02:00", "01:30", "01:00", "00:30", "00:00", "23:30"]
        );
        assert_eq!(read(&["02:10", "02:10", "02:11", "02:11"], false), ["00:10", "00:10", "00:11", "00:11"]);
        assert_eq!(
            read(&["01:45", "02:00", "02:00", "02:15", "02:15"], false),
            ["23:45", "00:00", "01:00", "00:15", "01:15"]
        );
        let skipped = Passes::default().moment("2024-03-31 02:30".parse().unwrap(), &zone, false).unwrap_err();
        assert!(skipped.contains("--timezone +01"), "{skipped}");
        assert!(zone_named("Europe/Berlim").is_err() && zone_named("+01:00").is_ok() && zone_named("UTC").is_ok());
    }
}
