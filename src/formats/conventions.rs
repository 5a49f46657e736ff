//! Vendor-independent conventions of JSON keys: unit suffixes and identifiers.

use serde_json::{Map, Value};

use crate::columns;

/// Key suffixes that always denote a unit.
const SUFFIXES: &[(&str, &str)] = &[
    ("_hPa", "hPa"),
    ("_kPa", "kPa"),
    ("_km_h", "km/h"),
    ("_m_s", "m/s"),
    ("_mi_h", "mph"),
    ("_mm", "mm"),
    ("_deg", "°"),
    ("_lux", "lx"),
    ("_ppm", "ppm"),
    ("_kWh", "kWh"),
    ("_mV", "mV"),
    ("_dB", "dB"),
];

/// Key suffixes that some vendors use for units, and others for phases and directions. The key must then name the
/// quantity too.
const AMBIGUOUS_SUFFIXES: &[(&str, &str, &[&str])] = &[
    ("_C", "°C", &["temp", "dew"]),
    ("_F", "°F", &["temp", "dew"]),
    ("_W", "W", &["power"]),
    ("_V", "V", &["volt", "batt"]),
    ("_A", "A", &["current"]),
    ("_in", "in", &["rain"]),
];

/// The name in a key without its unit, and that unit. `siblings` is the object that has the key.
pub(crate) fn name_and_unit(
    key: &str,
    siblings: &Map<String, Value>,
    ends_are_units: bool,
) -> (String, Option<String>) {
    let stem_of = |end: &str| key.strip_suffix(end).filter(|stem| !stem.is_empty());
    let plain = SUFFIXES.iter().find_map(|(end, unit)| Some((stem_of(end)?, *unit)));
    let suffixed = plain.or_else(|| {
        AMBIGUOUS_SUFFIXES.iter().find_map(|(end, unit, quantities)| {
            let stem = stem_of(end)?;
            let names_quantity = quantities.iter().any(|quantity| stem.to_lowercase().contains(quantity));
            let is_series = ["_B", "_U", "_out"].iter().any(|end| siblings.contains_key(&format!("{stem}{end}")));
            let is_likely_unit = names_quantity && !is_series;
            (ends_are_units || is_likely_unit).then_some((stem, *unit))
        })
    });

    match suffixed {
        Some((name, unit)) => (name.to_owned(), Some(unit.to_owned())),
        None => columns::unit_of(key),
    }
}

/// Whether a text under this key names something, even if it consists of digits.
pub(crate) fn is_identifier(key: &str) -> bool {
    const ENDS: &[&str] = &["serial", "version", "firmware", "name", "model", "eui", "addr", "address", "_id", "uuid"];
    let lower = key.to_lowercase();
    ["id", "mac", "sn", "ssid", "imei", "iccid", "serialnumber", "serial_number"].contains(&lower.as_str())
        || key.ends_with("Id")
        || key.ends_with("ID")
        || ENDS.iter().any(|end| lower.ends_with(end))
}
