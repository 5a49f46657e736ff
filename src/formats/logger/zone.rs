//! The time zone that a table states for its local times: in the header of the times, or in the rows above it.

mod clock_changes;
mod place;

use std::collections::BTreeSet;

use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};

use super::header::Header;
use crate::{columns, times};

pub(super) use clock_changes::ClockChanges;

/// The column with the offset of all times, in a table above the header.
const UTC_OFFSET: &str = "utc_offset_seconds";
/// Endings of the names of a setting that holds the zone.
const SETTINGS: [&str; 4] = ["time zone", "timezone", "zeitzone", "utc offset"];
/// Capitals in a header of times that end in `T`, and name no zone.
const NO_ZONES: [&str; 8] = ["DT", "LT", "FMT", "INT", "TEXT", "UNIT", "LAST", "NEXT"];
const MONTH: SignedDuration = SignedDuration::from_hours(30 * 24);

/// What a table says about its zone.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Stated {
    Nothing,
    Zone(TimeZone),
    Seasonal(Seasonal),
    /// This text is about the zone, and does not determine it.
    Unclear(String),
}

/// A zone that can be read in two ways: loggers that name a place or a standard time may or may not follow its
/// daylight saving time.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Seasonal {
    pub text: String,
    /// The offset that the text states.
    pub fixed: Offset,
    /// The zone of its place.
    pub place: TimeZone,
    /// Whether `fixed` applies unless the rows contradict it.
    pub is_fixed_by_default: bool,
}

/// An abbreviation that means something else on this machine, which may or may not have written the table.
#[derive(Debug, thiserror::Error)]
#[error(
    "{name:?} usually means UTC{usual}, but UTC{own} in this machine's zone: pass --timezone {machine} if the times are \
     local ones, or --timezone {usual} if they are not"
)]
pub struct LocalAbbreviation {
    name: String,
    usual: Offset,
    own: Offset,
    machine: String,
}

/// Fails if a text ends in an abbreviation that means another offset in the zone `machine`, around that time. A zone
/// that the table has `named` decides, if it uses the abbreviation.
pub(super) fn check_abbreviation(
    text: &str,
    time_ms: i64,
    machine: &TimeZone,
    named: Option<&TimeZone>,
) -> Result<(), LocalAbbreviation> {
    let Some((name, usual)) = times::trailing_abbreviation(text) else { return Ok(()) };
    let offset_in = |zone| times::offset_in(zone, name, Timestamp::from_millisecond(time_ms).ok()?);

    match offset_in(machine) {
        Some(own) if own != usual && named.and_then(offset_in).is_none() => {
            let machine = machine.iana_name().unwrap_or("AREA/CITY").to_owned();
            Err(LocalAbbreviation { name: name.to_owned(), usual, own, machine })
        }
        _ => Ok(()),
    }
}

/// The same for a table that states its zone by nothing but an abbreviation, as in `Date-Time (PST)`.
pub(super) fn check_stated(header: &Header, time_ms: i64, machine: &TimeZone) -> Result<(), LocalAbbreviation> {
    let names = header.columns.times.iter().filter_map(|column| header.names.get(*column)).map(String::as_str);
    let texts = Vec::from_iter(names.chain(header.preamble.iter().flat_map(|row| statements(row))));
    if texts.iter().any(|text| named_zone(text).is_some() || after_utc(text).is_some()) {
        return Ok(());
    }

    let mut words = texts.iter().flat_map(|text| text.split(|c: char| !c.is_alphabetic()));
    words.try_for_each(|word| check_abbreviation(word, time_ms, machine, None))
}

/// Finds the zone. `machine` is the one that applies if the table states none.
pub(super) fn stated(header: &Header, machine: &TimeZone) -> Stated {
    let names: Vec<&String> = header.columns.times.iter().filter_map(|column| header.names.get(*column)).collect();
    if let Some(name) = names.iter().find(|name| times::has_unclear_zone(name)) {
        return Stated::Unclear((*name).clone());
    }

    // Programs put the abbreviation that applies to all rows into the header, as in `Date-Time (EST)`.
    if let Some(fixed) = header.columns.offset
        && let Some(seasonal) = names.iter().find_map(|name| seasonal(name, fixed, machine))
    {
        return Stated::Seasonal(Seasonal { is_fixed_by_default: true, ..seasonal });
    }

    let in_header =
        header.columns.offset.map(TimeZone::fixed).or_else(|| {
            names.iter().find_map(|name| named_zone(name).or_else(|| utc_offset(name).map(TimeZone::fixed)))
        });
    if let Some(zone) = in_header {
        return Stated::Zone(zone);
    }

    let above = of_locations(&header.preamble).unwrap_or_else(|| of_settings(&header.preamble, machine));
    match names.iter().find(|name| has_unknown_zone(name)) {
        Some(name) if above == Stated::Nothing => Stated::Unclear((*name).clone()),
        _ => above,
    }
}

/// Whether two zones have different offsets at some time between these two, in milliseconds since 1970.
pub(super) fn differ(one: &TimeZone, other: &TimeZone, [first_ms, last_ms]: [i64; 2]) -> bool {
    let [first, last] = [first_ms, last_ms].map(|ms| Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX));
    let changes = [one, other].map(|zone| zone.following(first).map(|change| change.timestamp()));
    let changes = changes.into_iter().flat_map(|times| times.take_while(|time| *time <= last));
    changes.chain([first]).any(|time| one.to_offset(time) != other.to_offset(time))
}

/// A zone as `--timezone` takes it.
pub(super) fn name(zone: &TimeZone) -> String {
    match (zone.iana_name(), zone.to_fixed_offset()) {
        (Some(name), _) => name.to_owned(),
        (None, Ok(offset)) => format!("UTC{offset}"),
        (None, Err(_)) => "local".to_owned(),
    }
}

/// How to name the zone of a text that does not determine it.
pub(super) fn advice(text: &str) -> String {
    let options: Vec<String> =
        place::with_abbreviations(text).iter().map(|zone| format!("--timezone {zone}")).collect();
    if options.is_empty() {
        return "pass the logger's zone with --timezone, as AREA/CITY or as an offset ±HH:MM".to_owned();
    }
    format!("say which, as in {}", options.join(" or "))
}

/// The zone in a table of locations, as Open-Meteo writes one. Its times keep their offset all year, whatever zone it
/// names beside it.
fn of_locations(preamble: &[Vec<String>]) -> Option<Stated> {
    let mut rows = preamble.iter().filter(|row| !row.is_empty());
    let column = rows.find_map(|row| columns::position(row, UTC_OFFSET))?;
    let offsets: BTreeSet<Offset> =
        rows.map_while(|row| Offset::from_seconds(row.get(column)?.parse().ok()?).ok()).collect();

    Some(match Vec::from_iter(offsets)[..] {
        [only] => Stated::Zone(TimeZone::fixed(only)),
        _ => Stated::Unclear(UTC_OFFSET.to_owned()),
    })
}

/// The zone in a logger's settings, such as `Time zone,UTC+13:00`.
fn of_settings(preamble: &[Vec<String>], machine: &TimeZone) -> Stated {
    let daylight_saving = preamble.iter().filter_map(|row| daylight_saving_setting(row)).max();
    let mut found = Stated::Nothing;
    // An offset that holds only for a part of the year, and that the machine's zone never has.
    let mut foreign = None;

    for text in preamble.iter().flat_map(|row| statements(row)) {
        let Some(zone) = zone_in(text) else { return Stated::Unclear(text.to_owned()) };
        let fixed = zone.to_fixed_offset().ok();
        let here = match (fixed.and_then(|fixed| seasonal(text, fixed, machine)), daylight_saving) {
            (Some(seasonal), None) => Stated::Seasonal(seasonal),
            (Some(seasonal), Some(true)) => Stated::Zone(seasonal.place),
            (Some(_), Some(false)) => Stated::Zone(zone),
            (None, _) => match fixed {
                Some(offset) if daylight_saving == Some(true) || may_change(text) => {
                    // Programs stamp their reports in UTC wherever the logger is.
                    if offset != Offset::UTC && !has_offset(machine, offset) {
                        foreign = Some(text);
                    }
                    continue;
                }
                _ => Stated::Zone(zone),
            },
        };

        let Some(both) = found.and(here) else { return Stated::Unclear(text.to_owned()) };
        found = both;
    }

    match (found, foreign) {
        (Stated::Nothing, Some(text)) => Stated::Unclear(text.to_owned()),
        (found, _) => found,
    }
}

impl Stated {
    /// What two statements say together; `None` if they contradict each other. A zone settles a seasonal one.
    fn and(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Nothing, other) => Some(other),
            (Self::Seasonal(one), Self::Seasonal(other)) => (one.fixed == other.fixed).then_some(Self::Seasonal(one)),
            (Self::Seasonal(seasonal), Self::Zone(zone)) | (Self::Zone(zone), Self::Seasonal(seasonal)) => {
                let fits = has_offset(&zone, seasonal.fixed)
                    || zone.to_fixed_offset().is_ok_and(|offset| has_offset(&seasonal.place, offset));
                fits.then_some(Self::Zone(zone))
            }
            (one, other) => (one == other).then_some(one),
        }
    }
}

/// The two readings of a text that has the offset `fixed`, if it names a place or a standard time.
fn seasonal(text: &str, fixed: Offset, machine: &TimeZone) -> Option<Seasonal> {
    if is_of_moment(text) {
        return None;
    }

    // In a sentence, a city need not be that of the zone.
    let is_zone_name = text.ends_with(')') || ["(", "UTC", "GMT"].iter().any(|start| text.starts_with(start));
    let city = if is_zone_name { place::of_city(text) } else { None };
    let place = city.or_else(|| {
        let usual = place::of_standard_time(text)?;
        // Places that share a standard time differ in summer, as Denver and Phoenix do.
        let is_abbreviation = after_utc(text).is_none();
        let is_of_machine = is_abbreviation && offsets(machine).min() == Some(fixed);
        Some(if is_of_machine { machine.clone() } else { usual })
    })?;

    has_offset(&place, fixed).then(|| Seasonal { text: text.to_owned(), fixed, place, is_fixed_by_default: false })
}

/// The texts of a row that are about the zone: the value of a setting, or any text with `UTC+9`.
fn statements(row: &[String]) -> Vec<&str> {
    let mut found = Vec::new();
    for (column, cell) in row.iter().enumerate() {
        let (name, value) = cell.split_once([':', '=']).unwrap_or((cell, ""));
        let name = columns::words(name);
        if SETTINGS.iter().any(|setting| name.ends_with(setting)) {
            let following = row[column + 1..].iter().map(String::as_str);
            let value = [value.trim()].into_iter().chain(following).find(|text| !text.is_empty());
            found.extend(value.filter(|value| !matches!(&*columns::words(value), "" | "local" | "local time" | "n a")));
        } else if after_utc(cell).is_some() {
            found.push(cell.as_str());
        } else if ["times are utc", "times are in utc", "times in utc"].iter().any(|phrase| name.contains(phrase)) {
            found.push("UTC");
        }
    }
    found
}

fn zone_in(text: &str) -> Option<TimeZone> {
    if let Some(zone) = named_zone(text) {
        return Some(zone);
    }
    if after_utc(text).is_some() {
        return utc_offset(text).map(TimeZone::fixed);
    }

    // `+120` may be minutes.
    let has_three_digits = text.len() == 4 && text.parse::<i16>().is_ok();
    if has_three_digits || times::has_unclear_zone(text) { None } else { times::zone_named(text).ok() }
}

/// A zone of the IANA database within a text, such as `Europe/Berlin`.
fn named_zone(text: &str) -> Option<TimeZone> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/_+-".contains(c));
    words.filter(|word| word.contains('/')).find_map(|word| TimeZone::get(word).ok())
}

/// The text from the sign on, if `UTC` or `GMT` is followed by an offset.
fn after_utc(text: &str) -> Option<&str> {
    let upper = text.to_ascii_uppercase();
    let ends = ["UTC", "GMT"].into_iter().flat_map(|name| upper.match_indices(name)).map(|(at, name)| at + name.len());
    let mut rests = ends.map(|end| text[end..].trim_start());
    rests.find(|rest| rest.strip_prefix(['+', '-', '−']).is_some_and(|number| begins_with_hours(number.trim_start())))
}

/// Whether a text begins with `9`, `13` or `0530`, and not with the number of a model, as in `GMT-200`.
fn begins_with_hours(text: &str) -> bool {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    matches!(digits, 1 | 2 | 4) && text[..digits.min(2)].parse::<u8>().is_ok_and(|hours| hours <= 14)
}

/// The offset in a text such as `Logger time (GMT +05:30)`.
fn utc_offset(text: &str) -> Option<Offset> {
    let mut rest = after_utc(text)?.chars();
    let sign = rest.next()?;
    let number: String =
        rest.as_str().trim_start().chars().take_while(|c| c.is_ascii_digit() || ":.".contains(*c)).collect();
    times::zone(&format!("UTC{sign}{}", number.trim_end_matches([':', '.']))).1
}

/// Whether an offset without a known place may change with the season: it is that of one moment, or of a Windows zone
/// such as `(UTC-03:30) Newfoundland`.
fn may_change(text: &str) -> bool {
    let is_of_windows = text.starts_with('(') && !text.ends_with(')');
    is_of_windows || is_of_moment(text)
}

/// Whether an offset follows a time of day, as in `Exported 2024-08-01 09:00 UTC+02:00`.
fn is_of_moment(text: &str) -> bool {
    let before_offset = after_utc(text).map_or("", |rest| &text[..text.len() - rest.len()]);
    before_offset.split(['T', ' ']).any(times::is_time_of_day)
}

/// Whether daylight saving time is switched on, if the row is about it.
fn daylight_saving_setting(row: &[String]) -> Option<bool> {
    let words = columns::words(&row.join(" "));
    let has_any = |wanted: &[&str]| words.split(' ').any(|word| wanted.contains(&word));
    has_any(&["daylight", "dst", "sommerzeit"])
        .then(|| !has_any(&["no", "not", "without", "off", "false", "disabled", "nein", "aus", "ohne"]))
}

fn has_offset(zone: &TimeZone, offset: Offset) -> bool {
    offsets(zone).any(|had| had == offset)
}

/// The offsets of a zone in each month of the last year.
fn offsets(zone: &TimeZone) -> impl Iterator<Item = Offset> {
    let now = Timestamp::now();
    (0..12).map(move |months| zone.to_offset(now - MONTH * months))
}

/// Whether a header ends in what looks like the abbreviation of a zone, as `Date-Time (NPT)` does.
fn has_unknown_zone(header: &str) -> bool {
    let name = header.trim_end_matches([')', ']']);
    let Some((before, word)) = name.rsplit_once([' ', '(', '[']) else { return false };

    let stands_out = name.len() < header.len() || before.contains(char::is_lowercase);
    let is_abbreviation = (2..=4).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_uppercase());
    stands_out && is_abbreviation && word.ends_with('T') && !NO_ZONES.contains(&word)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logger::{Options, header};

    /// What a machine in Berlin finds in these rows, of which the last is the header.
    fn found(head: &str) -> String {
        let lines = head.lines().chain(["2024-07-15 12:00;4.5"]);
        let rows: Vec<Vec<String>> = lines.map(|line| line.split(';').map(str::to_owned).collect()).collect();
        let header = header::locate(&rows, &Options::default(), true).unwrap().header;
        match stated(&header, &TimeZone::get("Europe/Berlin").unwrap()) {
            Stated::Nothing => "nothing".to_owned(),
            Stated::Zone(zone) => name(&zone),
            Stated::Seasonal(seasonal) => format!("{} or {}", seasonal.fixed, name(&seasonal.place)),
            Stated::Unclear(_) => "unclear".to_owned(),
        }
    }

    #[test]
    fn a_zone_is_found_above_the_header_and_in_it() {
        for (head, zone) in [
            ("Model;T-100\nTime zone;UTC+13:00\nDate Time;T", "UTC+13"),
            ("Time zone:;;GMT -3:30\nTime;T", "UTC-03:30"),
            ("# timezone = America/Denver\nTime;T", "America/Denver"),
            ("Zeitzone;+02:00\nZeit;T", "UTC+02"),
            ("Logger time zone: UTC\nTime;T", "UTC"),
            ("All times in UTC+9.\nExported 2024-08-01 09:00 UTC-4\nWhen;T", "UTC+09"),
            ("Time zone;UTC+01:00\nDaylight saving;No\nTime;T", "UTC+01"),
            ("Date-Time (ADT);T", "UTC-03"),
            ("Time (Asia/Tokyo);T", "Asia/Tokyo"),
            ("Time zone;UTC+05:45\nTime (NPT);Temp", "UTC+05:45"),
        ] {
            assert_eq!(found(head), zone, "{head}");
        }
    }

    #[test]
    fn a_place_or_a_standard_time_has_two_readings_unless_a_setting_chooses() {
        for (head, zone) in [
            ("(UTC-05:00) Eastern Time (US & Canada)", "-05 or America/New_York"),
            ("Time zone;(UTC+00:00) Dublin, Edinburgh, Lisbon, London", "+00 or Europe/Dublin"),
            ("Time zone;UTC+01:00 (Amsterdam, Berlin, Rome)", "+01 or Europe/Amsterdam"),
            ("Time zone;CET", "+01 or Europe/Berlin"),
            ("Time zone;PST", "-08 or America/Los_Angeles"),
            ("Time zone;CEST", "UTC+02"),
            ("Time zone;UTC+01:00 (standard time)", "UTC+01"),
            ("Site Berlin, Mitte, all times in UTC+1", "UTC+01"),
            ("Time zone;CET\nDaylight saving;off", "UTC+01"),
            ("Time zone;(UTC-05:00) Eastern Time (US & Canada) DST", "America/New_York"),
            ("Time zone;CET\nUTC offset;+01:00", "UTC+01"),
        ] {
            assert_eq!(found(&format!("{head}\nTime;T")), zone, "{head}");
        }
    }

    #[test]
    fn a_zone_that_is_not_determined_is_asked_for() {
        for head in [
            "Date-Time (NPT);T",
            "Time zone;Pacific Standard Time\nTime;T",
            "Station time zone;America/New_York\nAll times are in UTC\nTime;T",
            "Time zone;CST\nTime;T",
            "Time zone;UTC+5.5\nTime;T",
            "Time zone;UTC+1\nTime zone;UTC+2\nTime;T",
            "Time zone;(UTC-03:30) Newfoundland\nTime;T",
            "Time zone;CET\nTime zone;UTC+9\nTime;T",
            "Started 2024-07-15 12:00 UTC+09:00\nTime;T",
        ] {
            assert_eq!(found(head), "unclear", "{head}");
        }
    }

    #[test]
    fn other_words_and_the_seasonal_offsets_of_the_machine_state_nothing() {
        for head in [
            "Zone;Dairy 2\nDate Time (ISO);T",
            "Time (TEXT);T",
            "TIME OF TEST;T",
            "Date/Time (dd/MM/yyyy);T",
            "Time;Timezone",
            "Logger;GMT-200\nTime;T",
            "Report created;2024-08-01 09:00 UTC+00:00\nTime;T",
            "Time zone;local\nTime;T",
            "Time zone;(UTC+01:00) Westeuropa\nTime;T",
            "Time zone;UTC+01:00\nDaylight saving;Yes\nTime;T",
            "Exported 2024-08-01 09:00 UTC+02:00\nTime;T",
        ] {
            assert_eq!(found(head), "nothing", "{head}");
        }
    }

    #[test]
    fn zones_differ_only_if_they_do_within_the_period() {
        let berlin = TimeZone::get("Europe/Berlin").unwrap();
        let differs = |days: [&str; 2]| {
            let period = days.map(|day| format!("{day}T00:00Z").parse::<Timestamp>().unwrap().as_millisecond());
            differ(&TimeZone::fixed(jiff::tz::offset(1)), &berlin, period)
        };

        assert!(!differs(["2024-01-01", "2024-02-01"]));
        assert!(differs(["2024-07-01", "2024-07-02"]) && differs(["2024-01-01", "2025-01-01"]));
    }
}
