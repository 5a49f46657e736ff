//! Validation of `[fusion]`, and of the units of local sources and groups.

use std::time::Duration;

use crate::declare::{Ranges, outside, settings};
use crate::duration::Span;
use crate::findings::Findings;
use crate::sources::SourceConfig;
use sensorctl_fusion::derived::DerivedRule;
use sensorctl_fusion::interval::Method;
use sensorctl_fusion::params::{Edition, FusionParams, GroupRule, Rules, SensorRule};
use sensorctl_fusion::units::Conversion;
use sensorctl_values::id::{Channel, NodeId};

settings! {
    pub struct RawFusion {
        pub ttl: Span = Span::millis(FusionParams::default().ttl_ms); within Span::millis(10)..=Span::days(365),
        #[serde(skip_serializing_if = "Option::is_none")]
        pub walk: Option<f64> = None,
        pub coverage: f64 = FusionParams::default().coverage,
        pub method: Method = FusionParams::default().method,
        pub exclude: Vec<String> = FusionParams::default().exclude,
        pub in_checkpoints: bool = true,
        pub diagnose: bool = FusionConfig::default().diagnose,
        pub drift_after: Span = Span(FusionConfig::default().drift_after); within Span::secs(1)..=Span::days(365),
        pub battery_quantity: String = FusionConfig::default().battery_quantity,
        pub battery_min: f64 = FusionConfig::default().battery_min,
        pub smoothing: f64 = FusionConfig::default().smoothing; within 0.0..=1000.0,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub group: Vec<GroupRule> = Vec::new(),
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub sensor: Vec<SensorRule> = Vec::new(),
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub derived: Vec<DerivedRule> = Vec::new(),
    }
}

/// Validates the section, and the units that the `sources` of the gateway `node` feed into its groups.
pub(crate) fn check(
    r: &RawFusion,
    node: &str,
    sources: &[SourceConfig],
    f: &mut Findings<'_>,
) -> (Rules, FusionConfig) {
    r.check_ranges("fusion", f);
    let walk = r.walk.unwrap_or(FusionParams::default().walk);
    if let Some((key, why)) = outside("walk", &walk, 0.0..=1000.0) {
        f.add(&["fusion", key], why);
    }
    if !(r.coverage > 0.0 && r.coverage <= 1000.0) {
        f.add(&["fusion", "coverage"], format!("is {}; it must be above 0 and at most 1000", r.coverage));
    }
    if !r.battery_min.is_finite() || r.battery_min < 0.0 {
        f.add(&["fusion", "battery_min"], format!("is {}; it must not be negative", r.battery_min));
    }

    let params = FusionParams {
        edition: Edition::SEVENTH,
        ttl_ms: r.ttl.0.as_millis() as u64,
        walk,
        is_default_walk_set: r.walk == Some(FusionParams::default().walk),
        coverage: r.coverage,
        method: r.method,
        groups: r.group.clone(),
        sensors: r.sensor.clone(),
        derived: r.derived.clone(),
        exclude: r.exclude.clone(),
    };
    let rules = match Rules::new(params) {
        Ok(rules) => rules,
        // `walk` or `coverage` is out of range, which was reported above.
        Err(error) if error.rule == "fusion" => Rules::default(),
        Err(error) => {
            let (key, index) = position_of(&error.rule, r);
            f.add(&["fusion", key, &index.to_string()], format!("is refused: {error}"));
            Rules::default()
        }
    };
    for why in unit_conflicts(node, sources, &rules) {
        f.add(&["fusion", "group"], why);
    }

    let config = FusionConfig {
        diagnose: r.diagnose,
        drift_after: r.drift_after.0,
        battery_quantity: r.battery_quantity.clone(),
        battery_min: r.battery_min,
        smoothing: r.smoothing,
    };
    (rules, config)
}

/// Warns of rules that are valid but probably unintended.
pub(crate) fn warn(r: &RawFusion, rules: &Rules, f: &mut Findings<'_>) {
    for warning in rules.warnings() {
        f.warn_at(
            &["fusion", "group", &warning.group.to_string(), warning.setting],
            format!("fusion.{}", warning.text),
        );
    }

    for (index, group) in r.group.iter().enumerate() {
        for text in &group.nodes {
            if let Some(character) = impossible_character(text, |character| NodeId::new(character).is_ok()) {
                let why = format!(
                    "fusion.group {:?}: no gateway has {character:?} in its name, so {text:?} matches none",
                    group.name
                );
                f.warn_at(&["fusion", "group", &index.to_string(), "nodes"], why);
            }
        }
    }

    let is_channel = |character: &str| Channel::new(character).is_ok();
    for (index, rule) in r.sensor.iter().enumerate() {
        let channel = rule.sensors.split_once(':').map_or(rule.sensors.as_str(), |(_, channel)| channel);
        if let Some(character) = impossible_character(channel, is_channel) {
            let why = format!("fusion.sensor: no channel has {character:?}, so {:?} matches none", rule.sensors);
            f.warn_at(&["fusion", "sensor", &index.to_string(), "sensors"], why);
        }
        if let Some(date) = &rule.date
            && rule.has_record()
            && rule.holds_from().is_none()
        {
            let why = format!(
                "fusion.sensor {:?}: {date:?} is not a date, so the calibration applies to all times; write 2026-01-31",
                rule.sensors
            );
            f.warn_at(&["fusion", "sensor", &index.to_string(), "date"], why);
        }
    }

    for (index, text) in r.exclude.iter().enumerate() {
        if let Some(character) = impossible_character(text, is_channel) {
            let why = format!("fusion.exclude: no channel has {character:?}, so {text:?} excludes none");
            f.warn_at(&["fusion", "exclude", &index.to_string()], why);
        }
    }
}

/// Warns of derived values whose inputs are not groups of the same file.
pub(crate) fn warn_of_inputs(r: &RawFusion, rules: &Rules, f: &mut Findings<'_>) {
    // Rejected rules have no groups to look up.
    for (index, rule) in r.derived.iter().enumerate().filter(|(_, rule)| rules.params().derived.contains(rule)) {
        for group in rules.unknown_inputs(rule) {
            let why = format!(
                "fusion.derived {:?}: no [[fusion.group]] is called {group:?}, so it has no such input",
                rule.name
            );
            f.warn_at(&["fusion", "derived", &index.to_string(), "of"], why);
        }
    }
}

/// The first literal character of a glob that `is_allowed` rejects, and that therefore no name can match.
fn impossible_character(glob: &str, is_allowed: impl Fn(&str) -> bool) -> Option<char> {
    glob.chars().find(|character| !"*?[]!".contains(*character) && !is_allowed(&character.to_string()))
}

/// The list that contains a rejected rule, and its index there.
fn position_of(rule: &str, fusion: &RawFusion) -> (&'static str, usize) {
    if let Some(index) = fusion.derived.iter().rposition(|derived| rule == format!("derived {:?}", derived.name)) {
        return ("derived", index);
    }
    // If two groups have the same name, the second is the rejected one.
    if let Some(index) = fusion.group.iter().rposition(|group| rule == format!("group {:?}", group.name)) {
        return ("group", index);
    }
    if rule == "exclude" {
        return ("exclude", 0);
    }

    let index = fusion.sensor.iter().position(|sensor| rule == format!("sensors {:?}", sensor.sensors));
    ("sensor", index.unwrap_or_default())
}

/// Local sources that feed a group in a unit that does not convert to the group's.
fn unit_conflicts(node: &str, sources: &[SourceConfig], rules: &Rules) -> Vec<String> {
    let Ok(node) = NodeId::new(node) else { return Vec::new() };
    let mut found = Vec::new();
    for source in sources {
        for (channel, unit) in source.channels() {
            let Ok(channel) = Channel::new(&channel) else { continue };
            for (_, group) in rules.groups_of(&node, &channel) {
                let Some(wanted) = &group.unit else { continue };
                if let Err(error) = Conversion::between(Some(&unit), wanted) {
                    let source = source.name();
                    let name = &group.name;
                    found.push(format!("{name} takes {channel} of source {source}, but {error}"));
                }
            }
        }
    }
    found
}

/// A node's local fusion settings, beyond the agreed ones.
#[derive(Clone, Debug, PartialEq)]
pub struct FusionConfig {
    /// Whether own sensors are watched, and readings of faulty ones marked.
    pub diagnose: bool,
    /// The window for detecting drift and stuck values: half a day.
    pub drift_after: Duration,
    /// The quantity of battery sensors. Their sibling sensors are assumed to run on that battery.
    pub battery_quantity: String,
    /// Below this a battery is low; 0 for never.
    pub battery_min: f64,
    /// Process noise, in the estimates' own standard uncertainties per root second; 0 disables smoothing.
    pub smoothing: f64,
}

impl Default for FusionConfig {
    fn default() -> Self {
        Self {
            diagnose: true,
            drift_after: Duration::from_secs(12 * 3600),
            battery_quantity: "voltage".into(),
            battery_min: 0.0,
            smoothing: 0.0,
        }
    }
}
