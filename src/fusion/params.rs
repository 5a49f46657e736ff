//! Grouping rules, sensor accuracy, and all other parameters of estimates.
//!
//! Documents carry the complete [`FusionParams`], so verifying an estimate needs only the readings in addition.

mod compile;
mod groups;
mod sensors;
mod derived;
mod warnings;
mod index;
mod record;
mod retention;
mod scale;
mod selection;
mod stored;
mod ttl;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::calibration::date;
use crate::derived::{Derived, DerivedRule};
pub use crate::edition::Edition;
use crate::interval::Method;
use crate::kind::Kind;
use crate::params::groups::Compiled;
use crate::params::stored::StoredParams;
use sensorctl_values::id::Channel;
use sensorctl_values::pattern::{Glob, Pattern};
use sensorctl_values::time::Wall;

pub use crate::params::compile::RuleError;
pub use crate::params::index::RuleIndex;
pub use crate::params::retention::{Retention, RetentionError};
pub use crate::params::ttl::{Ttl, TtlError};
pub use crate::params::warnings::RuleWarning;

/// How estimates are computed. Default values are not serialized.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredParams", into = "StoredParams")]
pub struct FusionParams {
    /// The algorithm version.
    pub edition: Edition,
    /// A reading older than this takes no part, in milliseconds.
    pub ttl_ms: u64,
    /// How fast a reading ages: each second, its variance grows by `walk^2` times its initial variance. At the default,
    /// all readings of a group count with their mean age.
    pub walk: f64,
    /// Whether `walk` was set to the value of its default. Each reading then has its own age, as with any other value.
    pub is_default_walk_set: bool,
    /// A sensor's interval is its value give or take this many standard uncertainties.
    pub coverage: f64,
    /// The method for the fault-tolerant interval.
    pub method: Method,
    /// Groups in addition to the automatic per-channel ones.
    pub groups: Vec<GroupRule>,
    /// Sensor settings. The first matching rule wins.
    pub sensors: Vec<SensorRule>,
    /// Values that are computed from estimates.
    pub derived: Vec<DerivedRule>,
    /// Globs of channels that are not sensors. They are excluded from fusion, even if a group matches them.
    pub exclude: Vec<String>,
}

const DEFAULT_TTL_MS: u64 = 300_000;
const DEFAULT_WALK: f64 = 0.1;

impl FusionParams {
    fn shares_age(&self) -> bool {
        self.edition >= Edition::SHARED_AGE && self.walk == DEFAULT_WALK && !self.is_default_walk_set
    }

    /// These parameters without what later editions have added. The digest of a gateway's settings is made from them.
    #[must_use]
    pub fn in_fourth_edition(self) -> Self {
        Self { edition: self.edition.min(Edition::FOURTH), is_default_walk_set: false, ..self }
    }
}

impl Default for FusionParams {
    fn default() -> Self {
        Self {
            edition: Edition::SEVENTH,
            ttl_ms: DEFAULT_TTL_MS,
            walk: DEFAULT_WALK,
            is_default_walk_set: false,
            coverage: 4.0,
            method: Method::default(),
            groups: Vec::new(),
            sensors: Vec::new(),
            derived: Vec::new(),
            exclude: ["sensorctl-*/*", "cpu/load", "memory/used"].map(String::from).into(),
        }
    }
}

/// A group of sensors that measure the same thing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GroupRule {
    /// Its name.
    pub name: String,
    /// The display label. If a rule makes several groups, it contains `{room}` like `name`, or else the distinguishing
    /// part is added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Its channels, as globs: `**/temp`. With `{room}/**/temp` each room is a group of its own, called `name/lobby`,
    /// unless `name` itself contains `{room}`.
    pub channels: Vec<String>,
    /// Its gateways, as globs; all of them if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// What it measures; the last part of each channel's name if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quantity: Option<String>,
    /// If not empty, a pattern that ends in a wildcard takes only the channels that measure one of these.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quantities: Vec<String>,
    /// The unit that readings are converted to; the one that most of them have if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// The kind of quantity; inferred from unit and name if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<Kind>,
    /// Faulty sensors to tolerate; as many as their number allows if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tolerate: Option<u64>,
    /// The interval method, if it overrides the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<Method>,
    /// The TTL of its sensors' readings, if it overrides the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Ttl>,
    /// The standard uncertainty that its sensors have in common, which averaging does not reduce. In `unit`, or without
    /// that in each sensor's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_sigma: Option<f64>,
}

/// Properties of sensors that do not report them. Numbers are in the readings' own unit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SensorRule {
    /// The sensors: `[[REGION/]NODE:]CHANNEL`, each part a glob.
    pub sensors: String,
    /// Standard uncertainty of those that state none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sigma: Option<f64>,
    /// The real difference from the group's value due to the sensors' locations, as a standard deviation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<f64>,
    /// The minimum value that these sensors can measure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min: Option<f64>,
    /// The maximum value that these sensors can measure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<f64>,
    /// The kind of quantity; inferred from unit and name if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<Kind>,
    /// The TTL of their readings, if it overrides that of their groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Ttl>,
    /// For how long a full history retains their readings, at the cost of others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<Retention>,
    /// Whether they are reference instruments: while one has a value, the other sensors of its group take no part.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reference: Option<bool>,
    /// Calibration: estimates use `gain * value + offset`. 0 if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<f64>,
    /// Calibration: the factor. 1 if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gain: Option<f64>,
    /// Calibration: the standard uncertainty of a corrected value against its peers. It replaces any sigma while
    /// they agree that well.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scatter: Option<f64>,
    /// Calibration: the standard uncertainty that corrected values have in common. It replaces that of their group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_sigma: Option<f64>,
    /// Calibration: the least and the greatest raw value that the record was fitted to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub range: Option<[f64; 2]>,
    /// Calibration: the start of validity, as `2026-01-31` or in RFC 3339. With any other text it always applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub date: Option<String>,
    /// Calibration: what the sensor was calibrated against.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
}

impl SensorRule {
    /// Whether it has a calibration record.
    pub fn has_record(&self) -> bool {
        self.offset.is_some() || self.gain.is_some()
    }

    /// When the rule's calibration record takes effect; `None` if it always applies.
    pub fn holds_from(&self) -> Option<Wall> {
        date::parse(self.date.as_deref()?)
    }

    /// Whether the rule has settings that are looked up individually: a calibration record, `ttl`, `keep` or
    /// `reference`.
    fn has_additions(&self) -> bool {
        self.has_record() || self.ttl.is_some() || self.keep.is_some() || self.reference.is_some()
    }

    /// Whether the rule has only such settings, and so shadows no later rule.
    fn has_only_additions(&self) -> bool {
        let numbers = [self.sigma, self.spread, self.min, self.max];
        self.has_additions() && self.kind.is_none() && numbers.iter().all(Option::is_none)
    }
}

/// The params, ready to be applied. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Rules {
    params: Arc<FusionParams>,
    recorded: Option<Arc<FusionParams>>,
    groups: Arc<[Compiled]>,
    group_index: Arc<RuleIndex>,
    sensors: Arc<[Pattern]>,
    sensor_index: Arc<RuleIndex>,
    derived: Vec<Derived>,
    exclude: Vec<Glob>,
    /// Indexes of the group rules by name.
    by_name: Arc<BTreeMap<String, usize>>,
    has_group_ttl: bool,
    longest_ttl_ms: u64,
    longest_keep_ms: Option<u64>,
}

impl Rules {
    /// The parameters from which [`Rules::new`] makes these rules again.
    pub fn to_params(&self) -> FusionParams {
        let mut params = (*self.params).clone();
        for (rule, compiled) in params.groups.iter_mut().zip(&*self.groups) {
            rule.nodes = compiled.nodes.iter().map(ToString::to_string).collect();
        }
        params
    }

    /// These rules, whose estimates record `params` in place of their own: a document that names large rules by hash
    /// has only those of the gateway's file.
    #[must_use]
    pub fn recorded_as(&self, params: FusionParams) -> Self {
        Self { recorded: Some(Arc::new(params)), ..self.clone() }
    }

    /// The parameters that are recorded with estimates.
    pub fn recorded(&self) -> FusionParams {
        self.recorded.as_deref().map_or_else(|| self.to_params(), Clone::clone)
    }

    /// The source parameters.
    pub fn params(&self) -> &FusionParams {
        &self.params
    }

    /// A channel's name as rules write it. Gateways that know edition 1 alone compare the ASCII that is stored.
    fn name_of<'a>(&self, channel: &'a Channel) -> Cow<'a, str> {
        if self.params.edition == Edition::FIRST { channel.as_str().into() } else { channel.written() }
    }

    /// Whether a channel is excluded from fusion.
    pub fn excludes(&self, channel: &Channel) -> bool {
        let name = self.name_of(channel);
        self.exclude.iter().any(|glob| glob.matches(&name))
    }
}

impl Default for Rules {
    fn default() -> Self {
        Self::new(FusionParams::default()).expect("the defaults are sound")
    }
}

impl PartialEq for Rules {
    fn eq(&self, other: &Self) -> bool {
        (Arc::ptr_eq(&self.params, &other.params) || self.params == other.params)
            && self.recorded == other.recorded
            && self.groups.iter().zip(&*other.groups).all(|(ours, theirs)| ours.nodes == theirs.nodes)
    }
}

#[cfg(test)]
mod tests;
