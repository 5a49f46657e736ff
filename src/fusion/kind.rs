//! The kind of a channel's quantity, inferred from its unit and name. It determines what can be averaged.

use serde::{Deserialize, Serialize};

use crate::units;

/// The kind of a quantity, which determines how values are fused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A magnitude, such as temperature or power: a robust mean.
    #[default]
    Amount,
    /// An angle that starts again after a full turn, as that of the wind: the mean of 350° and 10° is 0°.
    Direction,
    /// On or off, open or closed: how many are on.
    State,
    /// A sum that rises until it is reset, as rain and energy: each sensor counts its own, so there is no mean.
    Counter,
    /// A rare event, such as smoke or a leak: the highest value, since a single alarm counts.
    Alarm,
    /// The amount of each interval, as the energy of a quarter of an hour: summaries add them up. Only set by a rule.
    Sum,
}

impl Kind {
    /// True for [`Kind::Amount`], which is not written.
    pub fn is_amount(&self) -> bool {
        *self == Self::Amount
    }

    /// The word used in JSON and in the configuration.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Amount => "amount",
            Self::Direction => "direction",
            Self::State => "state",
            Self::Counter => "counter",
            Self::Alarm => "alarm",
            Self::Sum => "sum",
        }
    }

    /// The kind in estimates and checkpoints. They have a sum as a counter, since both are fused in the same way.
    pub fn fused(self) -> Self {
        if self == Self::Sum { Self::Counter } else { self }
    }

    /// Infers a channel's kind from its name and `unit`. If that fails, see [`Kind::by_values`].
    ///
    /// The last known word of the name decides: `door/temperature` and `smoke_battery` are amounts. A unit that
    /// contradicts the word overrules it.
    pub fn inferred(channel: &str, unit: Option<&str>) -> Option<Self> {
        let unit = unit.map(str::trim).filter(|unit| !unit.is_empty());
        let measures = unit.map(|unit| units::find(unit).map_or("", |unit| unit.measures));
        let hint = || channel.rsplit('/').find_map(hint);
        match measures {
            Some(units::ANGLE) => Some(Self::Direction),
            Some(units::ENERGY) => Some(Self::Counter),
            None => hint().filter(|kind| *kind != Self::State),
            Some(measures) => Some(match hint() {
                Some(Self::Counter) if [units::LENGTH, units::VOLUME].contains(&measures) => Self::Counter,
                // A gas meter, and not a gas alarm.
                Some(Self::Alarm) if measures == units::VOLUME => Self::Counter,
                Some(Self::Alarm) if ["", units::SHARE, units::TRACE, units::DENSITY].contains(&measures) => {
                    Self::Alarm
                }
                _ => Self::Amount,
            }),
        }
    }

    /// Infers the kind from the values, if neither unit nor name reveals it: a state if all values are 0 or 1.
    pub fn by_values(values: impl IntoIterator<Item = f64>) -> Self {
        let states = values.into_iter().all(|value| value == 0.0 || value == 1.0);
        if states { Self::State } else { Self::Amount }
    }
}

/// What estimating needs to know of a quantity and its unit.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Measure {
    /// Its kind; absent if it must be inferred from the values.
    pub kind: Option<Kind>,
    /// Minimum uncertainty of a sensor that states none: 0.1 K for temperatures, otherwise 0.
    pub least_sigma: f64,
    /// A full turn, if it is an angle.
    pub turn: Option<f64>,
}

/// The common-mode error of cheap thermometers, in kelvins: their agreement overstates their accuracy.
const LEAST_KELVIN: f64 = 0.1;

impl Measure {
    /// The measure for a quantity of this kind and unit.
    pub fn of(kind: Option<Kind>, unit: Option<&str>) -> Self {
        let unit = unit.and_then(units::find);
        let least_sigma = unit.and_then(|unit| unit.kelvin()).map_or(0.0, |kelvin| LEAST_KELVIN * kelvin);
        let turn = unit.and_then(|unit| unit.turn()).or_else(|| (kind == Some(Kind::Direction)).then_some(360.0));
        Self { kind, least_sigma, turn }
    }

    pub(super) fn is_alarm(&self) -> bool {
        self.kind == Some(Kind::Alarm)
    }
}

/// The kind implied by the last known word in one part of a name: `front_door`, `front-door`, `frontDoor` and `door2`
/// are doors.
fn hint(part: &str) -> Option<Kind> {
    let letters = part.as_bytes();
    let mut end = letters.len();
    while end > 0 {
        let mut start = end - 1;
        while start > 0 && letters[start - 1].is_ascii_alphanumeric() {
            let begins_camel_case_word = letters[start - 1].is_ascii_lowercase() && letters[start].is_ascii_uppercase();
            if begins_camel_case_word {
                break;
            }
            start -= 1;
        }
        if let Some(kind) = word(&letters[start..end]) {
            return Some(kind);
        }

        end = start;
        while end > 0 && !letters[end - 1].is_ascii_alphanumeric() {
            end -= 1;
        }
    }
    None
}

fn word(letters: &[u8]) -> Option<Kind> {
    let mut small = [0; LETTERS_MAX];
    let small = small.get_mut(..letters.len())?;
    small.copy_from_slice(letters);
    small.make_ascii_lowercase();

    // Keep the digits of such a short name, so that `co2` is not read as `co`.
    let name = small.iter().rposition(|letter| !letter.is_ascii_digit()).map_or(0, |last| last + 1);
    find_word(small).or_else(|| if name > 2 { find_word(&small[..name]) } else { None })
}

fn find_word(word: &[u8]) -> Option<Kind> {
    WORDS.binary_search_by(|(known, _)| known.as_bytes().cmp(word)).ok().map(|at| WORDS[at].1)
}

/// No known word is longer.
const LETTERS_MAX: usize = 16;

/// Words in channel names and the kinds that they imply, sorted.
#[rustfmt::skip]
const WORDS: &[(&str, Kind)] = &[
    ("alarm", Kind::Alarm), ("alarms", Kind::Alarm), ("angle", Kind::Amount), ("azimuth", Kind::Direction),
    ("battery", Kind::Amount), ("bearing", Kind::Direction), ("brightness", Kind::Amount), ("closed", Kind::State),
    ("co", Kind::Alarm), ("co2", Kind::Amount), ("consumption", Kind::Counter), ("contact", Kind::State),
    ("count", Kind::Counter), ("counter", Kind::Counter), ("counts", Kind::Counter), ("current", Kind::Amount),
    ("dewpoint", Kind::Amount), ("direction", Kind::Direction), ("door", Kind::State), ("doors", Kind::State),
    ("energy", Kind::Counter), ("fire", Kind::Alarm), ("flood", Kind::Alarm), ("flow", Kind::Amount),
    ("frequency", Kind::Amount), ("gas", Kind::Alarm), ("heading", Kind::Direction), ("hum", Kind::Amount),
    ("humidity", Kind::Amount), ("illuminance", Kind::Amount), ("intensity", Kind::Amount), ("kwh", Kind::Counter),
    ("leak", Kind::Alarm), ("leakage", Kind::Alarm), ("leaks", Kind::Alarm), ("level", Kind::Amount),
    ("light", Kind::State), ("load", Kind::State), ("lock", Kind::State), ("locked", Kind::State),
    ("lux", Kind::Amount), ("meter", Kind::Counter), ("moisture", Kind::Amount), ("monoxide", Kind::Alarm),
    ("motion", Kind::State), ("movement", Kind::State), ("occupancy", Kind::State), ("occupied", Kind::State),
    ("odometer", Kind::Counter), ("off", Kind::State), ("on", Kind::State), ("open", Kind::State),
    ("opened", Kind::State), ("opening", Kind::State), ("panic", Kind::Alarm), ("pir", Kind::State),
    ("pm10", Kind::Amount), ("pm25", Kind::Amount), ("position", Kind::Amount), ("power", Kind::Amount),
    ("precipitation", Kind::Counter), ("presence", Kind::State), ("present", Kind::State), ("pressure", Kind::Amount),
    ("pulse", Kind::Counter), ("pulses", Kind::Counter), ("rain", Kind::Counter), ("rainfall", Kind::Counter),
    ("rate", Kind::Amount), ("relay", Kind::State), ("rssi", Kind::Amount), ("running", Kind::State),
    ("signal", Kind::Amount), ("smoke", Kind::Alarm), ("sos", Kind::Alarm), ("speed", Kind::Amount),
    ("switch", Kind::State), ("tamper", Kind::Alarm), ("temp", Kind::Amount), ("temperature", Kind::Amount),
    ("total", Kind::Counter), ("totals", Kind::Counter), ("usage", Kind::Amount), ("vibration", Kind::State),
    ("voc", Kind::Amount), ("voltage", Kind::Amount), ("wh", Kind::Counter), ("winddir", Kind::Direction),
    ("window", Kind::State), ("windows", Kind::State),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_words_are_in_order() {
        assert!(WORDS.windows(2).all(|pair| pair[0].0 < pair[1].0));
        assert!(WORDS.iter().all(|(word, _)| word.len() <= LETTERS_MAX));
    }

    #[test]
    fn unit_and_name_tell_the_kind() {
        let kinds = [
            ("amount", "lobby/temp", "°C"),
            ("amount", "lobby/temp", ""),
            ("amount", "door/temperature", "°C"),
            ("amount", "hall/door_temp", ""),
            ("amount", "kitchen/smoke_battery", "%"),
            ("amount", "kitchen/co2", "ppm"),
            ("amount", "rain/rate", "mm/h"),
            ("amount", "tank/level", "L"),
            ("amount", "window/height", "mm"),
            ("amount", "x", "bananas"),
            ("direction", "mast/winddir", "°"),
            ("direction", "mast/wind", "rad"),
            ("direction", "mast/wind_direction", ""),
            ("by values", "x", ""),
            ("by values", "front_door", ""),
            ("by values", "smoke/frontDoor", ""),
            ("by values", "garage/door2/state", ""),
            ("counter", "roof/rain", "mm"),
            ("counter", "main/meter", "kWh"),
            ("counter", "x", "Wh"),
            ("counter", "street/gas", "m³"),
            ("counter", "water/total", "L"),
            ("counter", "gate/pulses", ""),
            ("alarm", "kitchen/smoke", ""),
            ("alarm", "kitchen/smoke", "ppm"),
            ("alarm", "boiler/co", "ppm"),
            ("alarm", "cellar/leak1", ""),
        ];

        for (kind, channel, unit) in kinds {
            let inferred = Kind::inferred(channel, Some(unit)).map_or("by values", Kind::as_str);
            assert_eq!(inferred, kind, "{channel} {unit}");
        }

        assert_eq!((Kind::by_values([0.0, 1.0]), Kind::by_values([0.0, 2.0])), (Kind::State, Kind::Amount));
    }
}
