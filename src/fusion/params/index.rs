//! Finds the few rules that may match a sensor, among the tens of thousands that a fleet has.

use std::collections::BTreeMap;

use sensorctl_values::lookup::Lookup;

/// Stands for every gateway or channel.
const ANY: &str = "";

/// Rule indexes in ascending order, by the gateway that the rules name literally, and by the channel or one part of it.
#[derive(Clone, Debug, Default)]
pub struct RuleIndex(BTreeMap<String, Lookup<String, Vec<usize>>>);

impl RuleIndex {
    /// Adds a pair of patterns of the rule `at`. Rules must be added in order.
    pub fn add(&mut self, at: usize, node: &str, channel: &str) {
        let node = if is_literal(node) { node } else { ANY };
        let lists = self.0.entry(node.to_owned()).or_default();

        // Of `site/fridge-7/*`, the first part would put the rules of all fridges into one list.
        let rarest_part = || literal_parts(channel).min_by_key(|part| lists.get(*part).map_or(0, Vec::len));
        let key = if is_literal(channel) { channel } else { rarest_part().unwrap_or(ANY) };
        match lists.position(key) {
            Some(position) => lists.value_at(position).push(at),
            None => lists.insert(key.to_owned(), vec![at]),
        }
    }

    /// The first rule that `accepts` takes, of those that may match a sensor.
    pub(super) fn first(&self, node: &str, channel: &str, accepts: impl Fn(usize) -> bool) -> Option<usize> {
        self.lists(node, channel).filter_map(|list| list.iter().copied().find(|at| accepts(*at))).min()
    }

    /// All rules that may match a sensor, in order.
    pub fn candidates(&self, node: &str, channel: &str) -> Vec<usize> {
        let mut all: Vec<usize> = self.lists(node, channel).flatten().copied().collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    fn lists<'a>(&'a self, node: &'a str, channel: &'a str) -> impl Iterator<Item = &'a Vec<usize>> {
        let of_node = [node, ANY].into_iter().filter_map(|node| self.0.get(node));
        of_node.flat_map(move |lists| channel.split('/').chain([channel, ANY]).filter_map(|key| lists.get(key)))
    }
}

fn is_literal(pattern: &str) -> bool {
    !pattern.contains(['*', '?', '[', '{'])
}

/// The parts of a pattern that every matching channel has too.
fn literal_parts(pattern: &str) -> impl Iterator<Item = &str> {
    // Brackets may enclose a slash.
    let parts = pattern.split('/').take_while(|part| !part.contains('['));
    parts.filter(|part| !part.is_empty() && is_literal(part))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use sensorctl_values::pattern::Glob;

    #[test]
    fn only_rules_that_name_another_gateway_or_channel_are_left_out() {
        let patterns = [
            ("gw-1", "hall/temp"),
            ("gw-2", "hall/temp"),
            ("gw-?", "hall/*"),
            ("*", "cellar/*"),
            ("*", "{room}/temp"),
            ("gw-1", "hall/humidity"),
            ("gw-1", "**"),
        ];
        let mut index = RuleIndex::default();
        patterns.iter().enumerate().for_each(|(at, (node, channel))| index.add(at, node, channel));
        assert_eq!(index.candidates("gw-1", "hall/temp"), [0, 2, 4, 6]);
        assert_eq!(index.first("gw-1", "hall/temp", |at| at > 0), Some(2));
    }

    #[test]
    fn a_rule_for_each_of_many_sensors_leaves_few_candidates_wherever_its_name_stands() {
        for pattern in ["N/temp", "site/N/*", "*/N/temp", "**/N/**"] {
            let mut index = RuleIndex::default();
            (0..1000).for_each(|at| index.add(at, "*", &pattern.replace('N', &format!("fridge-{at}"))));

            let channel = if pattern == "N/temp" { "fridge-7/temp" } else { "site/fridge-7/temp" };
            let found = index.candidates("gw-1", channel);
            assert!(found.contains(&7) && found.len() <= 3, "{pattern}: {found:?}");
        }
    }

    proptest! {
        #[test]
        fn no_rule_that_matches_is_left_out(
            patterns in prop::collection::vec(r"((a|b|ab|a\*|\*|\*\*|\?|\[a/b/]|\[!b]b)/){0,3}(a|b|\*|\*\*|)", 1..20),
            channel in "((a|b|ab)/){0,3}(a|b)",
        ) {
            let mut index = RuleIndex::default();
            patterns.iter().enumerate().for_each(|(at, pattern)| index.add(at, "*", pattern));

            let found = index.candidates("gw-1", &channel);
            for (at, pattern) in patterns.iter().enumerate() {
                prop_assert!(found.contains(&at) || !Glob::new(pattern).unwrap().matches(&channel), "{}", pattern);
            }
        }
    }
}
