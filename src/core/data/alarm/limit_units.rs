//! The unit of a limit: the one that its rule states, or else that of the first values it was compared with.
//!
//! Invariant: a limit keeps its unit when sensors with other units join, and when the limit is edited.

use crate::data::alarm::about::Observation;
use crate::data::alarm::finding::Findings;
use crate::data::alarm::rule::Checked;
use crate::data::fusion::units::{self, Conversion};

/// Maximum number of dimensions for which one rule keeps a unit.
const UNITS_MAX: usize = 16;

impl Checked {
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
pub(super) fn convert(rule: &Checked, observation: Observation, is_difference: bool) -> Observation {
    let stated = rule.rule().unit.as_ref();
    let Some(from) = observation.unit.as_deref() else { return observation };
    let Some(to) = stated.or_else(|| rule.units.iter().find(|to| is_convertible(from, to))) else { return observation };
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

/// Assigns each rule the most common unit of each dimension that is new to it. Returns true if any was assigned.
pub(super) fn fix(rules: &mut [Checked], found: &Findings) -> bool {
    let mut new: Vec<Vec<&str>> = vec![Vec::new(); rules.len()];
    for ((at, _), finding) in found {
        let rule = &rules[*at];
        if let Some(unit) = &finding.observation.unit
            && rule.has_limit()
            && rule.rule().unit.is_none()
            && !rule.units.contains(unit)
        {
            new[*at].push(unit);
        }
    }
    let mut has_fixed = false;
    for (rule, mut new) in rules.iter_mut().zip(new) {
        while rule.units.len() < UNITS_MAX
            && let Some(unit) = units::common(new.iter().map(|unit| (*unit, 1)))
        {
            new.retain(|other| !is_convertible(other, &unit));
            rule.units.push(unit);
            has_fixed = true;
        }
    }
    has_fixed
}

fn is_convertible(from: &str, to: &str) -> bool {
    Conversion::between(Some(from), to).is_ok()
}
