//! What the columns of a logger's table are, by its header: times, names of sensors, values and their units.
//!
//! A table is *wide* if each sensor has a column, and *long* if one column has all values and others say whose they are.

use std::borrow::Cow;

use jiff::tz::Offset;

use crate::formats::names::{composed, part};
use crate::formats::times;
use sensorctl_core::fusion::units;
use sensorctl_core::id::Channel;

/// What a header says.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Columns {
    /// The column of times, or those of date and time of day.
    pub times: Vec<usize>,
    /// The zone that the header of the times names.
    pub offset: Option<Offset>,
    /// Columns that say whose values a row has.
    pub keys: Vec<Key>,
    /// In a long table, the column of units.
    pub unit: Option<usize>,
    /// Columns of values.
    pub values: Vec<Value>,
    /// Columns that are left out, by their headers.
    pub others: Vec<String>,
}

/// A column of names.
#[derive(Clone, Debug, PartialEq)]
pub struct Key {
    /// The index of the column.
    pub column: usize,
    /// What it would be if it had numbers after all.
    pub value: Value,
}

/// A column of values.
#[derive(Clone, Debug, PartialEq)]
pub struct Value {
    /// The index of the column.
    pub column: usize,
    /// Its header.
    pub header: String,
    /// What its channels end in, nothing in a long table.
    pub name: String,
    /// Its unit, if the header names one.
    pub unit: Option<String>,
}

/// Words of which the header of a column of times consists, with at least one of the first kind.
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
    "epoch",
];
const BESIDE_TIME: &[&str] = &[
    "unix",
    "utc",
    "gmt",
    "cet",
    "cest",
    "mez",
    "mesz",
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
];
/// Headers of times that do not say so by a word of their own.
const TIMES: &[&str] = &["created at", "recorded at", "measured at", "last changed", "last updated"];
/// Times that are dates without a time of day, or the other way round.
const DATE: &[&str] = &["date", "datum"];
const CLOCK: &[&str] = &["time", "zeit", "uhrzeit"];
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
/// Columns that count rows.
const COUNTS: &[&str] = &["", "no", "nr", "index", "record", "id", "row", "entry id", "table"];
/// Units that are known behind a name without anything between them. Others may be a part of it, as in `Temp min`.
const BARE_UNITS: &[&str] =
    &["hPa", "kPa", "mbar", "mV", "mA", "kW", "kWh", "Wh", "ppm", "ppb", "lx", "dB", "km/h", "m/s", "l/min"];

/// Reads a header. `asked` names the columns of times if the user has.
pub fn find(header: &[Cow<'_, str>], asked: &[String]) -> Option<Columns> {
    let words: Vec<String> = header.iter().map(|field| words(field)).collect();
    let is_one = |i: &usize, of: &[&str]| of.contains(&words[*i].as_str());
    // A row with a date in it is no header but a remark above it, or a reading.
    let is_data = |field: &Cow<'_, str>| times::read(field, None).is_some() || times::is_time_of_day(field);
    if header.len() < 2 || header.iter().any(is_data) {
        return None;
    }
    let all: Vec<usize> = (0..header.len()).filter(|i| is_time(&header[*i])).collect();
    let asked = asked.iter().map(|name| {
        let name = composed(name.trim()).to_lowercase();
        header.iter().position(|field| field.to_lowercase() == name)
    });
    let asked: Vec<usize> = asked.collect::<Option<_>>()?;
    let first = |of: &[&str]| all.iter().copied().find(|i| is_one(i, of));
    let times = match (first(DATE), first(CLOCK)) {
        _ if !asked.is_empty() => asked,
        (Some(date), Some(clock)) if all.len() == 2 => vec![date, clock],
        _ => vec![all.iter().copied().find(|i| !is_one(i, DATE) && !is_one(i, CLOCK)).or(all.first().copied())?],
    };
    let offset = times.last().and_then(|last| times::zone(header[*last].trim_end_matches([')', ']'])).1);
    let mut columns = Columns { times, offset, ..Columns::default() };
    let rest = (0..header.len()).filter(|i| !columns.times.contains(i));
    let (others, rest): (Vec<usize>, Vec<usize>) = rest.partition(|i| all.contains(i) || is_one(i, COUNTS));
    let (keys, data): (Vec<usize>, Vec<usize>) = rest.iter().partition(|i| is_one(i, DEVICE) || is_one(i, SENSOR));
    let value = VALUE.iter().find_map(|name| data.iter().copied().find(|i| words[*i] == *name));
    let unit = data.iter().copied().find(|i| is_one(i, UNIT));
    let has_sensor = keys.iter().any(|i| is_one(i, SENSOR));
    let is_alone = data.iter().all(|i| Some(*i) == value || Some(*i) == unit);
    let value_of = |column: usize| {
        let (name, unit) = unit_of(&header[column]);
        Value { column, header: header[column].to_string(), name, unit }
    };
    let mut left_out = others;
    if let Some(value) = value.filter(|_| has_sensor || !keys.is_empty() && is_alone) {
        columns.unit = unit;
        columns.values = vec![Value { name: String::new(), ..value_of(value) }];
        left_out.extend(data.into_iter().filter(|i| *i != value && Some(*i) != unit));
    } else if data.is_empty() {
        columns.values = keys.iter().map(|i| value_of(*i)).collect();
    } else {
        columns.values = data.into_iter().map(value_of).collect();
    }
    // The device stands before its sensor, whatever their order in the table.
    let (devices, sensors): (Vec<usize>, Vec<usize>) = keys.into_iter().partition(|i| is_one(i, DEVICE));
    let keys = [devices, sensors].concat();
    if !keys.iter().any(|i| columns.values.iter().any(|value| value.column == *i)) {
        columns.keys = keys.into_iter().map(|column| Key { column, value: value_of(column) }).collect();
    }
    left_out.sort_unstable();
    columns.others = left_out.into_iter().map(|i| header[i].to_string()).filter(|name| !name.is_empty()).collect();
    (!columns.values.is_empty()).then_some(columns)
}

/// The words of a header, in small letters.
fn words(header: &str) -> String {
    let words = header.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    words.map(str::to_lowercase).collect::<Vec<_>>().join(" ")
}

/// Whether this is the header of a column of times.
pub fn is_time(header: &str) -> bool {
    let words = &*words(header);
    let is_beside = |word: &str| BESIDE_TIME.contains(&word) || word.bytes().all(|byte| byte.is_ascii_digit());
    TIMES.contains(&words)
        || words.split(' ').any(|word| TIME.contains(&word))
            && words.split(' ').all(|word| TIME.contains(&word) || is_beside(word))
}

/// The usual way to write a unit, if it is known.
pub fn unit(text: &str) -> Option<String> {
    units::find(text).map(|unit| unit.name.to_owned())
}

/// Takes the unit out of a header: `Inside (°C)`, `Temp, °F`, `Temperatur / °C`, `RH %`.
pub fn unit_of(header: &str) -> (String, Option<String>) {
    let header = header.trim();
    for (open, close) in [('(', ')'), ('[', ']'), ('{', '}'), ('（', '）')] {
        for (from, _) in header.match_indices(open) {
            let Some(to) = header[from..].find(close).map(|at| from + at) else { break };
            let inner = header[from + open.len_utf8()..to].trim();
            let has_sign = inner.len() <= 12 && inner.contains(['/', '%', '°', '²', '³', 'µ', 'μ']);
            if let Some(unit) = unit(inner).or_else(|| has_sign.then(|| inner.to_owned())) {
                let rest = format!("{} {}", header[..from].trim_end(), header[to + close.len_utf8()..].trim_start());
                return (rest.trim().to_owned(), Some(unit));
            }
        }
    }
    for between in [", ", " / ", " in "] {
        if let Some((name, unit)) = header.rsplit_once(between)
            && let Some(unit) = self::unit(unit)
        {
            return (name.trim().to_owned(), Some(unit));
        }
    }
    if let Some((name, unit)) = header.rsplit_once(char::is_whitespace)
        && (BARE_UNITS.contains(&unit) || !unit.chars().all(|c| c.is_ascii_alphanumeric()))
        && let Some(unit) = self::unit(unit)
    {
        return (name.trim().to_owned(), Some(unit));
    }
    (header.to_owned(), None)
}

/// A name as a channel or a part of one: one that is a channel already stays as it is.
pub fn named(text: &str) -> String {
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
        let header: Vec<Cow<'_, str>> = header.split(';').map(Into::into).collect();
        find(&header, &[])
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
    fn a_unit_is_known_by_its_place() {
        for (header, name, unit) in [
            ("Inside (°C)", "Inside", Some("°C")),
            ("Outside temp [°F]", "Outside temp", Some("°F")),
            ("Inside （°C）", "Inside", Some("°C")),
            ("RH %", "RH", Some("%")),
            ("Temperatur / °C", "Temperatur", Some("°C")),
            ("Temp, °F", "Temp", Some("°F")),
            ("Pressure hPa", "Pressure", Some("hPa")),
            ("Flow (gal/min²)", "Flow", Some("gal/min²")),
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
