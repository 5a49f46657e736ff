//! `[[alarm]]`: alarm rules.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::duration::Span;
use crate::error::did_you_mean;
use crate::findings::Findings;
use crate::fusion::RawFusion;
use crate::receivers::{self, SendConfig};
use sensorctl_core::data::alarm::rule::{CheckedRule, Rule, Severity, When};

/// Maximum number of rules in a file, since they are gossiped in one message.
const RULES_MAX: usize = 64;

/// An `[[alarm]]` table before validation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawAlarm {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sensor: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quantity: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub above: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub below: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when: Option<When>,
    #[serde(rename = "for")]
    pub delay: Span,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub send: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repeat: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub escalate: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub escalate_after: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen_for: Option<Span>,
}

impl RawAlarm {
    pub(crate) fn rule(&self) -> Rule {
        let raw = self.clone();
        let ms = |span: Span| u64::try_from(span.0.as_millis()).unwrap_or(u64::MAX);
        Rule {
            name: raw.name,
            group: raw.group,
            sensor: raw.sensor,
            gateway: raw.gateway,
            region: raw.region,
            quantity: raw.quantity,
            above: raw.above,
            below: raw.below,
            until: raw.until,
            unit: raw.unit,
            when: raw.when,
            send: raw.send,
            severity: raw.severity,
            escalate: raw.escalate,
            for_ms: ms(raw.delay),
            repeat_ms: raw.repeat.map(ms),
            escalate_after_ms: raw.escalate_after.map(ms),
            seen_for_ms: raw.seen_for.map(ms),
        }
    }

    pub(crate) fn of(rule: Rule) -> Self {
        Self {
            name: rule.name,
            group: rule.group,
            sensor: rule.sensor,
            gateway: rule.gateway,
            region: rule.region,
            quantity: rule.quantity,
            above: rule.above,
            below: rule.below,
            until: rule.until,
            unit: rule.unit,
            when: rule.when,
            send: rule.send,
            severity: rule.severity,
            escalate: rule.escalate,
            delay: Span::millis(rule.for_ms),
            repeat: rule.repeat_ms.map(Span::millis),
            escalate_after: rule.escalate_after_ms.map(Span::millis),
            seen_for: rule.seen_for_ms.map(Span::millis),
        }
    }
}

/// Validates all alarms.
pub(crate) fn check(alarms: &[RawAlarm], f: &mut Findings<'_>) -> Vec<CheckedRule> {
    let mut names = BTreeSet::new();
    let mut rules = Vec::new();
    for (index, alarm) in alarms.iter().enumerate() {
        let index = index.to_string();
        if !alarm.name.is_empty() && !names.insert(&alarm.name) {
            f.add(&["alarm", &index, "name"], "is used by another alarm; give each a name of its own");
        }
        match alarm.rule().check() {
            Ok(rule) => rules.push(rule),
            Err(error) => f.add(&["alarm", &index, error.key], error.why),
        }
    }
    if alarms.len() > RULES_MAX {
        f.add(&["alarm"], format!("appears {} times; at most {RULES_MAX} are allowed", alarms.len()));
    }
    rules
}

/// Warns of alarms that may match nothing or reach no receiver. `regions` are those that the file names.
pub(crate) fn warn(
    alarms: &[RawAlarm],
    sends: &[SendConfig],
    fusion: &RawFusion,
    regions: &[&str],
    f: &mut Findings<'_>,
) {
    if let Some(index) = sends.iter().position(|send| send.heartbeat.is_some())
        && !alarms.iter().any(|alarm| alarm.when == Some(When::Unhealthy))
    {
        let why = "goes on while a disk or an output fails: to hear of that, have an alarm with gateway = \"*\" and \
                   when = \"unhealthy\" in this file or in the agreed rules";
        f.warn(&["send", &index.to_string(), "heartbeat"], why);
    }

    for (index, alarm) in alarms.iter().enumerate() {
        let index = index.to_string();
        for why in alarm.send.iter().filter_map(|name| receivers::unknown(name, sends)) {
            f.warn(&["alarm", &index, "send"], why);
        }
        for why in alarm.escalate.iter().filter_map(|name| receivers::unknown(name, sends)) {
            f.warn(&["alarm", &index, "escalate"], why);
        }
        if let Some(time) = receivers::time_without(&alarm.send, sends) {
            let why =
                format!("has no receiver in this file on {time}: an alarm then waits until a receiver's `hours` begin");
            f.warn(&["alarm", &index, "send"], why);
        }

        if let Some(why) = alarm.group.as_deref().and_then(|group| unknown_group(group, fusion, regions)) {
            f.warn(&["alarm", &index, "group"], why);
        }
    }
}

/// Why an alarm on this group may match nothing.
fn unknown_group(group: &str, fusion: &RawFusion, regions: &[&str]) -> Option<String> {
    let derived = fusion.derived.iter().map(|rule| rule.name.as_str());
    let known: Vec<&str> = fusion.group.iter().map(|rule| rule.name.as_str()).chain(derived).collect();

    let is_pattern = group.contains(['*', '?', '[']);
    let may_be_generated = known
        .iter()
        .any(|name| name.contains('{') || group.strip_prefix(*name).is_some_and(|rest| rest.starts_with('/')));
    if is_pattern || may_be_generated || regions.contains(&group) || known.contains(&group) {
        return None;
    }

    let hint = did_you_mean(group, &known);
    Some(format!("is {group:?}, which is not a group in this file: it must be among the agreed rules{hint}"))
}
