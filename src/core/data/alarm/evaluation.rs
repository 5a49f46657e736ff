//! Evaluates rules against groups, sensors and gateways at one instant.

mod group_subjects;
mod groups;
mod left_out;
mod members;
mod one_member;
mod sensors;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::alarm::about::{About, Cause, Observation};
use crate::data::alarm::finding::{Finding, Findings, Verdict, violation};
use crate::data::alarm::index::IndexedRules;
use crate::data::alarm::limit_units::NewUnits;
use crate::data::alarm::rule::{CheckedRule, Condition, NamePattern, Selector};
use crate::data::alarm::scene::Scene;
use crate::data::alarm::selection::{AlarmedSubjects, FindingFilter, SelectedFindings, Selection};
use crate::data::alarm::{gap, limit_units};
use crate::data::state::entry::Key;
use sensorctl_fusion::groups::{Groups, SteadyCache};
use sensorctl_fusion::units;
use sensorctl_values::id::NodeId;
use sensorctl_values::reading::{Quality, Reading};

pub(super) use groups::{GroupFindings, of_groups_with, update_groups, watching_rules};
pub(super) use one_member::of_member_with;

/// Readings that are older than this when they are written are archives, and notify nobody.
pub(crate) const ARCHIVE_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

/// Evaluates the rules for all their subjects. The result grows with rules times sensors, so this is for a few rules.
pub fn evaluate(rules: &[CheckedRule], scene: &Scene<'_>) -> Findings {
    select(rules, scene, &[], &FindingFilter::All).0.found
}

/// Like [`evaluate`]. A rule that states no unit first takes that of the values it is compared with, and keeps it.
pub fn evaluate_with_units(rules: &mut [CheckedRule], scene: &Scene<'_>) -> Findings {
    select_with_units(rules, scene, &FindingFilter::All)
}

/// Like [`evaluate_with_units`], for any number of rules. Omits the findings that would not begin an alarm in an empty
/// table.
pub fn evaluate_violations(rules: &mut [CheckedRule], scene: &Scene<'_>) -> Findings {
    select_with_units(rules, scene, &FindingFilter::Alarms(AlarmedSubjects::default()))
}

fn select_with_units(rules: &mut [CheckedRule], scene: &Scene<'_>, wanted: &FindingFilter) -> Findings {
    let (selected, new_units) = select(rules, scene, &[], wanted);
    if !new_units.assign(rules) {
        return selected.found;
    }

    drop(selected);
    select(rules, scene, &[], wanted).0.found
}

/// Evaluates the rules, and keeps the findings that are `wanted` or may begin an alarm. The readings that have
/// `expired` are no longer in the scene.
pub(super) fn select(
    rules: &[CheckedRule],
    scene: &Scene<'_>,
    expired: &[(Key, Reading)],
    wanted: &FindingFilter,
) -> (SelectedFindings, NewUnits) {
    let indexed = &IndexedRules::new(rules.into());
    select_with_groups(indexed, scene, &groups::of_all(indexed, scene), expired, wanted)
}

/// Like [`select`], given the current findings about groups.
pub(super) fn select_with_groups(
    rules: &IndexedRules,
    scene: &Scene<'_>,
    of_groups: &SteadyCache<GroupFindings>,
    expired: &[(Key, Reading)],
    wanted: &FindingFilter,
) -> (SelectedFindings, NewUnits) {
    let mut selection = Selection::new(&rules.all, wanted, SelectedFindings::default(), scene.at);
    group_subjects::select(rules, scene, of_groups, expired, &mut selection);
    sensors::select(rules, scene, &mut selection);

    for (index, rule) in rules.all.iter().enumerate() {
        match &*rule.selector {
            Selector::Groups(_) | Selector::Sensors(_) => {}
            Selector::Gateways(names) => {
                for (node, is_lost) in scene.gateways.iter().filter(|(node, _)| names.matches(node.as_str())) {
                    let about = About { gateway: Some(node.to_string()), ..About::default() };
                    let observation = Observation { cause: is_lost.then_some(Cause::Lost), ..Observation::default() };
                    let verdict = if *is_lost { Verdict::Wrong } else { Verdict::Right };
                    selection.keep(index, &about, Finding::new(verdict, observation));
                }
            }
            Selector::Regions(names) => {
                for (about, finding) in of_regions(names, scene).filter(|(about, _)| rule.matches(scene.region, about))
                {
                    selection.keep(index, &about, finding);
                }
            }
        }
    }

    let (selected, new_units) = selection.finish();
    (add_expired_sensors(rules, scene, expired, wanted, selected), new_units)
}

/// The findings about the regions with these names, and about a named one that does not exist.
fn of_regions(names: &NamePattern, scene: &Scene<'_>) -> impl Iterator<Item = (About, Finding)> {
    let matching = scene.regions.iter().filter(|(region, _)| names.matches(region.as_str()));
    let matching = matching.map(|(region, is_lost)| (region.to_string(), is_lost.then_some(Cause::Lost)));
    let missing = names.literal.iter().filter(|name| !scene.regions.keys().any(|region| region.as_str() == *name));

    matching.chain(missing.map(|name| (name.clone(), Some(Cause::CannotTell)))).map(|(region, cause)| {
        let verdict = match cause {
            None => Verdict::Right,
            Some(_) if scene.reports_other_regions() => Verdict::Wrong,
            Some(_) => Verdict::Between,
        };
        let about = About { other_region: Some(region), ..About::default() };
        (about, Finding::new(verdict, Observation { cause, ..Observation::default() }))
    })
}

/// Adds the sensors whose last readings have `expired`. Their alarms become pending, so documents record them from then on.
fn add_expired_sensors(
    rules: &IndexedRules,
    scene: &Scene<'_>,
    expired: &[(Key, Reading)],
    wanted: &FindingFilter,
    selected: SelectedFindings,
) -> SelectedFindings {
    if expired.is_empty() {
        return selected;
    }

    // A sensor that has reported again has its finding already.
    let present: BTreeSet<&Key> = scene.readings.iter().map(|(key, _)| key).collect();
    let gone: BTreeMap<_, _> = expired.iter().filter(|(key, _)| !present.contains(key)).cloned().collect();
    let mut selection = Selection::new(&rules.all, wanted, selected, scene.at);
    sensors::select_expired(rules, &Scene { readings: &Vec::from_iter(gone), ..scene.clone() }, &mut selection);
    selection.finish().0
}

/// The finding about a subject whose readings have expired, given the `last` finding about those readings.
fn of_expired(rule: &CheckedRule, last: Finding) -> Option<Finding> {
    match rule.condition {
        // The sensor has been silent since its last reading. That reading must not resolve the alarm when its
        // gateway republishes it.
        Condition::Silent => {
            let margin = Duration::from_millis(u64::from(last.verdict != Verdict::Wrong));
            Some(violation(last.observation, Cause::Silent, last.evidence.map(|time| time + margin)))
        }
        Condition::Beyond { .. } => Some(Finding::missing(&last.observation)),
        Condition::Disagree | Condition::Lost | Condition::Unhealthy => None,
    }
}

/// Maximum number of estimates computed for the changes between two evaluations.
const EXCURSION_ESTIMATES_MAX: usize = 2000;

/// The limit violations of rules without delay that occur while `changes` arrive, in order. The changes are put into
/// `groups`, which hold the earlier readings. The gateways in `finders` report the excursions of their own sensors.
pub(super) fn excursions(
    rules: &IndexedRules,
    scene: &Scene<'_>,
    mut groups: Option<&mut Groups>,
    changes: &[(Key, Reading)],
    finders: &BTreeSet<NodeId>,
) -> Findings {
    let mut found = Findings::new();
    let mut estimates = 0;

    for (key, reading) in changes {
        let mut findings = Findings::new();
        if !finders.contains(&key.origin) {
            findings = of_reading(rules, |rule, is_beyond| rule.is_instant() && is_beyond, key, reading, scene);
        }
        if estimates < EXCURSION_ESTIMATES_MAX
            && let Some(groups) = &mut groups
        {
            groups.put(scene.region, &key.origin, &key.channel, reading);
            let of_groups = of_groups_with(rules, CheckedRule::is_instant, key, groups, scene);
            estimates += usize::from(!of_groups.is_empty());
            findings.extend(of_groups);
        }

        // The sensor's gateway reports what was queued, since the times of those changes are unknown.
        if reading.queued_s.is_some() {
            continue;
        }
        for (subject, finding) in findings.into_iter().filter(|(_, finding)| finding.observation.is_beyond_limit()) {
            let own_cause = of_sensor(&rules.all[subject.0], key, reading, scene).observation.cause;
            let first = found.entry(subject).or_insert(finding.measured_at(reading.time, false));
            if first.trigger.is_none() && own_cause == first.observation.cause {
                first.trigger = Some(key.clone());
            }
        }
    }
    found
}

/// Evaluates the selected limits on a sensor for one reading. `is_selected` is also told whether the reading's value is
/// beyond the rule's limit, which takes much less time to find than a finding.
pub(super) fn of_reading(
    rules: &IndexedRules,
    mut is_selected: impl FnMut(&CheckedRule, bool) -> bool,
    key: &Key,
    reading: &Reading,
    scene: &Scene<'_>,
) -> Findings {
    let observation = scene.observation(key, reading);
    let is_difference = units::names_difference(key.channel.as_str());

    let mut found = Findings::new();
    for index in rules.of_sensor(scene.region, key) {
        let rule = &rules.all[index];
        let value = limit_units::convert_value(rule, &observation, is_difference);
        if rule.has_limit() && is_selected(rule, value.is_some_and(|value| crossed_limit(rule, value).is_some())) {
            found.insert((index, About::of_sensor(key)), of_sensor(rule, key, reading, scene));
        }
    }
    found
}

fn of_sensor(rule: &CheckedRule, key: &Key, reading: &Reading, scene: &Scene<'_>) -> Finding {
    let finding = if rule.condition == Condition::Silent {
        of_silence(rule, key, reading, scene)
    } else {
        of_limits(rule, key, reading, scene)
    };

    let awaits_retry = reading.retry_s.is_some_and(gap::is_soon);
    Finding { awaits_retry, ..finding }.measured_at(reading.time, rule.condition == Condition::Silent)
}

/// Whether a sensor is silent.
fn of_silence(rule: &CheckedRule, key: &Key, reading: &Reading, scene: &Scene<'_>) -> Finding {
    if reading.value.is_none() || reading.quality == Quality::Bad {
        let finding = violation(gap::without_value(key, reading, scene), Cause::Silent, None);
        return Finding { grace: gap::grace(reading.retry_s), ..finding };
    }

    let is_within_ttl = rule.delay().is_zero() && scene.is_current(key, reading);
    if is_within_ttl || scene.is_within(reading, rule.rule().for_ms.max(1)) {
        Finding::new(Verdict::Right, scene.observation(key, reading))
    } else {
        // The last reading shows since when the sensor is silent, so the alarm need not wait.
        violation(scene.observation(key, reading), Cause::Silent, Some(reading.time))
    }
}

/// Whether a sensor's value is beyond a limit, or is missing.
fn of_limits(rule: &CheckedRule, key: &Key, reading: &Reading, scene: &Scene<'_>) -> Finding {
    let is_difference = units::names_difference(key.channel.as_str());
    let is_current = scene.is_current(key, reading);
    if !scene.has_stopped(key, reading) && reading.usable_value().is_some() {
        return compare(rule, scene.observation(key, reading), is_difference);
    }

    let is_urgent = is_current && shows_excursion(rule, key, reading, scene);
    let grace = if is_urgent { Duration::ZERO } else { gap::grace(reading.retry_s) };
    let mut finding = Finding { grace, ..compare(rule, gap::without_value(key, reading, scene), is_difference) };
    if let Some(time) = gap::held_until(key, reading, scene) {
        finding.hold_until(time);
    }
    finding
}

/// Whether a sensor has measured a value beyond the limit, even if that is doubted.
fn shows_excursion(rule: &CheckedRule, key: &Key, reading: &Reading, scene: &Scene<'_>) -> bool {
    let is_difference = units::names_difference(key.channel.as_str());
    reading.quality != Quality::Bad
        && compare(rule, scene.observation(key, reading), is_difference).observation.is_beyond_limit()
}

/// Whether a value is beyond a limit in the rule's unit too. The gateway that found it may not have known which unit
/// the region chose.
pub(super) fn is_still_beyond(rule: &CheckedRule, about: &About, observation: &Observation) -> bool {
    let is_difference = about.sensor_key().is_some_and(|key| units::names_difference(key.channel.as_str()));
    about.sensor.is_none()
        || !observation.is_beyond_limit()
        || observation.unit.as_ref().is_none_or(|unit| rule.units.is_empty() || rule.units.contains(unit))
        || compare(rule, Observation { cause: None, ..observation.clone() }, is_difference).observation.cause
            == observation.cause
}

/// Compares a value with the limits. Without a value the cause is `CannotTell`.
fn compare(rule: &CheckedRule, observation: Observation, is_difference: bool) -> Finding {
    let Condition::Beyond { above, until, .. } = rule.condition else {
        return Finding::new(Verdict::Between, observation);
    };
    let observation = limit_units::convert(rule, observation, is_difference);
    let Some(value) = observation.value else { return violation(observation, Cause::CannotTell, None) };

    if let Some((cause, limit)) = crossed_limit(rule, value) {
        return violation(Observation { limit: Some(limit), ..observation }, cause, None);
    }
    let is_back = until.is_none_or(|until| if above.is_some() { value <= until } else { value >= until });
    Finding::new(if is_back { Verdict::Right } else { Verdict::Between }, observation)
}

/// The limit that a value in the rule's unit is beyond, and on which side.
fn crossed_limit(rule: &CheckedRule, value: f64) -> Option<(Cause, f64)> {
    let Condition::Beyond { above, below, .. } = rule.condition else { return None };
    let too_high = above.filter(|limit| value > *limit).map(|limit| (Cause::Above, limit));
    too_high.or(below.filter(|limit| value < *limit).map(|limit| (Cause::Below, limit)))
}

#[cfg(test)]
mod loss_tests;
#[cfg(test)]
mod tests;
