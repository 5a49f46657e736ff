//! Grouping rules, sensor accuracy, and all other parameters of estimates.
//!
//! Documents carry the complete [`FusionParams`], so verifying an estimate needs only the readings in addition.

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

use glob::PatternError;
use serde::{Deserialize, Serialize};

use crate::calibration::{Record, date};
use crate::derived::{Derived, DerivedRule};
pub use crate::edition::Edition;
use crate::interval::Method;
use crate::kind::{Kind, Measure};
use crate::params::index::RuleIndex;
use crate::params::stored::StoredParams;
use crate::partial::{NUMBER_MAX, Terms};
use crate::template::{Template, TemplateError};
use crate::units;
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::pattern::{Glob, Pattern};
use sensorctl_values::reading::Reading;
use sensorctl_values::spelling::{check_label, written};
use sensorctl_values::time::Wall;

#[doc(hidden)]
pub use crate::params::retention::{Retention, RetentionError};
pub use crate::params::ttl::{Ttl, TtlError};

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
    #[doc(hidden)]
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
    #[doc(hidden)]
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

    /// These parameters as version 0.1.1 has them.
    #[doc(hidden)]
    #[must_use]
    pub fn in_fourth_edition(self) -> Self {
        Self { edition: self.edition.min(Edition::FOURTH), is_default_walk_set: false, ..self }
    }
}

impl Default for FusionParams {
    fn default() -> Self {
        Self {
            edition: Edition::NEWEST,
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
    #[doc(hidden)]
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
    #[doc(hidden)]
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
    #[doc(hidden)]
    pub fn has_record(&self) -> bool {
        self.offset.is_some() || self.gain.is_some()
    }

    /// When the rule's calibration record takes effect; `None` if it always applies.
    #[doc(hidden)]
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

/// Why rules are refused. The operator must correct them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{rule}: {why}")]
pub struct RuleError {
    /// The group or sensor pattern.
    pub rule: String,
    /// What is wrong with it.
    pub why: String,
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

#[derive(Clone, Debug)]
struct Compiled {
    channels: Vec<Glob>,
    /// Channel patterns with `{names}`, and the template for their group names.
    templates: Vec<Template>,
    name: Option<Template>,
    nodes: Vec<Glob>,
}

/// A group setting that is valid but probably a mistake.
pub struct RuleWarning {
    /// The index of the group's rule.
    pub group: usize,
    /// The key of the setting.
    pub setting: &'static str,
    /// What is wrong with it.
    pub text: String,
}

impl Rules {
    /// Reads the patterns and checks the numbers.
    pub fn new(params: FusionParams) -> Result<Self, RuleError> {
        if !(Edition::FIRST..=Edition::NEWEST).contains(&params.edition) {
            let why = format!("edition {} is newer than this program; take a newer one", params.edition.0);
            return Err(RuleError { rule: "fusion".into(), why });
        }
        let mut by_name = BTreeMap::new();
        let mut groups = Vec::new();
        for (at, rule) in params.groups.iter().enumerate() {
            let error = |why: String| RuleError { rule: format!("group {:?}", rule.name), why };
            if rule.name.is_empty() || by_name.insert(rule.name.clone(), at).is_some() {
                return Err(error("every group needs a name of its own".into()));
            }
            rule.label.as_deref().map_or(Ok(()), check_label).map_err(|why| error(format!("its label {why}")))?;
            if rule.shared_sigma.is_some_and(|sigma| !(0.0..=NUMBER_MAX).contains(&sigma)) {
                return Err(error("shared_sigma must be a number that is not negative".into()));
            }
            groups.push(Compiled::of(rule, params.edition).map_err(|why| error(why.to_string()))?);
        }
        let exclude = params.exclude.iter().map(|text| {
            let rule = "exclude".to_owned();
            Glob::new(text).map_err(|e| RuleError { rule, why: format!("{text:?} is not a valid glob: {}", e.msg) })
        });
        let exclude = exclude.collect::<Result<Vec<_>, _>>()?;
        let mut sensors = Vec::new();
        let mut sensor_index = RuleIndex::default();
        for (at, rule) in params.sensors.iter().enumerate() {
            let error = |why: String| RuleError { rule: format!("sensors {:?}", rule.sensors), why };
            sensors.push(Pattern::parse(&rule.sensors).map_err(|e| error(e.to_string()))?);
            for (name, value) in [("sigma", rule.sigma), ("spread", rule.spread)] {
                if value.is_some_and(|value| !(value >= 0.0 && value.is_finite())) {
                    return Err(error(format!("{name} must not be negative")));
                }
            }
            if rule.min.zip(rule.max).is_some_and(|(min, max)| min.partial_cmp(&max) != Some(std::cmp::Ordering::Less))
            {
                return Err(error("min must be below max".into()));
            }
            Record::check(rule).map_err(|why| error(why.to_string()))?;
            let channel = rule.sensors.split_once(':').map_or(&*rule.sensors, |(_, channel)| channel);
            sensor_index.add(at, sensors[at].only_node().unwrap_or("*"), &written(channel));
        }
        let mut derived: Vec<Derived> = Vec::new();
        for rule in &params.derived {
            let error = |why: String| RuleError { rule: format!("derived {:?}", rule.name), why };
            let is_made = groups.iter().any(|group| group.name.as_ref().is_some_and(|n| n.fit(&rule.name).is_some()));
            let is_taken = by_name.contains_key(&rule.name) || derived.iter().any(|other| other.name() == rule.name);
            let new = Derived::of(rule, &params.derived, params.edition).map_err(|why| error(why.to_string()))?;
            if rule.name.is_empty() || is_made || is_taken || derived.iter().any(|other| other.overlaps(&new)) {
                return Err(error("it needs a name that no group and no other derived value has".into()));
            }
            derived.push(new);
        }
        let finite = (0.0..=1e3).contains(&params.walk) && params.coverage > 0.0 && params.coverage <= 1e3;
        if !finite {
            return Err(RuleError {
                rule: "fusion".into(),
                why: "walk and coverage must be positive, and 1000 at most".into(),
            });
        }
        let ttls = params.groups.iter().map(|rule| rule.ttl).chain(params.sensors.iter().map(|rule| rule.ttl));
        Ok(Self {
            has_group_ttl: params.groups.iter().any(|rule| rule.ttl.is_some()),
            longest_ttl_ms: ttls.flatten().map(Ttl::as_millis).fold(params.ttl_ms, u64::max),
            longest_keep_ms: params.sensors.iter().filter_map(|rule| rule.keep).map(Retention::as_millis).max(),
            group_index: Arc::new(index_of(&params.groups)),
            params: Arc::new(params),
            recorded: None,
            groups: groups.into(),
            sensors: sensors.into(),
            sensor_index: Arc::new(sensor_index),
            derived,
            exclude,
            by_name: Arc::new(by_name),
        })
    }

    /// These rules with the `nodes` of `groups`, which must not differ from the present groups in anything else.
    /// Tens of thousands of sensor settings are neither compiled nor copied, so only [`Rules::to_params`] shows the change.
    ///
    /// # Errors
    /// If a name of a gateway is no valid glob.
    #[doc(hidden)]
    pub fn with_gateways_of(&self, groups: &[GroupRule]) -> Result<Self, RuleError> {
        let compile = |rule: &GroupRule| {
            let error = |why| RuleError { rule: format!("group {:?}", rule.name), why };
            Compiled::of(rule, self.params.edition).map_err(|why| error(why.to_string()))
        };
        Ok(Self {
            groups: groups.iter().map(compile).collect::<Result<_, _>>()?,
            group_index: Arc::new(index_of(groups)),
            ..self.clone()
        })
    }

    /// The parameters from which [`Rules::new`] makes these rules again.
    #[doc(hidden)]
    pub fn to_params(&self) -> FusionParams {
        let mut params = (*self.params).clone();
        for (rule, compiled) in params.groups.iter_mut().zip(&*self.groups) {
            rule.nodes = compiled.nodes.iter().map(ToString::to_string).collect();
        }
        params
    }

    /// These rules, whose estimates record `params` in place of their own: a document that names large rules by hash
    /// has only those of the gateway's file.
    #[doc(hidden)]
    #[must_use]
    pub fn recorded_as(&self, params: FusionParams) -> Self {
        Self { recorded: Some(Arc::new(params)), ..self.clone() }
    }

    /// The parameters that are recorded with estimates.
    #[doc(hidden)]
    pub fn recorded(&self) -> FusionParams {
        self.recorded.as_deref().map_or_else(|| self.to_params(), Clone::clone)
    }

    /// Valid settings that are probably mistakes: channels that no sensor can have, and units that nothing converts to.
    pub fn warnings(&self) -> Vec<RuleWarning> {
        let mut warnings = Vec::new();
        for (group, rule) in self.params.groups.iter().enumerate() {
            let name = &rule.name;
            for text in &rule.channels {
                if let Some(letter) = impossible(text) {
                    let hint = match letter {
                        ',' => "; write each pattern as a text of its own: [\"a/temp\", \"b/temp\"]",
                        ':' => "; gateways belong into nodes = [...]",
                        _ => "",
                    };
                    let text = format!("group {name:?}: no channel has {letter:?}, so {text:?} matches none{hint}");
                    warnings.push(RuleWarning { group, setting: "channels", text });
                }
            }
            if let Some(unit) = rule.unit.as_deref().filter(|unit| units::find(unit).is_none()) {
                let text =
                    format!("group {name:?}: the unit {unit:?} is not known, so only readings in that very unit count");
                warnings.push(RuleWarning { group, setting: "unit", text });
            }
        }
        warnings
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

    /// The group rules that name a sensor, each with the name of the group that it makes.
    pub fn groups_of<'a>(
        &'a self,
        node: &'a NodeId,
        channel: &'a Channel,
    ) -> impl Iterator<Item = (Cow<'a, str>, &'a GroupRule)> {
        let name = self.name_of(channel);
        self.group_index.candidates(node.as_str(), &name).into_iter().filter_map(move |at| {
            let (rule, compiled) = (&self.params.groups[at], &self.groups[at]);
            let here = compiled.nodes.is_empty() || fits(&compiled.nodes, node.as_str());
            if !here {
                return None;
            }
            Some((compiled.group(rule, &name)?, rule))
        })
    }

    /// What is known of a sensor.
    pub fn sensor(&self, region: &RegionId, node: &NodeId, channel: &Channel) -> Option<&SensorRule> {
        self.first_with((region, node, channel), |rule| !rule.has_only_additions())
    }

    /// The first rule that matches a sensor and has a given setting.
    fn first_with(
        &self,
        (region, node, channel): (&RegionId, &NodeId, &Channel),
        has: impl Fn(&SensorRule) -> bool,
    ) -> Option<&SensorRule> {
        if self.sensors.is_empty() {
            return None;
        }
        let name = self.name_of(channel);
        let fits = |at: usize| {
            has(&self.params.sensors[at]) && self.sensors[at].matches(region.as_str(), node.as_str(), &name)
        };
        self.sensor_index.first(node.as_str(), &name, fits).map(|at| &self.params.sensors[at])
    }

    /// The rule with a sensor's calibration record at time `at`: the first rule in effect by then, or a newer one in
    /// effect with the same `sensors`.
    #[doc(hidden)]
    pub fn calibration(&self, region: &RegionId, node: &NodeId, channel: &Channel, at: Wall) -> Option<&SensorRule> {
        if self.sensors.is_empty() {
            return None;
        }
        let name = self.name_of(channel);
        let mut found: Option<(&SensorRule, Option<Wall>)> = None;
        for index in self.sensor_index.candidates(node.as_str(), &name) {
            let rule = &self.params.sensors[index];
            // Equal patterns match alike, and comparing them is cheaper.
            let matches = || self.sensors[index].matches(region.as_str(), node.as_str(), &name);
            if rule.has_record() && found.map_or_else(matches, |(first, _)| first.sensors == rule.sensors) {
                let from = rule.holds_from();
                if from <= Some(at) && found.is_none_or(|(_, newest)| newest < from) {
                    found = Some((rule, from));
                }
            }
        }
        found.map(|(rule, _)| rule)
    }

    /// All rules that name a sensor, in order.
    #[doc(hidden)]
    pub fn naming(&self, region: &RegionId, node: &NodeId, channel: &Channel) -> Vec<&SensorRule> {
        let name = self.name_of(channel);
        let candidates = self.sensor_index.candidates(node.as_str(), &name).into_iter();
        let matching = candidates.filter(|at| self.sensors[*at].matches(region.as_str(), node.as_str(), &name));
        matching.map(|at| &self.params.sensors[at]).collect()
    }

    /// A reading's value as the record of its time corrects it, in the reading's unit and within the quantity's scale.
    /// `None` if it has no value, or no record applies. Ignores the quality.
    #[doc(hidden)]
    pub fn calibrated(&self, region: &RegionId, node: &NodeId, channel: &Channel, reading: &Reading) -> Option<f64> {
        let record = Record::of(self.calibration(region, node, channel, reading.time)?);
        self.correct(&record, self.sensor(region, node, channel), reading)
    }

    /// Like `calibrated`, for a given record. `known` is the sensor's rule.
    pub(super) fn correct(&self, record: &Record, known: Option<&SensorRule>, reading: &Reading) -> Option<f64> {
        let raw = reading.value?;
        let value = if self.params.edition >= Edition::DATED_RECORDS {
            scale::correct(record, raw, reading.unit.as_deref(), known)
        } else {
            record.correct(raw)
        };
        value.is_finite().then_some(value)
    }

    /// Whether a sensor is a reference instrument.
    pub(crate) fn is_reference(&self, region: &RegionId, node: &NodeId, channel: &Channel) -> bool {
        let rule = self.first_with((region, node, channel), |rule| rule.reference.is_some());
        rule.is_some_and(|rule| rule.reference == Some(true))
    }

    /// A sensor's TTL in milliseconds: from its own rule, else the longest `ttl` of its groups, else the default.
    #[doc(hidden)]
    pub fn ttl_ms(&self, region: &RegionId, node: &NodeId, channel: &Channel) -> u64 {
        self.ttl_of(region, node, channel, None)
    }

    /// Like `ttl_ms`, for a sensor that may state its [interval](Reading::interval_s). Unless a rule sets the TTL, it
    /// allows for one missed report.
    #[doc(hidden)]
    pub fn ttl_of(&self, region: &RegionId, node: &NodeId, channel: &Channel, interval_s: Option<u32>) -> u64 {
        let own = self.first_with((region, node, channel), |rule| rule.ttl.is_some()).and_then(|rule| rule.ttl);
        let of_groups =
            || self.has_group_ttl.then(|| self.groups_of(node, channel).filter_map(|(_, rule)| rule.ttl).max())?;
        own.or_else(of_groups).map_or_else(|| self.general_ttl_ms(interval_s), Ttl::as_millis)
    }

    /// The `ttl` of a sensor that no rule gives one. A general `ttl` below the default is a limit for all sensors.
    #[doc(hidden)]
    pub fn general_ttl_ms(&self, interval_s: Option<u32>) -> u64 {
        let FusionParams { edition, ttl_ms, .. } = *self.params;
        match interval_s {
            Some(seconds) if edition >= Edition::DESCRIBED_SENSORS && ttl_ms >= DEFAULT_TTL_MS => {
                ttl_ms.max(Self::ttl_for_interval_ms(seconds))
            }
            _ => ttl_ms,
        }
    }

    /// The `ttl` that allows for one missed report of a sensor with this interval.
    #[doc(hidden)]
    pub fn ttl_for_interval_ms(interval_s: u32) -> u64 {
        (2 * u64::from(interval_s) + 60) * 1000
    }

    /// The longest time for which any reading counts, in milliseconds.
    #[doc(hidden)]
    pub fn longest_ttl_ms(&self) -> u64 {
        self.longest_ttl_ms
    }

    /// The texts of [`Rules::warnings`].
    pub fn doubts(&self) -> Vec<String> {
        self.warnings().into_iter().map(|warning| warning.text).collect()
    }

    /// The derived values.
    pub(super) fn derived(&self) -> &[Derived] {
        &self.derived
    }

    /// Whether this is the name of a derived value.
    #[doc(hidden)]
    pub fn is_derived(&self, name: &str) -> bool {
        self.derived_of(name).is_some()
    }

    /// The rule that makes the derived value of this name. A group keeps its name if a placeholder would give it too.
    pub(super) fn derived_of(&self, name: &str) -> Option<&Derived> {
        let made = || self.derived.iter().find(|derived| derived.makes(name) && self.index_of(name).is_none());
        self.derived.iter().find(|derived| !derived.has_placeholders() && derived.name() == name).or_else(made)
    }

    /// Whether the names of some derived values depend on the sensors that exist.
    #[doc(hidden)]
    pub fn has_derived_placeholders(&self) -> bool {
        self.derived.iter().any(Derived::has_placeholders)
    }

    /// The groups that a derived value names as inputs, and that no rule makes.
    #[doc(hidden)]
    pub fn unknown_inputs<'a>(&'a self, rule: &'a DerivedRule) -> impl Iterator<Item = &'a str> {
        let is_known = |name: &str| {
            let template = Template::parse(name).and_then(Result::ok);
            let fits = |group: &GroupRule| template.as_ref().is_some_and(|it| it.fit(&group.name).is_some());
            name.contains(['*', '?', '[']) || self.rule_of(name).is_some() || self.params.groups.iter().any(fits)
        };
        rule.of.iter().filter_map(|input| Some(input.rsplit_once(':')?.0)).filter(move |name| !is_known(name))
    }

    /// What kind of quantity a sensor measures: from its rule, else from a group that it is in, else from its name
    /// and unit. The default is an amount.
    pub fn kind(&self, region: &RegionId, node: &NodeId, channel: &Channel, unit: Option<&str>) -> Kind {
        self.kind_by_rule(region, node, channel).or_else(|| Kind::told(channel.as_str(), unit)).unwrap_or_default()
    }

    /// The kind that a sensor's rule or one of its groups sets.
    #[doc(hidden)]
    pub fn kind_by_rule(&self, region: &RegionId, node: &NodeId, channel: &Channel) -> Option<Kind> {
        let of_sensor = self.sensor(region, node, channel).and_then(|rule| rule.kind);
        let of_group = || self.groups_of(node, channel).find_map(|(_, rule)| rule.kind);
        of_sensor.or_else(of_group)
    }

    /// How the estimates of a group are computed: of the group that a rule makes, or of a channel.
    pub fn terms(&self, group: Option<&str>) -> Terms {
        let rule = group.and_then(|name| self.rule_of(name));
        Terms {
            edition: self.params.edition,
            measure: Measure::default(),
            ttl_ms: self.params.ttl_ms,
            walk: self.params.walk,
            shares_age: self.params.shares_age(),
            coverage: self.params.coverage,
            tolerate: rule.and_then(|rule| rule.tolerate),
            method: rule.and_then(|rule| rule.method).unwrap_or(self.params.method),
        }
    }

    /// The rule that makes the group of this name.
    pub fn rule_of(&self, group: &str) -> Option<&GroupRule> {
        self.params.groups.get(self.index_of(group)?)
    }

    /// The label of the group with this name, if its rule has one.
    pub fn label_of(&self, group: &str) -> Option<String> {
        let at = self.index_of(group)?;
        let label = self.params.groups[at].label.as_ref()?;
        let Some(name) = &self.groups[at].name else { return Some(label.clone()) };
        let values = name.fit(group)?;
        let fill = |text: String, (name, value): (&String, &&str)| text.replace(&format!("{{{name}}}"), value);
        let filled = name.names().iter().zip(&values).fold(label.clone(), fill);
        Some(if filled == *label { format!("{label} {}", values.join(" ")) } else { filled })
    }

    fn index_of(&self, group: &str) -> Option<usize> {
        let made =
            || self.groups.iter().position(|compiled| compiled.name.as_ref().is_some_and(|n| n.fit(group).is_some()));
        self.by_name.get(group).copied().or_else(made)
    }
}

/// A character in a pattern that no channel can contain.
fn impossible(pattern: &str) -> Option<char> {
    let filled = Template::parse(pattern).and_then(Result::ok).map(|template| template.fill(|_| "x".into()));
    let of_globs = |letter: &char| "*?[]!".contains(*letter);
    let plain = filled.unwrap_or_else(|| pattern.to_owned());
    plain.chars().filter(|letter| !of_globs(letter)).find(|letter| Channel::new(&letter.to_string()).is_err())
}

fn fits(globs: &[Glob], text: &str) -> bool {
    globs.iter().any(|glob| glob.matches(text))
}

/// Why the patterns of a group rule are refused. The message follows the rule's name.
#[derive(Debug, thiserror::Error)]
enum GroupError {
    #[error("channels is empty; write for instance [\"**/temp\"]")]
    NoChannels,
    #[error("{text:?} is not a valid glob: {}", error.msg)]
    Glob { text: String, error: PatternError },
    #[error("{text:?}: {error}")]
    ChannelTemplate { text: String, error: TemplateError },
    #[error("either all channels have the same {{names}}, or none has any")]
    MixedPlaceholders,
    #[error(transparent)]
    NameTemplate(#[from] TemplateError),
    #[error("its name has {{{name}}}, and its channels have not")]
    UnknownPlaceholder { name: String },
}

impl Compiled {
    fn of(rule: &GroupRule, edition: Edition) -> Result<Self, GroupError> {
        if rule.channels.is_empty() {
            return Err(GroupError::NoChannels);
        }
        let glob = |text: &String| Glob::new(text).map_err(|error| GroupError::Glob { text: text.clone(), error });
        let mut channels = Vec::new();
        let mut templates = Vec::new();
        for text in &rule.channels {
            // Edition 1 has no templates: braces were letters, which no channel has.
            if edition > Edition::FIRST
                && let Some(template) = Template::parse(text)
            {
                templates.push(template.map_err(|error| GroupError::ChannelTemplate { text: text.clone(), error })?)
            } else {
                channels.push(glob(text)?)
            }
        }
        let nodes = rule.nodes.iter().map(glob).collect::<Result<Vec<_>, _>>()?;
        let Some(first) = templates.first() else { return Ok(Self { channels, templates, name: None, nodes }) };
        let sorted = |template: &Template| {
            let mut names = template.names().to_vec();
            names.sort();
            names
        };
        if !channels.is_empty() || templates.iter().any(|template| sorted(template) != sorted(first)) {
            return Err(GroupError::MixedPlaceholders);
        }
        let named = Template::of_name(&rule.name, first)?;
        match named.names().iter().find(|name| !first.names().contains(name)) {
            Some(name) => Err(GroupError::UnknownPlaceholder { name: name.clone() }),
            None => Ok(Self { channels, templates, name: Some(named), nodes }),
        }
    }

    /// The name of the group that a channel is in by this rule.
    fn group<'a>(&self, rule: &'a GroupRule, channel: &str) -> Option<Cow<'a, str>> {
        if fits(&self.channels, channel) {
            return Some(Cow::Borrowed(&rule.name));
        }
        let name = self.name.as_ref()?;
        self.templates.iter().find_map(|template| {
            let values = template.fit(channel)?;
            let value = |name: &str| {
                let at = template.names().iter().position(|known| known == name);
                at.map(|at| values[at].to_owned()).unwrap_or_default()
            };
            Some(Cow::Owned(name.fill(value)))
        })
    }
}

impl Default for Rules {
    fn default() -> Self {
        Self::new(FusionParams::default()).expect("the defaults are sound")
    }
}

fn index_of(groups: &[GroupRule]) -> RuleIndex {
    let mut index = RuleIndex::default();
    for (at, rule) in groups.iter().enumerate() {
        for node in rule.nodes.iter().map(String::as_str).chain(rule.nodes.is_empty().then_some("*")) {
            rule.channels.iter().for_each(|channel| index.add(at, node, channel));
        }
    }
    index
}

impl PartialEq for Rules {
    fn eq(&self, other: &Self) -> bool {
        (Arc::ptr_eq(&self.params, &other.params) || self.params == other.params)
            && self.recorded == other.recorded
            && self.groups.iter().zip(&*other.groups).all(|(ours, theirs)| ours.nodes == theirs.nodes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::derived::Operation;

    #[test]
    fn a_rule_that_is_wrong_is_named() {
        let refused = |groups: Vec<GroupRule>, sensors: Vec<SensorRule>| {
            Rules::new(FusionParams { groups, sensors, ..FusionParams::default() }).unwrap_err().to_string()
        };
        let hall = GroupRule { name: "hall".into(), channels: vec!["**/temp".into()], ..GroupRule::default() };
        assert!(refused(vec![hall.clone(), hall.clone()], vec![]).contains("a name of its own"));
        assert!(
            refused(vec![GroupRule { channels: vec!["[".into()], ..hall.clone() }], vec![])
                .contains("is not a valid glob")
        );
        assert!(refused(vec![GroupRule { channels: vec![], ..hall }], vec![]).contains("channels is empty"));
        let exclude = vec!["load/[".to_owned()];
        let wrong = Rules::new(FusionParams { exclude, ..FusionParams::default() }).unwrap_err().to_string();
        assert!(wrong.starts_with("exclude: \"load/[\" is not a valid glob"), "{wrong}");
        let sensor = SensorRule { sensors: "temp".into(), min: Some(2.0), max: Some(1.0), ..SensorRule::default() };
        assert_eq!(refused(vec![], vec![sensor]), "sensors \"temp\": min must be below max");
    }

    #[test]
    fn defaults_are_not_written() {
        let read = |text: &str| serde_json::from_str::<FusionParams>(text).unwrap();
        assert_eq!(serde_json::to_string(&FusionParams::default()).unwrap(), r#"{"edition":5}"#);
        assert_eq!(read(r#"{"edition":5}"#), FusionParams::default());
        assert_eq!(read("{}"), FusionParams { edition: Edition::FIRST, ..FusionParams::default() });
        let newer = Rules::new(read(r#"{"edition":6}"#)).unwrap_err().to_string();
        assert_eq!(newer, "fusion: edition 6 is newer than this program; take a newer one");
    }

    #[test]
    fn readings_share_their_age_unless_walk_is_set_or_the_document_is_older() {
        for (text, walk, shares_age) in [
            (r#"{"edition":5}"#, 0.1, true),
            (r#"{"edition":5,"walk":0.1}"#, 0.1, false),
            (r#"{"edition":5,"walk":0.0}"#, 0.0, false),
            (r#"{"edition":4}"#, 0.1, false),
        ] {
            let params: FusionParams = serde_json::from_str(text).unwrap();
            assert_eq!(serde_json::to_string(&params).unwrap(), text);
            let terms = Rules::new(params).unwrap().terms(None);
            assert_eq!((terms.walk, terms.shares_age), (walk, shares_age), "{text}");
        }
    }

    /// Version 0.1.1 rejects a document with an unknown operation in `derived`.
    #[test]
    fn newer_operations_are_written_beside_the_derived_values() {
        let rule = |operation: Operation| DerivedRule {
            name: operation.as_str().into(),
            operation,
            of: vec!["a".into(), "b".into()],
            quantity: None,
        };
        let operations = [Operation::AbsoluteHumidity, Operation::Sum, Operation::VapourPressureDeficit];
        let params = FusionParams { derived: operations.map(rule).into(), ..FusionParams::default() };
        let json = serde_json::to_value(&params).unwrap();
        assert_eq!(json["derived"], serde_json::json!([{"name": "sum", "operation": "sum", "of": ["a", "b"]}]));
        assert_eq!(serde_json::from_value::<FusionParams>(json).unwrap(), params);
    }

    /// Earlier versions reject unknown fields inside a rule, but ignore them elsewhere.
    #[test]
    fn kinds_are_written_beside_the_rules() {
        let door = GroupRule { kind: Some(Kind::State), ..hall() };
        let vane = SensorRule { sensors: "vane".into(), kind: Some(Kind::Direction), ..SensorRule::default() };
        let params = FusionParams { groups: vec![hall(), door], sensors: vec![vane], ..FusionParams::default() };
        let text = serde_json::to_string(&params).unwrap();
        assert!(
            text.contains(r#""group_kinds":{"1":"state"},"#) && text.contains(r#""sensor_kinds":{"0":"direction"}"#)
        );
        assert!(!text.contains(r#""kind""#), "{text}");
        assert_eq!(serde_json::from_str::<FusionParams>(&text).unwrap(), params);
    }

    #[test]
    fn newer_settings_are_written_beside_the_rules() {
        let ttl = Some(Ttl::try_from("2h".to_owned()).unwrap());
        let record =
            Record { offset: -0.7, gain: 1.01, scatter: Some(0.1), shared_sigma: Some(0.2), range: Some([1.0, 9.0]) };
        let sensor = SensorRule { ttl, reference: Some(true), ..record.to_rule("a/temp".into()) };
        let groups = vec![GroupRule { ttl, shared_sigma: Some(0.5), ..hall() }];
        let params = FusionParams { groups, sensors: vec![sensor], ..FusionParams::default() };
        let json = serde_json::to_value(&params).unwrap();
        assert_eq!(json["groups"], serde_json::json!([{"name": "hall", "channels": ["**/temp"]}]));
        assert_eq!(json["sensors"], serde_json::json!([{"sensors": "a/temp"}]));
        assert_eq!(serde_json::from_value::<FusionParams>(json).unwrap(), params);
    }

    #[test]
    fn a_ttl_is_that_of_the_sensor_or_else_the_longest_of_its_groups() {
        let ttl = |text: &str| Some(Ttl::try_from(text.to_owned()).unwrap());
        let slow = GroupRule { name: "slow".into(), channels: vec!["radio/*".into()], ttl: ttl("2h"), ..hall() };
        let sensors = vec![SensorRule { sensors: "wired/temp".into(), ttl: ttl("1s"), ..SensorRule::default() }];
        let groups = vec![GroupRule { ttl: ttl("1m"), ..hall() }, slow];
        let rules = Rules::new(FusionParams { groups, sensors, ..FusionParams::default() }).unwrap();
        let (region, node) = (RegionId::new("eu").unwrap(), NodeId::new("gw-1").unwrap());
        let of = |channel: &str| rules.ttl_ms(&region, &node, &Channel::new(channel).unwrap());
        assert_eq!(["wired/temp", "radio/temp", "a/temp", "a/hum"].map(of), [1000, 7_200_000, 60_000, 300_000]);
    }

    fn hall() -> GroupRule {
        GroupRule { name: "hall".into(), channels: vec!["**/temp".into()], ..GroupRule::default() }
    }

    #[test]
    fn a_group_is_called_by_its_label() {
        let labelled = |name: &str, channel: &str, label: &str| GroupRule {
            name: name.into(),
            label: Some(label.into()),
            channels: vec![channel.into()],
            ..GroupRule::default()
        };
        let groups = vec![
            labelled("hall", "hall/*", "Kühlhaus {Nord}"),
            labelled("rooms", "{room}/**/temp", "Raum"),
            labelled("climate/{floor}-{room}", "{floor}/{room}/hum", "{room} (Etage {floor})"),
        ];
        let params = FusionParams { groups, ..FusionParams::default() };
        let rules = Rules::new(params.clone()).unwrap();
        assert_eq!(rules.label_of("hall").as_deref(), Some("Kühlhaus {Nord}"));
        assert_eq!(rules.label_of("rooms/attic").as_deref(), Some("Raum attic"));
        assert_eq!(rules.label_of("climate/2-east").as_deref(), Some("east (Etage 2)"));
        assert_eq!(rules.label_of("main"), None);
        assert!(!serde_json::to_string(&params).unwrap().contains("label"), "gateways of earlier versions refuse it");
        let refused = |label: &str| {
            let groups = vec![labelled("hall", "hall/*", label)];
            Rules::new(FusionParams { groups, ..FusionParams::default() }).unwrap_err().to_string()
        };
        assert_eq!(refused("a\nb"), r#"group "hall": its label has '\n' in it; a label is one line of text"#);
        assert!(refused("").contains("leave it out") && refused(&"ü".repeat(101)).contains("has 101 characters"));
    }

    #[test]
    fn a_rule_that_cannot_match_gives_a_warning() {
        let doubts = |channel: &str, unit: &str| {
            let rule = GroupRule { channels: vec![channel.into()], unit: Some(unit.into()), ..hall() };
            Rules::new(FusionParams { groups: vec![rule], ..FusionParams::default() })
                .unwrap()
                .warnings()
                .into_iter()
                .map(|warning| warning.text)
                .collect::<Vec<_>>()
                .join("\n")
        };
        assert_eq!(doubts("cold/*/temp[12]", "ºC") + &doubts("{room}/**/temp", "K"), "");
        assert!(doubts("cold/a/temp, cold/b/temp", "°C").contains("each pattern as a text of its own"));
        assert!(doubts("gw-1:cold/*/temp", "°C").contains("nodes = [...]"));
        assert!(doubts("cold/*/temp ", "°C").contains("no channel has ' '"));
        assert!(doubts("**/temp", "bananas").contains("\"bananas\" is not known"));
    }

    fn group_of(rule: GroupRule, channel: &str) -> Option<String> {
        let rules = Rules::new(FusionParams { groups: vec![rule], ..FusionParams::default() }).unwrap();
        let (node, channel) = (NodeId::new("gw-1").unwrap(), Channel::new(channel).unwrap());
        rules.groups_of(&node, &channel).next().map(|(name, _)| name.into_owned())
    }

    #[test]
    fn one_rule_makes_a_group_of_each_room() {
        let rooms = GroupRule { name: "rooms".into(), channels: vec!["{room}/**/temp".into()], ..GroupRule::default() };
        assert_eq!(group_of(rooms.clone(), "lobby/north/temp").as_deref(), Some("rooms/lobby"));
        assert_eq!(group_of(rooms.clone(), "lobby/hum"), None);
        let named = GroupRule { name: "climate of {room}".into(), tolerate: Some(0), ..rooms.clone() };
        assert_eq!(group_of(named.clone(), "lobby/temp").as_deref(), Some("climate of lobby"));
        let rules = Rules::new(FusionParams { groups: vec![hall(), named], ..FusionParams::default() }).unwrap();
        assert_eq!(rules.terms(Some("climate of kitchen")).tolerate, Some(0));
        assert_eq!(rules.terms(Some("hall")).tolerate, None);
        let why = |channels: &[&str], name: &str| {
            let channels = channels.iter().map(|text| (*text).to_owned()).collect();
            let rule = GroupRule { name: name.into(), channels, ..GroupRule::default() };
            Rules::new(FusionParams { groups: vec![rule], ..FusionParams::default() }).unwrap_err().to_string()
        };
        assert!(why(&["{room}/temp", "temp"], "rooms").contains("either all channels have the same {names}"));
        assert!(why(&["{room}/temp"], "{floor}").contains("its name has {floor}"));
        assert!(why(&["{room/temp"], "rooms").contains("{ without }"));
    }
}
