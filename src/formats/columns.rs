//! What the columns of a logger's table are, by its header: times, names of sensors, values and their units.
//!
//! A table is *wide* if each sensor has a column, and *long* if one column has all values and others identify the
//! sensor.

use jiff::tz::Offset;

use crate::names::{composed, part};
use crate::times::{self, Order};
use sensorctl_fusion::units;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Quality;

/// The column roles derived from a header.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Columns {
    /// The column of times, or those of date and time of day.
    pub times: Vec<usize>,
    /// The zone that the header of the times names.
    pub offset: Option<Offset>,
    /// Columns that identify a row's sensor.
    pub keys: Vec<Key>,
    /// In a long table, the column of units.
    pub unit: Option<usize>,
    /// Columns of values.
    pub values: Vec<Value>,
    /// Columns that are left out, by their headers.
    pub others: Vec<String>,
    /// Whether `times` are the columns of year, month, day and so on.
    pub has_date_parts: bool,
    /// The column with the quality of a row's values.
    pub quality: Option<usize>,
}

/// A column of names.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Key {
    /// The index of the column.
    pub column: usize,
    /// The column's description as a value column, in case it turns out to hold numbers.
    pub value: Value,
}

/// A column of values.
#[derive(Clone, Debug, PartialEq)]
pub struct Value {
    /// The index of the column.
    pub column: usize,
    /// Its header.
    pub header: String,
    /// The suffix of the column's channels; empty in a long table.
    pub name: String,
    /// Its unit, if the header names one.
    pub unit: Option<String>,
    /// In a wide table, the column of units that belongs to this column and not to all.
    pub unit_column: Option<usize>,
}

/// Words allowed in a time column's header. At least one must come from `TIME`.
const TIME: &[&str] = &[
    "time",
    "times",
    "timestamp",
    "timestamps",
    "datetime",
    "date",
    "ts",
    "zeit",
    "datum",
    "uhrzeit",
    "zeitpunkt",
    "zeitstempel",
    "messzeit",
    "datumzeit",
    "datumuhrzeit",
    "unixtime",
    "utcdatetime",
    "epoch",
];
const TIME_QUALIFIERS: &[&str] = &[
    "unix",
    "local",
    "lokal",
    "ms",
    "s",
    "sec",
    "seconds",
    "millis",
    "milliseconds",
    "iso",
    "iso8601",
    "of",
    "und",
    "and",
    "log",
    "logger",
    "measurement",
    "reading",
    "mess",
];
/// Parts of a pattern of times, as in `dd.MM.yyyy HH:mm`.
const PATTERN: &[&str] = &["yyyy", "yy", "jjjj", "mm", "dd", "tt", "hh", "ss"];
/// Time column headers that contain no time keyword.
const TIMES: &[&str] = &["created at", "recorded at", "measured at", "last changed", "last updated"];
/// Headers of date-only and time-of-day-only columns.
const DATE: &[&str] = &["date", "datum"];
const CLOCK: &[&str] = &["time", "zeit", "uhrzeit"];
/// Headers of date and time components that have separate columns.
const DATE_PARTS: [&[&str]; 6] = [
    &["year", "yyyy", "yr", "jahr"],
    &["month", "mm", "mo", "monat"],
    &["day", "dd", "dy", "tag"],
    &["hour", "hh", "hr", "stunde", "time", "uhrzeit"],
    &["minute", "mm", "mi"],
    &["second", "ss", "sekunde"],
];
/// Columns that say on which device a sensor is.
const DEVICE: &[&str] = &[
    "node",
    "device",
    "device id",
    "device name",
    "station",
    "station id",
    "location",
    "room",
    "host",
    "site",
    "entity id",
    "gerät",
    "station name",
    "standort",
    "raum",
];
/// Columns that say which sensor it is.
const SENSOR: &[&str] = &[
    "sensor",
    "sensor id",
    "sensor name",
    "metric",
    "channel",
    "name",
    "field",
    "measurement",
    "parameter",
    "quantity",
    "variable",
    "series",
    "tag",
    "kanal",
    "messgröße",
    "messstelle",
];
/// Columns that hold the values of a long table.
const VALUE: &[&str] = &["value", "reading", "wert", "messwert", "state", "val", "result"];
const UNIT: &[&str] = &["unit", "units", "einheit", "unit of measurement"];
/// Columns that sum up the values of a sensor, and so have its unit.
const SUMMARY: &[&str] = &["mean", "min", "max", "sum"];
/// Columns that count rows.
const COUNTS: &[&str] = &["", "no", "nr", "index", "record", "id", "row", "entry id", "table"];
/// Units recognized after a name without a delimiter. Other units may be part of the name, as in `Temp min`.
const BARE_UNITS: &[&str] =
    &["hPa", "kPa", "mbar", "mV", "mA", "kW", "kWh", "Wh", "ppm", "ppb", "lx", "dB", "km/h", "m/s", "l/min"];

/// Quantities and units that meters report per phase, as in `Energy Wh (A)`.
const ELECTRIC: &[&str] = &["voltage", "current", "power", "energy", "factor", "frequency", "phase"];
const ELECTRIC_UNITS: &[&str] = &["V", "W", "kW", "Wh", "kWh", "VA", "kVA", "var", "kvar", "Hz"];

/// The column that the user means.
pub(crate) fn position(header: &[String], name: &str) -> Option<usize> {
    let name = composed(name.trim()).to_lowercase();
    header.iter().position(|field| field.to_lowercase() == name)
}

/// The columns that are named as times. `sample` is a row of readings, if one is known.
fn named_times(header: &[String], sample: &[String]) -> Vec<usize> {
    let mut all: Vec<usize> = (0..header.len()).filter(|i| is_time(&header[*i])).collect();
    if all.len() > 1 {
        // `Ts` is also the temperature of a sonic anemometer.
        all.retain(|i| words(&header[*i]) != "ts" || sample.get(*i).is_none_or(|cell| times::is_date(cell)));
    }
    all
}

/// The columns of year and month, and of the smaller parts as far as there are any.
fn date_parts(header: &[String]) -> Option<Vec<usize>> {
    let mut parts = Vec::new();
    for names in DATE_PARTS {
        let found = (0..header.len()).find(|i| !parts.contains(i) && names.contains(&&*words(&header[*i])));
        let Some(column) = found else { break };
        parts.push(column);
    }
    (parts.len() >= 2).then_some(parts)
}

/// Parses a cell of a `quality` column.
pub(crate) fn quality(cell: &str) -> Option<Quality> {
    match &*cell.to_lowercase() {
        "good" | "ok" | "valid" => Some(Quality::Good),
        "uncertain" | "questionable" | "suspect" => Some(Quality::Uncertain),
        "bad" | "invalid" => Some(Quality::Bad),
        _ => None,
    }
}

/// The column of times or those of date and time of day, by their names; none if this row is no header.
pub(crate) fn find_times(header: &[String], requested: &[String], sample: &[String]) -> Option<Vec<usize>> {
    // A row that contains a date is not the header: it is a remark above the header, or a row of readings.
    if header.len() < 2 || header.iter().any(|field| times::is_date(field) || times::is_time_of_day(field)) {
        return None;
    }
    if !requested.is_empty() {
        return requested.iter().map(|name| position(header, name)).collect();
    }

    let all = named_times(header, sample);
    let has_date = |i: &usize| sample.get(*i).is_some_and(|cell| times::is_date(cell));
    if let Some(parts) = date_parts(header).filter(|parts| all.iter().all(|i| parts.contains(i) && !has_date(i))) {
        return Some(parts);
    }

    // Date and time of day may have a column each. One that has both is preferred.
    let first = |of: &[&str]| all.iter().copied().find(|i| names_only(&header[*i], of));
    if let (Some(date), Some(clock)) = (first(DATE), first(CLOCK)) {
        let date_time = all.iter().find(|i| !names_only(&header[**i], DATE) && !names_only(&header[**i], CLOCK));
        return Some(date_time.map_or(vec![date, clock], |date_time| vec![*date_time]));
    }

    // An export has local times for spreadsheets beside its exact ones.
    let has_local = all.iter().any(|i| words(&header[*i]).split(' ').any(|word| word == "local"));
    let exact =
        all.iter().copied().find(|i| sample.get(*i).is_some_and(|cell| cell.parse::<jiff::Timestamp>().is_ok()));
    if has_local && let Some(exact) = exact {
        return Some(vec![exact]);
    }

    let qualified = all.iter().find(|i| ![DATE, CLOCK].iter().any(|of| of.contains(&&*words(&header[**i]))));
    Some(vec![*qualified.or(all.first())?])
}

/// Whether a header has words for times, and all of them are among these.
fn names_only(header: &str, allowed: &[&str]) -> bool {
    let words = words(header);
    let mut time_words = words.split(' ').filter(|word| TIME.contains(word)).peekable();
    time_words.peek().is_some() && time_words.all(|word| allowed.contains(&word))
}

/// Classifies the columns other than the times. `sensors` are those that the user declared to name sensors.
pub(crate) fn classify(header: &[String], times: Vec<usize>, sensors: &[usize], sample: &[String]) -> Option<Columns> {
    let words: Vec<String> = header.iter().map(|field| words(field)).collect();
    let is_any_of = |i: &usize, of: &[&str]| of.contains(&words[*i].as_str());

    let offset = times.iter().rev().find_map(|i| offset_of(&header[*i]));
    let has_date_parts = date_parts(header).as_ref() == Some(&times);
    let quality = (0..header.len())
        .find(|i| words[*i] == "quality" && sample.get(*i).is_some_and(|cell| quality(cell).is_some()));
    let mut columns = Columns { times, offset, has_date_parts, quality, ..Columns::default() };

    // The other columns are left out, identify sensors, or hold data.
    let all_times = named_times(header, sample);
    let rest = (0..header.len()).filter(|i| !columns.times.contains(i) && !sensors.contains(i) && quality != Some(*i));
    let (mut left_out, rest): (Vec<usize>, Vec<usize>) =
        rest.partition(|i| all_times.contains(i) || is_any_of(i, COUNTS));
    let (keys, data): (Vec<usize>, Vec<usize>) =
        rest.iter().partition(|i| is_any_of(i, DEVICE) || is_any_of(i, SENSOR));

    let value = VALUE.iter().find_map(|name| data.iter().copied().find(|i| words[*i] == *name));
    let unit = data.iter().copied().find(|i| is_any_of(i, UNIT));
    let has_sensor = keys.iter().any(|i| is_any_of(i, SENSOR));
    let is_alone = data.iter().all(|i| Some(*i) == value || Some(*i) == unit);
    let is_long = has_sensor || (keys.len() + sensors.len() > 0 && is_alone);
    let value_of = |column: usize| {
        let (name, unit) = unit_of(&header[column]);
        Value { column, header: header[column].to_string(), name, unit, unit_column: None }
    };
    if is_long && let Some(value) = value {
        columns.unit = unit;
        columns.values = vec![Value { name: String::new(), ..value_of(value) }];
        left_out.extend(data.into_iter().filter(|i| *i != value && Some(*i) != unit));
    } else if data.is_empty() {
        columns.values = keys.iter().map(|i| value_of(*i)).collect();
    } else {
        let is_one_quantity = data.iter().all(|i| is_any_of(i, VALUE) || is_any_of(i, SUMMARY) || Some(*i) == unit);
        columns.unit = if is_one_quantity || data.len() == 2 { unit } else { None };
        columns.values = data.iter().copied().filter(|i| Some(*i) != columns.unit).map(value_of).collect();
        if columns.unit.is_none() {
            assign_unit_columns(&mut columns.values);
        }
    }

    // Device keys precede sensor keys, whatever their order in the table.
    let keys = keys.into_iter().filter(|i| columns.values.iter().all(|value| value.column != *i));
    let (devices, others): (Vec<usize>, Vec<usize>) = keys.partition(|i| is_any_of(i, DEVICE));
    let keys = [sensors, &devices, &others].concat();
    columns.keys = keys.into_iter().map(|column| Key { column, value: value_of(column) }).collect();

    left_out.sort_unstable();
    columns.others = left_out.into_iter().map(|i| header[i].to_string()).filter(|name| !name.is_empty()).collect();
    (!columns.values.is_empty()).then_some(columns)
}

impl Value {
    fn first_word(&self) -> String {
        words(&self.name).split(|c: char| !c.is_alphabetic()).next().unwrap_or_default().to_owned()
    }

    fn holds_units(&self) -> bool {
        UNIT.contains(&words(&self.header).trim_end_matches(|c: char| !c.is_alphabetic()))
    }

    /// Whether its name says no quantity, as `value` and `max` do.
    fn is_generic(&self) -> bool {
        [VALUE, SUMMARY].concat().contains(&&*self.first_word())
    }
}

/// Takes the columns of units out of a wide table's values, and gives each to the columns that it describes. One that
/// may describe different quantities stays, and is left out as text.
fn assign_unit_columns(values: &mut Vec<Value>) {
    let units: Vec<usize> = values.iter().filter(|value| value.holds_units()).map(|value| value.column).collect();
    for &unit in &units {
        let free = values
            .iter_mut()
            .filter(|value| value.unit.is_none() && value.unit_column.is_none() && !value.holds_units());
        let mut free: Vec<&mut Value> = free.collect();
        if units.len() == 1 && free.iter().any(|value| value.is_generic()) {
            free.retain(|value| value.is_generic());
        } else if units.len() > 1 {
            free.retain(|value| value.column + 1 == unit);
        } else if free.iter().any(|value| value.column < unit) {
            free.retain(|value| value.column < unit);
        }

        let is_one_quantity = free.iter().all(|value| value.is_generic() || value.first_word() == free[0].first_word());
        if !free.is_empty() && is_one_quantity {
            for value in free {
                value.unit_column = Some(unit);
            }
            values.retain(|value| value.column != unit);
        }
    }
}

/// The zone that a header of times names.
fn offset_of(header: &str) -> Option<Offset> {
    let begins_with_utc = matches!(words(header).split(' ').next(), Some("utc" | "utcdatetime"));
    times::zone(header.trim_end_matches([')', ']'])).1.or(begins_with_utc.then_some(Offset::UTC))
}

/// The date order given by a pattern in the header, such as `MM/DD/YYYY`.
pub(crate) fn order_of(header: &str) -> Option<Order> {
    let words = words(header);
    let words: Vec<&str> = words.split(' ').collect();
    words.windows(3).find_map(|three| match three {
        ["yyyy" | "yy" | "jjjj", "mm", "dd" | "tt"] => Some(Order::Ymd),
        ["dd" | "tt", "mm", "yyyy" | "yy" | "jjjj"] => Some(Order::Dmy),
        ["mm", "dd" | "tt", "yyyy" | "yy" | "jjjj"] => Some(Order::Mdy),
        _ => None,
    })
}

/// Whether this is the header of a column that counts rows.
pub(crate) fn is_count(header: &str) -> bool {
    COUNTS.contains(&&*words(header))
}

/// The words of a header, in small letters.
pub(crate) fn words(header: &str) -> String {
    let words = header.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    words.map(str::to_lowercase).collect::<Vec<_>>().join(" ")
}

/// Whether this is the header of a column of times.
pub(crate) fn is_time(header: &str) -> bool {
    let words = &*words(header);
    if TIMES.contains(&words) || words.starts_with("timestamp for ") {
        return true;
    }

    let names_time = words.split(' ').any(|word| TIME.contains(&word)) || order_of(header).is_some();
    names_time && words.split(' ').all(|word| TIME.contains(&word) || qualifies_time(word))
}

/// Whether a word may stand beside a word for time in its header.
fn qualifies_time(word: &str) -> bool {
    TIME_QUALIFIERS.contains(&word)
        || times::is_zone(word)
        || PATTERN.contains(&word)
        || word.bytes().all(|byte| byte.is_ascii_digit())
}

/// The usual way to write a unit, if it is known.
pub fn unit(text: &str) -> Option<String> {
    let known = units::find(text)?;
    Some(case_sensitive_unit(text).unwrap_or(known.name).to_owned())
}

/// The unit, if it is one that [`units::find`] would take for another by ignoring its case: `mS` is not `ms`.
fn case_sensitive_unit(text: &str) -> Option<&'static str> {
    // Siemens, molar and the newton metre. A text in capitals alone, such as `MS` or `H`, says nothing by its case.
    const UNITS: [&str; 7] = ["pS", "µS", "mS", "nM", "µM", "mM", "Nm"];

    let letters = text.chars().filter(|c| c.is_alphanumeric());
    let letters: String = letters.map(|c| if matches!(c, 'u' | 'μ') { 'µ' } else { c }).collect();
    let is_quotient = text.contains('/');
    UNITS.into_iter().find(|unit| *unit == letters && !is_quotient)
}

/// Takes the unit out of a header: `Inside (°C)`, `Temp, °F`, `Temperatur / °C`, `RH %`.
pub(crate) fn unit_of(header: &str) -> (String, Option<String>) {
    let header = header.trim();
    let mut remark = None;
    for (open, close) in [('(', ')'), ('[', ']'), ('{', '}'), ('（', '）')] {
        for (from, _) in header.match_indices(open).take(BRACKETS_MAX) {
            let Some((inner, after)) = enclosed(&header[from + open.len_utf8()..], open, close) else { break };
            let before = header[..from].trim_end();
            if !is_phase(before, inner)
                && let Some(unit) = marked_unit(inner)
            {
                return (format!("{before} {after}").trim().to_owned(), Some(unit));
            }
            if after.is_empty() {
                remark.get_or_insert((before, inner));
            }
        }
    }

    if let Some((name, unit)) = trailing_unit(header, &[]) {
        return (name.to_owned(), Some(unit));
    }

    let Some((before, remark)) = remark else { return (header.to_owned(), None) };
    let bare = if is_phase(before, remark) { &[ELECTRIC_UNITS, &["A"]].concat() } else { &Vec::new() };
    match trailing_unit(before, bare) {
        Some((name, unit)) => (format!("{name} ({})", label(remark)), Some(unit)),
        None => (header.to_owned(), None),
    }
}

/// Maximum bracket pairs of one kind that are searched for a unit.
const BRACKETS_MAX: usize = 8;

/// Splits a text at the matching closing bracket.
fn enclosed(text: &str, open: char, close: char) -> Option<(&str, &str)> {
    let mut depth = 1;
    let (at, _) = text.char_indices().find(|(_, c)| {
        depth += i32::from(*c == open) - i32::from(*c == close);
        depth == 0
    })?;
    Some((text[..at].trim(), text[at + close.len_utf8()..].trim_start()))
}

/// A unit that is known, or has a sign that only units have.
fn marked_unit(text: &str) -> Option<String> {
    let has_sign = text.len() <= 12 && text.contains(['/', '%', '°', '²', '³', 'µ', 'μ']) && !text.contains(':');
    unit(text).or_else(|| unit(&text.replace(['(', ')'], ""))).or_else(|| has_sign.then(|| text.to_owned()))
}

/// Whether a letter in brackets names a phase, and not amperes, bytes or degrees.
fn is_phase(before: &str, inner: &str) -> bool {
    let last = before.rsplit(' ').next().unwrap_or_default();
    let words = words(before);
    let quantity = words.rsplit(' ').next().unwrap_or_default();
    let has_unit = ELECTRIC_UNITS.contains(&last) || words.ends_with("current a");
    let is_amperes = quantity == "current" && inner == "A";
    let is_electric = ELECTRIC.contains(&quantity) && !is_amperes;
    matches!(inner, "A" | "B" | "C") && (has_unit || is_electric)
}

/// Splits a trailing unit off a name. Units in `bare` are recognized without a delimiter.
fn trailing_unit<'a>(header: &'a str, bare: &[&str]) -> Option<(&'a str, String)> {
    let separated = [", ", " / ", " in "].into_iter().find_map(|between| {
        let (name, text) = header.rsplit_once(between)?;
        let is_word = between == ", " && !text.contains([' ', ')']);
        Some((name.trim(), if is_word { marked_unit(text) } else { unit(text) }?))
    });
    separated.or_else(|| {
        let (name, text) = header.rsplit_once(char::is_whitespace)?;
        let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric());
        if !BARE_UNITS.contains(&text) && !bare.contains(&text) && is_plain {
            return None;
        }
        let unit = unit(text)?;
        Some((name.trim(), unit))
    })
}

/// The last value of a HOBOware remark such as `LGR S/N: 1, SEN S/N: 2, LBL: Lobby`; other remarks are unchanged.
fn label(remark: &str) -> &str {
    let split = if remark.starts_with("LGR S/N") { remark.rsplit_once(": ") } else { None };
    split.map_or(remark, |(_, last)| last)
}

/// Converts a name to a channel or channel component. A valid channel name is unchanged.
pub(crate) fn named(text: &str) -> String {
    let text = text.trim();
    let is_channel = Channel::new(text).is_ok_and(|channel| !channel.is_system());
    if is_channel && !text.starts_with('/') && !text.ends_with('/') {
        return text.to_owned();
    }
    let part = part(text);
    let words: Vec<&str> = part.split('_').filter(|word| !word.is_empty()).collect();
    if words.is_empty() { part } else { words.join("_") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(header: &str) -> Option<Columns> {
        let header: Vec<String> = header.split(';').map(Into::into).collect();
        classify(&header, find_times(&header, &[], &[])?, &[], &[])
    }

    #[test]
    fn a_time_with_a_zone_is_preferred_to_a_local_one() {
        let header = ["local_time", "time", "t"].map(str::to_owned);
        let sample = ["2026-11-01 15:30:00", "2026-11-01T10:00:00.000Z", "1"].map(str::to_owned);
        assert_eq!(find_times(&header, &[], &sample), Some(vec![1]));
    }

    #[test]
    fn a_header_says_what_its_columns_are() {
        for (header, times, keys, values, unit) in [
            ("Time;Inside (°C);Outside temp [°F];RH %", &[0][..], &[][..], &[1, 2, 3][..], None),
            ("datetime;device;metric;reading", &[0], &[1, 2], &[3], None),
            ("value;sensor;node;time", &[3], &[2, 1], &[0], None),
            ("ts;sensor;value;unit", &[0], &[1], &[2], Some(3)),
            ("entity_id;state;last_changed", &[2], &[0], &[1], None),
            ("ts;device;co;temp;state", &[0], &[1], &[2, 3, 4], None),
            ("Datum;Uhrzeit;Innen;Außen", &[0, 1], &[], &[2, 3], None),
            ("#;Date Time, GMT+01:00;Temp, °F (Lobby)", &[1], &[], &[2], None),
            ("Zeit;Sensor", &[0], &[], &[1], None),
            ("Datum;Uhrzeit (UTC);Temperatur", &[0, 1], &[], &[2], None),
            ("Date (MM/DD/YYYY);Time (HH:mm:ss);pH", &[0, 1], &[], &[2], None),
            ("Timestamp for sample frequency every 1 min min;RH", &[0], &[], &[1], None),
            ("time;value;unit", &[0], &[], &[1], Some(2)),
            ("Unix Timestamp;Date;Time;temp", &[0], &[], &[3], None),
        ] {
            let columns = found(header).unwrap();
            let keys_found: Vec<usize> = columns.keys.iter().map(|key| key.column).collect();
            let values_found: Vec<usize> = columns.values.iter().map(|value| value.column).collect();
            assert_eq!((&*columns.times, &*keys_found, &*values_found), (times, keys, values), "{header}");
            assert_eq!(columns.unit, unit, "{header}");
        }
        for text in ["Date;04.03.2024", "Lobby;", "temp;humidity", "time", "2024-03-04;1", "Time to full;charge"] {
            assert_eq!(found(text), None, "{text}");
        }
        let zones = ["Time (UTC);a", "Date Time, GMT+01:00;a", "Time;a"].map(|header| found(header).unwrap().offset);
        assert_eq!(zones.map(|zone| zone.map(Offset::seconds)), [Some(0), Some(3600), None]);
    }

    #[test]
    fn a_column_of_units_belongs_to_the_values_that_it_describes() {
        for (header, units) in [
            ("time;value;unit;battery", &[(1, Some(2)), (3, None)][..]),
            ("time;battery;value;value2;unit", &[(1, None), (2, Some(4)), (3, Some(4))]),
            ("time;temp;unit;humidity", &[(1, Some(2)), (3, None)]),
            ("time;temp;unit;humidity;unit", &[(1, Some(2)), (3, Some(4))]),
            ("time;temp_in;temp_out;RH %;unit", &[(1, Some(4)), (2, Some(4)), (3, None)]),
            ("time;temp;humidity;unit", &[(1, None), (2, None), (3, None)]),
        ] {
            let values = found(header).unwrap().values;
            assert_eq!(values.iter().map(|it| (it.column, it.unit_column)).collect::<Vec<_>>(), units, "{header}");
        }
    }

    #[test]
    fn a_unit_keeps_its_case_only_where_that_makes_it_another_unit() {
        let written = "µS μS uS mS pS mM Nm N·m ms MS nm mm DEGC PPM HPA H Kwh mS/cm US/CM M/S";
        let stored = "µS µS µS mS pS mM Nm Nm ms ms nm mm °C ppm hPa h kWh mS/cm µS/cm m/s";
        for (written, stored) in written.split(' ').zip(stored.split(' ')) {
            assert_eq!(unit_of(&format!("x ({written})")), ("x".to_owned(), Some(stored.to_owned())));
        }
    }

    #[test]
    fn a_unit_is_recognized_by_its_position() {
        for (header, name, unit) in [
            ("Inside (°C)", "Inside", Some("°C")),
            ("Outside temp [°F]", "Outside temp", Some("°F")),
            ("Inside （°C）", "Inside", Some("°C")),
            ("RH %", "RH", Some("%")),
            ("Temperatur / °C", "Temperatur", Some("°C")),
            ("Temp, °F", "Temp", Some("°F")),
            ("Pressure hPa", "Pressure", Some("hPa")),
            ("Flow (gal/min²)", "Flow", Some("gal/min²")),
            ("Active energy Wh (A)", "Active energy (A)", Some("Wh")),
            ("Voltage V (C)", "Voltage (C)", Some("V")),
            ("Current A (B)", "Current (B)", Some("A")),
            ("Current (A)", "Current", Some("A")),
            ("Power (C)", "Power (C)", None),
            ("Sensor A (C)", "Sensor A", Some("°C")),
            ("Humidity (RH(%))", "Humidity", Some("%")),
            ("Temp, °F (LGR S/N: 11, SEN S/N: 12)", "Temp (12)", Some("°F")),
            ("Light, lum/ft² (LGR S/N: 11, SEN S/N: 12, LBL: Roof)", "Light (Roof)", Some("lum/ft²")),
            ("Temp (Lobby)", "Temp (Lobby)", None),
            ("Temp min", "Temp min", None),
            ("Sensor A", "Sensor A", None),
            ("Wert)(", "Wert)(", None),
        ] {
            assert_eq!(unit_of(header), (name.to_owned(), unit.map(Into::into)), "{header}");
        }

        assert_eq!(
            ["Outside temp", "lobby/temp", "Temp (Süd)", "@x", "№"].map(named),
            ["Outside_temp", "lobby/temp", "Temp_Süd", "x", "_"]
        );
    }
}
