//! Values that no sensor can have measured: physically impossible ones, and devices' sentinels for "nothing measured".
//!
//! A sentinel such as 85 °C or 32767 can also be a real value. It counts as real if the sensor's last value was near
//! it.

use crate::diagnosis::nature::Nature;
use crate::units::Conversion;

/// Why a value is impossible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Impossible {
    /// Colder than absolute zero.
    BelowAbsoluteZero,
    /// So cold that it takes a cryogenic plant.
    Cryogenic,
    /// Relative humidity below 0 or above 100% by more than sensors are off.
    Humidity,
    /// An angle of more than a turn either way.
    Angle,
    /// A sentinel for "nothing measured", and the device that uses it.
    NothingMeasured(&'static str),
}

/// Slightly inaccurate humidity sensors read below 0 in dry air, or above 100 in fog.
const HUMIDITY: std::ops::RangeInclusive<f64> = -5.0..=110.0;
const ABSOLUTE_ZERO: f64 = -273.15;
/// Colder than any weather and than ultra-low freezers, in °C. Broken probes read such values.
const CRYOGENIC: f64 = -100.0;
/// Values in kelvins of less than this size may be differences, as those of a heat meter.
const DIFFERENCE_KELVINS_MAX: f64 = 100.0;
/// A sentinel is plausible as a real value if the sensor was within this fraction of it.
const NEAR: f64 = 0.05;

/// Why `value` is impossible, if it is. `last_accepted` is the last accepted value, if any.
pub(super) fn judge(value: f64, nature: Nature, last_accepted: Option<f64>) -> Option<Impossible> {
    let jumped =
        last_accepted.is_some_and(|last| (value - last).abs() > (NEAR * value.abs()).max(nature.smallest_jump(value)));
    if (jumped || last_accepted.is_none())
        && let Some(who) = nothing_measured(value, nature, jumped)
    {
        return Some(Impossible::NothingMeasured(who));
    }

    match nature {
        Nature::Temperature(to_celsius) if to_celsius.value(value) < ABSOLUTE_ZERO - 1e-6 => {
            let is_small = |value: f64| to_celsius.sigma(value.abs()) < DIFFERENCE_KELVINS_MAX;
            let is_difference = is_kelvins(to_celsius) && is_small(value) && last_accepted.is_none_or(is_small);
            (!is_difference).then_some(Impossible::BelowAbsoluteZero)
        }
        Nature::Humidity if !HUMIDITY.contains(&value) => Some(Impossible::Humidity),
        Nature::Direction { turn } if value.abs() > turn => Some(Impossible::Angle),
        _ => None,
    }
}

/// Whether a temperature is so low that a broken probe is the likelier cause. Cryogenic instruments report kelvins.
pub(super) fn is_cryogenic(value: f64, nature: Nature) -> bool {
    matches!(nature, Nature::Temperature(to_celsius) if !is_kelvins(to_celsius) && to_celsius.value(value) < CRYOGENIC)
}

fn is_kelvins(to_celsius: Conversion) -> bool {
    is(to_celsius.value(0.0), ABSOLUTE_ZERO)
}

/// The device that writes this number when it has measured nothing, if there is one.
#[inline(never)]
fn nothing_measured(value: f64, nature: Nature, jumped: bool) -> Option<&'static str> {
    match nature {
        Nature::Temperature(to_celsius) => {
            let of_logger = if value <= -99.0 || value >= 999.0 { missing(value) } else { None };
            thermometer(to_celsius.value(value)).or(register_sentinel(value)).or(of_logger)
        }
        // Not sentinels here: 99.9 is the maximum of a DHT22, and 99 is the maximum of many displays.
        Nature::Humidity if HUMIDITY.contains(&value) => register_sentinel(value),
        Nature::Humidity => register_sentinel(value).or(missing(value)),
        // 999 hPa and 65535 lx are true values; a sudden 65535 ppm is not.
        Nature::Steady => {
            let of_register = if jumped { register_sentinel(value) } else { None };
            let of_logger = if value <= -888.0 { missing(value) } else { None };
            of_register.or(of_logger)
        }
        Nature::Ambient | Nature::Jumps { signed: false } if value < 0.0 => register_sentinel(value).or(missing(value)),
        Nature::Jumps { signed: true } if value.abs() > 1e9 => register_sentinel(value),
        Nature::Ambient | Nature::Jumps { .. } | Nature::Direction { .. } => None,
    }
}

/// Sentinel values of thermometers, in °C.
fn thermometer(celsius: f64) -> Option<&'static str> {
    // DallasTemperature.h 4.0.5: DEVICE_DISCONNECTED_C is -127, its other faults are -251 to -254. DS18B20 data sheet:
    // the power-on reset value of the temperature register is +85 °C.
    if is(celsius, -127.0) {
        Some("a DS18B20 that does not answer")
    } else if is(celsius, 85.0) {
        Some("a DS18B20 that was just switched on")
    } else if [-251.0, -252.0, -253.0, -254.0].iter().any(|fault| is(celsius, *fault)) {
        Some("a DS18B20 with a fault")
    } else {
        None
    }
}

/// Sentinel values of registers.
fn register_sentinel(value: f64) -> Option<&'static str> {
    // Vaisala HMW90 user's guide, table 41: 0x8000 is "not available", 0x7FFF "32767 or larger". Zigbee: 0x8000 is an
    // invalid temperature, 0xFFFF an invalid humidity. SunSpec: 0x8000, 0xFFFF, 0x80000000 and 0xFFFFFFFF are "not
    // implemented". Most devices put one or two digits behind the point.
    const SHORT: [f64; 3] = [32_767.0, -32_768.0, 65_535.0];
    const LONG: [f64; 3] = [2_147_483_647.0, -2_147_483_648.0, 4_294_967_295.0];
    if SHORT.iter().any(|full| [1.0, 10.0, 100.0].iter().any(|scale| is(value, full / scale))) {
        Some("a 16-bit register without a value")
    } else if LONG.iter().any(|full| is(value, *full)) {
        Some("a 32-bit register without a value")
    } else {
        None
    }
}

/// Missing-value sentinels of loggers and files.
fn missing(value: f64) -> Option<&'static str> {
    // Campbell CR300 manual, 17.2: NAN of type FP2 appears as -7999; -6999 is that of their older loggers. Onset, tech
    // note on -888.88: the logger gets no answer from the sensor. EBAS data submission manual: a missing value is all
    // nines; so do weather services, and Vaisala with -999.
    if is(value, -7999.0) || is(value, -6999.0) {
        Some("a Campbell logger without a value")
    } else if is(value, -888.88) || is(value, -888.888) {
        Some("a HOBO logger whose sensor does not answer")
    } else if is_nines(value.abs()) {
        Some("a missing value")
    } else {
        None
    }
}

/// Whether all digits of a number are nines, two at least before the point and two at most behind it.
fn is_nines(value: f64) -> bool {
    let mut nines = 99.0;
    while nines < 1e10 {
        if is(value, nines) || is(value, nines + 0.9) || is(value, nines + 0.99) {
            return true;
        }
        nines = nines * 10.0 + 9.0;
    }
    false
}

/// Equal within `f32` precision.
fn is(value: f64, number: f64) -> bool {
    (value - number).abs() <= 1e-6 * number.abs()
}
