//! Evaluates the rules on sensors for all readings of a scene, one pattern after the other.

use super::{crossed_limit, of_expired, of_sensor};
use crate::data::alarm::about::About;
use crate::data::alarm::finding::Finding;
use crate::data::alarm::index::IndexedRules;
use crate::data::alarm::losses::NO_LOSSES;
use crate::data::alarm::readers::{self, Sensor};
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::scene::Scene;
use crate::data::alarm::selection::Selection;
use crate::data::alarm::{limit_units, queued};
use sensorctl_fusion::units;

/// Gives `selection` the findings about the sensors of a scene.
pub(super) fn select(rules: &IndexedRules, scene: &Scene<'_>, selection: &mut Selection<'_>) {
    for (indices, sensors) in by_pattern(rules, scene) {
        for (about, sensor) in &sensors {
            select_sensor(&rules.all, indices, about, sensor, scene, selection);
        }
    }
}

/// Gives `selection` the findings about sensors of which the scene has the last readings, which have expired.
pub(super) fn select_expired(rules: &IndexedRules, scene: &Scene<'_>, selection: &mut Selection<'_>) {
    for (indices, sensors) in by_pattern(rules, scene) {
        for (about, sensor) in &sensors {
            let wanted = selection.wanted().rules_of_sensor([about].into_iter());
            for &index in indices {
                let rule = &rules.all[index];
                let Some(finding) = of_expired(rule, finding_of(rule, sensor, scene)) else { continue };
                if wanted.as_ref().is_none_or(|names| names.contains(rule.rule().name.as_str())) {
                    selection.keep(index, about, finding);
                } else {
                    selection.offer(index, about, &finding);
                }
            }
        }
    }
}

/// Evaluates the rules with these `indices` for one sensor.
fn select_sensor(
    rules: &[CheckedRule],
    indices: &[usize],
    about: &About,
    sensor: &Sensor<'_>,
    scene: &Scene<'_>,
    selection: &mut Selection<'_>,
) {
    let Sensor { key, reading, aliases, has_live_reader } = sensor;
    let names = aliases.iter().chain([about]);
    if !aliases.is_empty() {
        let all: Vec<About> = names.clone().cloned().collect();
        selection.selected.aliases.extend(all.iter().map(|name| (name.clone(), all.clone())));
    }

    let wanted = selection.wanted().rules_of_sensor(names);
    let has_value = *has_live_reader && scene.is_current(key, reading);
    let observation = scene.observation(key, reading);
    let is_difference = units::names_difference(key.channel.as_str());
    let is_within_limits = |rule: &CheckedRule| {
        let value = limit_units::convert_value(rule, &observation, is_difference);
        has_value && rule.has_limit() && value.is_some_and(|value| crossed_limit(rule, value).is_none())
    };

    for &index in indices {
        let rule = &rules[index];
        if wanted.as_ref().is_none_or(|names| names.contains(rule.rule().name.as_str())) {
            selection.keep(index, about, finding_of(rule, sensor, scene));
        } else if is_within_limits(rule) {
            selection.skip_good_sensor(index, &observation);
        } else {
            selection.offer(index, about, &finding_of(rule, sensor, scene));
        }
    }
}

fn finding_of(rule: &CheckedRule, sensor: &Sensor<'_>, scene: &Scene<'_>) -> Finding {
    let Sensor { key, reading, aliases, has_live_reader } = sensor;
    let scene = &Scene { losses: if *has_live_reader { &NO_LOSSES } else { scene.losses }, ..scene.clone() };
    let mut finding = Finding { aliases: aliases.clone(), ..of_sensor(rule, key, reading, scene) };
    queued::qualify(&mut finding, [(*key, *reading)].into_iter(), true, scene);
    finding
}

/// For each pattern: the indices of its rules, and its sensors in the order of their names.
fn by_pattern<'a>(
    rules: &'a IndexedRules,
    scene: &Scene<'a>,
) -> impl Iterator<Item = (&'a [usize], Vec<(About, Sensor<'a>)>)> + use<'a> {
    let mut matching = vec![Vec::new(); rules.by_pattern().len()];
    if !matching.is_empty() {
        for sensor in scene.readings {
            for pattern in rules.patterns_of(scene.region, &sensor.0) {
                matching[pattern].push(sensor);
            }
        }
    }

    let scene = scene.clone();
    rules.by_pattern().iter().zip(matching).map(move |(indices, readings)| {
        let sensors = readers::sensors(readings.into_iter(), &scene).into_iter();
        let mut sensors: Vec<_> = sensors.map(|sensor| (About::of_sensor(sensor.key), sensor)).collect();
        sensors.sort_by(|(a, _), (b, _)| a.cmp(b));
        (indices.as_slice(), sensors)
    })
}
