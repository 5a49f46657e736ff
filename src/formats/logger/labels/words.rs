//! What the words of a header or a label say about a column: that it names sensors, or describes the rows of one.

use crate::columns::{self, Value};
use crate::logger::cell;
use crate::value;
use sensorctl_fusion::units;

/// Words in the headers of columns that describe a row.
const DESCRIPTIVE_HEADERS: &str = "state status mode action trigger reason alarm event remark remarks comment comments note notes condition \
    conditions weather summary observation observations initials wind dir direction heading bearing day weekday shift tariff \
    zustand modus bemerkung kommentar richtung windrichtung";
/// Words in the headers of columns that hold the state of a machine, or number several machines.
const MACHINE_HEADERS: &str = "pump valve relay ssr heater heating cooling burner boiler defrost compressor door \
    pumpe ventil relais heizung kühlung brenner kompressor";
/// Words in the headers of columns that hold the stage at which a machine runs.
const STAGE_HEADERS: &str = "fan stage step speed gear program setpoint lüfter stufe";
/// Labels of something that is switched, besides those that are read as on and off.
const SWITCH_STATES: &str = "0 1 0.0 1.0 start stop started stopped running idle";
/// Labels that are other states.
const STATES: &str = "standby heating cooling defrost charging discharging day night morning evening am pm";
/// Labels that are states, or the places of two sensors.
const LEVELS: &str = "high low";
/// Labels of the rows in which nothing has happened.
const NORMAL_STATES: &str = "ok normal none good valid -";
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday weekday workday weekend holiday \
    montag dienstag mittwoch donnerstag freitag samstag sonnabend sonntag";
const COMPASS_WORDS: [&str; 7] = ["north", "east", "south", "west", "nord", "ost", "süd"];
/// Headers of columns that name sensors, also by numbers.
const SENSOR_HEADERS: &str = "probe logger sensor device node channel ch pin address fühler";
/// Headers of values that depend on the receiver, and say nothing about the sensor.
const SIGNAL_HEADERS: &str = "rssi snr lqi linkquality";

/// Whether a header suggests that its column names sensors, as `deviceId`, `nodeid` and `Probe no.` do.
pub(super) fn names_sensors(header: &str) -> bool {
    let words = columns::words(header);
    let name = ["id", "no", "nr", "num", "number"].iter().find_map(|ending| words.strip_suffix(ending));
    let ends_in_id = words.rsplit(' ').next() == Some("id") || header.ends_with("Id") || header.ends_with("ID");
    ends_in_id || is_among(SENSOR_HEADERS, name.unwrap_or(&words).trim_end())
}

/// Whether a header is that of remarks, directions or states.
pub(super) fn describes_rows(header: &str) -> bool {
    has_word_among(DESCRIPTIVE_HEADERS, header)
}

/// Whether a header may be that of a fan's stage or a pump's state.
pub(super) fn names_setting(header: &str) -> bool {
    has_word_among(MACHINE_HEADERS, header) || names_stage(header)
}

pub(super) fn names_stage(header: &str) -> bool {
    has_word_among(STAGE_HEADERS, header)
}

pub(super) fn has_unit(header: &str) -> bool {
    columns::unit_of(header).1.is_some()
}

pub(super) fn is_signal(name: &str) -> bool {
    is_among(SIGNAL_HEADERS, name)
}

/// What a column of values holds, by how it follows a machine that is switched.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Quantity {
    /// A measured temperature, which never jumps.
    Temperature,
    /// One that changes slowly, unless a mister or a dosing pump acts on it.
    Slow,
    Other,
}

pub(super) fn quantity(value: &Value) -> Quantity {
    let name = value.name.to_lowercase();
    let has_any = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    let measures = value.unit.as_deref().and_then(units::find).map(|unit| unit.measures);

    if has_any(&["set", "target", "soll"]) {
        Quantity::Other
    } else if measures == Some(units::TEMPERATURE) || has_any(&["temp"]) {
        Quantity::Temperature
    } else if measures == Some(units::TRACE)
        || has_any(&["humid", "moist", "feuchte", "co2"])
        || has_word_among("rh ph", &name)
    {
        Quantity::Slow
    } else {
        Quantity::Other
    }
}

pub(super) fn is_switch_state(label: &str) -> bool {
    value::switch(label).is_some() || is_among(SWITCH_STATES, label)
}

pub(super) fn is_state(label: &str) -> bool {
    is_switch_state(label) || is_among(STATES, label) || is_level(label)
}

pub(super) fn is_level(label: &str) -> bool {
    is_among(LEVELS, label)
}

pub(super) fn is_normal_state(label: &str) -> bool {
    is_among(NORMAL_STATES, label)
}

/// Whether a label is a day of the week, or two or more of its first letters.
pub(super) fn is_weekday(label: &str) -> bool {
    let label = label.trim_end_matches('.').to_lowercase();
    label.len() >= 2 && WEEKDAYS.split(' ').any(|day| day.starts_with(&label))
}

/// Whether a label is a point of the compass: `NE`, `South` or `north-west`.
pub(super) fn is_compass_point(label: &str) -> bool {
    let words = columns::words(label);
    let rest = COMPASS_WORDS.iter().fold(words.clone(), |rest, word| rest.replace(word, ""));
    cell::compass_point(label).is_some() || (!words.is_empty() && rest.trim().is_empty())
}

fn has_word_among(words: &str, header: &str) -> bool {
    columns::words(header).split(' ').any(|word| is_among(words, word))
}

/// Whether a word is in a list that has spaces between its words.
fn is_among(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}
