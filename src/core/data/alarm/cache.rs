//! What one evaluation keeps for the next, so that a room without a new reading costs next to nothing.
//!
//! Invariant: the findings are those of an evaluation without a cache. Only a good finding about a group without an alarm
//! may have the value and sigma of an earlier time, and nobody is shown those. The finding about a silent group is kept
//! too, but only to be counted: one that may become an alarm is made anew.

#[cfg(test)]
mod silence_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use crate::data::alarm::about::About;
use crate::data::alarm::evaluation::{GroupFindings, excursions, select_with_groups, update_groups};
use crate::data::alarm::finding::Findings;
use crate::data::alarm::index::IndexedRules;
use crate::data::alarm::limit_units::NewUnits;
use crate::data::alarm::losses::Losses;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::scene::Scene;
use crate::data::alarm::selection::{FindingFilter, SelectedFindings};
use crate::data::state::entry::Key;
use sensorctl_fusion::groups::{Groups, SteadyCache};
use sensorctl_fusion::partial::Sensor;
use sensorctl_values::id::NodeId;
use sensorctl_values::reading::Reading;

/// The inputs and the intermediate results of the last evaluation.
#[derive(Clone, Default)]
pub(crate) struct Cache {
    rules: IndexedRules,
    /// The readings and their groups, if a rule watches groups.
    readings: Vec<(Key, Reading)>,
    groups: Option<Groups>,
    findings: SteadyCache<GroupFindings>,
    losses: Losses,
    /// The groups whose findings were selected.
    selected: BTreeSet<About>,
}

/// The result of an evaluation.
pub(crate) struct EvaluatedFindings {
    pub selected: SelectedFindings,
    /// The limit violations since the last evaluation.
    pub excursions: Findings,
}

/// The readings since the last evaluation.
#[derive(Clone, Copy)]
pub(crate) struct Changes<'a> {
    /// In the order of their arrival.
    pub readings: &'a [(Key, Reading)],
    /// The gateways that report the excursions of their own sensors.
    pub finders: &'a BTreeSet<NodeId>,
    /// The last readings of the sensors that have expired from the replica.
    pub expired: &'a [(Key, Reading)],
}

impl Cache {
    /// Evaluates the rules. A rule that states no unit adopts the units of the values that it is compared with.
    ///
    /// [`Cache::keep`] must follow.
    pub(crate) fn evaluate(
        &mut self,
        rules: &mut Arc<[CheckedRule]>,
        scene: &Scene<'_>,
        changes: Changes<'_>,
        wanted: &FindingFilter,
    ) -> EvaluatedFindings {
        // An alarm shows its group's value, and so does its all-clear.
        self.findings.invalidate(|group| wanted.has_alarm_about(&group.about));

        // The groups that were selected last time mostly are again, and would then take a second pass.
        let has_same_losses = self.losses.is_like(scene.losses, scene.at);
        self.losses.clone_from(scene.losses);
        self.findings.invalidate(|group| {
            group.silent_at.is_some() && (!has_same_losses || self.selected.contains(&group.about))
        });

        let (evaluated, new_units) = self.evaluate_once(rules, scene, changes, wanted);
        if !new_units.assign(Arc::make_mut(rules)) {
            return evaluated;
        }

        drop(evaluated);
        self.evaluate_once(rules, scene, changes, wanted).0
    }

    /// Stores the readings of the scene that was just evaluated.
    pub(crate) fn keep(&mut self, readings: Vec<(Key, Reading)>) {
        self.readings = if self.groups.is_some() { readings } else { Vec::new() };
    }

    fn evaluate_once(
        &mut self,
        rules: &Arc<[CheckedRule]>,
        scene: &Scene<'_>,
        Changes { readings: changes, finders, expired }: Changes<'_>,
        wanted: &FindingFilter,
    ) -> (EvaluatedFindings, NewUnits) {
        self.follow_rules(rules, scene);
        let indexed = &self.rules;

        let replays_groups = rules.iter().any(|rule| rule.is_instant() && rule.watches_groups());
        let mut replay_into = if replays_groups { self.groups.as_mut() } else { None };
        if let Some(groups) = &mut replay_into {
            groups.set_stops(scene.losses.stops());
            add_first_readings(groups, &self.readings, changes, scene);
        }
        let excursions = excursions(indexed, scene, replay_into, changes, finders);

        if let Some(groups) = &mut self.groups {
            let replayed = if replays_groups { changes } else { &[] };
            follow_readings(groups, &self.readings, replayed, scene);
            groups.set_stops(scene.losses.stops());
            update_groups(indexed, scene, groups, &mut self.findings);
        }

        let wanted = wanted.clone().with(rules, excursions.keys());
        let (selected, new_units) = self.select(scene, expired, &wanted);
        (EvaluatedFindings { selected, excursions }, new_units)
    }

    /// Selects the findings. If a silent group's is from an earlier evaluation, makes that anew and selects again.
    fn select(
        &mut self,
        scene: &Scene<'_>,
        expired: &[(Key, Reading)],
        wanted: &FindingFilter,
    ) -> (SelectedFindings, NewUnits) {
        let first = select_with_groups(&self.rules, scene, &self.findings, expired, wanted);
        let Some(groups) = &self.groups else { return first };
        let subjects = first.0.found.keys().map(|(_, about)| about);
        self.selected = subjects.filter(|about| about.group.is_some()).cloned().collect();

        let is_old = |group: &GroupFindings| {
            group.silent_at.is_some_and(|time| time != scene.at) && self.selected.contains(&group.about)
        };
        if !self.findings.results().any(is_old) {
            return first;
        }

        self.findings.invalidate(is_old);
        update_groups(&self.rules, scene, groups, &mut self.findings);
        select_with_groups(&self.rules, scene, &self.findings, expired, wanted)
    }

    /// Resets the cache if the alarm rules or the fusion rules have changed.
    fn follow_rules(&mut self, rules: &Arc<[CheckedRule]>, scene: &Scene<'_>) {
        let has_other_fusion = self.groups.as_ref().is_some_and(|groups| groups.rules() != scene.rules);
        if self.rules.all == *rules && !has_other_fusion {
            return;
        }

        self.rules = IndexedRules::new(rules.clone());
        self.findings = SteadyCache::default();

        // The changes are applied to the groups as they were at the last evaluation. If that evaluation has kept no
        // readings, the current readings are used: they are the same for each sensor without a change.
        let readings = if self.readings.is_empty() { scene.readings } else { &self.readings };
        let before = Scene { readings, ..scene.clone() };
        self.groups = rules.iter().any(CheckedRule::watches_groups).then(|| before.groups(rules));
    }
}

/// Lets each sensor that had no current reading `before` begin with the first of its `changes`. Otherwise the probe that
/// happens to be replayed first would be the whole room.
fn add_first_readings(groups: &mut Groups, before: &[(Key, Reading)], changes: &[(Key, Reading)], scene: &Scene<'_>) {
    // In reverse, so that the first change of a sensor remains.
    for (key, reading) in changes.iter().rev() {
        let former = before.binary_search_by(|(former, _)| former.cmp(key));
        if !former.is_ok_and(|index| !scene.has_stopped(key, &before[index].1)) {
            groups.put(scene.region, &key.origin, &key.channel, reading);
        }
    }
}

/// Updates `groups` to the readings of the scene. The groups contain the readings `before`, and possibly some of
/// `replayed`.
fn follow_readings(groups: &mut Groups, before: &[(Key, Reading)], replayed: &[(Key, Reading)], scene: &Scene<'_>) {
    let mut replayed: BTreeSet<&Key> = replayed.iter().map(|(key, _)| key).collect();
    let mut before = before.iter().peekable();
    let mut gone = Vec::new();
    let mut changed = Vec::new();

    // Both lists are in key order.
    for (key, reading) in scene.readings {
        while let Some((skipped, _)) = before.next_if(|(former, _)| former < key) {
            gone.push(skipped);
        }
        let is_same = before.next_if(|(former, _)| former == key).is_some_and(|(_, former)| former == reading);
        if replayed.remove(key) || !is_same {
            changed.push((key, reading));
        }
    }

    for key in gone.into_iter().chain(before.map(|(key, _)| key)).chain(replayed) {
        groups.remove(&Sensor { node: key.origin.clone(), channel: key.channel.clone() });
    }
    for (key, reading) in changed {
        groups.put(scene.region, &key.origin, &key.channel, reading);
    }
}

/// Compares only the readings. The other fields follow from them, and from the inputs of the next evaluation.
impl PartialEq for Cache {
    fn eq(&self, other: &Self) -> bool {
        self.readings == other.readings
    }
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cache({} rules, {} readings)", self.rules.all.len(), self.readings.len())
    }
}
