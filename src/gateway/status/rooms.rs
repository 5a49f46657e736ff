//! Which estimates are worth showing, and with how many digits.
//!
//! | estimate | is shown |
//! |---|---|
//! | of a rule | for each region, as alarms see it. MQTT has one for all regions instead, if none has several of its sensors |
//! | derived | always, without the values of its inputs |
//! | of one channel on several gateways | unless all its sensors are in groups of rules |
//! | of a single sensor | if its region has no rule's group, and it has a sigma or is no plain amount or direction |

use std::borrow::Borrow;
use std::collections::BTreeSet;

use crate::fusion::EstimateView;
use sensorctl_fusion::estimate::Subject;
use sensorctl_fusion::groups::{GroupKey, Groups};
use sensorctl_fusion::kind::Kind;
use sensorctl_fusion::partial::Sensor;
use sensorctl_values::id::RegionId;
use sensorctl_values::vec_map::VecSet;

/// Digits shown after an uncertainty's first significant digit.
const DIGITS: i32 = 2;

/// The subjects of single regions, except single sensors that would not be shown anyway, which are the majority in large
/// clusters.
pub(crate) fn candidates(groups: &Groups) -> Vec<(GroupKey, Option<RegionId>)> {
    let mut covered_by_rule = BTreeSet::new();
    for (key, region) in groups.informative_subjects(|_| false) {
        if key.rule.is_some_and(|name| !groups.rules().is_derived(&name)) {
            covered_by_rule.extend(region);
        }
    }

    let mut subjects = groups.informative_subjects(|region| !covered_by_rule.contains(region));
    subjects.retain(|(_, region)| region.is_some());
    subjects
}

/// The rooms among these estimates. Each belongs to one region: sites that are built alike have rooms of the same name,
/// and the freezer of one says nothing about that of another.
pub(crate) fn by_region(mut fused: Vec<EstimateView>) -> Vec<EstimateView> {
    fused.retain(is_regional);
    let mut shown = worthy(fused, false);
    for derived in shown.iter_mut().filter(|view| view.estimate.derived.is_some()) {
        derived.contributions.clear();
    }
    shown
}

/// The non-redundant estimates. Single-sensor estimates are included if `single` is true, or if they add information to
/// the reading.
pub(crate) fn worthy<V: Borrow<EstimateView>>(fused: Vec<V>, single: bool) -> Vec<V> {
    let (derived, fused): (Vec<V>, Vec<V>) =
        fused.into_iter().partition(|view| view.borrow().estimate.derived.is_some());
    let (automatic, by_rule): (Vec<V>, Vec<V>) = fused.into_iter().partition(|view| is_automatic(view.borrow()));

    let of_rules = || by_rule.iter().map(V::borrow);
    let covered: VecSet<&Sensor> = of_rules().flat_map(|fused| &fused.contributions).map(|part| &part.sensor).collect();
    let covered_by_rule: VecSet<Option<&RegionId>> =
        of_rules().map(|fused| fused.estimate.subject.region.as_ref()).collect();
    let is_informative = |fused: &EstimateView| {
        if size(fused) <= 1 && !single {
            return !covered_by_rule.contains(&fused.estimate.subject.region.as_ref()) && adds_information(fused);
        }
        fused.contributions.is_empty() || fused.contributions.iter().any(|part| !covered.contains(&part.sensor))
    };

    let automatic: Vec<V> = automatic.into_iter().filter(|view| is_informative(view.borrow())).collect();
    by_location(by_rule).into_iter().chain(derived).chain(automatic).collect()
}

/// Whether an estimate is that of one channel, and not of a rule.
pub(crate) fn is_automatic(fused: &EstimateView) -> bool {
    let subject = &fused.estimate.subject;
    subject.region.as_ref().is_some_and(|region| region.as_str() == subject.group)
}

/// The number of an estimate's sensors, including silent ones.
pub(crate) fn size(fused: &EstimateView) -> u64 {
    fused.estimate.n + fused.estimate.stale
}

/// Whether a single sensor's estimate adds information to its reading.
fn adds_information(fused: &EstimateView) -> bool {
    let has_sigma = fused.contributions.iter().any(|part| part.sigma.is_some());
    has_sigma || !matches!(fused.estimate.kind, Kind::Amount | Kind::Direction)
}

/// Keeps either the estimates of a rule's regions, or that of all of them together.
fn by_location<V: Borrow<EstimateView>>(mut fused: Vec<V>) -> Vec<V> {
    let views = || fused.iter().map(V::borrow);
    let apart: VecSet<Subject> =
        views().filter(|view| is_regional(view) && size(view) > 1).map(without_region).collect();
    let together: VecSet<Subject> = views()
        .filter(|view| !is_regional(view))
        .map(without_region)
        .filter(|subject| !apart.contains(subject))
        .collect();
    fused.retain(|view| is_regional(view.borrow()) != together.contains(&without_region(view.borrow())));
    fused
}

fn is_regional(fused: &EstimateView) -> bool {
    fused.estimate.subject.region.is_some()
}

fn without_region(fused: &EstimateView) -> Subject {
    Subject { region: None, ..fused.estimate.subject.clone() }
}

/// Rounds a number to the precision that its uncertainty supports.
pub(crate) fn rounded(value: f64, sigma: Option<f64>) -> f64 {
    let size = sigma.filter(|sigma| *sigma > 0.0).unwrap_or_else(|| value.abs() * 1e-6);
    let decimals = DIGITS.saturating_sub(size.log10().floor() as i32);
    if !(0..=15).contains(&decimals) || !value.is_finite() {
        return value;
    }
    let scale = 10f64.powi(decimals);
    let rounded = (value * scale).round() / scale;
    if rounded.is_finite() { rounded } else { value }
}
