//! Derived values: the sum, difference, minimum or maximum of estimates, or a dew point, with propagated uncertainty.
//!
//! They are computed from the estimates of one region whenever they are asked for; documents do not carry them.
//!
//! Invariant: a sum, difference or dew point has a value only while all of its inputs have one.
//!
//! Source: JCGM 100:2008 (GUM), 5.1.2 for independent inputs, 5.2.2 for errors that they share.

use glob::{Pattern as Glob, PatternError};
use serde::{Deserialize, Serialize};

use crate::edition::Edition;
use crate::estimate::{Estimate, Status, blank};
use crate::group_key::GroupKey;
use crate::interval::Interval;
use crate::kind::Kind;
pub use crate::operation::Operation;
use crate::partial::Terms;
use crate::synonyms::are_synonyms;
use crate::units;
use crate::units::Conversion;
use sensorctl_values::id::RegionId;
use sensorctl_values::pattern::OPTIONS;
use sensorctl_values::spelling::written;

/// A value that is computed from estimates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DerivedRule {
    /// The name, used like a group name.
    pub name: String,
    /// How it is computed.
    pub operation: Operation,
    /// Its inputs, as globs: `CHANNEL`, or `GROUP:QUANTITY` for the estimate of a group that a rule makes.
    pub of: Vec<String>,
    /// What it measures; that of the first input if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quantity: Option<String>,
}

/// A rule, ready to be applied.
#[derive(Clone, Debug)]
pub(super) struct Derived {
    key: GroupKey,
    operation: Operation,
    inputs: Vec<Input>,
}

#[derive(Clone, Debug)]
struct Input {
    /// Absent for the group of a channel.
    group: Option<Glob>,
    quantity: Glob,
    takes_synonyms: bool,
}

/// The numbers of an estimate.
#[derive(Clone, Copy, Debug)]
struct Term {
    value: f64,
    sigma: Option<f64>,
    shared: Option<f64>,
    interval: Option<Interval>,
}

/// Why the rule of a derived value is refused. The message follows the rule's name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DerivedError {
    #[error("`of` is empty; write for instance [\"loads/*/power\"]")]
    NoInputs,
    #[error("`of` needs two inputs: the first less the second")]
    DifferenceInputs,
    #[error("`of` needs two inputs: temperature, then humidity")]
    DewPointInputs,
    #[error("an input has an empty part; write CHANNEL or GROUP:QUANTITY")]
    EmptyPart,
    #[error("{text:?} is not a valid glob: {}", error.msg)]
    Glob { text: String, error: PatternError },
    #[error("{group:?} is a derived value, which cannot be an input; name its inputs instead")]
    DerivedInput { group: String },
    #[error("quantity is empty; write for instance \"power\"")]
    EmptyQuantity,
}

impl Derived {
    /// Checks one of `all` rules.
    pub(crate) fn of(rule: &DerivedRule, all: &[DerivedRule], edition: Edition) -> Result<Self, DerivedError> {
        match (rule.operation, rule.of.len()) {
            (_, 0) => return Err(DerivedError::NoInputs),
            (Operation::Difference, 1 | 3..) => return Err(DerivedError::DifferenceInputs),
            (Operation::DewPoint, 1 | 3..) => return Err(DerivedError::DewPointInputs),
            _ => {}
        }
        let glob = |text: &str| match text {
            "" => Err(DerivedError::EmptyPart),
            _ => Glob::new(text).map_err(|error| DerivedError::Glob { text: text.to_owned(), error }),
        };
        let input = |text: &String| match text.rsplit_once(':') {
            Some((group, _)) if all.iter().any(|other| other.name == group) => {
                Err(DerivedError::DerivedInput { group: group.to_owned() })
            }
            Some((group, quantity)) => Ok(Input {
                group: Some(glob(group)?),
                quantity: glob(&written(quantity))?,
                takes_synonyms: edition >= Edition::DESCRIBED_SENSORS,
            }),
            None => Ok(Input { group: None, quantity: glob(&written(text))?, takes_synonyms: false }),
        };
        let inputs = rule.of.iter().map(input).collect::<Result<_, DerivedError>>()?;
        let last = rule.of[0].rsplit([':', '/']).next().filter(|last| !last.contains(['*', '?', '[']));
        let quantity_name = if rule.operation != Operation::DewPoint { last } else { None };
        let default_name = quantity_name.unwrap_or(rule.operation.as_str());
        let quantity = rule.quantity.as_deref().unwrap_or(default_name).to_owned();
        if quantity.is_empty() {
            return Err(DerivedError::EmptyQuantity);
        }
        let key = GroupKey { quantity, measures: None, rule: Some(rule.name.clone()), kind: Some(Kind::Amount) };
        Ok(Self { key, operation: rule.operation, inputs })
    }

    pub(crate) fn name(&self) -> &str {
        self.key.rule.as_deref().unwrap_or_default()
    }

    /// The derived value's group key.
    pub(crate) fn key(&self) -> &GroupKey {
        &self.key
    }

    /// Whether it is a minimum or a maximum. A sensor with a statistical mark may be the true extreme.
    pub(crate) fn is_extreme(&self) -> bool {
        matches!(self.operation, Operation::Minimum | Operation::Maximum)
    }

    /// Whether `value` is above `extreme` for a maximum, or below it for a minimum. False for other operations.
    pub(crate) fn is_beyond(&self, value: f64, extreme: f64) -> bool {
        match self.operation {
            Operation::Maximum => value > extreme,
            Operation::Minimum => value < extreme,
            Operation::Sum | Operation::Difference | Operation::DewPoint => false,
        }
    }

    /// Whether a group is one of its inputs.
    pub(crate) fn takes(&self, key: &GroupKey) -> bool {
        self.inputs.iter().any(|input| input.takes(key))
    }

    /// Computes the derived value from the estimates of its input groups.
    pub(crate) fn estimate(
        &self,
        region: Option<&RegionId>,
        found: &[(&GroupKey, Estimate)],
        terms: &Terms,
    ) -> Estimate {
        let of = |input: &Input| found.iter().filter(|(key, _)| input.takes(key)).map(|(_, e)| e).collect::<Vec<_>>();
        let matched: Vec<Vec<&Estimate>> = self.inputs.iter().map(of).collect();
        let unit = matched.iter().flatten().next().and_then(|first| first.subject.unit.clone());
        let mut estimate = blank(self.key.subject(region, unit), 0, 0, 0, terms);
        let all = || found.iter().map(|(_, estimate)| estimate);
        estimate.derived = Some(self.operation);
        estimate.n = all().map(|input| input.n).sum();
        estimate.stale = all().map(|input| input.stale).sum();
        estimate.unnamed = all().map(|input| input.unnamed).sum();
        estimate.rejected = all().flat_map(|input| &input.rejected).cloned().collect();
        estimate.marked = all().flat_map(|input| &input.marked).cloned().collect();
        // Distances are in the units of the inputs.
        estimate.rejected.iter_mut().for_each(|rejected| rejected.off = None);
        estimate.oldest = all().filter_map(|input| input.oldest).min();
        estimate.newest = all().filter_map(|input| input.newest).max();
        let unit = estimate.subject.unit.as_deref();
        let in_unit = || all().map(|input| Term::of(input, unit));
        let pair = match &matched[..] {
            [first, second] if first.len() == 1 && second.len() == 1 => Some((first[0], second[0])),
            _ => None,
        };
        let term = match self.operation {
            Operation::Sum if matched.iter().any(Vec::is_empty) => None,
            Operation::Sum => in_unit().collect::<Option<Vec<_>>>().map(|terms| sum(&terms)),
            Operation::Difference => pair.and_then(|(a, b)| Some(difference(Term::of(a, unit)?, Term::of(b, unit)?))),
            Operation::Maximum => in_unit().flatten().reduce(maximum),
            Operation::Minimum => in_unit().flatten().map(Term::negated).reduce(maximum).map(Term::negated),
            Operation::DewPoint => pair.and_then(|(temperature, humidity)| dew_point(temperature, humidity)),
        };
        let Some(term) = term.filter(|term| term.value.is_finite()) else { return estimate };
        let is_inconsistent = all().any(|input| input.status == Status::Inconsistent);
        Estimate {
            value: Some(term.value),
            sigma: term.sigma,
            shared_sigma: term.shared,
            interval: term.interval,
            used: all().map(|input| input.used).sum(),
            tolerates: all().map(|input| input.tolerates).min().unwrap_or(0),
            status: if is_inconsistent { Status::Inconsistent } else { Status::Ok },
            ..estimate
        }
    }
}

impl Input {
    fn takes(&self, key: &GroupKey) -> bool {
        let is_group = match (&self.group, &key.rule) {
            (Some(glob), Some(name)) => glob.matches_with(name, OPTIONS),
            (group, rule) => group.is_none() && rule.is_none(),
        };
        let is_synonym = || self.takes_synonyms && are_synonyms(self.quantity.as_str(), &key.quantity);
        is_group && (self.quantity.matches_with(&written(&key.quantity), OPTIONS) || is_synonym())
    }
}

impl Term {
    /// An estimate in `unit`; nothing if it has no value, or its unit does not convert.
    fn of(estimate: &Estimate, unit: Option<&str>) -> Option<Self> {
        let Estimate { value, sigma, shared_sigma, interval, reference, .. } = *estimate;
        let term = Self { value: value?, sigma, shared: shared_sigma.or(reference.then_some(0.0)), interval };
        match estimate.subject.unit.as_deref() {
            own if own == unit => Some(term),
            own => Some(term.converted(Conversion::between(own, unit?).ok()?)),
        }
    }

    fn converted(self, conversion: Conversion) -> Self {
        Self {
            value: conversion.value(self.value),
            sigma: self.sigma.map(|sigma| conversion.sigma(sigma)),
            shared: self.shared.map(|sigma| conversion.sigma(sigma)),
            interval: self.interval.map(|i| Interval::new(conversion.value(i.lo), conversion.value(i.hi))),
        }
    }

    fn negated(self) -> Self {
        Self { value: -self.value, interval: self.interval.map(|i| Interval::new(-i.hi, -i.lo)), ..self }
    }
}

/// Adds terms. Their shared errors may be fully correlated, so those add linearly rather than in quadrature.
fn sum(terms: &[Term]) -> Term {
    let shared = |term: &Term| term.shared.unwrap_or(0.0);
    let own: Option<f64> = terms.iter().map(|term| Some(term.sigma? * term.sigma? - shared(term) * shared(term))).sum();
    let all_shared: f64 = terms.iter().map(shared).sum();
    let ends = |end: fn(Interval) -> f64| terms.iter().map(|term| term.interval.map(end)).sum::<Option<f64>>();
    Term {
        value: terms.iter().map(|term| term.value).sum(),
        sigma: own.map(|own| (own.max(0.0) + all_shared * all_shared).sqrt()),
        shared: terms.iter().map(|term| term.shared).sum(),
        interval: ends(|i| i.lo).zip(ends(|i| i.hi)).map(|(lo, hi)| Interval::new(lo, hi)),
    }
}

/// Subtracts `b` from `a`. Shared errors might cancel, but that is not known, so the inputs count as independent.
fn difference(a: Term, b: Term) -> Term {
    Term { sigma: joint(a.sigma, b.sigma), shared: joint(a.shared, b.shared), ..sum(&[a, b.negated()]) }
}

fn joint(a: Option<f64>, b: Option<f64>) -> Option<f64> {
    Some((a? * a? + b? * b?).sqrt())
}

/// The greater of two terms. Its uncertainty grows if the other could exceed it within two sigma.
fn maximum(a: Term, b: Term) -> Term {
    let (high, low) = if b.value > a.value { (b, a) } else { (a, b) };
    let beyond = low.sigma.map_or(0.0, |sigma| sigma - (high.value - low.value) / 2.0);
    Term {
        sigma: high.sigma.map(|sigma| sigma.max(beyond)),
        interval: a.interval.zip(b.interval).map(|(a, b)| Interval::new(a.lo.max(b.lo), a.hi.max(b.hi))),
        ..high
    }
}

/// Coefficients of the Magnus formula over water, the second in °C (Sonntag, 1990).
const MAGNUS: (f64, f64) = (17.62, 243.12);
/// Temperatures in °C and relative humidities in % beyond which there is no dew point.
const CELSIUS: (f64, f64) = (-100.0, 200.0);
const PERCENT: (f64, f64) = (0.01, 110.0);

/// The dew point, in the unit of the temperature.
fn dew_point(temperature: &Estimate, humidity: &Estimate) -> Option<Term> {
    let unit = temperature.subject.unit.as_deref()?;
    let of_humidity = humidity.subject.unit.as_deref();
    let back = Conversion::between(Some("°C"), unit).ok()?;
    let is_percent = of_humidity.is_none_or(|unit| units::find(unit).is_some_and(|unit| unit.name == "%"));
    let t = Term::of(temperature, Some("°C"))?;
    if !is_percent {
        return None;
    }
    let h = Term::of(humidity, of_humidity)?;
    if !(CELSIUS.0..=CELSIUS.1).contains(&t.value) || !(PERCENT.0..=PERCENT.1).contains(&h.value) {
        return None;
    }
    let (a, b) = MAGNUS;
    let gamma = |t: f64, h: f64| {
        let t = t.clamp(CELSIUS.0, CELSIUS.1);
        ln(h.clamp(PERCENT.0, 100.0) / 100.0) + a * t / (b + t)
    };
    let dew = |t: f64, h: f64| b * gamma(t, h) / (a - gamma(t, h));
    let rest = a - gamma(t.value, h.value);
    let by_gamma = a * b / (rest * rest);
    let by_t = by_gamma * a * b / ((b + t.value) * (b + t.value));
    let by_h = by_gamma / h.value;
    let propagated = |t: Option<f64>, h: Option<f64>| joint(t.map(|t| by_t * t), h.map(|h| by_h * h));
    let term = Term {
        value: dew(t.value, h.value),
        sigma: propagated(t.sigma, h.sigma),
        shared: propagated(t.shared, h.shared),
        interval: t.interval.zip(h.interval).map(|(t, h)| Interval::new(dew(t.lo, h.lo), dew(t.hi, h.hi))),
    };
    Some(term.converted(back))
}

/// The natural logarithm to ten digits, using only operations that round identically on every platform.
fn ln(x: f64) -> f64 {
    let root = (0..12).fold(x, |x, _| x.sqrt());
    let z = (root - 1.0) / (root + 1.0);
    8192.0 * (z + z * z * z / 3.0)
}

#[cfg(test)]
mod tests;
