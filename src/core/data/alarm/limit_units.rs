//! The unit of a limit: the one that its rule states, or else that of the first values it was compared with.
//!
//! Invariant: a limit keeps its unit when sensors with other units join, and when the limit is edited.

use std::collections::BTreeMap;

use crate::data::alarm::about::Observation;
use crate::data::alarm::rule::CheckedRule;
use sensorctl_fusion::units::{self, Conversion};

/// Maximum number of dimensions for which one rule keeps a unit.
const UNITS_MAX: usize = 16;

impl CheckedRule {
    /// The rule's limits `above` and `below`, converted to `unit` for display beside values in that unit.
    pub fn limits_in(&self, unit: Option<&str>, is_difference: bool) -> [Option<f64>; 2] {
        let mut own = self.rule().unit.iter().chain(&self.units);
        let conversion = own.find_map(|own| Conversion::between(Some(own), unit?).ok()).unwrap_or(Conversion::IDENTITY);
        [self.rule().above, self.rule().below]
            .map(|limit| Some(conversion.for_differences(is_difference).value(limit?)))
    }
}

/// Converts an observation to the unit of the rule's limits. The result has no value if the rule states a unit and the
/// conversion is impossible.
pub(super) fn convert(rule: &CheckedRule, observation: Observation, is_difference: bool) -> Observation {
    let Some(from) = observation.unit.as_deref() else { return observation };
    let Some(to) = unit_for(rule, from) else { return observation };
    match Conversion::between(Some(from), to).map(|conversion| conversion.for_differences(is_difference)) {
        Ok(conversion) => Observation {
            value: observation.value.map(|value| conversion.value(value)).filter(|value| value.is_finite()),
            sigma: observation.sigma.map(|sigma| conversion.sigma(sigma)).filter(|sigma| sigma.is_finite()),
            unit: Some(to.clone()),
            ..observation
        },
        Err(_) => {
            let detail = format!("the limit is in {to} and the value in {from}");
            Observation { unit: Some(to.clone()), detail: Some(detail.into()), ..Observation::default() }
        }
    }
}

/// The value that [`convert`] gives, without making an observation.
pub(super) fn convert_value(rule: &CheckedRule, observation: &Observation, is_difference: bool) -> Option<f64> {
    let value = observation.value?;
    let from = observation.unit.as_deref();
    let Some(to) = from.and_then(|from| unit_for(rule, from)) else { return Some(value) };
    let conversion = Conversion::between(from, to).ok()?.for_differences(is_difference);
    Some(conversion.value(value)).filter(|value| value.is_finite())
}

/// The unit in which a rule compares values that are in the unit `from`. `None` if it has none for their dimension yet.
pub(super) fn unit_for<'a>(rule: &'a CheckedRule, from: &str) -> Option<&'a String> {
    rule.rule().unit.as_ref().or_else(|| rule.units.iter().find(|to| is_convertible(from, to)))
}

/// For each rule by its index: the units that the rule has not adopted yet, each with the number of subjects that have
/// it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct NewUnits(BTreeMap<usize, BTreeMap<String, u64>>);

impl NewUnits {
    /// Counts the unit of an observation that the rule with this index has compared.
    pub(super) fn count(&mut self, index: usize, rule: &CheckedRule, observation: &Observation) {
        let Some(unit) = &observation.unit else { return };
        if !rule.has_limit() || rule.rule().unit.is_some() || rule.units.contains(unit) {
            return;
        }

        let counts = self.0.entry(index).or_default();
        match counts.get_mut(unit) {
            Some(count) => *count += 1,
            None => drop(counts.insert(unit.clone(), 1)),
        }
    }

    /// Assigns each rule the most common unit of each dimension that is new to it. Returns true if any was assigned.
    pub(super) fn assign(self, rules: &mut [CheckedRule]) -> bool {
        let mut has_assigned = false;
        for (index, mut counts) in self.0 {
            let rule = &mut rules[index];
            while rule.units.len() < UNITS_MAX
                && let Some(unit) = units::common(counts.iter().map(|(unit, count)| (unit.as_str(), *count)))
            {
                counts.retain(|other, _| !is_convertible(other, &unit));
                rule.units.push(unit);
                has_assigned = true;
            }
        }
        has_assigned
    }
}

fn is_convertible(from: &str, to: &str) -> bool {
    Conversion::between(Some(from), to).is_ok()
}
