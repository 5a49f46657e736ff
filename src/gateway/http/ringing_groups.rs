//! The groups whose alarms ring, so that the overview keeps their rooms when there are too many.
//!
//! The page polls the alarms beside the overview. Those of other regions are taken from that list, and cost no request.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use sensorctl_api::alarms::AlarmList;
use sensorctl_core::data::alarm::state::State;
use sensorctl_core::node::Node;

/// The names of groups, by region.
#[derive(Clone, Default)]
pub(in crate::http) struct RingingGroups(BTreeMap<String, BTreeSet<String>>);

/// The groups that rang in the last list of all regions' alarms.
#[derive(Default)]
pub(in crate::http) struct LastListed(Mutex<RingingGroups>);

impl RingingGroups {
    pub(in crate::http) fn contains(&self, region: &str, group: &str) -> bool {
        self.0.get(region).is_some_and(|groups| groups.contains(group))
    }

    /// Replaces the groups of the node's region by those that ring now.
    pub(in crate::http) fn with_own_region(mut self, node: &Node) -> Self {
        let ringing = node.alarms().into_iter().flat_map(|all| &all.alarms).filter(|it| it.state == State::Ringing);
        self.0.insert(node.params().region.to_string(), ringing.filter_map(|it| it.about.group.clone()).collect());
        self
    }

    /// Takes the groups of a newer list. No alarm is known to have ended in a region that is `silent`.
    fn update(&mut self, listed: Self, silent: &[String]) {
        self.0.retain(|region, _| silent.contains(region));
        self.0.extend(listed.0);
    }
}

impl LastListed {
    pub(in crate::http) fn get(&self) -> RingingGroups {
        self.0.lock().clone()
    }

    pub(in crate::http) fn note(&self, list: &AlarmList) {
        let ringing = list.alarms.iter().filter(|alarm| alarm.state == State::Ringing);
        let groups = ringing.filter_map(|alarm| Some((alarm.region.as_str(), alarm.about.group.as_deref()?)));
        self.0.lock().update(groups.collect(), &list.silent);
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for RingingGroups {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(groups: I) -> Self {
        let mut all = Self::default();
        for (region, group) in groups {
            all.0.entry(region.to_owned()).or_default().insert(group.to_owned());
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_rings_until_its_region_answers_without_it() {
        let mut ringing: RingingGroups = [("porto", "freezer"), ("lyon", "freezer")].into_iter().collect();

        ringing.update([("bern", "dairy")].into_iter().collect(), &["porto".to_owned()]);

        assert!(ringing.contains("porto", "freezer") && ringing.contains("bern", "dairy"));
        assert!(!ringing.contains("lyon", "freezer") && !ringing.contains("bern", "freezer"));
    }
}
