//! Finds the rules that watch a sensor or a group, so that a reading costs no more with 10,000 rules than with one.

use crate::data::alarm::rule::{Checked, Selector};
use crate::data::fusion::params::RuleIndex;
use crate::data::state::entry::Key;
use crate::id::RegionId;

/// The positions of rules in their list, by what their patterns name.
#[derive(Clone, Debug, Default)]
pub(super) struct AlarmIndex {
    sensors: RuleIndex,
    groups: RuleIndex,
}

/// A list of rules, with its index.
#[derive(Clone, Copy)]
pub(super) struct IndexedRules<'a> {
    pub all: &'a [Checked],
    index: &'a AlarmIndex,
}

impl AlarmIndex {
    pub(super) fn new(rules: &[Checked]) -> Self {
        let mut index = Self::default();
        for (at, rule) in rules.iter().enumerate() {
            match &*rule.selector {
                Selector::Sensors(pattern) => {
                    index.sensors.add(at, pattern.only_node().unwrap_or("*"), pattern.channel_glob());
                }
                Selector::Groups(names) => index.groups.add(at, "*", names.as_str()),
                Selector::Gateways(_) | Selector::Regions(_) => {}
            }
        }
        index
    }

    /// The rules from which this index was made, with it.
    pub(super) fn with<'a>(&'a self, rules: &'a [Checked]) -> IndexedRules<'a> {
        IndexedRules { all: rules, index: self }
    }
}

impl IndexedRules<'_> {
    /// The positions of the rules on sensors that watch this one, in order.
    pub(super) fn of_sensor(self, region: &RegionId, key: &Key) -> Vec<usize> {
        let (node, channel) = (key.origin.as_str(), key.channel.written());
        let mut found = self.index.sensors.candidates(node, &channel);
        found.retain(|at| {
            matches!(&*self.all[*at].selector, Selector::Sensors(pattern) if pattern.matches(region.as_str(), node, &channel))
        });
        found
    }

    /// The positions of the rules on groups whose patterns match this name, in order.
    pub(super) fn of_group(self, name: &str) -> Vec<usize> {
        let mut found = self.index.groups.candidates("", name);
        found.retain(|at| matches!(&*self.all[*at].selector, Selector::Groups(names) if names.matches(name)));
        found
    }
}
