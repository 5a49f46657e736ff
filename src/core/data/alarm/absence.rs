//! The last values of absent gateways count in their groups until their `ttl`, and may outvote the live sensors.
//!
//! Estimates cannot use liveness, since anyone must be able to recompute them. So the rules are evaluated again here,
//! without those values.
//!
//! Invariant: only a live sensor beyond a limit begins an alarm, and the values of absent gateways end none that lacks a
//! value.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::alarm::about::{About, Cause, DETAIL_CHARS_MAX, Observation};
use crate::data::alarm::evaluation::{evaluate_groups, is_member};
use crate::data::alarm::finding::{Finding, Findings, Verdict};
use crate::data::alarm::gap;
use crate::data::alarm::readers::are_of_same_sensor;
use crate::data::alarm::rule::Checked;
use crate::data::alarm::scene::Scene;
use crate::data::state::entry::Key;
use crate::id::NodeId;
use crate::reading::Reading;
use crate::time::Wall;

/// A gateway that is away for less than this may be restarting, so its last values still count.
pub const RESTART_MAX: Duration = Duration::from_secs(45);
/// Maximum number of gateways that a detail names.
const NAMED_MAX: usize = 3;

/// The gateways of a region whose values have stopped coming, or may have.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Absences {
    /// Those that have been lost for too long for a restart.
    pub lost: BTreeSet<NodeId>,
    /// All that are not known to run.
    pub missing: BTreeSet<NodeId>,
    /// Those that have restarted or returned during an alarm without a value.
    pub returned: BTreeMap<NodeId, Return>,
    /// The groups that have such an alarm.
    pub undecided: BTreeSet<About>,
}

/// A gateway's restart, or its return after it was lost.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Return {
    pub at: Wall,
    /// The start of the newest alarm without a value that had begun by then. Readings from before it are no news.
    pub alarm_since: Wall,
}

impl Absences {
    /// Corrects the findings about groups that are within their limits only by the values of absent gateways.
    pub(crate) fn qualify(&self, rules: &[Checked], scene: &Scene<'_>, found: &mut Findings) {
        if !self.lost.is_empty() {
            let is_lost = |key: &Key, _: &Reading| self.lost.contains(&key.origin);
            let absent = absent_sensors(is_lost, scene);
            let groups = LazyCell::new(|| scene.groups(rules));
            for (subject, live) in without(&absent, rules, scene).into_iter().flatten() {
                if let Some(finding) = found.get_mut(&subject)
                    && is_good_mean(&rules[subject.0], finding)
                    && has_excursion(&live, finding)
                {
                    let of_room = absent.iter().filter(|key| is_member(key, &subject.1, &groups));
                    let lost = of_room.map(|key| &key.origin).collect();
                    *finding = Finding { members: finding.members.take(), ..cannot_tell(live, &lost) };
                }
            }
        }

        // A new evaluator does not yet know which gateways are lost, and one that has returned has only its old values.
        let is_doubtful = |key: &Key, reading: &Reading| {
            self.missing.contains(&key.origin)
                || self.returned.get(&key.origin).is_some_and(|back| reading.time < back.alarm_since)
        };
        if !self.undecided.is_empty()
            && let Some(live) = without(&absent_sensors(is_doubtful, scene), rules, scene)
        {
            for (subject, finding) in found.iter_mut().filter(|((_, about), _)| self.undecided.contains(about)) {
                // Live sensors between the limit and `until` end no alarm, however good the old values are.
                let lacks_support = live.get(subject).is_none_or(|live| {
                    live.verdict == Verdict::Wrong
                        || (live.verdict == Verdict::Between && finding.verdict == Verdict::Right)
                });
                if lacks_support && is_good_mean(&rules[subject.0], finding) {
                    finding.verdict = Verdict::Unknown;
                }
            }
        }
    }
}

/// The finding about a group whose `live` sensors show an excursion. They may be the broken ones, so it has no value.
/// `lost` are the gateways of its other sensors.
fn cannot_tell(live: Finding, lost: &BTreeSet<&NodeId>) -> Finding {
    let shown = match live.observation.value {
        Some(value) => gap::describe_mean(value, live.observation.unit.as_deref()),
        None => live.observation.detail.as_deref().unwrap_or_default().to_owned(),
    };
    let named: Vec<&str> = lost.iter().take(NAMED_MAX).map(|node| node.as_str()).collect();
    let more = if lost.len() > NAMED_MAX { ", …" } else { "" };
    let detail = format!(
        "within the limit only by the last values of lost gateways ({}{more}); without them: {shown}",
        named.join(", ")
    );

    let observation = Observation {
        cause: Some(Cause::CannotTell),
        unit: live.observation.unit.clone(),
        detail: Some(detail.chars().take(DETAIL_CHARS_MAX).collect::<String>().into()),
        ..Observation::default()
    };
    Finding { observation, worst_excess: live.worst_excess.or(live.observation.excess()), ..live }
}

/// The sensors with a current reading that `is_absent` selects, and that no other gateway reads.
fn absent_sensors<'a>(is_absent: impl Fn(&Key, &Reading) -> bool, scene: &Scene<'a>) -> BTreeSet<&'a Key> {
    let live = LiveReaders::new(&is_absent, scene);
    let absent = scene
        .readings
        .iter()
        .filter(|(key, reading)| is_absent(key, reading) && scene.is_current(key, reading) && !live.read(key, reading));
    absent.map(|(key, _)| key).collect()
}

/// Whether a reading has outlasted its `ttl`, or is of a `lost` gateway.
pub fn has_stopped(lost: &BTreeSet<NodeId>, key: &Key, reading: &Reading, scene: &Scene<'_>) -> bool {
    lost.contains(&key.origin) || !scene.is_current(key, reading)
}

/// The channels that have stopped while another gateway reads their sensor.
pub fn replaced_sensors(lost: &BTreeSet<NodeId>, scene: &Scene<'_>) -> Vec<Key> {
    let live = LiveReaders::new(|key, _| lost.contains(&key.origin), scene);
    let stopped = scene.readings.iter().filter(|(key, reading)| has_stopped(lost, key, reading, scene));
    stopped.filter(|(key, reading)| live.read(key, reading)).map(|(key, _)| key.clone()).collect()
}

/// The channels with a usable and current value, by device. If a sensor has such a reader, its newest value counts,
/// whichever gateway has read that.
struct LiveReaders<'a>(BTreeMap<&'a str, Vec<(&'a Key, &'a Reading)>>);

impl<'a> LiveReaders<'a> {
    fn new(is_absent: impl Fn(&Key, &Reading) -> bool, scene: &Scene<'a>) -> Self {
        let is_live = |key: &Key, reading: &Reading| {
            !is_absent(key, reading) && reading.usable_value().is_some() && scene.is_current(key, reading)
        };
        let mut by_device: BTreeMap<&str, Vec<(&Key, &Reading)>> = BTreeMap::new();
        for (key, reading) in scene.readings {
            if let Some(device) = reading.device.as_deref().filter(|_| is_live(key, reading)) {
                by_device.entry(device).or_default().push((key, reading));
            }
        }
        Self(by_device)
    }

    /// Whether one of them reads the sensor of this reading.
    fn read(&self, key: &Key, reading: &Reading) -> bool {
        let of_device = reading.device.as_deref().and_then(|device| self.0.get(device));
        of_device.into_iter().flatten().any(|live| are_of_same_sensor(*live, (key, reading)))
    }
}

/// The findings about groups without the `absent` sensors. `None` if there are none.
fn without(absent: &BTreeSet<&Key>, rules: &[Checked], scene: &Scene<'_>) -> Option<Findings> {
    if absent.is_empty() {
        return None;
    }

    let readings: Vec<(Key, Reading)> =
        scene.readings.iter().filter(|(key, _)| !absent.contains(key)).cloned().collect();
    Some(evaluate_groups(rules, &Scene { readings: &readings, ..scene.clone() }))
}

/// Whether a finding has a value within the rule's limits, of sensors that can outvote each other.
fn is_good_mean(rule: &Checked, finding: &Finding) -> bool {
    rule.has_limit() && finding.is_of_mean && matches!(finding.verdict, Verdict::Right | Verdict::Between)
}

/// Whether the value of a group's `live` sensors is beyond a limit, or else that of a sensor which only the `whole` group
/// outvotes.
fn has_excursion(live: &Finding, whole: &Finding) -> bool {
    // Without a contradiction, a missing value has no grace only if a doubted reading is beyond the limit.
    let has_doubted_excursion =
        live.observation.cause == Some(Cause::CannotTell) && live.contradiction.is_none() && live.grace.is_zero();
    // Probes at 2.2 and 5.4 differ once the one between them is lost, but the room's value has counted both all along.
    let has_hidden_probe = live.worst_excess.is_some() && whole.has_outvoted;

    live.observation.is_beyond_limit() || has_hidden_probe || has_doubted_excursion
}

#[cfg(test)]
mod tests;
