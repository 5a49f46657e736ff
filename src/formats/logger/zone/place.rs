//! The zone of a place that a table names beside an offset, or by the abbreviation of its standard time.

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

use crate::times;

/// Standard times whose places mostly have daylight saving time, each with such a place.
const STANDARD_TIMES: [(&str, &str); 10] = [
    ("CET,MEZ,Central European Time", "Europe/Berlin"),
    ("EET,Eastern European Time", "Europe/Athens"),
    ("Atlantic Time", "America/Halifax"),
    ("EST,Eastern Time", "America/New_York"),
    ("Central Time", "America/Chicago"),
    ("MST,Mountain Time", "America/Denver"),
    ("PST,Pacific Time", "America/Los_Angeles"),
    ("AKST,Alaska", "America/Anchorage"),
    ("AEST", "Australia/Sydney"),
    ("NZST", "Pacific/Auckland"),
];
/// Further zones that an advice may name, since their abbreviations do not determine an offset.
const OTHER_ZONES: [&str; 12] = [
    "Europe/London",
    "Asia/Kolkata",
    "Europe/Dublin",
    "Asia/Jerusalem",
    "Asia/Shanghai",
    "America/Puerto_Rico",
    "Europe/Lisbon",
    "Europe/Moscow",
    "Asia/Jakarta",
    "Australia/Adelaide",
    "Africa/Lagos",
    "Africa/Nairobi",
];
/// The areas in which the IANA database lists cities.
const AREAS: [&str; 8] = ["Europe", "America", "Asia", "Australia", "Africa", "Pacific", "Atlantic", "Indian"];

/// The zone of the first city in a text such as `UTC+01:00 (Amsterdam, Berlin, Rome)`.
pub(super) fn of_city(text: &str) -> Option<TimeZone> {
    phrases(text).find_map(|phrase| {
        let city = phrase.replace(' ', "_");
        AREAS.iter().find_map(|area| TimeZone::get(&format!("{area}/{city}")).ok())
    })
}

/// A zone that has the standard time in a text such as `CET` or `(UTC-05:00) Eastern Time (US & Canada)`.
pub(super) fn of_standard_time(text: &str) -> Option<TimeZone> {
    let is_named = |name: &str| phrases(text).any(|phrase| phrase.eq_ignore_ascii_case(name));
    let (_, zone) = STANDARD_TIMES.iter().find(|(names, _)| names.split(',').any(is_named))?;
    TimeZone::get(zone).ok()
}

/// Well-known zones that use all the abbreviations in a text such as `Time (CST/CDT)`. None if it has no known one.
pub(super) fn with_abbreviations(text: &str) -> Vec<&'static str> {
    let now = Offset::UTC.to_datetime(Timestamp::now());
    // `GMT` is also the beginning of any offset.
    let words: Vec<&str> = phrases(text).flat_map(str::split_whitespace).filter(|word| *word != "GMT").collect();
    let used_by = |name: &str| -> Vec<&str> {
        let Ok(zone) = TimeZone::get(name) else { return Vec::new() };
        let capitals = words.iter().copied().filter(|word| !word.contains(char::is_lowercase) || times::is_zone(word));
        capitals.filter(|word| times::abbreviated_time_ms(now, word, &zone).is_some()).collect()
    };

    let zones = STANDARD_TIMES.iter().map(|(_, zone)| *zone).chain(OTHER_ZONES);
    let zones: Vec<(&str, Vec<&str>)> = zones.map(|zone| (zone, used_by(zone))).collect();
    let is_abbreviation = |word: &&str| times::is_zone(word) || zones.iter().any(|(_, used)| used.contains(word));
    let wanted: Vec<&str> = words.iter().copied().filter(is_abbreviation).collect();

    let fitting = zones.iter().filter(|(_, used)| !used.is_empty() && *used == wanted);
    fitting.map(|(zone, _)| *zone).collect()
}

/// The words between the numbers and the punctuation of a text. Only the first are looked at, since a lookup reads files.
fn phrases(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(|c: char| !c.is_alphabetic() && c != ' ').map(str::trim);
    parts.filter(|part| !part.is_empty()).take(10)
}
