//! Finds the few rules that may match a sensor, among the tens of thousands that a fleet has.

use std::collections::BTreeMap;

/// Stands for every gateway or channel.
const ANY: &str = "";

/// Rule indexes in ascending order, by the gateway and the start of the channel that the rules name literally.
#[derive(Debug, Default)]
pub(super) struct RuleIndex(BTreeMap<String, BTreeMap<String, Vec<usize>>>);

impl RuleIndex {
    /// Adds a pair of patterns of the rule `at`. Rules must be added in order.
    pub(super) fn add(&mut self, at: usize, node: &str, channel: &str) {
        let node = if is_literal(node) { node } else { ANY };
        let channel = [channel, first_part(channel)].into_iter().find(|part| is_literal(part)).unwrap_or(ANY);
        self.0.entry(node.to_owned()).or_default().entry(channel.to_owned()).or_default().push(at);
    }

    /// The first rule that `accepts` takes, of those that may match a sensor.
    pub(super) fn first(&self, node: &str, channel: &str, accepts: impl Fn(usize) -> bool) -> Option<usize> {
        self.lists(node, channel).filter_map(|list| list.iter().copied().find(|at| accepts(*at))).min()
    }

    /// All rules that may match a sensor, in order.
    pub(super) fn candidates(&self, node: &str, channel: &str) -> Vec<usize> {
        let mut all: Vec<usize> = self.lists(node, channel).flatten().copied().collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    fn lists<'a>(&'a self, node: &'a str, channel: &'a str) -> impl Iterator<Item = &'a Vec<usize>> {
        let of_node = [node, ANY].into_iter().filter_map(|node| self.0.get(node));
        of_node.flat_map(move |lists| [channel, first_part(channel), ANY].into_iter().filter_map(|key| lists.get(key)))
    }
}

fn is_literal(pattern: &str) -> bool {
    !pattern.contains(['*', '?', '[', '{'])
}

fn first_part(channel: &str) -> &str {
    channel.split_once('/').map_or(channel, |(first, _)| first)
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
