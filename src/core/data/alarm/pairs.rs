//! Counts the pairs of a rule and a sensor that it watches, since the time of each evaluation grows with them. For a rule
//! on groups, each group counts as one sensor.

use std::cmp::Reverse;

use crate::data::alarm::evaluation::watching_rules;
use crate::data::alarm::index::IndexedRules;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::scene::Scene;

/// A change of rules may not raise the pairs of a region above this.
pub const PAIRS_MAX: u64 = 1_000_000;
/// Number of rules that a refusal names.
const NAMED_MAX: usize = 3;

/// The rules with the most pairs `after` a change, if the change raises a region's pairs above [`PAIRS_MAX`]. Each list
/// of rules comes with the region's readings under its rules of fusion.
///
/// Rules may have passed the limit `before`, as when sensors came later. Then any change is allowed that adds no pairs.
pub fn widest_beyond_limit<'a>(
    (before, former_scene): (&[CheckedRule], &Scene<'_>),
    (after, scene): (&'a [CheckedRule], &Scene<'_>),
) -> Option<Vec<&'a CheckedRule>> {
    let total = |counts: &[u64]| counts.iter().sum::<u64>();
    if total(&count(after, scene, PAIRS_MAX)) <= PAIRS_MAX {
        return None;
    }

    let allowed = total(&count(before, former_scene, u64::MAX)).max(PAIRS_MAX);
    let counts = count(after, scene, allowed);
    if total(&counts) <= allowed {
        return None;
    }

    let mut by_width: Vec<_> = after.iter().zip(counts).filter(|(_, count)| *count > 0).collect();
    by_width.sort_by_key(|(_, count)| Reverse(*count));
    Some(by_width.into_iter().take(NAMED_MAX).map(|(rule, _)| rule).collect())
}

/// The number of pairs of each rule. Counting stops once patterns have matched more than `enough` times.
fn count(rules: &[CheckedRule], scene: &Scene<'_>, enough: u64) -> Vec<u64> {
    let indexed = &IndexedRules::new(rules.into());
    let mut counts = vec![0; rules.len()];
    let mut matches = 0;

    let mut of_patterns = vec![0; indexed.by_pattern().len()];
    for (key, _) in scene.readings {
        for pattern in indexed.patterns_of(scene.region, key) {
            of_patterns[pattern] += 1;
            matches += 1;
        }
        if matches > enough {
            break;
        }
    }
    for (indices, sensors) in indexed.by_pattern().iter().zip(of_patterns) {
        for index in indices {
            counts[*index] = sensors;
        }
    }

    let groups =
        if rules.iter().any(CheckedRule::watches_groups) { scene.groups(rules).subjects() } else { Vec::new() };
    for (key, _) in groups.iter().filter(|(_, region)| region.is_some()) {
        if matches > enough {
            break;
        }
        for index in watching_rules(indexed, key, scene.region) {
            counts[index] += 1;
            matches += 1;
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::data::alarm::losses::NO_LOSSES;
    use crate::data::alarm::rule::Rule;
    use crate::data::state::entry::Key;
    use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
    use sensorctl_values::id::{Channel, NodeId, RegionId};
    use sensorctl_values::reading::Reading;
    use sensorctl_values::time::Wall;

    const SENSORS: usize = 1000;

    #[test]
    fn rules_up_to_the_limit_are_taken_and_one_more_pair_is_refused() {
        let mut rules = on_sensors("**/temp", 1000);
        assert_eq!(refused(&[], &rules), None);

        rules.insert(0, rule("Tür", Some("kühlraum-7/temp"), None));
        assert_eq!(refused(&[], &rules), Some(vec!["0".into(), "1".into(), "2".into()]));
    }

    #[test]
    fn rules_that_have_passed_the_limit_can_stay_or_be_narrowed_but_not_widened() {
        let stored = on_sensors("**/temp", 1200);
        assert_eq!(refused(&stored, &stored), None);
        assert_eq!(refused(&stored, &stored[..1100]), None);
        assert!(refused(&stored, &on_sensors("**/temp", 1201)).is_some());
    }

    #[test]
    #[ignore = "long"]
    fn each_room_counts_as_one_sensor() {
        let on_rooms = |count| Vec::from_iter((0..count).map(|n: usize| rule(&n.to_string(), None, Some("*"))));
        assert_eq!(refused(&[], &on_rooms(1000)), None);
        assert!(refused(&[], &on_rooms(1001)).is_some());
    }

    fn rule(name: &str, sensor: Option<&str>, group: Option<&str>) -> CheckedRule {
        let (sensor, group) = (sensor.map(str::to_owned), group.map(str::to_owned));
        Rule { name: name.into(), sensor, group, above: Some(30.0), ..Rule::default() }.check().unwrap()
    }

    fn on_sensors(pattern: &str, count: usize) -> Vec<CheckedRule> {
        (0..count).map(|n| rule(&n.to_string(), Some(pattern), None)).collect()
    }

    /// The names in the refusal, at a site where each sensor has a room of its own.
    fn refused(before: &[CheckedRule], after: &[CheckedRule]) -> Option<Vec<String>> {
        let key = |n| Key::new(NodeId::new("gw-1").unwrap(), Channel::new(&format!("kühlraum-{n}/temp")).unwrap());
        let readings = Vec::from_iter((0..SENSORS).map(|n| (key(n), Reading::new(4.0, Wall::default()))));
        let rooms = GroupRule { name: "{room}".into(), channels: vec!["{room}/temp".into()], ..GroupRule::default() };
        let rules = &Rules::new(FusionParams { groups: vec![rooms], ..FusionParams::default() }).unwrap();
        let (region, gateways, regions) = (&RegionId::new("main").unwrap(), &BTreeMap::new(), &BTreeMap::new());

        let scene =
            Scene { at: Wall::default(), region, rules, readings: &readings, gateways, regions, losses: &NO_LOSSES };
        let widest = widest_beyond_limit((before, &scene), (after, &scene))?;
        Some(widest.iter().map(|rule| rule.rule().name.clone()).collect())
    }
}
