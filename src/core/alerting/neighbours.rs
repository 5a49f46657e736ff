//! The sensors that share a group with some others. Late readings are combined with those alone, since grouping all
//! sensors of a large site would hold the node for seconds.

use std::collections::BTreeSet;

use crate::data::alarm::about::About;
use crate::data::alarm::episode::Limits;
use crate::data::state::entry::Key;
use sensorctl_fusion::params::Edition;

/// Selects at least all sensors of some groups.
pub(super) struct Neighbours<'a> {
    limits: &'a Limits,
    /// The names of groups that rules make, and the channels of those that none makes.
    groups: BTreeSet<String>,
    channels: BTreeSet<String>,
    /// Whether names do not tell which sensors count together.
    includes_all: bool,
}

impl<'a> Neighbours<'a> {
    /// Of the groups that these sensors are in.
    pub(super) fn of_sensors<'k>(limits: &'a Limits, sensors: impl Iterator<Item = &'k Key>) -> Self {
        let mut neighbours = Self::none(limits);
        for Key { origin, channel } in sensors {
            neighbours.groups.extend(limits.fusion.groups_of(origin, channel).map(|(name, _)| name.into_owned()));
            neighbours.channels.insert(channel.as_str().to_owned());
        }
        neighbours
    }

    /// Of the groups that these subjects are about.
    pub(super) fn of_groups<'s>(limits: &'a Limits, subjects: impl Iterator<Item = &'s About>) -> Self {
        let mut neighbours = Self::none(limits);
        for about in subjects {
            neighbours.groups.extend(about.group.clone());
            neighbours.channels.extend(about.quantity.clone());
        }
        neighbours
    }

    fn none(limits: &'a Limits) -> Self {
        // The first edition groups channels by their last part.
        let includes_all = limits.may_watch_derived() || limits.fusion.params().edition == Edition::FIRST;
        Self { limits, groups: BTreeSet::new(), channels: BTreeSet::new(), includes_all }
    }

    pub(super) fn includes(&self, Key { origin, channel }: &Key) -> bool {
        self.includes_all
            || self.channels.contains(channel.as_str())
            || self.limits.fusion.groups_of(origin, channel).any(|(name, _)| self.groups.contains(&*name))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::data::alarm::rule::Rule;
    use sensorctl_fusion::derived::{DerivedRule, Operation};
    use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};

    const SENSORS: [&str; 5] = ["a:küche/1/temp", "b:küche/2/temp", "b:hall/1/temp", "a:wind", "b:wind"];

    fn limits(group: &str) -> Limits {
        let rooms = GroupRule { name: "{room}".into(), channels: vec!["{room}/*/temp".into()], ..GroupRule::default() };
        let of = vec!["*/*/temp".into()];
        let warmest = DerivedRule { name: "all/warmest".into(), operation: Operation::Maximum, of, quantity: None };
        let fusion = FusionParams { groups: vec![rooms], derived: vec![warmest], ..FusionParams::default() };
        let rule = Rule { name: "warm".into(), group: Some(group.into()), above: Some(5.0), ..Rule::default() };
        Limits::new(vec![rule.check().unwrap()], "main".parse().unwrap(), Arc::new(Rules::new(fusion).unwrap()))
    }

    fn key(sensor: &str) -> Key {
        let (node, channel) = sensor.split_once(':').unwrap();
        Key::new(node.parse().unwrap(), channel.parse().unwrap())
    }

    fn included(neighbours: &Neighbours<'_>) -> Vec<&'static str> {
        SENSORS.into_iter().filter(|sensor| neighbours.includes(&key(sensor))).collect()
    }

    #[test]
    fn a_sensor_has_those_of_its_room_or_channel_and_all_if_a_derived_value_is_watched() {
        let of = |group, sensor| included(&Neighbours::of_sensors(&limits(group), [key(sensor)].iter()));
        assert_eq!(of("küche", "a:küche/1/temp"), SENSORS[..2]);
        assert_eq!(of("main", "a:wind"), SENSORS[3..]);
        assert_eq!(of("all/warmest", "a:küche/1/temp"), SENSORS);
    }

    #[test]
    fn a_room_and_the_group_of_a_channel_have_their_sensors() {
        let of = |group: &str, quantity: &str| {
            let about = About { group: Some(group.into()), quantity: Some(quantity.into()), ..About::default() };
            included(&Neighbours::of_groups(&limits(group), [about].iter()))
        };
        assert_eq!(of("küche", "temp"), SENSORS[..2]);
        assert_eq!(of("main", "wind"), SENSORS[3..]);
    }
}
