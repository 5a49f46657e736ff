//! What the keys in the JSON of a device family mean: their units, and which of them are no measurements.
//!
//! Invariant: a unit comes from the message or from the family's documentation, never from a name that may mean something else.

use serde_json::{Map, Value};

use crate::formats::columns;

/// The software that has written a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    Zigbee,
    Tasmota,
    /// rtl_433.
    Radio,
    /// Theengs and OpenMQTTGateway, for Bluetooth sensors.
    Theengs,
    Unknown,
}

/// Ends of keys that are units wherever they stand.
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

/// Ends of keys that are units for rtl_433. Others name phases and directions so; there the key must name the quantity too.
const AMBIGUOUS_SUFFIXES: &[(&str, &str, &[&str])] = &[
    ("_C", "°C", &["temp", "dew"]),
    ("_F", "°F", &["temp", "dew"]),
    ("_W", "W", &["power"]),
    ("_V", "V", &["volt", "batt"]),
    ("_A", "A", &["current"]),
    ("_in", "in", &["rain"]),
];

impl Family {
    /// Keys at the top of a message that name the device, the time or the units.
    pub fn is_header(self, key: &str) -> bool {
        match self {
            Self::Zigbee => key == "last_seen",
            Self::Tasmota => ["Time", "TempUnit", "PressureUnit", "SpeedUnit"].contains(&key),
            Self::Radio => ["time", "model", "id", "channel"].contains(&key),
            Self::Theengs | Self::Unknown => false,
        }
    }

    /// Why a key at the top of a message is no measurement, if it is none.
    pub fn objection(self, key: &str) -> Option<&'static str> {
        match (self, key) {
            (Self::Zigbee, "update" | "device") => Some("it describes the device"),
            (Self::Radio, "mic" | "subtype" | "mod" | "freq" | "rssi" | "snr" | "noise") => {
                Some("it describes the radio signal")
            }
            _ => None,
        }
    }

    /// The name in a key without its unit, and that unit. `siblings` is the object that has the key, `message` the whole.
    pub fn name_and_unit(self, key: &str, siblings: &Map<String, Value>, message: &Value) -> (String, Option<String>) {
        let stem_of = |end: &str| key.strip_suffix(end).filter(|stem| !stem.is_empty());
        let plain = SUFFIXES.iter().find_map(|(end, unit)| Some((stem_of(end)?, *unit)));
        let ambiguous = || {
            AMBIGUOUS_SUFFIXES.iter().find_map(|(end, unit, quantities)| {
                let stem = stem_of(end)?;
                let names_quantity = quantities.iter().any(|quantity| stem.to_lowercase().contains(quantity));
                let is_series = ["_B", "_U", "_out"].iter().any(|end| siblings.contains_key(&format!("{stem}{end}")));
                (self == Self::Radio || names_quantity && !is_series).then_some((stem, *unit))
            })
        };
        let (name, unit) = match plain.or_else(ambiguous) {
            Some((name, unit)) => (name.to_owned(), Some(unit.to_owned())),
            None => columns::unit_of(key),
        };
        let unit = unit.or_else(|| self.usual_unit(&name.to_lowercase(), message).map(str::to_owned));
        (name, unit)
    }

    fn usual_unit(self, name: &str, message: &Value) -> Option<&'static str> {
        let stated = |key: &str| message.get(key).and_then(Value::as_str).unwrap_or_default();
        Some(match (self, name) {
            (Self::Radio, "humidity" | "moisture") | (Self::Theengs, "hum" | "moi" | "batt") => "%",
            (Self::Theengs, "tempc") => "°C",
            (Self::Theengs, "tempf") => "°F",
            (Self::Theengs, "volt") => "V",
            (Self::Theengs, "lux") => "lx",
            (Self::Radio | Self::Theengs | Self::Unknown, _) => return None,
            (_, "temperature" | "dewpoint") if stated("TempUnit") == "F" => "°F",
            (_, "temperature" | "dewpoint") => "°C",
            (_, "humidity" | "soil_moisture" | "battery") => "%",
            (_, "pressure") => {
                ["mmHg", "inHg"].into_iter().find(|unit| *unit == stated("PressureUnit")).unwrap_or("hPa")
            }
            (_, "co2" | "carbondioxide") => "ppm",
            // A battery's voltage is in thousandths.
            (Self::Zigbee, "voltage") if message.get("battery").is_some() => "mV",
            (_, "voltage") => "V",
            (_, "power") => "W",
            (_, "current") => "A",
            (_, "energy" | "total" | "today" | "yesterday") => "kWh",
            _ => return None,
        })
    }

    /// The key that stands for the sensor, if a family sends one measurement under two.
    pub fn sensor_key(self, key: &str) -> &str {
        if self == Self::Theengs && key == "tempf" { "tempc" } else { key }
    }

    /// Keys at the top of a message that may say when it was measured.
    pub const fn time_keys(self) -> &'static [&'static str] {
        match self {
            Self::Zigbee => &["last_seen"],
            _ => &["time", "Time", "timestamp", "ts"],
        }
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
