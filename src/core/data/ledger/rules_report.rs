//! `@rules`: tells all other gateways which rules a gateway uses, and the state of its receivers.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::data::alarm::incident::Incident;
use crate::data::alarm::losses::ListedStops;
use crate::data::alarm::notification::ReceiverStates;
use crate::data::alarm::rule::{NAME_BYTES_MAX, Rule};
use crate::data::alarm::state::is_zero;
use crate::data::ledger::rules::{ALARM, DERIVED, GROUP, RuleSet, SENSOR};
use sensorctl_fusion::params::{FusionParams, Rules};
use sensorctl_values::id::{Hash, NodeId, RegionId};

/// The channel of [`RulesReport`].
pub const CHANNEL: &str = "@rules";
/// The name under which the settings of `[fusion]` are listed among the rules of a file.
pub(crate) const SETTINGS: &str = "[fusion]";
/// Maximum number of a file's rules listed individually, so that a report fits into a value. The rest count as
/// settings.
const LISTED_MAX: usize = 200;
/// Maximum number of rules that a leader lists as unmatched, and as unreachable.
pub(crate) const WARNINGS_MAX: usize = 16;
/// Maximum size of the list of firing rules, in bytes: room for the 512 alarms of a region, with names of 25 bytes.
pub(crate) const FIRING_BYTES_MAX: usize = 16 * 1024;
/// Maximum size of the lists of silenced and of acknowledged rules, in bytes. The alarms of further rules count as neither.
pub(crate) const HANDLED_BYTES_MAX: usize = 2 * 1024;

/// What a gateway reports. One that has no rules of any kind publishes none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RulesReport {
    /// The number of the agreed rules that it uses.
    pub number: u64,
    /// Why it cannot use newer ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// A digest of each rule of its file that no agreed rule replaces, by kind and name: `alarm too warm`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub file: BTreeMap<String, String>,
    #[serde(flatten)]
    pub receivers: ReceiverStates,
    /// Rule warnings, reported by the region's leader. While there is no leader, other gateways list their undelivered
    /// alarms here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flaws: Option<RuleWarnings>,
    /// From a region's leader, or from each of its gateways while it has none: the number of firing alarms, by rule.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ringing: BTreeMap<String, u64>,
    /// How many of those are silenced, by rule.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub silenced: BTreeMap<String, u64>,
    /// How many of those that are not silenced are acknowledged, by rule.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub acknowledged: BTreeMap<String, u64>,
    /// From the same gateways, for senders in other regions: whether each firing alarm is acknowledged, by its handle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) firing: Option<Vec<(u32, bool)>>,
    /// The incidents that it asks their regions to merge, and those of lost regions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) incidents: Vec<Incident>,
    /// How many of those of lost regions did not fit.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) omitted_incidents: u64,
    /// Only from a region's leader: each gateway's last committed request to merge.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) resumed: BTreeMap<NodeId, u64>,
    /// Whether the gateway cannot deliver a firing alarm of a region that is down.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) degraded: bool,
    #[serde(flatten)]
    pub(crate) stops: ListedStops,
}

impl RulesReport {
    /// Whether its gateway evaluates the alarms of its region. The empty `ringing` of any other says nothing.
    pub fn counts_alarms(&self) -> bool {
        self.flaws.is_some() || self.firing.is_some() || !self.ringing.is_empty()
    }

    /// Whether it says more than which rules its gateway uses.
    pub(crate) fn is_about_alarms(&self) -> bool {
        *self != Self { number: self.number, refused: self.refused.clone(), file: self.file.clone(), ..Self::default() }
    }
}

/// Alarm rules that are ineffective in a region: they match nothing, or cannot reach a receiver.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuleWarnings {
    /// Rules for all regions that match nothing in this one.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unmatched: BTreeSet<String>,
    /// Rules that name this region but match nothing in it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unmatched_here: BTreeSet<String>,
    /// Those of both lists that watch sensors or groups, and have matched nothing for longer than a grace time.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub overdue: BTreeSet<String>,
    /// Rules with a receiver that no running gateway has, and that receiver's name (empty if there is no receiver at
    /// all).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unreachable: BTreeMap<String, String>,
    /// The receivers that a firing alarm cannot reach, each with the rule of one such alarm.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub undelivered: BTreeMap<String, String>,
    /// True if each of those alarms reaches another receiver.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reaches_others: bool,
    /// True if a rule in this region watches for lost regions or gateways. Sites that have this region as their hub
    /// then do not report such losses themselves.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reports_lost: bool,
}

impl RuleWarnings {
    /// The undelivered receivers, each with a rule, that fit into a report.
    pub(crate) fn listed(undelivered: BTreeMap<&String, &String>) -> BTreeMap<String, String> {
        undelivered.into_iter().take(WARNINGS_MAX).map(|(receiver, rule)| (receiver.clone(), rule.clone())).collect()
    }
}

/// The digests of [`RulesReport::file`].
pub(crate) fn digests(
    fusion: &Rules,
    alarms: &[Rule],
    agreed: &RuleSet,
    region: &RegionId,
) -> BTreeMap<String, String> {
    let params = fusion.params();
    let groups = params.groups.iter().map(|rule| (GROUP, &rule.name, digest(rule)));
    let sensors = params.sensors.iter().map(|rule| (SENSOR, &rule.sensors, digest(rule)));
    let derived = params.derived.iter().map(|rule| (DERIVED, &rule.name, digest(rule)));
    let all = alarms.iter().map(|rule| (ALARM, &rule.name, digest(rule))).chain(groups).chain(derived).chain(sensors);
    let mut counting = all.filter(|(kind, name, _)| !agreed.has(kind, name, region));

    let listed = counting.by_ref().take(LISTED_MAX).map(|(kind, name, digest)| {
        let short_name = &name[..name.ceil_char_boundary(NAME_BYTES_MAX)];
        (format!("{kind} {short_name}"), digest)
    });
    let mut digests: BTreeMap<String, String> = listed.collect();

    let others: Vec<_> = counting.collect();
    let settings = FusionParams { groups: Vec::new(), sensors: Vec::new(), derived: Vec::new(), ..params.clone() };
    if settings != FusionParams::default() || !others.is_empty() {
        // The edition is no setting: equal files have equal digests during an upgrade.
        digests.insert(SETTINGS.to_owned(), digest(&(settings.in_fourth_edition(), others)));
    }
    digests
}

fn digest(rule: &impl Serialize) -> String {
    Hash::of(serde_json::to_string(rule).expect("a rule is JSON").as_bytes()).short().to_string()
}
