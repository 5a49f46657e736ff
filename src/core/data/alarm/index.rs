//! Finds the rules that watch a sensor or a group, so that a reading costs no more with 10,000 rules than with one.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::data::alarm::rule::{CheckedRule, Selector};
use crate::data::state::entry::Key;
use sensorctl_fusion::params::{RuleIndex, Rules};
use sensorctl_values::id::RegionId;

/// A list of rules, indexed by the sensors and groups that their patterns name.
#[derive(Clone, Debug, Default)]
pub(super) struct IndexedRules {
    pub all: Arc<[CheckedRule]>,
    /// The positions of the rules on sensors, in one list for each pattern. Each pattern is matched only once.
    by_pattern: Vec<Vec<usize>>,
    /// Maps a sensor to the positions in `by_pattern` of the patterns that may match it.
    patterns: RuleIndex,
    /// Maps a group's name to the positions of the rules that may match it.
    groups: RuleIndex,
}

/// Finds the rules that need a sensor's readings, for the sensor itself or for one of its groups.
#[derive(Debug)]
pub struct Watchers {
    rules: IndexedRules,
    /// The positions of the rules that may watch a derived value, in which any sensor can count.
    of_derived: Vec<usize>,
}

impl Watchers {
    /// Indexes alarm rules. The fusion rules say which groups are derived values.
    pub fn new(rules: Vec<CheckedRule>, fusion: &Rules) -> Self {
        let of_derived = (0..rules.len()).filter(|at| rules[*at].may_watch_derived(fusion)).collect();
        Self { rules: IndexedRules::new(rules.into()), of_derived }
    }

    /// The positions of the rules for which [`CheckedRule::watches_sensor`] holds, in order.
    pub fn of(&self, region: &RegionId, key: &Key, fusion: &Rules) -> Vec<usize> {
        let mut found = self.rules.of_sensor(region, key);
        found.extend(self.on_groups_of(region, key, fusion));
        found.sort_unstable();
        found.dedup();
        found
    }

    /// The positions of the rules on groups in which this sensor can count, in any order.
    pub(super) fn on_groups_of(&self, region: &RegionId, key: &Key, fusion: &Rules) -> Vec<usize> {
        let mut found = self.rules.of_group(region.as_str());
        found.retain(|at| self.rules.all[*at].watches_any_sensor(region, fusion));

        found.extend(&self.of_derived);
        found.extend(fusion.groups_of(&key.origin, &key.channel).flat_map(|(name, _)| self.rules.of_group(&name)));
        found
    }

    pub(super) fn may_watch_derived(&self) -> bool {
        !self.of_derived.is_empty()
    }

    pub(super) fn indexed(&self) -> &IndexedRules {
        &self.rules
    }
}

impl IndexedRules {
    pub(super) fn new(rules: Arc<[CheckedRule]>) -> Self {
        let mut index = Self::default();
        let mut positions = BTreeMap::new();
        for (at, rule) in rules.iter().enumerate() {
            match &*rule.selector {
                Selector::Sensors(pattern) => {
                    let position = *positions.entry(&rule.rule().sensor).or_insert(index.by_pattern.len());
                    if position == index.by_pattern.len() {
                        index.patterns.add(position, pattern.only_node().unwrap_or("*"), pattern.channel_glob());
                        index.by_pattern.push(Vec::new());
                    }
                    index.by_pattern[position].push(at);
                }
                Selector::Groups(names) => index.groups.add(at, "*", names.as_str()),
                Selector::Gateways(_) | Selector::Regions(_) => {}
            }
        }
        Self { all: rules, ..index }
    }

    /// The positions of the rules on sensors that watch this one, in order.
    pub(super) fn of_sensor(&self, region: &RegionId, key: &Key) -> Vec<usize> {
        let patterns = self.patterns_of(region, key);
        let mut found: Vec<usize> = patterns.iter().flat_map(|pattern| &self.by_pattern()[*pattern]).copied().collect();
        found.sort_unstable();
        found
    }

    /// The positions of the rules on sensors, in one list for each pattern.
    pub(super) fn by_pattern(&self) -> &[Vec<usize>] {
        &self.by_pattern
    }

    /// The positions in [`by_pattern`](Self::by_pattern) of the patterns that match this sensor.
    pub(super) fn patterns_of(&self, region: &RegionId, key: &Key) -> Vec<usize> {
        let (node, channel) = (key.origin.as_str(), key.channel.written());
        let mut found = self.patterns.candidates(node, &channel);
        found.retain(|position| {
            let first_rule = &self.all[self.by_pattern()[*position][0]];
            matches!(&*first_rule.selector, Selector::Sensors(pattern) if pattern.matches(region.as_str(), node, &channel))
        });
        found
    }

    /// The positions of the rules on groups whose patterns match this name, in order.
    pub(super) fn of_group(&self, name: &str) -> Vec<usize> {
        let mut found = self.groups.candidates("", name);
        found.retain(|at| matches!(&*self.all[*at].selector, Selector::Groups(names) if names.matches(name)));
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::alarm::rule::Rule;
    use sensorctl_fusion::derived::{DerivedRule, Operation};
    use sensorctl_fusion::params::{FusionParams, GroupRule};
    use sensorctl_values::id::{Channel, NodeId};

    #[test]
    fn the_index_finds_exactly_the_rules_that_watch_a_sensor() {
        let limit = Rule { name: "n".into(), above: Some(5.0), ..Rule::default() };
        let sensors = ["*", "a/temp", "*/temp", "**/b/*", "gw-1:a/*", "gw-?:temp", "us/*:**", "[ab]/temp"];
        let sensors = sensors.map(|text| Rule { sensor: Some(text.into()), ..limit.clone() });
        let groups = ["*", "room/a", "room/*", "main", "m*", "sum", "none"];
        let groups = groups.map(|text| Rule { group: Some(text.into()), ..limit.clone() });
        let rules = Vec::from_iter(sensors.into_iter().chain(groups).map(|rule| rule.check().unwrap()));

        let room = GroupRule { name: "room".into(), channels: vec!["{room}/**".into()], ..GroupRule::default() };
        let sum =
            DerivedRule { name: "sum".into(), operation: Operation::Sum, of: vec!["*/temp".into()], quantity: None };
        let region = RegionId::new("main").unwrap();
        for derived in [vec![], vec![sum]] {
            let fusion =
                Rules::new(FusionParams { groups: vec![room.clone()], derived, ..FusionParams::default() }).unwrap();
            let watchers = Watchers::new(rules.clone(), &fusion);

            for (node, channel) in [("gw-1", "a/temp"), ("gw-2", "temp"), ("hub", "a/b/c"), ("gw-2", "b/temp")] {
                let key = Key::new(NodeId::new(node).unwrap(), Channel::new(channel).unwrap());
                let expected = (0..rules.len()).filter(|at| rules[*at].watches_sensor(&region, &key, &fusion));
                assert_eq!(watchers.of(&region, &key, &fusion), Vec::from_iter(expected), "{key}");
            }
        }
    }
}
