//! [`FusionParams`] as documents have them.
//!
//! Early builds of 0.1.0 reject a document whose rules have an unknown field, but skip unknown fields next to the
//! rules. So every newer setting is stored next to them, by rule index, and must stay there, since documents are
//! hashed. Settings that affect no estimate are omitted: labels, a calibration record's origin, and a free-text date.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::calibration::date;
use crate::derived::{DerivedRule, Operation};
use crate::interval::Method;
use crate::kind::Kind;
use crate::params::{DEFAULT_WALK, Edition, FusionParams, GroupRule, Retention, SensorRule, Ttl};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredParams {
    #[serde(skip_serializing_if = "is_first")]
    edition: Edition,
    #[serde(skip_serializing_if = "is_default_ttl")]
    ttl_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    walk: Option<f64>,
    #[serde(skip_serializing_if = "is_default_coverage")]
    coverage: f64,
    #[serde(skip_serializing_if = "Method::is_default")]
    method: Method,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    groups: Vec<GroupRule>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    group_kinds: BTreeMap<usize, Kind>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    group_settings: BTreeMap<usize, Settings>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    group_quantities: BTreeMap<usize, Vec<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sensors: Vec<SensorRule>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    sensor_kinds: BTreeMap<usize, Kind>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    sensor_settings: BTreeMap<usize, Settings>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    derived: Vec<DerivedRule>,
    /// The derived values whose operation version 0.1.1 lacks, by their index among all.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    newer_derived: BTreeMap<usize, DerivedRule>,
    #[serde(skip_serializing_if = "is_default_exclude")]
    exclude: Vec<String>,
}

/// The settings of a group or a sensor that editions 3 and 4 add.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Settings {
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<Ttl>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep: Option<Retention>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reference: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    gain: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scatter: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    shared_sigma: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    range: Option<[f64; 2]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    date: Option<String>,
}

impl Settings {
    fn if_any(self) -> Option<Self> {
        (self != Self::default()).then_some(self)
    }
}

impl Default for StoredParams {
    fn default() -> Self {
        Self::from(FusionParams { edition: Edition::FIRST, ..FusionParams::default() })
    }
}

impl From<FusionParams> for StoredParams {
    fn from(params: FusionParams) -> Self {
        let walk = (params.is_default_walk_set || params.walk != DEFAULT_WALK).then_some(params.walk);
        let FusionParams { edition, ttl_ms, coverage, method, mut groups, mut sensors, mut derived, exclude, .. } =
            params;

        for rule in &mut groups {
            rule.label = None;
        }
        for rule in &mut sensors {
            rule.origin = None;
        }

        let newer_derived = take(&mut derived, |rule| has_newer_operation(rule).then(|| rule.clone()));
        derived.retain(|rule| !has_newer_operation(rule));
        let group_settings = take(&mut groups, |rule| {
            Settings { ttl: rule.ttl.take(), shared_sigma: rule.shared_sigma.take(), ..Settings::default() }.if_any()
        });
        let sensor_settings = take(&mut sensors, |rule| {
            let settings = Settings {
                ttl: rule.ttl.take(),
                keep: rule.keep.take(),
                reference: rule.reference.take(),
                offset: rule.offset.take(),
                gain: rule.gain.take(),
                scatter: rule.scatter.take(),
                shared_sigma: rule.shared_sigma.take(),
                range: rule.range.take(),
                date: rule.date.take().filter(|text| date::parse(text).is_some()),
            };
            settings.if_any()
        });

        Self {
            edition,
            ttl_ms,
            walk,
            coverage,
            method,
            group_kinds: take(&mut groups, |rule| rule.kind.take().map(Kind::fused)),
            group_settings,
            group_quantities: take(&mut groups, |rule| {
                (!rule.quantities.is_empty()).then(|| std::mem::take(&mut rule.quantities))
            }),
            groups,
            sensor_kinds: take(&mut sensors, |rule| rule.kind.take().map(Kind::fused)),
            sensor_settings,
            sensors,
            derived,
            newer_derived,
            exclude,
        }
    }
}

impl From<StoredParams> for FusionParams {
    fn from(stored: StoredParams) -> Self {
        let StoredParams { edition, ttl_ms, coverage, method, mut groups, mut sensors, mut derived, exclude, .. } =
            stored;
        let walk = stored.walk.unwrap_or(DEFAULT_WALK);
        let is_default_walk_set = stored.walk == Some(DEFAULT_WALK);

        for (at, rule) in stored.newer_derived {
            derived.insert(at.min(derived.len()), rule);
        }
        put_back(&mut groups, stored.group_kinds, |rule, kind| rule.kind = Some(kind));
        put_back(&mut groups, stored.group_settings, |rule, settings| {
            rule.ttl = settings.ttl;
            rule.shared_sigma = settings.shared_sigma;
        });
        put_back(&mut groups, stored.group_quantities, |rule, quantities| rule.quantities = quantities);
        put_back(&mut sensors, stored.sensor_kinds, |rule, kind| rule.kind = Some(kind));
        put_back(&mut sensors, stored.sensor_settings, |rule, settings| {
            let Settings { ttl, keep, reference, offset, gain, scatter, shared_sigma, range, date } = settings;
            let rest = std::mem::take(rule);
            *rule = SensorRule { ttl, keep, reference, offset, gain, scatter, shared_sigma, range, date, ..rest };
        });

        Self { edition, ttl_ms, walk, is_default_walk_set, coverage, method, groups, sensors, derived, exclude }
    }
}

/// Whether version 0.1.1 lacks the rule's operation.
fn has_newer_operation(rule: &DerivedRule) -> bool {
    matches!(rule.operation, Operation::VapourPressureDeficit | Operation::AbsoluteHumidity)
}

/// Removes a setting from each rule that has it, and returns the removed values by rule index.
fn take<R, T>(rules: &mut [R], take: impl Fn(&mut R) -> Option<T>) -> BTreeMap<usize, T> {
    rules.iter_mut().enumerate().filter_map(|(at, rule)| Some((at, take(rule)?))).collect()
}

fn put_back<R, T>(rules: &mut [R], taken: BTreeMap<usize, T>, put: impl Fn(&mut R, T)) {
    for (at, value) in taken {
        if let Some(rule) = rules.get_mut(at) {
            put(rule, value);
        }
    }
}

fn is_first(edition: &Edition) -> bool {
    *edition == Edition::FIRST
}

fn is_default_ttl(value: &u64) -> bool {
    *value == FusionParams::default().ttl_ms
}

fn is_default_coverage(value: &f64) -> bool {
    *value == FusionParams::default().coverage
}

fn is_default_exclude(value: &[String]) -> bool {
    *value == FusionParams::default().exclude
}
