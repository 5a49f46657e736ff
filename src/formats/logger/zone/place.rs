//! The zone of a place that a table names beside an offset, or by the abbreviation of its standard time.

use jiff::tz::TimeZone;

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

/// The words between the numbers and the punctuation of a text. Only the first are looked at, since a lookup reads files.
fn phrases(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(|c: char| !c.is_alphabetic() && c != ' ').map(str::trim);
    parts.filter(|part| !part.is_empty()).take(10)
}
