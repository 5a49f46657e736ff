//! How a quantity behaves, inferred from its kind, unit and name: which values are impossible, and whether it jumps.

use crate::kind::{Kind, Measure};
use crate::units;
use crate::units::Conversion;

/// What is physically known of a quantity.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Nature {
    /// A temperature, and how it converts to °C.
    Temperature(Conversion),
    /// Relative humidity in percent.
    Humidity,
    /// An angle.
    Direction {
        /// A full turn.
        turn: f64,
    },
    /// Wind and light: values may jump freely, but sensors in one place measure the same.
    Ambient,
    /// Values may jump freely or stay constant for days without a fault: power, states, counters, alarms.
    Jumps {
        /// Whether the value may be far below 0, like power that is fed into the grid.
        signed: bool,
    },
    /// Any other quantity. It is assumed to change little from one reading to the next, as most do.
    Steady,
}

/// Quantities that jump and may be negative, as named in [`units`].
const SIGNED: [&str; 5] = ["power", "apparent power", "reactive power", "current", "flow"];
/// Quantities that jump and are never negative.
const UNSIGNED: [&str; 3] = ["sound", "weighted sound", "data rate"];
/// Quantities of wind and light.
const AMBIENT: [&str; 3] = ["illuminance", "irradiance", "speed"];
/// Rotational speed jumps too. Mains frequency does not.
const TURNS: &str = "1/min";
/// Parts of names of quantities that jump, for readings without a unit.
const SIGNED_NAMES: [&str; 4] = ["power", "current", "flow", "load"];
const AMBIENT_NAMES: [&str; 4] = ["lux", "illumin", "wind", "gust"];
const UNSIGNED_NAMES: [&str; 5] = ["light", "window", "speed", "usage", "sound"];

impl Nature {
    /// Infers the nature of a quantity. Only the last part of `channel` is used.
    pub(super) fn of(kind: Kind, channel: &str, unit: Option<&str>) -> Self {
        match kind {
            Kind::Amount => {}
            Kind::Direction => return Self::Direction { turn: Measure::of(Some(kind), unit).turn.unwrap_or(360.0) },
            Kind::State | Kind::Counter | Kind::Sum | Kind::Alarm => return Self::Jumps { signed: false },
        }

        let name = channel.rsplit('/').next().unwrap_or(channel).to_lowercase();
        let Some(unit) = unit.map(str::trim).filter(|unit| !unit.is_empty()) else { return Self::by_name(&name) };
        if let Ok(to_celsius) = Conversion::between(Some(unit), "°C") {
            return Self::Temperature(to_celsius.for_differences(units::names_difference(channel)));
        }

        let Some(known) = units::find(unit) else { return Self::Steady };
        match known.measures {
            units::SHARE if unit.to_lowercase().contains("rh") || is_humidity(&name) => Self::Humidity,
            measures if SIGNED.contains(&measures) => Self::Jumps { signed: true },
            measures if AMBIENT.contains(&measures) => Self::Ambient,
            measures if UNSIGNED.contains(&measures) || known.name == TURNS => Self::Jumps { signed: false },
            _ => Self::Steady,
        }
    }

    /// The nature of a quantity without a unit, by the last part of its name in lower case.
    fn by_name(name: &str) -> Self {
        if name.contains("temp") {
            Self::Temperature(Conversion::IDENTITY)
        } else if is_humidity(name) {
            Self::Humidity
        } else if SIGNED_NAMES.iter().any(|part| name.contains(part)) {
            Self::Jumps { signed: true }
        } else if AMBIENT_NAMES.iter().any(|part| name.replace("window", "").contains(part)) {
            Self::Ambient
        } else if UNSIGNED_NAMES.iter().any(|part| name.contains(part)) {
            Self::Jumps { signed: false }
        } else {
            Self::Steady
        }
    }

    /// Minimum size of a jump, however steady the sensor was: open doors and breath cause real changes.
    pub(crate) fn smallest_jump(self, value: f64) -> f64 {
        match self {
            // Allow larger jumps at high temperatures: an oven changes faster than a room.
            Self::Temperature(to_celsius) => (2.5 + 0.01 * to_celsius.value(value).abs()) / to_celsius.sigma(1.0),
            Self::Humidity => 5.0,
            Self::Direction { .. } | Self::Ambient | Self::Jumps { .. } | Self::Steady => 0.0,
        }
    }

    /// The standard uncertainty of an ordinary sensor that states none, if it is known.
    pub(crate) fn ordinary_sigma(self) -> Option<f64> {
        match self {
            // Accurate to half a degree, and to three or four percent, according to data sheets.
            Self::Temperature(to_celsius) => Some(0.3 / to_celsius.sigma(1.0)),
            Self::Humidity => Some(2.0),
            Self::Direction { .. } | Self::Ambient | Self::Jumps { .. } | Self::Steady => None,
        }
    }

    /// Whether it changes little between readings, so that spikes, noise and drift can be detected.
    pub(crate) fn is_smooth(self) -> bool {
        matches!(self, Self::Temperature(_) | Self::Humidity | Self::Steady)
    }

    /// A full turn, if it is an angle.
    pub(super) fn turn(self) -> Option<f64> {
        if let Self::Direction { turn } = self { Some(turn) } else { None }
    }

    /// The ends of its scale, if it has any.
    pub(super) fn scale(self) -> Option<(f64, f64)> {
        (self == Self::Humidity).then_some((0.0, 100.0))
    }
}

/// Whether a lowercase name means humidity: in English, or by its prefix in Romance and Germanic languages.
fn is_humidity(name: &str) -> bool {
    ["hum", "umid", "feucht", "vocht"].iter().any(|part| name.contains(part))
        || name.split(|c: char| !c.is_alphanumeric()).any(|word| word == "rh")
}
