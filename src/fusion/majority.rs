//! Whether most sensors confirm the value of an estimate.
//!
//! A mark names a suspect, but cannot tell which sensor is right: smoke looks like spikes, and fog like a stuck
//! hygrometer. So marked sensors have no part in the value, and are counted here.

use std::collections::BTreeSet;

use crate::circle::shortest;
use crate::interval::Interval;
use crate::member::{Member, Terms};
use crate::partial::Classified;
use crate::small::{Limit, known_sigma};
use crate::uncertainty::priors;
use sensorctl_values::time::Wall;

/// What the sensors say about a value.
pub(super) struct Vote {
    /// Whether more than half of them lie within the quantity's limit of it.
    pub is_confirmed: bool,
    /// The range that they claim.
    pub range: Interval,
}

/// Compares the sensors with `value`. For angles, `turn` is a full turn.
pub(super) fn vote(
    value: f64,
    classified: &Classified<'_>,
    unit: Option<&str>,
    turn: Option<f64>,
    terms: &Terms,
    at: Wall,
) -> Vote {
    let members = counted(classified);
    let values: Vec<(&Member, f64)> = members.iter().filter_map(|member| Some((member, member.value?))).collect();
    let limit = Limit::of(terms, unit);
    let mut confirming = 0;
    let mut range = Interval::around(value, 0.0);
    // An old reading says no less about a contradiction than a new one.
    for (prior, (member, _)) in priors(&values, &Terms { walk: 0.0, ..*terms }, at).into_iter().zip(&values) {
        let own = value + shortest(prior.value - value, turn);
        let reach = terms.coverage * known_sigma(&prior);
        // Otherwise the step is guessed from the values, and 20 and 28 would excuse their own difference.
        let is_known = member.sigma.or(member.step).is_some();
        let excused = 2.0 * if is_known { reach } else { terms.coverage * member.spread };
        if (own - value).abs() <= limit.between(own, value).max(excused) {
            confirming += 1;
        }
        range = Interval::new(range.lo.min(own - reach), range.hi.max(own + reach));
    }
    Vote { is_confirmed: 2 * confirming > values.len(), range }
}

/// The fresh sensors with a possible value, each device once; only the references if one of them is unmarked. They
/// have their own sigma, not the scatter of a calibration record, which grows with the very error that is checked.
fn counted(classified: &Classified<'_>) -> Vec<Member> {
    let has_reference = classified.fresh.iter().any(|(member, _)| member.reference);
    let marked = classified.faulty.iter().map(|(member, _)| *member).filter(|member| member.is_suspect());
    let all = classified.fresh.iter().map(|(member, _)| *member).chain(marked);
    let mut devices = BTreeSet::new();
    all.filter(|member| member.reference || !has_reference)
        .filter(|member| member.device.as_ref().is_none_or(|device| devices.insert(device)))
        .map(|member| Member { sigma: member.own_sigma(), ..member.clone() })
        .collect()
}
