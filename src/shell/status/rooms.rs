//! Which estimates are worth showing, and with how many digits.

use std::collections::{BTreeMap, BTreeSet};

use crate::fusion::{EstimateView, Fuser};
use sensorctl_core::fusion::groups::{GroupKey, Groups};
use sensorctl_core::fusion::kind::Kind;
use sensorctl_core::fusion::partial::Sensor;
use sensorctl_core::id::RegionId;
use sensorctl_runtime::runner::AskError;

/// Digits behind the first one of an uncertainty.
const DIGITS: i32 = 2;

/// All estimates that are worth a look.
///
/// # Errors
/// [`AskError::Stopped`] if the node has stopped.
pub async fn all(fuser: &Fuser) -> Result<Vec<EstimateView>, AskError> {
    Ok(worthy(fuser.estimates_of(candidates, true).await?, false))
}

/// All subjects but the single sensors that would not be shown anyway, which among thousands are most.
pub(crate) fn candidates(groups: &Groups) -> Vec<(GroupKey, Option<RegionId>)> {
    let mut ruled = BTreeSet::new();
    for (key, region) in groups.subjects_without(|_, _, _| true) {
        if key.rule.is_some_and(|name| !groups.rules().is_derived(&name)) {
            ruled.extend(region);
        }
    }
    groups.subjects_without(|key, region, sensor| {
        let is_plain = matches!(key.kind, Some(Kind::Amount | Kind::Direction));
        ruled.contains(region) || (is_plain && sensor.sigma.is_none())
    })
}

/// The estimates that say something which no other does. Those of a single sensor are among them if `single` is true, or if
/// they say more than its reading.
pub fn worthy(shown: Vec<EstimateView>, single: bool) -> Vec<EstimateView> {
    // A derived value does not stand for its inputs, and their values do not belong beside its own.
    let (derived, shown): (Vec<_>, Vec<_>) = shown.into_iter().partition(|shown| shown.estimate.derived.is_some());
    let derived = derived.into_iter().map(|shown| EstimateView { contributions: Vec::new(), ..shown });
    let (automatic, by_rule): (Vec<EstimateView>, Vec<EstimateView>) = shown.into_iter().partition(is_automatic);
    let told: BTreeSet<&Sensor> = by_rule.iter().flat_map(|shown| &shown.contributions).map(|c| &c.sensor).collect();
    let ruled: BTreeSet<Option<&RegionId>> = by_rule.iter().map(|s| s.estimate.subject.region.as_ref()).collect();
    let is_told = |shown: &EstimateView| {
        let parts = &shown.contributions;
        !parts.is_empty() && parts.iter().all(|part| told.contains(&part.sensor))
    };
    let is_worth = |shown: &EstimateView| match size(shown) {
        0 | 1 if !single => !ruled.contains(&shown.estimate.subject.region.as_ref()) && says_something(shown),
        _ => !is_told(shown),
    };
    let automatic: Vec<EstimateView> = automatic.into_iter().filter(is_worth).collect();
    by_place(by_rule).into_iter().chain(derived).chain(automatic).collect()
}

fn is_automatic(shown: &EstimateView) -> bool {
    let subject = &shown.estimate.subject;
    subject.region.as_ref().is_some_and(|region| region.as_str() == subject.group)
}

/// Sensors that an estimate is of, silent ones included.
fn size(shown: &EstimateView) -> u64 {
    shown.estimate.n + shown.estimate.stale
}

/// Whether a sensor that stands alone has more to tell than its reading.
fn says_something(shown: &EstimateView) -> bool {
    let is_sure = shown.contributions.iter().any(|part| part.sigma.is_some());
    is_sure || !matches!(shown.estimate.kind, Kind::Amount | Kind::Direction)
}

/// A rule may join several regions. Then each region is a room of its own where it has several such sensors, and else all of
/// them are one.
fn by_place(shown: Vec<EstimateView>) -> Vec<EstimateView> {
    type Name = (String, String, Option<String>);
    let name = |shown: &EstimateView| -> Name {
        let subject = &shown.estimate.subject;
        (subject.group.clone(), subject.quantity.clone(), subject.unit.clone())
    };
    let mut largest: BTreeMap<Name, u64> = BTreeMap::new();
    for shown in shown.iter().filter(|shown| shown.estimate.subject.region.is_some()) {
        let most = largest.entry(name(shown)).or_default();
        *most = size(shown).max(*most);
    }
    let joined: BTreeSet<Name> =
        shown.iter().filter(|shown| shown.estimate.subject.region.is_none()).map(name).collect();
    let is_room = |shown: &EstimateView| {
        let name = name(shown);
        let is_apart = largest.get(&name).is_some_and(|largest| *largest > 1);
        match shown.estimate.subject.region {
            None => !is_apart,
            Some(_) => is_apart || !joined.contains(&name),
        }
    };
    shown.into_iter().filter(is_room).collect()
}

/// A number without the digits that mean nothing beside its uncertainty.
pub fn rounded(value: f64, sigma: Option<f64>) -> f64 {
    let size = sigma.filter(|sigma| *sigma > 0.0).unwrap_or_else(|| value.abs() * 1e-6);
    let places = DIGITS.saturating_sub(size.log10().floor() as i32);
    if !(0..=15).contains(&places) || !value.is_finite() {
        return value;
    }
    let scale = 10f64.powi(places);
    let rounded = (value * scale).round() / scale;
    if rounded.is_finite() { rounded } else { value }
}
