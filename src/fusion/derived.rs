//! Derived values: the sum, difference, minimum or maximum of estimates, or a property of moist air, with propagated
//! uncertainty.
//!
//! They are computed from the estimates of one region whenever they are asked for; documents do not carry them. A rule
//! with `{room}` in its inputs makes a value for each room.
//!
//! Invariant: only a minimum or maximum has a value while one of its inputs has none.
//!
//! Source: JCGM 100:2008 (GUM), 5.1.2 for independent inputs, 5.2.2 for errors that they share.

mod input;
mod moist_air;

use std::borrow::Cow;

use glob::PatternError;
use serde::{Deserialize, Serialize};

use crate::derived::input::Input;
use crate::edition::Edition;
use crate::estimate::{Estimate, Status, blank};
use crate::group_key::GroupKey;
use crate::interval::Interval;
use crate::kind::Kind;
pub use crate::operation::Operation;
use crate::partial::Terms;
use crate::template::{Template, TemplateError};
use crate::units::Conversion;
use sensorctl_values::id::RegionId;

/// A value that is computed from estimates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DerivedRule {
    /// The name, used like a group name. With `{room}` in the inputs each value is called `name/lobby`, unless `name`
    /// itself contains `{room}`.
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
    name: String,
    /// The template for the names of its values, if its inputs have placeholders.
    names: Option<Template>,
    quantity: String,
    operation: Operation,
    inputs: Vec<Input>,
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
    MoistAirInputs,
    #[error("an input has an empty part; write CHANNEL or GROUP:QUANTITY")]
    EmptyPart,
    #[error("{text:?} is not a valid glob: {}", error.msg)]
    Glob { text: String, error: PatternError },
    #[error("{text:?}: {error}")]
    InputTemplate { text: String, error: TemplateError },
    #[error(transparent)]
    NameTemplate(#[from] TemplateError),
    #[error("{text:?} lacks {{{name}}}; an input has all placeholders of the name, or none")]
    MissingPlaceholder { text: String, name: String },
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
            (operation, 1 | 3..) if operation.is_of_moist_air() => return Err(DerivedError::MoistAirInputs),
            _ => {}
        }
        let mut groups = rule.of.iter().filter_map(|text| Some(text.rsplit_once(':')?.0));
        if let Some(group) = groups.find(|group| all.iter().any(|other| other.name == *group)) {
            return Err(DerivedError::DerivedInput { group: group.to_owned() });
        }

        let inputs: Vec<Input> = rule.of.iter().map(|text| Input::parse(text, edition)).collect::<Result<_, _>>()?;
        let first = inputs.iter().find_map(Input::template);
        let names = first.map(|first| Template::of_name(&rule.name, first)).transpose()?;
        for (input, text) in inputs.iter().zip(&rule.of).filter(|(input, _)| input.template().is_some()) {
            if let Some(name) = names.iter().flat_map(Template::names).find(|name| !input.has_placeholder(name)) {
                return Err(DerivedError::MissingPlaceholder { text: text.clone(), name: name.clone() });
            }
        }

        let last_part = rule.of[0].rsplit([':', '/']).next().unwrap_or_default();
        let is_pattern = last_part.contains(['*', '?', '[']) || (names.is_some() && last_part.contains('{'));
        let default_name =
            if is_pattern || rule.operation.is_of_moist_air() { rule.operation.as_str() } else { last_part };
        let quantity = rule.quantity.as_deref().unwrap_or(default_name).to_owned();
        if quantity.is_empty() {
            return Err(DerivedError::EmptyQuantity);
        }
        Ok(Self { name: rule.name.clone(), names, quantity, operation: rule.operation, inputs })
    }

    /// The name of its rule.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn has_placeholders(&self) -> bool {
        self.names.is_some()
    }

    /// Whether its placeholders can give this name.
    pub(crate) fn makes(&self, name: &str) -> bool {
        self.names.as_ref().is_some_and(|names| names.fit(name).is_some())
    }

    /// Whether two rules with placeholders give the same names.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.makes_names_of(other) || other.makes_names_of(self)
    }

    fn makes_names_of(&self, other: &Self) -> bool {
        other.names.as_ref().is_some_and(|names| self.makes(&names.fill(|name| format!("{{{name}}}"))))
    }

    /// The group key of its value with this name.
    pub(crate) fn key(&self, name: &str) -> GroupKey {
        GroupKey {
            quantity: self.quantity.clone(),
            measures: None,
            rule: Some(name.to_owned()),
            kind: Some(Kind::Amount),
        }
    }

    /// The names of the values that exist because of this group.
    pub(crate) fn names_for<'a>(&'a self, group: &'a GroupKey) -> impl Iterator<Item = Cow<'a, str>> {
        self.inputs.iter().filter_map(|input| self.name_for(input, group))
    }

    fn name_for(&self, input: &Input, group: &GroupKey) -> Option<Cow<'_, str>> {
        match &self.names {
            None => input.takes(group).then_some(Cow::Borrowed(&self.name)),
            Some(names) => input.fill(names, group).map(Cow::Owned),
        }
    }

    /// Whether a group is an input of all its values, as the outside temperature in a difference for each room.
    pub(crate) fn shares(&self, group: &GroupKey) -> bool {
        self.has_placeholders() && self.inputs.iter().any(|input| input.template().is_none() && input.takes(group))
    }

    /// Whether a group is an input of the value with the key `own`.
    pub(crate) fn takes(&self, own: &GroupKey, group: &GroupKey) -> bool {
        self.inputs.iter().any(|input| self.is_input(input, own, group))
    }

    fn is_input(&self, input: &Input, own: &GroupKey, group: &GroupKey) -> bool {
        match input.template() {
            None => input.takes(group),
            Some(_) => self.name_for(input, group).as_deref() == own.rule.as_deref(),
        }
    }

    pub(crate) fn is_sum(&self) -> bool {
        self.operation == Operation::Sum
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
            _ => false,
        }
    }

    /// Computes the value with the key `own` from the estimates of its input groups.
    pub(crate) fn estimate(
        &self,
        own: &GroupKey,
        region: Option<&RegionId>,
        found: &[(&GroupKey, Estimate)],
        terms: &Terms,
    ) -> Estimate {
        let matched = self.inputs.iter().map(|input| {
            found.iter().filter(|(key, _)| self.is_input(input, own, key)).map(|(_, estimate)| estimate).collect()
        });
        let matched: Vec<Vec<&Estimate>> = matched.collect();
        let unit = match self.operation {
            Operation::VapourPressureDeficit => Some("kPa".to_owned()),
            Operation::AbsoluteHumidity => Some("g/m³".to_owned()),
            _ => matched.iter().flatten().next().and_then(|first| first.subject.unit.clone()),
        };

        let mut estimate = blank(own.subject(region, unit), 0, 0, 0, terms);
        let all = || found.iter().map(|(_, estimate)| estimate);
        estimate.derived = Some(self.operation);
        estimate.n = all().map(|input| input.n).sum();
        estimate.stale = all().map(|input| input.stale).sum();
        estimate.unnamed = all().map(|input| input.unnamed).sum();
        estimate.rejected = all().flat_map(|input| &input.rejected).cloned().collect();
        estimate.marked = all().flat_map(|input| &input.marked).cloned().collect();
        // Distances are in the units of the inputs.
        for rejected in &mut estimate.rejected {
            rejected.off = None;
        }
        estimate.oldest = all().filter_map(|input| input.oldest).min();
        estimate.newest = all().filter_map(|input| input.newest).max();

        let unit = estimate.subject.unit.as_deref();
        let in_unit = all().map(|input| Term::of(input, unit));
        let pair = match &matched[..] {
            [first, second] if first.len() == 1 && second.len() == 1 => Some((first[0], second[0])),
            _ => None,
        };
        let term = match self.operation {
            Operation::Sum if matched.iter().any(Vec::is_empty) => None,
            Operation::Sum => in_unit.collect::<Option<Vec<_>>>().map(|terms| sum(&terms)),
            Operation::Difference => pair.and_then(|(a, b)| Some(difference(Term::of(a, unit)?, Term::of(b, unit)?))),
            Operation::Maximum => in_unit.flatten().reduce(maximum),
            Operation::Minimum => in_unit.flatten().map(Term::negated).reduce(maximum).map(Term::negated),
            Operation::DewPoint => pair.and_then(moist_air::dew_point),
            Operation::VapourPressureDeficit => pair.and_then(moist_air::vapour_pressure_deficit),
            Operation::AbsoluteHumidity => pair.and_then(moist_air::absolute_humidity),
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

impl Term {
    /// An estimate in `unit`; nothing if it has no value, or its unit does not convert.
    fn of(estimate: &Estimate, unit: Option<&str>) -> Option<Self> {
        let Estimate { value, sigma, shared_sigma, interval, reference, .. } = *estimate;
        let term = Self { value: value?, sigma, shared: shared_sigma.or(reference.then_some(0.0)), interval };
        match estimate.subject.unit.as_deref() {
            own if own == unit => Some(term),
            own => {
                let conversion = Conversion::between(own, unit?).ok()?;
                Some(term.converted(conversion.for_differences(estimate.is_difference())))
            }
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

    fn shared_or_zero(&self) -> f64 {
        self.shared.unwrap_or(0.0)
    }

    fn negated(self) -> Self {
        Self { value: -self.value, interval: self.interval.map(|i| Interval::new(-i.hi, -i.lo)), ..self }
    }
}

/// Adds terms. Their shared errors may be fully correlated, so those add linearly rather than in quadrature.
fn sum(terms: &[Term]) -> Term {
    let own_variances =
        terms.iter().map(|term| Some(term.sigma? * term.sigma? - term.shared_or_zero() * term.shared_or_zero()));
    let own: Option<f64> = own_variances.sum();
    let all_shared: f64 = terms.iter().map(Term::shared_or_zero).sum();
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

#[cfg(test)]
mod tests;
