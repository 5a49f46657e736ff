//! Properties of moist air, from its temperature and its relative humidity over water.
//!
//! Source: the Magnus formula with the coefficients of Sonntag, 1990.

use crate::derived::{Term, joint};
use crate::estimate::Estimate;
use crate::interval::Interval;
use crate::units;
use crate::units::Conversion;

/// The saturation pressure at 0 °C in kPa, and the coefficients of its exponent, the second in °C.
const MAGNUS: (f64, f64, f64) = (0.6112, 17.62, 243.12);
/// The specific gas constant of water vapour, in kJ/(g K).
const VAPOUR_CONSTANT: f64 = 461.5e-6;
const ZERO_CELSIUS: f64 = 273.15;
/// Temperatures in °C and relative humidities in % beyond which there is no result.
const CELSIUS: (f64, f64) = (-100.0, 200.0);
const PERCENT: (f64, f64) = (0.0, 110.0);
/// Drier air has no dew point.
const DEW_PERCENT_MIN: f64 = 0.01;

/// The estimates of a temperature and a relative humidity.
type Inputs<'a> = (&'a Estimate, &'a Estimate);

/// The dew point, in the unit of the temperature.
pub(super) fn dew_point(inputs: Inputs<'_>) -> Option<Term> {
    let back = Conversion::between(Some("°C"), inputs.0.subject.unit.as_deref()?).ok()?;
    let air = Air::of(inputs).filter(|air| air.percent.value >= DEW_PERCENT_MIN)?;

    let (_, a, b) = MAGNUS;
    let gamma = |t: f64, h: f64| ln(h.max(DEW_PERCENT_MIN) / 100.0) + exponent(t);
    let (t, h) = (air.celsius.value, air.percent.value);
    let rest = a - gamma(t, h.min(100.0));
    let by_gamma = a * b / (rest * rest);
    let dew = |t: f64, h: f64| b * gamma(t, h) / (a - gamma(t, h));
    Some(air.propagate(dew, by_gamma * exponent_slope(t), by_gamma / h).converted(back))
}

/// The vapour pressure deficit of the air, in kPa.
pub(super) fn vapour_pressure_deficit(inputs: Inputs<'_>) -> Option<Term> {
    let air = Air::of(inputs)?;
    let deficit = |t: f64, h: f64| saturation_kpa(t) * (1.0 - h / 100.0);
    let (t, h) = (air.celsius.value, air.percent.value.min(100.0));
    Some(air.propagate(deficit, deficit(t, h) * exponent_slope(t), saturation_kpa(t) / 100.0))
}

/// The absolute humidity in g/m³, by the ideal gas law.
pub(super) fn absolute_humidity(inputs: Inputs<'_>) -> Option<Term> {
    let air = Air::of(inputs)?;
    let density = |t: f64, h: f64| saturation_kpa(t) * h / 100.0 / (VAPOUR_CONSTANT * (t + ZERO_CELSIUS));
    let (t, h) = (air.celsius.value, air.percent.value.min(100.0));
    Some(air.propagate(density, density(t, h) * (exponent_slope(t) - 1.0 / (t + ZERO_CELSIUS)), density(t, 1.0)))
}

struct Air {
    celsius: Term,
    percent: Term,
}

impl Air {
    fn of((temperature, humidity): Inputs<'_>) -> Option<Self> {
        let unit = humidity.subject.unit.as_deref();
        let is_percent = unit.is_none_or(|unit| units::find(unit).is_some_and(|unit| unit.name == "%"));
        let celsius = Term::of(temperature, Some("°C"))?;
        let percent = Term::of(humidity, unit)?;
        let is_in_range =
            (CELSIUS.0..=CELSIUS.1).contains(&celsius.value) && (PERCENT.0..=PERCENT.1).contains(&percent.value);
        (is_percent && is_in_range).then_some(Self { celsius, percent })
    }

    /// Applies a formula that is monotonic in °C and in %, and has the slopes `by_t` and `by_h` here.
    fn propagate(&self, formula: impl Fn(f64, f64) -> f64, by_t: f64, by_h: f64) -> Term {
        let Self { celsius: t, percent: h } = self;
        let at = |t: f64, h: f64| formula(t.clamp(CELSIUS.0, CELSIUS.1), h.clamp(0.0, 100.0));
        let propagated = |t: Option<f64>, h: Option<f64>| joint(t.map(|t| by_t * t), h.map(|h| by_h * h));
        let interval = t.interval.zip(h.interval).map(|(t, h)| {
            let corners = [at(t.lo, h.lo), at(t.lo, h.hi), at(t.hi, h.lo), at(t.hi, h.hi)];
            let least = corners.into_iter().fold(f64::INFINITY, f64::min);
            Interval::new(least, corners.into_iter().fold(least, f64::max))
        });

        Term {
            value: at(t.value, h.value),
            sigma: propagated(t.sigma, h.sigma),
            shared: propagated(t.shared, h.shared),
            interval,
        }
    }
}

fn saturation_kpa(celsius: f64) -> f64 {
    MAGNUS.0 * exp(exponent(celsius))
}

fn exponent(celsius: f64) -> f64 {
    let (_, a, b) = MAGNUS;
    a * celsius / (b + celsius)
}

/// The derivative of [`exponent`].
fn exponent_slope(celsius: f64) -> f64 {
    let (_, a, b) = MAGNUS;
    a * b / ((b + celsius) * (b + celsius))
}

/// The natural logarithm to ten digits, using only operations that round identically on every platform.
fn ln(x: f64) -> f64 {
    let root = (0..12).fold(x, |x, _| x.sqrt());
    let z = (root - 1.0) / (root + 1.0);
    8192.0 * (z + z * z * z / 3.0)
}

/// The inverse of [`ln`], with the same operations.
fn exp(x: f64) -> f64 {
    let z = x / 4096.0;
    let root = 1.0 + z * (1.0 + z / 2.0 * (1.0 + z / 3.0 * (1.0 + z / 4.0)));
    (0..12).fold(root, |x, _| x * x)
}
