//! Units as people write them, and how they convert.
//!
//! [`find`] knows the units of sensors in all their spellings: `°C`, `C`, `℃`, `ºC` and `degC` are one unit, and so are
//! `µg/m³` with either of the two letters mu and `ug/m3`. Small and capital letters are told apart only where that
//! matters: `hpa` is `hPa`, and `mw` may be `mW` or `MW`, so it is neither.
//!
//! A reading without a unit is never converted, since its dimension is unknown.

pub(crate) mod first;

use std::sync::LazyLock;

use sensorctl_values::vec_map::{VecMap, VecSet};

/// A conversion: `to = scale * from + offset`. Uncertainties convert by `scale` alone.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Conversion {
    pub(crate) scale: f64,
    pub(crate) offset: f64,
}

/// Why one unit is not converted to another. The reading takes no part.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{from} does not convert to {to}")]
pub struct UnitError {
    /// The source unit.
    pub from: String,
    /// The unit that is wanted.
    pub to: String,
}

/// The text for a reading without a unit.
pub(crate) const NONE: &str = "no unit";

impl UnitError {
    pub(crate) fn new(from: &str, to: &str) -> Self {
        Self { from: if from.is_empty() { NONE.into() } else { from.into() }, to: to.into() }
    }
}

impl Conversion {
    /// Changes nothing.
    pub const IDENTITY: Self = Self { scale: 1.0, offset: 0.0 };

    /// Finds the conversion between two units. The same unit converts to itself, whether the table knows it or not.
    pub fn between(from: Option<&str>, to: &str) -> Result<Self, UnitError> {
        let from = from.unwrap_or_default().trim();
        if from == to.trim() {
            return Ok(Self::IDENTITY);
        }
        let known = find(from).zip(find(to)).filter(|(from, to)| from.dimension() == to.dimension());
        known.map(|(from, to)| from.to(&to)).ok_or_else(|| UnitError::new(from, to))
    }

    /// A value in the other unit.
    pub fn value(self, value: f64) -> f64 {
        if self == Self::IDENTITY { value } else { self.scale * value + self.offset }
    }

    /// The conversion by scale only if the values are differences, and otherwise this one: 2 K warmer is 2 °C warmer.
    #[must_use]
    pub fn for_differences(self, are_differences: bool) -> Self {
        if are_differences { Self { offset: 0.0, ..self } } else { self }
    }

    /// A standard uncertainty in the other unit.
    pub fn sigma(self, sigma: f64) -> f64 {
        self.scale.abs() * sigma
    }
}

/// What is known of a unit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Unit {
    /// What it measures, in a word or two: `temperature`. Readings of units that measure the same belong together.
    pub measures: &'static str,
    /// The usual way to write it.
    pub name: &'static str,
    /// Conversion to the base unit: °C for temperatures, degrees for angles, otherwise SI.
    base: Conversion,
}

impl Unit {
    /// The conversion to another unit of the same dimension.
    fn to(&self, to: &Self) -> Conversion {
        if self.base == to.base {
            return Conversion::IDENTITY;
        }
        let scale = self.base.scale / to.base.scale;
        Conversion { scale, offset: (self.base.offset - to.base.offset) / to.base.scale }
    }

    /// The dimension for conversions. ppm and percent are both ratios, but are not averaged together by default.
    fn dimension(&self) -> &'static str {
        if self.measures == TRACE { SHARE } else { self.measures }
    }

    /// A full turn in this unit, if it is one of angles.
    pub fn turn(&self) -> Option<f64> {
        (self.measures == ANGLE).then(|| 360.0 / self.base.scale)
    }

    /// One kelvin in this unit, if it is a temperature unit.
    pub(crate) fn kelvin(&self) -> Option<f64> {
        (self.measures == TEMPERATURE).then(|| 1.0 / self.base.scale)
    }
}

/// The dimension of temperatures.
pub const TEMPERATURE: &str = "temperature";
/// The dimension of angles and directions.
pub(crate) const ANGLE: &str = "angle";
/// The dimension of energy, which meters count.
pub(crate) const ENERGY: &str = "energy";
/// The dimension of volumes.
pub(crate) const VOLUME: &str = "volume";
/// The dimension of lengths, rain among them.
pub(crate) const LENGTH: &str = "length";
/// The dimension of percent.
pub(crate) const SHARE: &str = "share";
/// The dimension of parts per million.
pub const TRACE: &str = "trace";
/// The dimension of mass per volume.
pub(crate) const DENSITY: &str = "density";

/// Units of sensors: usual name, scale and offset to the base unit, and other spellings, normalized by [`plain`].
type Row = (&'static str, f64, f64, &'static str);

/// By what they measure. Sources of the spellings: Home Assistant's `const.py`, SenML (RFC 8428), UCUM, Telegraf.
#[rustfmt::skip]
const TABLE: &[(&str, &[Row])] = &[
    (TEMPERATURE, &[
        ("°C", 1.0, 0.0, "C c Cel celsius celcius centigrade degcelsius degreeC degreesC degreecelsius degreescelsius 'C"),
        ("°F", 5.0 / 9.0, -160.0 / 9.0, "F f fahrenheit degfahrenheit degreeF degreesF degreesfahrenheit [degF] 'F"),
        ("K", 1.0, -273.15, "k kelvin degK kelvins"),
        ("mK", 1e-3, -273.15, ""),
    ]),
    ("pressure", &[
        ("Pa", 1.0, 0.0, "PA pascal pascals"), ("hPa", 1e2, 0.0, "hectopascal"), ("kPa", 1e3, 0.0, "kilopascal"),
        ("MPa", 1e6, 0.0, "megapascal"), ("mPa", 1e-3, 0.0, "millipascal"),
        ("mbar", 1e2, 0.0, "mb millibar"), ("bar", 1e5, 0.0, "bars"), ("psi", 6_894.757_293_168, 0.0, "lbf/in2 psig psia"),
        ("mmHg", 133.322_387_415, 0.0, "mm[Hg] torr"), ("inHg", 3_386.389, 0.0, "in[Hg] in_i'Hg"),
        ("atm", 101_325.0, 0.0, "atmosphere"), ("mmH2O", 9.806_65, 0.0, "mmWS mmWC"), ("cmH2O", 98.0665, 0.0, "cmWS cmWC"),
        ("inH2O", 249.0889, 0.0, "inWC"),
    ]),
    (SHARE, &[
        ("%", 1e-2, 0.0, "percent pct %RH RH% %rF %RF %r.h. %r.H. percentrh %EL %LEL %VWC %vol Vol%"), ("‰", 1e-3, 0.0, "permille"),
    ]),
    (TRACE, &[("ppm", 1e-6, 0.0, "ppmv [ppm]"), ("ppb", 1e-9, 0.0, "ppbv [ppb]")]),
    ("voltage", &[
        ("V", 1.0, 0.0, "volt volts"), ("mV", 1e-3, 0.0, "millivolt"), ("µV", 1e-6, 0.0, "microvolt"), ("kV", 1e3, 0.0, "kilovolt"),
    ]),
    ("current", &[
        ("A", 1.0, 0.0, "amp amps ampere amperes"), ("mA", 1e-3, 0.0, "MA milliamp milliampere"), ("µA", 1e-6, 0.0, "microamp"),
        ("nA", 1e-9, 0.0, ""), ("pA", 1e-12, 0.0, ""), ("kA", 1e3, 0.0, ""),
    ]),
    ("resistance", &[
        ("Ω", 1.0, 0.0, "ohms"), ("kΩ", 1e3, 0.0, "kohms kiloohm"), ("MΩ", 1e6, 0.0, "Mohms megaohm"), ("mΩ", 1e-3, 0.0, "milliohm"),
    ]),
    ("power", &[
        ("W", 1.0, 0.0, "watt watts"), ("kW", 1e3, 0.0, "kilowatt kilowatts"), ("MW", 1e6, 0.0, "megawatt"), ("mW", 1e-3, 0.0, "milliwatt"),
        ("µW", 1e-6, 0.0, "microwatt"), ("GW", 1e9, 0.0, "gigawatt"), ("BTU/h", 0.293_071_070_172, 0.0, "btuh"),
        ("hp", 745.699_872, 0.0, "horsepower"), ("PS", 735.498_75, 0.0, "cv"),
    ]),
    ("apparent power", &[("VA", 1.0, 0.0, ""), ("kVA", 1e3, 0.0, ""), ("MVA", 1e6, 0.0, "")]),
    ("reactive power", &[("var", 1.0, 0.0, "VAR"), ("kvar", 1e3, 0.0, "kVAR"), ("Mvar", 1e6, 0.0, "")]),
    (ENERGY, &[
        ("J", 1.0, 0.0, "joule joules Ws"), ("kJ", 1e3, 0.0, "kilojoule"), ("MJ", 1e6, 0.0, "megajoule"), ("GJ", 1e9, 0.0, "gigajoule"),
        ("Wh", 3.6e3, 0.0, "watthour watthours"), ("kWh", 3.6e6, 0.0, "kilowatthour kilowatthours"), ("MWh", 3.6e9, 0.0, "megawatthour"),
        ("GWh", 3.6e12, 0.0, ""), ("mWh", 3.6, 0.0, ""), ("cal", 4.184, 0.0, ""), ("kcal", 4_184.0, 0.0, ""), ("BTU", 1_055.055_852_62, 0.0, ""),
    ]),
    ("charge", &[("Ah", 3.6e3, 0.0, ""), ("mAh", 3.6, 0.0, "")]),
    ("illuminance", &[("lx", 1.0, 0.0, "lux"), ("klx", 1e3, 0.0, "klux kilolux"), ("fc", 10.763_910_417, 0.0, "footcandle footcandles")]),
    ("irradiance", &[("W/m²", 1.0, 0.0, "watt/m2 W/qm"), ("kW/m²", 1e3, 0.0, ""), ("mW/cm²", 10.0, 0.0, "")]),
    ("frequency", &[
        ("Hz", 1.0, 0.0, "hertz 1/s"), ("kHz", 1e3, 0.0, "kilohertz"), ("MHz", 1e6, 0.0, "megahertz"), ("GHz", 1e9, 0.0, "gigahertz"),
        ("1/min", 1.0 / 60.0, 0.0, "rpm bpm rev/min U/min beat/min min-1 /min"),
    ]),
    (LENGTH, &[
        ("m", 1.0, 0.0, "M meter meters metre metres"), ("km", 1e3, 0.0, "kilometer kilometers kilometre"), ("cm", 1e-2, 0.0, "centimeter centimetre"),
        ("mm", 1e-3, 0.0, "millimeter millimeters millimetre l/m2"), ("µm", 1e-6, 0.0, "micrometer micron"), ("nm", 1e-9, 0.0, "nanometer"),
        ("in", 0.0254, 0.0, "inch inches [in_i]"), ("ft", 0.3048, 0.0, "foot feet [ft_i]"), ("yd", 0.9144, 0.0, "yard"), ("mi", 1_609.344, 0.0, "mile miles"),
    ]),
    ("speed", &[
        ("m/s", 1.0, 0.0, "mps"), ("km/h", 1.0 / 3.6, 0.0, "kmh kph km/hr"), ("mph", 0.447_04, 0.0, "mi/h"), ("kn", 1_852.0 / 3_600.0, 0.0, "kt knot knots kts"),
        ("ft/s", 0.3048, 0.0, "fps"), ("cm/s", 1e-2, 0.0, ""), ("mm/s", 1e-3, 0.0, ""),
        ("mm/h", 1e-3 / 3_600.0, 0.0, "mm/hr l/m2/h"), ("in/h", 0.0254 / 3_600.0, 0.0, "in/hr inch/h"),
    ]),
    ("acceleration", &[("m/s²", 1.0, 0.0, "m/s/s"), ("g₀", 9.806_65, 0.0, "gn")]),
    ("mass", &[
        ("kg", 1.0, 0.0, "kilogram kilograms kilo"), ("g", 1e-3, 0.0, "gram grams"), ("mg", 1e-6, 0.0, "milligram"), ("µg", 1e-9, 0.0, "microgram"),
        ("t", 1e3, 0.0, "tonne tonnes"), ("lb", 0.453_592_37, 0.0, "lbs pound pounds"), ("oz", 0.028_349_523_125, 0.0, "ounce ounces"),
    ]),
    (DENSITY, &[
        ("µg/m³", 1e-9, 0.0, "ug/cbm mcg/m3"), ("mg/m³", 1e-6, 0.0, "mg/cbm"), ("ng/m³", 1e-12, 0.0, ""), ("g/m³", 1e-3, 0.0, "g/cbm"),
        ("kg/m³", 1.0, 0.0, "g/l"), ("mg/L", 1e-3, 0.0, ""), ("µg/L", 1e-6, 0.0, ""),
    ]),
    ("time", &[
        ("s", 1.0, 0.0, "sec secs second seconds"), ("ms", 1e-3, 0.0, "msec millisecond milliseconds"), ("µs", 1e-6, 0.0, "usec microsecond"),
        ("min", 60.0, 0.0, "mins minute minutes"), ("h", 3_600.0, 0.0, "hr hrs hour hours"), ("d", 86_400.0, 0.0, "day days"),
    ]),
    (VOLUME, &[
        ("m³", 1.0, 0.0, "cbm"), ("L", 1e-3, 0.0, "liter liters litre litres dm3"), ("mL", 1e-6, 0.0, "milliliter cm3 ccm"),
        ("gal", 3.785_411_784e-3, 0.0, "gallon gallons"), ("ft³", 0.028_316_846_592, 0.0, "cuft"), ("CCF", 2.831_684_659_2, 0.0, ""),
    ]),
    ("flow", &[
        ("m³/h", 1.0 / 3_600.0, 0.0, "cbm/h m3/hr"), ("m³/s", 1.0, 0.0, ""), ("m³/min", 1.0 / 60.0, 0.0, ""), ("L/s", 1e-3, 0.0, ""), ("L/min", 1e-3 / 60.0, 0.0, "lpm"),
        ("L/h", 1e-3 / 3_600.0, 0.0, "l/hr lph"), ("mL/min", 1e-6 / 60.0, 0.0, "sccm"), ("gal/min", 3.785_411_784e-3 / 60.0, 0.0, "gpm"),
        ("ft³/min", 0.028_316_846_592 / 60.0, 0.0, "cfm"),
    ]),
    ("data", &[
        ("B", 1.0, 0.0, "byte bytes"), ("kB", 1e3, 0.0, ""), ("MB", 1e6, 0.0, ""), ("GB", 1e9, 0.0, ""), ("TB", 1e12, 0.0, ""),
        ("KiB", 1_024.0, 0.0, ""), ("MiB", 1_048_576.0, 0.0, ""), ("GiB", 1_073_741_824.0, 0.0, ""), ("TiB", 1_099_511_627_776.0, 0.0, ""),
        ("bit", 0.125, 0.0, "bits"), ("kbit", 125.0, 0.0, ""), ("Mbit", 125e3, 0.0, ""), ("Gbit", 125e6, 0.0, ""),
    ]),
    ("data rate", &[
        ("B/s", 1.0, 0.0, "Bps"), ("kB/s", 1e3, 0.0, "kBps"), ("MB/s", 1e6, 0.0, "MBps"), ("GB/s", 1e9, 0.0, ""),
        ("KiB/s", 1_024.0, 0.0, ""), ("MiB/s", 1_048_576.0, 0.0, ""), ("GiB/s", 1_073_741_824.0, 0.0, ""),
        ("bit/s", 0.125, 0.0, "bps"), ("kbit/s", 125.0, 0.0, "kbps"), ("Mbit/s", 125e3, 0.0, "Mbps"), ("Gbit/s", 125e6, 0.0, "Gbps"),
    ]),
    (ANGLE, &[
        ("°", 1.0, 0.0, "degree degrees"), ("rad", 57.295_779_513_082_32, 0.0, "radian radians"), ("gon", 0.9, 0.0, ""),
        ("′", 1.0 / 60.0, 0.0, "arcmin"), ("″", 1.0 / 3_600.0, 0.0, "arcsec"), ("turn", 360.0, 0.0, "r rev revolution"),
    ]),
    ("magnetic field", &[
        ("T", 1.0, 0.0, "tesla"), ("mT", 1e-3, 0.0, ""), ("µT", 1e-6, 0.0, ""), ("nT", 1e-9, 0.0, ""), ("G", 1e-4, 0.0, "gauss"), ("mG", 1e-7, 0.0, ""),
    ]),
    ("conductivity", &[("S/m", 1.0, 0.0, ""), ("mS/cm", 0.1, 0.0, ""), ("µS/cm", 1e-4, 0.0, "")]),
    ("radon", &[("Bq/m³", 1.0, 0.0, ""), ("pCi/L", 37.0, 0.0, "")]),
    ("dose rate", &[("Sv/h", 1.0, 0.0, ""), ("mSv/h", 1e-3, 0.0, ""), ("µSv/h", 1e-6, 0.0, "uSv/hr"), ("nSv/h", 1e-9, 0.0, "")]),
    ("force", &[("N", 1.0, 0.0, "newton"), ("kN", 1e3, 0.0, ""), ("lbf", 4.448_221_615_260_5, 0.0, "")]),
    ("sound", &[("dB", 1.0, 0.0, "decibel")]),
    ("weighted sound", &[("dB(A)", 1.0, 0.0, "dBA")]),
    ("signal", &[("dBm", 1.0, 0.0, "")]),
    ("acidity", &[("pH", 1.0, 0.0, "")]),
];

/// A spelling, and the units that it may mean.
type Spelling = (Box<str>, Vec<Unit>);

/// Spellings normalized by [`plain`], and their lowercase forms; both sorted.
static SPELLINGS: LazyLock<[Vec<Spelling>; 2]> = LazyLock::new(|| {
    let mut spellings: [Vec<Spelling>; 2] = Default::default();
    for (measures, rows) in TABLE {
        for (name, scale, offset, others) in *rows {
            let unit = Unit { measures, name, base: Conversion { scale: *scale, offset: *offset } };
            for spelling in std::iter::once(*name).chain(others.split(' ')).filter(|text| !text.is_empty()) {
                let plain = plain(spelling);
                spellings[1].push((plain.to_lowercase().into(), vec![unit]));
                spellings[0].push((plain.into(), vec![unit]));
            }
        }
    }

    for all in &mut spellings {
        all.sort_by(|a, b| a.0.cmp(&b.0));
        all.dedup_by(|later, first| {
            let same = later.0 == first.0;
            let [one, other] = [first.1[0], later.1[0]].map(|unit| (unit.measures, unit.base));
            if same && one != other {
                first.1.append(&mut later.1);
            }
            same
        });
    }
    spellings
});

/// Looks up a unit; `None` if it is unknown or ambiguous.
pub fn find(text: &str) -> Option<Unit> {
    let text = text.trim();
    if text.is_empty() {
        return None;
    }

    let plain = plain(text);
    let exact = find_spelling(&SPELLINGS[0], &plain).or_else(|| rare_unit(text));
    exact.or_else(|| find_spelling(&SPELLINGS[1], &plain.to_lowercase()))
}

/// The unit with this normalized spelling, if there is exactly one.
fn find_spelling(all: &[Spelling], plain: &str) -> Option<Unit> {
    let at = all.binary_search_by(|(spelling, _)| (**spelling).cmp(plain)).ok()?;
    if let [unit] = all[at].1[..] { Some(unit) } else { None }
}

/// Whether the last part of a name says that its values are differences: `temp_diff`, `delta-t`, `dT`.
///
/// Checkpoints are computed with these words, so a change needs a new edition.
pub fn names_difference(name: &str) -> bool {
    let last = name.rsplit('/').next().unwrap_or(name);
    if !last.contains(['d', 'D']) {
        return false;
    }
    let letters: String = last.chars().filter(char::is_ascii_alphabetic).map(|c| c.to_ascii_lowercase()).collect();
    // `delta` alone may be the fourth of several probes, and a diffuser is an air outlet.
    let words = ["differen", "difftemp", "tempdiff", "temperaturediff", "deltatemp", "tempdelta", "temperaturedelta"];
    ["dt", "diff", "tdiff"].contains(&&*letters)
        || letters.ends_with("deltat")
        || words.iter().any(|word| letters.contains(word))
}

/// The most common unit among (spelling, count) pairs of one dimension; ties go to the smaller name. Returns the
/// sensors' spelling, or the canonical one if they differ.
pub fn common<'a>(texts: impl Iterator<Item = (&'a str, u64)> + Clone) -> Option<String> {
    let (first, _) = texts.clone().next()?;
    if texts.clone().all(|(text, _)| text == first) {
        return Some(first.to_owned());
    }

    let mut counts: VecMap<&str, (u64, VecSet<&str>)> = VecMap::new();
    for (text, count) in texts {
        let (all, spellings) = counts.entry(find(text).map_or(text.trim(), |unit| unit.name)).or_default();
        *all += count;
        spellings.insert(text);
    }

    let (name, (_, spellings)) =
        counts.into_iter().max_by(|(a, (a_count, _)), (b, (b_count, _))| a_count.cmp(b_count).then(b.cmp(a)))?;
    Some(if spellings.len() == 1 { spellings.first()?.to_string() } else { name.to_owned() })
}

/// Looks up a rare unit in the table of edition 1, which has more units.
fn rare_unit(text: &str) -> Option<Unit> {
    let (dimension, name, base) = first::find(text)?;
    let measures = match dimension {
        "thermodynamic_temperature" => TEMPERATURE,
        "electric_potential" => "voltage",
        "electric_current" => "current",
        "electrical_resistance" => "resistance",
        "velocity" => "speed",
        "volume_rate" => "flow",
        "information" => "data",
        "information_rate" => "data rate",
        "magnetic_flux_density" => "magnetic field",
        "mass_concentration" | "mass_density" => DENSITY,
        "ratio" | "angle" => return None,
        as_here => as_here,
    };
    let offset = if measures == TEMPERATURE { base.offset - 273.15 } else { base.offset };
    Some(Unit { measures, name, base: Conversion { scale: base.scale, offset } })
}

/// Normalizes a unit's spelling: without spaces, dots and signs of powers, `u` for both letters mu, digits for
/// superscripts and subscripts, `deg` for all that looks like a degree sign, `ohm` for Ω.
fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len() + 4);
    for letter in text.chars() {
        match letter {
            ' ' | '\u{a0}' | '\u{202f}' | '\u{2009}' | '·' | '⋅' | '*' | '^' | '_' => {}
            '\u{b5}' | '\u{3bc}' => plain.push('u'),
            '⁰' | '₀' => plain.push('0'),
            '¹' => plain.push('1'),
            '²' | '₂' => plain.push('2'),
            '³' => plain.push('3'),
            '⁻' | '−' | '–' => plain.push('-'),
            '°' | 'º' | '˚' | '∘' => plain.push_str("deg"),
            '℃' => plain.push_str("degC"),
            '℉' => plain.push_str("degF"),
            '\u{212a}' => plain.push('K'),
            '\u{3a9}' | '\u{2126}' => plain.push_str("ohm"),
            '％' => plain.push('%'),
            '’' | '´' | '`' => plain.push('\''),
            other => plain.push(other),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert(value: f64, from: &str, to: &str) -> f64 {
        Conversion::between(Some(from), to).unwrap_or_else(|error| panic!("{error}")).value(value)
    }

    fn near(a: f64, b: f64) {
        assert!((a - b).abs() < 1e-9 * b.abs().max(1.0), "{a} is not {b}");
    }

    #[test]
    fn one_unit_in_all_its_spellings_is_one_unit() {
        let spellings = [
            ("°C", "C c ℃ ºC ˚C degC deg_C degc Cel celsius Celsius CELSIUS celcius °c 'C"),
            ("°F", "F ℉ ºF degF fahrenheit"),
            ("µg/m³", "\u{b5}g/m³ \u{3bc}g/m³ ug/m3 ug/m^3 \u{b5}g/m3 UG/M3"),
            ("m³", "m3 m^3 M3"),
            ("kWh", "KWH kwh kW·h kW*h"),
            ("%", "%RH %rh percent pct ％"),
            ("hPa", "hpa HPA"),
            ("kW", "KW kw"),
            ("lx", "lux Lux LUX"),
            ("Ω", "\u{2126} ohm Ohm"),
            ("mm", "l/m² L/m2"),
            ("km/h", "kmh km/hr KM/H"),
        ];
        for (name, others) in spellings {
            let unit = find(name).unwrap();
            assert_eq!(unit.name, name);
            for other in others.split(' ') {
                assert_eq!(find(&other.replace('_', " ")), Some(unit), "{other}");
                assert_eq!(Conversion::between(Some(other), name), Ok(Conversion::IDENTITY), "{other}");
            }
        }
    }

    #[test]
    fn units_of_one_dimension_convert_both_ways() {
        near(convert(68.0, "°F", "°C"), 20.0);
        near(convert(20.0, "°C", "°F"), 68.0);
        near(convert(20.0, "C", "K"), 293.15);
        near(convert(1013.25, "hPa", "Pa"), 101_325.0);
        near(convert(10.0, "inHg", "mbar"), 338.638_9);
        near(convert(2_500.0, "mV", "V"), 2.5);
        near(convert(1_500.0, "Wh", "kWh"), 1.5);
        near(convert(3.6e6, "J", "kWh"), 1.0);
        near(convert(400.0, "ppm", "%"), 0.04);
        near(convert(36.0, "km/h", "m/s"), 10.0);
        near(Conversion::between(Some("°F"), "°C").unwrap().sigma(1.8), 1.0);
        near(convert(1.0, "slug", "kg"), 14.5939);
        near(convert(20.0, "°R", "K"), 100.0 / 9.0);
        assert_eq!(convert(7.0, "furlongs per fortnight", "furlongs per fortnight"), 7.0);
    }

    #[test]
    fn a_failed_conversion_names_both_units() {
        let why = |from: Option<&str>, to: &str| Conversion::between(from, to).unwrap_err().to_string();
        assert_eq!(why(Some("hPa"), "°C"), "hPa does not convert to °C");
        assert_eq!(why(Some("bananas"), "°C"), "bananas does not convert to °C");
        assert_eq!(why(None, "%"), "no unit does not convert to %");
        assert_eq!(why(Some(" "), "%"), "no unit does not convert to %");
    }

    #[test]
    fn a_spelling_that_may_mean_two_units_means_neither() {
        assert_eq!((find("mw"), find("mpa")), (None, None));
        assert_eq!((find("mW").unwrap().name, find("MW").unwrap().name), ("mW", "MW"));
    }

    #[test]
    fn a_house_in_fahrenheit_sees_fahrenheit() {
        let common = |texts: &[&'static str]| common(texts.iter().map(|text| (*text, 1))).unwrap_or_default();
        assert_eq!(common(&["°F", "°F", "°C"]), "°F");
        assert_eq!(common(&["°F", "°C"]), "°C");
        assert_eq!(common(&["K", "C", "℃", "ºC", "°F"]), "°C", "three write Celsius, each in another way");
        assert_eq!(common(&["K", "C", "C"]), "C");
        assert_eq!((common(&["celsius", "celsius"]).as_str(), common(&[]).as_str()), ("celsius", ""));
    }

    #[test]
    fn percent_and_parts_per_million_measure_different_things_until_somebody_asks() {
        assert_ne!(find("%").unwrap().measures, find("ppm").unwrap().measures);
        assert_eq!(find("°").unwrap().turn(), Some(360.0));
        near(find("rad").unwrap().turn().unwrap(), std::f64::consts::TAU);
        near(find("°F").unwrap().kelvin().unwrap(), 1.8);
        assert_eq!((find("%").unwrap().turn(), find("°").unwrap().kelvin()), (None, None));
    }
}
