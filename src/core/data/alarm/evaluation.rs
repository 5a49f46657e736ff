//! Evaluates rules against groups, sensors and gateways at one instant.

mod groups;
mod left_out;
mod members;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use crate::data::alarm::about::{About, Cause, Observation};
use crate::data::alarm::finding::{Combination, Finding, Findings, Verdict, violation};
use crate::data::alarm::index::{AlarmIndex, IndexedRules};
use crate::data::alarm::rule::{Checked, Condition, Names, Selector};
use crate::data::alarm::scene::Scene;
use crate::data::alarm::{gap, limit_units, queued, readers};
use crate::data::fusion::groups::{Groups, SteadyCache};
use crate::data::fusion::units;
use crate::data::state::entry::Key;
use crate::reading::{Quality, Reading};

pub(super) use groups::{GroupFindings, evaluate_groups, is_member, of_groups_with, update_groups};

/// Readings that are older than this when they are written are archives, and notify nobody.
pub(crate) const ARCHIVE_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

/// Evaluates the rules for all their subjects.
pub fn evaluate(rules: &[Checked], scene: &Scene<'_>) -> Findings {
    let index = AlarmIndex::new(rules);
    let mut of_groups = SteadyCache::default();
    if rules.iter().any(Checked::watches_groups) {
        update_groups(index.with(rules), scene, &scene.groups(rules), &mut of_groups);
    }
    evaluate_beside(index.with(rules), scene, &of_groups)
}

/// Like [`evaluate`], given the current findings about groups.
pub(super) fn evaluate_beside(
    rules: IndexedRules<'_>,
    scene: &Scene<'_>,
    of_groups: &SteadyCache<GroupFindings>,
) -> Findings {
    let mut found = Findings::new();
    let (unitless, others): (Vec<_>, Vec<_>) = of_groups.results().partition(|group| group.is_unitless);
    for (subject, finding) in others.into_iter().flat_map(GroupFindings::to_findings) {
        add_worst(&mut found, subject, finding);
    }
    for (subject, finding) in unitless.into_iter().flat_map(GroupFindings::to_findings) {
        found.entry(subject).or_insert(finding);
    }

    if rules.all.iter().any(|rule| matches!(*rule.selector, Selector::Sensors(_))) {
        evaluate_sensors(rules, scene, &mut found);
    }

    for (index, rule) in rules.all.iter().enumerate() {
        match &*rule.selector {
            Selector::Groups(_) | Selector::Sensors(_) => {}
            Selector::Gateways(names) => {
                for (node, is_lost) in scene.gateways.iter().filter(|(node, _)| names.matches(node.as_str())) {
                    let about = About { gateway: Some(node.to_string()), ..About::default() };
                    let observation = Observation { cause: is_lost.then_some(Cause::Lost), ..Observation::default() };
                    let verdict = if *is_lost { Verdict::Wrong } else { Verdict::Right };
                    add_worst(&mut found, (index, about), Finding::new(verdict, observation));
                }
            }
            Selector::Regions(names) => {
                for (about, finding) in of_regions(names, scene) {
                    add_worst(&mut found, (index, about), finding);
                }
            }
        }
    }
    found
}

/// Adds a finding, unless its rule and subject have one with the same or a higher verdict.
fn add_worst(found: &mut Findings, subject: (usize, About), finding: Finding) {
    match found.entry(subject) {
        Entry::Vacant(entry) => drop(entry.insert(finding)),
        Entry::Occupied(mut entry) if finding.verdict > entry.get().verdict => drop(entry.insert(finding)),
        Entry::Occupied(_) => {}
    }
}

/// Adds the findings about sensors.
fn evaluate_sensors(rules: IndexedRules<'_>, scene: &Scene<'_>, found: &mut Findings) {
    let mut watched = Vec::new();
    for sensor in scene.readings {
        watched.extend(rules.of_sensor(scene.region, &sensor.0).into_iter().map(|index| (index, sensor)));
    }
    watched.sort_by_key(|(index, _)| *index);

    for of_rule in watched.chunk_by(|(a, _), (b, _)| a == b) {
        let index = of_rule[0].0;
        for readers::Sensor { key, reading, aliases } in readers::sensors(of_rule.iter().map(|(_, sensor)| *sensor)) {
            let mut finding = Finding { aliases, ..of_sensor(&rules.all[index], key, reading, scene) };
            queued::qualify(&mut finding, [(key, reading)].into_iter(), true, scene);
            add_worst(found, (index, About::of_sensor(key)), finding);
        }
    }
}

/// The findings about the regions with these names, and about a named one that does not exist.
fn of_regions(names: &Names, scene: &Scene<'_>) -> impl Iterator<Item = (About, Finding)> {
    let matching = scene.regions.iter().filter(|(region, _)| names.matches(region.as_str()));
    let matching = matching.map(|(region, is_lost)| (region.to_string(), is_lost.then_some(Cause::Lost)));
    let missing = names.one.iter().filter(|name| !scene.regions.keys().any(|region| region.as_str() == *name));

    matching.chain(missing.map(|name| (name.clone(), Some(Cause::CannotTell)))).map(|(region, cause)| {
        let verdict = match cause {
            None => Verdict::Right,
            Some(_) if scene.begins_for_regions() => Verdict::Wrong,
            Some(_) => Verdict::Between,
        };
        let about = About { other_region: Some(region), ..About::default() };
        (about, Finding::new(verdict, Observation { cause, ..Observation::default() }))
    })
}

/// Like [`evaluate`]. A rule that states no unit first takes that of the values it is compared with, and keeps it.
pub fn evaluate_with_units(rules: &mut [Checked], scene: &Scene<'_>) -> Findings {
    let found = evaluate(rules, scene);
    if limit_units::fix(rules, &found) { evaluate(rules, scene) } else { found }
}

/// Adds the subjects and the members of groups whose last readings have `expired`, and so are not in the scene. Their alarms
/// become pending, so documents record them from then on.
pub(crate) fn add_expired(rules: &[Checked], scene: &Scene<'_>, expired: &[(Key, Reading)], found: &mut Findings) {
    add_expired_members(rules, scene, expired, found);

    for ((index, about), last) in evaluate(rules, &Scene { readings: expired, ..scene.clone() }) {
        let finding = match rules[index].condition {
            // The sensor has been silent since its last reading. That reading must not resolve the alarm when its
            // gateway republishes it.
            Condition::Silent => {
                let margin = Duration::from_millis(u64::from(last.verdict != Verdict::Wrong));
                violation(last.observation, Cause::Silent, last.evidence.map(|time| time + margin))
            }
            Condition::Beyond { .. } => Finding::missing(&last.observation),
            Condition::Disagree | Condition::Lost | Condition::Unhealthy => continue,
        };
        found.entry((index, about)).or_insert(finding);
    }
}

/// Lets the groups whose members do not stand in for each other have the `expired` sensors as failed members.
fn add_expired_members(rules: &[Checked], scene: &Scene<'_>, expired: &[(Key, Reading)], found: &mut Findings) {
    let needs_all = |finding: &Finding| finding.members.as_ref().is_some_and(|it| it.combination != Combination::Mean);
    if !found.values().any(needs_all) {
        return;
    }

    let mut readings = BTreeMap::new();
    for (key, last) in expired {
        let note = Some("there is no reading".to_owned());
        readings.insert(key.clone(), Reading { value: None, quality: Quality::Bad, note, ..last.clone() });
    }
    readings.extend(scene.readings.iter().cloned());
    let readings: Vec<_> = readings.into_iter().collect();

    // `evaluate_groups` would leave out a sum that lacks a term, as unitless.
    for (subject, whole) in evaluate(rules, &Scene { readings: &readings, ..scene.clone() }) {
        if let Some(finding) = found.get_mut(&subject).filter(|finding| needs_all(finding) && needs_all(&whole)) {
            finding.members = whole.members;
        }
    }
}

/// Maximum number of estimates computed for the changes between two evaluations.
const EXCURSION_ESTIMATES_MAX: usize = 2000;

/// The limit violations of rules without delay that occur while `changes` arrive, in order. They are put into `groups`,
/// which hold the readings from before them.
pub(super) fn excursions(
    rules: IndexedRules<'_>,
    scene: &Scene<'_>,
    mut groups: Option<&mut Groups>,
    changes: &[(Key, Reading)],
) -> Findings {
    let mut found = Findings::new();
    let mut estimates = 0;

    for (key, reading) in changes {
        let mut findings = of_reading(rules, Checked::is_instant, key, reading, scene);
        if estimates < EXCURSION_ESTIMATES_MAX
            && let Some(groups) = &mut groups
        {
            groups.put(scene.region, &key.origin, &key.channel, reading);
            let of_groups = of_groups_with(rules, Checked::is_instant, key, groups, scene);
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

/// Evaluates the selected sensor rules for one reading.
pub(super) fn of_reading(
    rules: IndexedRules<'_>,
    is_selected: fn(&Checked) -> bool,
    key: &Key,
    reading: &Reading,
    scene: &Scene<'_>,
) -> Findings {
    let mut found = Findings::new();
    for index in rules.of_sensor(scene.region, key).into_iter().filter(|index| is_selected(&rules.all[*index])) {
        found.insert((index, About::of_sensor(key)), of_sensor(&rules.all[index], key, reading, scene));
    }
    found
}

fn of_sensor(rule: &Checked, key: &Key, reading: &Reading, scene: &Scene<'_>) -> Finding {
    let finding = if rule.condition == Condition::Silent {
        of_silence(rule, key, reading, scene)
    } else {
        of_limits(rule, key, reading, scene)
    };

    let awaits_retry = reading.retry_s.is_some_and(gap::is_soon);
    Finding { awaits_retry, ..finding }.measured_at(reading.time, rule.condition == Condition::Silent)
}

/// Whether a sensor is silent.
fn of_silence(rule: &Checked, key: &Key, reading: &Reading, scene: &Scene<'_>) -> Finding {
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
fn of_limits(rule: &Checked, key: &Key, reading: &Reading, scene: &Scene<'_>) -> Finding {
    let is_difference = units::names_difference(key.channel.as_str());
    let is_current = scene.is_current(key, reading);
    if is_current && reading.usable_value().is_some() {
        return compare(rule, scene.observation(key, reading), is_difference);
    }

    let is_urgent = is_current && shows_excursion(rule, key, reading, scene);
    let grace = if is_urgent { Duration::ZERO } else { gap::grace(reading.retry_s) };
    Finding { grace, ..compare(rule, gap::without_value(key, reading, scene), is_difference) }
}

/// Whether a sensor has measured a value beyond the limit, even if that is doubted.
fn shows_excursion(rule: &Checked, key: &Key, reading: &Reading, scene: &Scene<'_>) -> bool {
    let is_difference = units::names_difference(key.channel.as_str());
    reading.quality != Quality::Bad
        && compare(rule, scene.observation(key, reading), is_difference).observation.is_beyond_limit()
}

/// Whether a value is beyond a limit in the rule's unit too. Its finder may not have known which unit the region chose.
pub(super) fn is_still_beyond(rule: &Checked, about: &About, observation: &Observation) -> bool {
    let is_difference = about.sensor_key().is_some_and(|key| units::names_difference(key.channel.as_str()));
    about.sensor.is_none()
        || !observation.is_beyond_limit()
        || observation.unit.as_ref().is_none_or(|unit| rule.units.is_empty() || rule.units.contains(unit))
        || compare(rule, Observation { cause: None, ..observation.clone() }, is_difference).observation.cause
            == observation.cause
}

/// Compares a value with the limits. Without a value the cause is `CannotTell`.
fn compare(rule: &Checked, observation: Observation, is_difference: bool) -> Finding {
    let Condition::Beyond { above, below, until } = rule.condition else {
        return Finding::new(Verdict::Between, observation);
    };
    let observation = limit_units::convert(rule, observation, is_difference);
    let Some(value) = observation.value else { return violation(observation, Cause::CannotTell, None) };

    let is_back = until.is_none_or(|until| if above.is_some() { value <= until } else { value >= until });
    if above.is_some_and(|limit| value > limit) {
        violation(Observation { limit: above, ..observation }, Cause::Above, None)
    } else if below.is_some_and(|limit| value < limit) {
        violation(Observation { limit: below, ..observation }, Cause::Below, None)
    } else {
        Finding::new(if is_back { Verdict::Right } else { Verdict::Between }, observation)
    }
}

#[cfg(test)]
mod tests;
