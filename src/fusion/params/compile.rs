//! Checks the parameters, and compiles their patterns into [`Rules`].

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::calibration::Record;
use crate::derived::Derived;
use crate::params::groups::Compiled;
use crate::params::index::RuleIndex;
use crate::params::{Edition, FusionParams, GroupRule, Retention, Rules, SensorRule, Ttl};
use crate::partial::NUMBER_MAX;
use sensorctl_values::pattern::{Glob, Pattern};
use sensorctl_values::spelling::{check_label, written};

/// Why rules are refused. The operator must correct them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{rule}: {why}")]
pub struct RuleError {
    /// The group or sensor pattern.
    pub rule: String,
    /// What is wrong with it.
    pub why: String,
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
            let error = |why| group_error(rule, why);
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
            let pattern =
                compile_sensor(rule).map_err(|why| RuleError { rule: format!("sensors {:?}", rule.sensors), why })?;
            sensors.push(pattern);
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

        let are_in_range = (0.0..=1e3).contains(&params.walk) && params.coverage > 0.0 && params.coverage <= 1e3;
        if !are_in_range {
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
    pub fn with_gateways_of(&self, groups: &[GroupRule]) -> Result<Self, RuleError> {
        let compiled = groups
            .iter()
            .map(|rule| Compiled::of(rule, self.params.edition).map_err(|why| group_error(rule, why.to_string())));
        Ok(Self {
            groups: compiled.collect::<Result<_, _>>()?,
            group_index: Arc::new(index_of(groups)),
            ..self.clone()
        })
    }
}

fn group_error(rule: &GroupRule, why: String) -> RuleError {
    RuleError { rule: format!("group {:?}", rule.name), why }
}

/// Reads the pattern of a sensor's rule, and checks its numbers.
fn compile_sensor(rule: &SensorRule) -> Result<Pattern, String> {
    let pattern = Pattern::parse(&rule.sensors).map_err(|e| e.to_string())?;

    for (name, value) in [("sigma", rule.sigma), ("spread", rule.spread)] {
        if value.is_some_and(|value| !(value >= 0.0 && value.is_finite())) {
            return Err(format!("{name} must not be negative"));
        }
    }
    if rule.min.zip(rule.max).is_some_and(|(min, max)| min.partial_cmp(&max) != Some(std::cmp::Ordering::Less)) {
        return Err("min must be below max".into());
    }
    Record::check(rule).map_err(|why| why.to_string())?;
    Ok(pattern)
}

fn index_of(groups: &[GroupRule]) -> RuleIndex {
    let mut index = RuleIndex::default();
    for (at, rule) in groups.iter().enumerate() {
        for node in rule.nodes.iter().map(String::as_str).chain(rule.nodes.is_empty().then_some("*")) {
            for channel in &rule.channels {
                index.add(at, node, channel);
            }
        }
    }
    index
}
