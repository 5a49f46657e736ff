//! Keeping groups up to date reading by reading: one changed reading touches its own groups, and no other.
//!
//! A sensor keeps its groups until its region, or the unit or metadata of its readings, change. New rules need new groups.

mod left_out;
mod notable;
mod pair;
#[cfg(test)]
mod rebuild_tests;
mod steady;
mod stops;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use crate::derived::Derived;
use crate::estimate::{Contribution, Estimate, OUTLIER, Status, estimate, explain};
use crate::grouping::{groups_of_reading, held, is_of_machine, member, merges_unitless_failures};
use crate::members::Members;
use crate::params::{Edition, Rules};
use crate::partial::{EXACT_MAX, Member, Partial, Rejected, Sensor, Share, Terms};
use crate::units;
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::{VecMap, VecSet};

pub use crate::grouping::{GLOBAL, GroupKey, is_meant, quantity};
pub use crate::groups::left_out::LeftOut;
pub use crate::groups::pair::contradict;
pub use crate::groups::steady::{Steady, SteadyCache};
pub use crate::groups::stops::{Stop, Stops, expire_stopped};

/// All groups, with the newest reading of each of their sensors.
#[derive(Clone, Debug)]
pub struct Groups {
    rules: Rules,
    groups: BTreeMap<GroupKey, VecMap<RegionId, Members>>,
    /// Which groups a sensor is in.
    placements: BTreeMap<Sensor, Placement>,
    /// The groups that [`notable`] describes.
    notable: BTreeSet<(GroupKey, RegionId)>,
    /// The groups that are inputs of all values of a derived rule with placeholders.
    shared_inputs: BTreeSet<GroupKey>,
    /// Counts the calls of `put` and `remove`.
    revision: u64,
    /// Whether each sensor is also in the group of its channel, which no rule makes.
    has_automatic: bool,
    /// The gateways whose readings have stopped.
    stops: Stops,
}

/// The groups of one sensor.
#[derive(Clone, Debug)]
struct Placement {
    /// The [`placement_digest`] of the reading by which they were chosen.
    digest: u64,
    groups: Vec<(GroupKey, RegionId)>,
    /// For each group, the index of the group rule that makes it.
    rules: Box<[Option<usize>]>,
}

/// A digest of all that decides on the groups of a reading, besides its sensor and the rules. Keeping the texts would
/// cost each sensor a twentieth more memory.
fn placement_digest(region: &RegionId, channel: &Channel, reading: &Reading) -> u64 {
    let inputs = (region, &reading.unit, &reading.quantity, is_of_machine(channel, reading));
    BuildHasherDefault::<DefaultHasher>::default().hash_one(inputs)
}

impl Groups {
    /// Starts without any groups.
    pub fn new(rules: Rules) -> Self {
        Self {
            rules,
            groups: BTreeMap::new(),
            placements: BTreeMap::new(),
            notable: BTreeSet::new(),
            shared_inputs: BTreeSet::new(),
            revision: 0,
            has_automatic: true,
            stops: Stops::new(),
        }
    }

    /// Like [`Groups::new`], but only rules make groups, which takes half the memory. Derived values may lack inputs.
    pub fn without_automatic(rules: Rules) -> Self {
        Self { has_automatic: false, ..Self::new(rules) }
    }

    /// The grouping rules.
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// A number that grows with every change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Takes a sensor's newest reading.
    pub fn put(&mut self, region: &RegionId, node: &NodeId, channel: &Channel, reading: &Reading) {
        let sensor = Sensor { node: node.clone(), channel: channel.clone() };
        let digest = placement_digest(region, channel, reading);
        let placement = match self.placements.get(&sensor) {
            Some(placement) if placement.digest == digest => placement,
            _ => {
                self.place(region, &sensor, reading, digest);
                &self.placements[&sensor]
            }
        };

        self.revision += 1;
        let params = self.rules.params();
        let own = member(&self.rules, region, sensor, reading);
        for (group, rule) in placement.groups.iter().zip(&placement.rules) {
            let (key, _) = group;
            let members = self.groups.get_mut(key).and_then(|regions| regions.get_mut(region));
            let members = members.expect("a sensor's groups exist while it has its placement");

            let was_notable = notable::is_notable(key, members);
            members.insert(held(&own, reading.unit.as_deref(), rule.map(|at| &params.groups[at]), params.edition));
            members.revision = self.revision;
            notable::update(&mut self.notable, group, was_notable, members);
        }
    }

    /// Takes a sensor out of its groups, and makes room for it in those of this reading.
    fn place(&mut self, region: &RegionId, sensor: &Sensor, reading: &Reading, digest: u64) {
        self.remove(sensor);

        let group_rules = &self.rules.params().groups;
        let mut placed: Vec<(GroupKey, Option<usize>)> = Vec::new();
        let all = groups_of_reading(&self.rules, region, &sensor.node, &sensor.channel, reading);
        for (group, rule) in all.filter(|(_, rule)| self.has_automatic || rule.is_some()) {
            placed.push((group.to_key(), rule.and_then(|rule| group_rules.element_offset(rule))));
        }
        // A derived value has the sensors of its inputs, so that it comes and goes with them.
        let derived = self.note_derived(placed.iter().map(|(key, _)| key));
        placed.extend(derived.into_iter().map(|key| (key, None)));

        for (key, _) in &placed {
            let regions = self.groups.entry(key.clone()).or_insert_with(|| VecMap::with_capacity(1));
            regions.entry(region.clone()).or_default();
        }
        let groups = placed.iter().map(|(key, _)| (key.clone(), region.clone())).collect();
        let rules = placed.iter().map(|(_, rule)| *rule).collect();
        self.placements.insert(sensor.clone(), Placement { digest, groups, rules });
    }

    /// Returns the derived values that exist because of these groups, and notes the groups that are shared inputs.
    fn note_derived<'a>(&mut self, groups: impl Iterator<Item = &'a GroupKey> + Clone) -> Vec<GroupKey> {
        let mut keys = Vec::new();
        for derived in self.rules.derived() {
            for group in groups.clone() {
                if derived.shares(group) {
                    self.shared_inputs.insert(group.clone());
                }
                for name in derived.names_for(group) {
                    let key = derived.key(&name);
                    let is_own = self.rules.derived_of(&name).is_some_and(|of| of.name() == derived.name());
                    if is_own && !keys.contains(&key) {
                        keys.push(key);
                    }
                }
            }
        }
        keys
    }

    /// Whether a sensor is an input of all values of a derived rule with placeholders. [`Groups::of`] lists none of them.
    pub fn is_shared_input(&self, sensor: &Sensor) -> bool {
        self.of(sensor).iter().any(|(key, _)| self.shared_inputs.contains(key))
    }

    /// Takes a sensor out.
    pub fn remove(&mut self, sensor: &Sensor) {
        let Some(placement) = self.placements.remove(sensor) else { return };
        self.revision += 1;
        for group in &placement.groups {
            let (key, region) = group;
            let Some(regions) = self.groups.get_mut(key) else { continue };
            if let Some(members) = regions.get_mut(region) {
                let was_notable = notable::is_notable(key, members);
                members.remove(sensor);
                members.revision = self.revision;
                notable::update(&mut self.notable, group, was_notable, members);
            }

            regions.retain(|_, members| !members.is_empty());
            if regions.is_empty() {
                self.groups.remove(key);
                self.shared_inputs.remove(key);
            }
        }
    }

    /// The groups that a sensor is in.
    pub fn of(&self, sensor: &Sensor) -> &[(GroupKey, RegionId)] {
        self.placements.get(sensor).map_or(&[], |placement| &placement.groups)
    }

    /// All sensors with the time of their newest reading.
    pub fn sensors(&self) -> impl Iterator<Item = (&Sensor, Wall)> {
        self.placements.iter().filter_map(|(sensor, placement)| {
            let (key, region) = placement.groups.first()?;
            Some((sensor, self.groups.get(key)?.get(region)?.get(sensor)?.member.time))
        })
    }

    /// All sensors that were put and not removed, also those that are in no group.
    pub fn known(&self) -> impl ExactSizeIterator<Item = &Sensor> {
        self.placements.keys()
    }

    /// How many sensors a group has: in one region, or in all.
    pub fn len_of(&self, key: &GroupKey, region: Option<&RegionId>) -> usize {
        self.regions(key, region).map(|(_, sensors)| sensors.len()).sum()
    }

    /// The time of the newest reading in a group of one region.
    pub fn newest_of(&self, key: &GroupKey, region: &RegionId) -> Option<Wall> {
        self.groups.get(key)?.get(region)?.iter().map(|held| held.member.time).max()
    }

    /// The sensor that is alone in a group.
    pub fn lone<'a>(&'a self, key: &GroupKey, region: Option<&'a RegionId>) -> Option<&'a Member> {
        let mut sensors = self.regions(key, region).flat_map(|(_, sensors)| sensors.iter());
        let first = sensors.next()?;
        sensors.next().is_none().then_some(&first.member)
    }

    fn regions<'a>(
        &'a self,
        key: &GroupKey,
        region: Option<&'a RegionId>,
    ) -> impl Iterator<Item = (&'a RegionId, &'a Members)> + Clone {
        let regions = self.groups.get(key).into_iter().flatten();
        regions.filter(move |(of, _)| region.is_none_or(|region| region == *of))
    }

    /// The unit that most of a group's sensors have.
    pub(super) fn unit_of(&self, key: &GroupKey, region: Option<&RegionId>) -> Option<String> {
        let current = self.regions(key, region).flat_map(|(_, sensors)| sensors.iter());
        units::common(current.filter_map(|current| Some((current.unit.as_deref()?, 1))))
    }

    /// A group's partial for one region or for all, its unit, and the terms for estimating it. The unit is the most
    /// common one among its sensors.
    fn partial(&self, key: &GroupKey, region: Option<&RegionId>, at: Wall) -> (Partial, Option<String>, Terms) {
        let regions = self.regions(key, region);
        let unit = self.unit_of(key, region);
        let terms = self.rules.terms(key.rule.as_deref()).of(key.kind, unit.as_deref());
        let mut partial = Partial::default();
        for (of, sensors) in regions {
            let all = sensors.iter().chain(self.unitless_failures(key, of).flat_map(Members::iter));
            let mut members: Vec<Member> = all.map(|current| current.in_unit(unit.as_deref())).collect();
            members.sort_by(|a, b| a.sensor.cmp(&b.sensor));
            stops::mark_stopped(&mut members, &self.stops, &terms, at);
            partial.merge(&Partial::of(of.clone(), Share::new(members, EXACT_MAX, &terms, at)));
        }
        (partial, unit, terms)
    }

    /// The groups of failed sensors without a unit that count in the group `key`.
    fn unitless_failures<'a>(&'a self, key: &'a GroupKey, region: &'a RegionId) -> impl Iterator<Item = &'a Members> {
        let first = GroupKey { measures: None, kind: None, ..key.clone() };
        let counts = key.measures.is_some() && merges_unitless_failures(self.rules.params().edition);
        let unitless = self.groups.range(first..).take_while(move |(other, _)| {
            counts && other.measures.is_none() && other.quantity == key.quantity && other.rule == key.rule
        });
        unitless.filter_map(|(_, regions)| regions.get(region)).filter(|members| members.have_no_value())
    }

    /// Whether a group of a region has no estimate of its own, since it is among the `unitless_failures` of another.
    fn is_merged(&self, key: &GroupKey, region: &RegionId) -> bool {
        let may_be_merged = key.measures.is_none()
            && merges_unitless_failures(self.rules.params().edition)
            && self.regions(key, Some(region)).any(|(_, members)| members.have_no_value());
        if !may_be_merged {
            return false;
        }

        let mut others = self.groups.range(key..).take_while(|(other, _)| other.quantity == key.quantity);
        others
            .any(|(other, regions)| other.measures.is_some() && other.rule == key.rule && regions.get(region).is_some())
    }

    /// A group's estimate: of one region, or of all.
    pub fn estimate(&self, key: &GroupKey, region: Option<&RegionId>, at: Wall) -> Estimate {
        if let Some(derived) = self.derived(key) {
            let inputs = self.inputs(derived, key, region).map(|key| (key, self.estimate(key, region, at)));
            let mut inputs: Vec<_> = inputs.collect();
            if derived.is_extreme() {
                let marked = inputs.iter_mut().flat_map(|(key, input)| self.take_marked(key, input, at));
                let marked: Vec<_> = marked.collect();
                inputs.extend(marked);
            }
            let mut found = derived.estimate(key, region, &inputs, &self.rules.terms(None));
            if self.may_be_exceeded(derived, &found) {
                found.status = Status::Inconsistent;
            }
            return found;
        }
        let (partial, unit, terms) = self.partial(key, region, at);
        estimate(key.subject(region, unit), &partial, &terms, at)
    }

    /// The estimate with each sensor's contribution; for a derived value, the contributions to each input.
    pub fn explain(&self, key: &GroupKey, region: Option<&RegionId>, at: Wall) -> (Estimate, Vec<Contribution>) {
        if let Some(derived) = self.derived(key) {
            let parts = self.inputs(derived, key, region).flat_map(|key| self.explain(key, region, at).1);
            return (self.estimate(key, region, at), parts.collect());
        }
        let (partial, unit, terms) = self.partial(key, region, at);
        explain(key.subject(region, unit), &partial, &terms, at)
    }

    /// Explains each input of a derived value. Any other group is its own input.
    pub fn explain_inputs(
        &self,
        key: &GroupKey,
        region: Option<&RegionId>,
        at: Wall,
    ) -> Vec<(Estimate, Vec<Contribution>)> {
        match self.derived(key) {
            Some(derived) => self.inputs(derived, key, region).map(|key| self.explain(key, region, at)).collect(),
            None => vec![self.explain(key, region, at)],
        }
    }

    /// Takes the sensors that a group's estimate has left out as outliers or for a statistical mark, and gives each an
    /// estimate of its own.
    fn take_marked<'a>(&self, key: &'a GroupKey, of: &mut Estimate, at: Wall) -> Vec<(&'a GroupKey, Estimate)> {
        let subject = &of.subject;
        let terms = self.rules.terms(key.rule.as_deref()).of(key.kind, subject.unit.as_deref());
        let outliers = of.rejected.iter().filter(|rejected| rejected.reason == OUTLIER);
        let outliers: VecSet<Sensor> =
            outliers.map(|outlier| Sensor { node: outlier.node.clone(), channel: outlier.channel.clone() }).collect();

        let mut found = Vec::new();
        for (region, sensors) in self.regions(key, subject.region.as_ref()) {
            for current in sensors.iter() {
                let sensor = &current.member.sensor;
                if !current.member.is_only_marked() && !outliers.contains(sensor) {
                    continue;
                }

                let share = Share::new(vec![current.in_unit(subject.unit.as_deref())], EXACT_MAX, &terms, at);
                let mut alone = estimate(subject.clone(), &Partial::of(region.clone(), share), &terms, at);
                let listed =
                    of.rejected.iter().position(|other| other.node == sensor.node && other.channel == sensor.channel);
                match listed {
                    Some(index) => alone.marked = vec![Rejected { off: None, ..of.rejected.remove(index) }],
                    None if of.unnamed > 0 && alone.n > 0 => of.unnamed -= 1,
                    None => continue,
                }
                of.n -= 1;
                found.push((key, alone));
            }
        }
        found
    }

    /// Whether a sensor that is rejected as out of range reads beyond an extreme. It may be broken, or saturated.
    fn may_be_exceeded(&self, derived: &Derived, extreme: &Estimate) -> bool {
        extreme.rejected.iter().any(|rejected| {
            let sensor = Sensor { node: rejected.node.clone(), channel: rejected.channel.clone() };
            let current =
                self.of(&sensor).last().and_then(|(key, region)| self.groups.get(key)?.get(region)?.get(&sensor));
            let value = current.and_then(|current| current.in_unit(extreme.subject.unit.as_deref()).out_of_range());
            value.zip(extreme.value).is_some_and(|(value, extreme)| derived.is_beyond(value, extreme))
        })
    }

    fn derived(&self, key: &GroupKey) -> Option<&Derived> {
        let name = key.rule.as_deref()?;
        self.rules.derived_of(name).filter(|derived| derived.key(name) == *key)
    }

    /// The groups that a derived value is computed from, in order.
    fn inputs<'a>(
        &'a self,
        derived: &'a Derived,
        own: &'a GroupKey,
        region: Option<&'a RegionId>,
    ) -> impl Iterator<Item = &'a GroupKey> {
        let sensors = self.regions(own, region).flat_map(|(_, sensors)| sensors.iter());
        let keys = sensors.flat_map(|current| self.of(&current.member.sensor)).map(|(key, _)| key);
        let mut keys: BTreeSet<_> = keys.chain(&self.shared_inputs).collect();
        keys.retain(|key| {
            derived.takes(own, key)
                && self.derived(key).is_none()
                && self.regions(key, region).any(|(region, _)| !self.is_merged(key, region))
        });
        keys.into_iter()
    }

    /// The sensors of a group in one region, with their numbers in `unit`.
    pub(super) fn members(&self, key: &GroupKey, region: &RegionId, unit: Option<&str>) -> Vec<Member> {
        self.regions(key, Some(region))
            .flat_map(|(_, sensors)| sensors.iter())
            .map(|current| current.in_unit(unit))
            .collect()
    }

    /// Every region's groups, in order; where a rule's group has several regions, that of all of them first.
    pub fn subjects(&self) -> Vec<(GroupKey, Option<RegionId>)> {
        self.subjects_among(&self.groups, |_, _, _| false)
    }

    /// Like [`Groups::subjects`], without copying them.
    pub fn iter_subjects(&self) -> impl Iterator<Item = (&GroupKey, Option<&RegionId>)> {
        self.groups.iter().flat_map(|(key, regions)| self.subjects_of(key, regions).map(move |of| (key, of.unzip().0)))
    }

    /// The subjects, except those of a lone sensor without a rule or a calibration. Their estimates repeat its reading.
    pub fn subjects_beyond_readings(&self) -> Vec<(GroupKey, Option<RegionId>)> {
        self.subjects_among(&self.groups, |key, region, Member { sensor, time, .. }| {
            self.rules.calibration(region, &sensor.node, &sensor.channel, *time).is_none()
                && self.unitless_failures(key, region).next().is_none()
        })
    }

    /// The subjects of these groups, without the automatic single-sensor groups for which `is_omitted` is true.
    fn subjects_among<'a>(
        &self,
        groups: impl IntoIterator<Item = (&'a GroupKey, &'a VecMap<RegionId, Members>)>,
        is_omitted: impl Fn(&GroupKey, &RegionId, &Member) -> bool,
    ) -> Vec<(GroupKey, Option<RegionId>)> {
        let mut found = Vec::new();
        for (key, regions) in groups {
            let is_omitted = |(region, members): (&RegionId, &Members)| {
                key.rule.is_none() && members.only().is_some_and(|only| is_omitted(key, region, &only.member))
            };
            let kept = self.subjects_of(key, regions).filter(|of| !of.is_some_and(is_omitted));
            found.extend(kept.map(|of| (key.clone(), of.map(|(region, _)| region.clone()))));
        }
        found
    }

    /// The regions in which a group has an estimate, with their members. `None` stands for all of them together.
    fn subjects_of<'a>(
        &self,
        key: &GroupKey,
        regions: &'a VecMap<RegionId, Members>,
    ) -> impl Iterator<Item = Option<(&'a RegionId, &'a Members)>> {
        let regions = regions.into_iter().filter(move |(region, _)| !self.is_merged(key, region));
        let spans = regions.clone().count() > 1 && spans_regions(&self.rules, key.rule.as_deref());
        spans.then_some(None).into_iter().chain(regions.map(Some))
    }
}

/// Whether a group is also estimated across regions: if a rule makes it. In edition 1 all were.
pub fn spans_regions(rules: &Rules, rule: Option<&str>) -> bool {
    rule.is_some_and(|name| !rules.is_derived(name)) || rules.params().edition == Edition::FIRST
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::derived::{DerivedRule, Operation};
    use crate::kind::Kind;
    use crate::params::{FusionParams, GroupRule, SensorRule};
    use sensorctl_values::reading::Quality;

    const NOW: Wall = Wall::from_millis(1_700_000_000_000);

    fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn reading(value: f64, unit: &str) -> Reading {
        Reading { unit: Some(unit.into()), sigma: Some(0.1), ..Reading::new(value, NOW) }
    }

    fn put(groups: &mut Groups, region: &str, name: &str, channel: &str, value: f64, unit: &str) {
        take(groups, region, name, channel, &reading(value, unit));
    }

    fn take(groups: &mut Groups, region: &str, name: &str, channel: &str, reading: &Reading) {
        groups.put(&RegionId::new(region).unwrap(), &node(name), &Channel::new(channel).unwrap(), reading);
    }

    fn by_rules(rules: &[GroupRule]) -> Groups {
        Groups::new(Rules::new(FusionParams { groups: rules.to_vec(), ..FusionParams::default() }).unwrap())
    }

    fn rule(name: &str, channel: &str) -> GroupRule {
        GroupRule { name: name.into(), channels: vec![channel.into()], ..GroupRule::default() }
    }

    fn subjects(groups: &Groups) -> Vec<(String, String)> {
        let shown = groups.subjects().into_iter().map(|(key, region)| {
            let subject = key.subject(region.as_ref(), None);
            (subject.quantity, subject.group)
        });
        shown.collect()
    }

    fn of(quantity: &str, group: &str) -> (String, String) {
        (quantity.to_owned(), group.to_owned())
    }

    /// The first group of this name.
    fn estimate_of(groups: &Groups, group: &str) -> Estimate {
        let all = groups.subjects().into_iter().map(|(key, region)| groups.estimate(&key, region.as_ref(), NOW));
        all.into_iter().find(|estimate| estimate.subject.group == group).unwrap()
    }

    #[test]
    fn gateways_of_a_region_that_have_the_same_channel_are_a_group() {
        let mut groups = by_rules(&[]);
        put(&mut groups, "eu", "a", "lobby/temp", 20.0, "°C");
        put(&mut groups, "eu", "b", "lobby/temp", 20.1, "°C");
        put(&mut groups, "eu", "b", "kitchen/temp", 23.0, "°C");
        put(&mut groups, "us", "c", "lobby/temp", 28.0, "°C");
        assert_eq!(subjects(&groups), [of("kitchen/temp", "eu"), of("lobby/temp", "eu"), of("lobby/temp", "us")]);
        assert_eq!(groups.subjects().iter().map(|(key, at)| groups.len_of(key, at.as_ref())).max(), Some(2));
        groups.remove(&Sensor { node: node("c"), channel: Channel::new("lobby/temp").unwrap() });
        assert_eq!(subjects(&groups), [of("kitchen/temp", "eu"), of("lobby/temp", "eu")]);
    }

    #[test]
    fn machine_metrics_are_fused_only_by_rule() {
        let mut groups = by_rules(&[rule("racks", "**/fan1")]);
        let own = Reading { machine: true, ..reading(40.0, "°C") };
        take(&mut groups, "eu", "a", "temp/cpu", &own);
        take(&mut groups, "eu", "b", "temp/cpu", &own);
        put(&mut groups, "eu", "a", "hwmon/nct6775/temp1", 40.0, "°C");
        put(&mut groups, "eu", "a", "hwmon/nct6775/fan1", 900.0, "rpm");
        assert_eq!(subjects(&groups), [of("fan1", "racks")]);
    }

    #[test]
    fn units_that_measure_the_same_are_one_group_in_the_unit_that_most_have() {
        let mut groups = by_rules(&[]);
        for (gateway, value, unit) in
            [("a", 21.0, "°C"), ("b", 21.1, "C"), ("c", 69.8, "°F"), ("d", 294.15, "K"), ("e", 21.0, "℃")]
        {
            put(&mut groups, "eu", gateway, "temp", value, unit);
        }
        put(&mut groups, "eu", "f", "temp", 1013.0, "hPa");
        assert_eq!(subjects(&groups), [of("temp", "eu"), of("temp", "eu")], "pressures are another group");
        let estimates: Vec<Estimate> =
            groups.subjects().iter().map(|(key, at)| groups.estimate(key, at.as_ref(), NOW)).collect();
        let temperature = estimates.iter().find(|estimate| estimate.n == 5).unwrap();
        assert_eq!((temperature.subject.unit.as_deref(), temperature.used), (Some("°C"), 5));
        assert!((temperature.value.unwrap() - 21.02).abs() < 0.05, "{temperature:?}");
    }

    #[test]
    fn a_rule_joins_regions_and_each_of_them_has_an_estimate_as_well() {
        let mut groups = by_rules(&[rule("all", "**/temp")]);
        put(&mut groups, "eu", "a", "lobby/temp", 20.0, "°C");
        put(&mut groups, "us", "b", "hall/temp", 68.0, "°F");
        put(&mut groups, "us", "c", "hall/temp", 68.2, "°F");
        let estimates: Vec<(Option<String>, u64)> = groups
            .subjects()
            .iter()
            .map(|(key, at)| groups.estimate(key, at.as_ref(), NOW))
            .filter(|estimate| estimate.subject.group == "all")
            .map(|estimate| (estimate.subject.unit, estimate.n))
            .collect();
        let unit = |unit: &str| Some(unit.to_owned());
        assert_eq!(estimates, [(unit("°F"), 3), (unit("°C"), 1), (unit("°F"), 2)]);
    }

    #[test]
    fn one_rule_makes_a_group_of_each_room() {
        let mut groups = by_rules(&[rule("climate", "{room}/**/temp")]);
        for (channel, value) in [("lobby/a/temp", 20.0), ("lobby/b/temp", 20.1), ("kitchen/temp", 24.0)] {
            put(&mut groups, "eu", "a", channel, value, "°C");
        }
        assert_eq!(estimate_of(&groups, "climate/lobby").n, 2);
        assert_eq!(estimate_of(&groups, "climate/kitchen").value, Some(24.0));
    }

    #[test]
    fn a_channel_that_is_no_sensor_takes_part_in_nothing() {
        let mut groups = by_rules(&[rule("all", "**")]);
        put(&mut groups, "eu", "a", "sensorctl-load/7", 1e9, "°C");
        assert!(groups.subjects().is_empty());
        put(&mut groups, "eu", "a", "7", 20.0, "°C");
        put(&mut groups, "eu", "a", "sensorctl-load/7", 1e9, "°C");
        assert_eq!(subjects(&groups).len(), 2, "that of its channel, and the rule's");
        assert!(groups.subjects().iter().all(|(key, region)| groups.len_of(key, region.as_ref()) == 1));
    }

    #[test]
    fn a_sensor_that_moves_or_changes_what_it_measures_stands_in_one_place() {
        let mut groups = by_rules(&[]);
        put(&mut groups, "eu", "a", "temp", 20.0, "°C");
        put(&mut groups, "us", "a", "temp", 20.0, "°C");
        put(&mut groups, "us", "a", "temp", 1013.0, "hPa");
        assert_eq!(subjects(&groups), [of("temp", "us")]);
        assert_eq!(groups.subjects()[0].0.measures.as_deref(), Some("pressure"));
    }

    #[test]
    fn a_rule_converts_units_and_rejects_what_does_not_convert() {
        let hall = GroupRule {
            nodes: vec!["gw-*".into()],
            quantity: Some("temperature".into()),
            unit: Some("°C".into()),
            channels: vec!["hall/*".into(), "temp".into()],
            ..rule("hall", "")
        };
        let mut groups = by_rules(&[hall]);
        put(&mut groups, "eu", "gw-1", "temp", 20.0, "°C");
        put(&mut groups, "eu", "gw-2", "hall/a", 68.0, "°F");
        put(&mut groups, "eu", "gw-3", "hall/b", 20.05, "°C");
        put(&mut groups, "eu", "gw-4", "hall/c", 1000.0, "hPa");
        take(&mut groups, "eu", "gw-5", "hall/d", &Reading::new(20.0, NOW));
        put(&mut groups, "eu", "other", "temp", 90.0, "°C");
        let estimate = estimate_of(&groups, "hall");
        assert_eq!((estimate.n, estimate.used, estimate.status), (5, 3, Status::Ok));
        let rejected: Vec<(&str, &str)> =
            estimate.rejected.iter().map(|r| (r.channel.as_str(), r.reason.as_str())).collect();
        assert_eq!(rejected, [("hall/c", "unit hPa"), ("hall/d", "no unit")]);
        assert!((estimate.value.unwrap() - 20.0).abs() < 0.1, "{estimate:?}");
    }

    #[test]
    fn what_a_gateway_says_of_its_sensor_counts() {
        let sensor = SensorRule { sensors: "**/temp".into(), max: Some(60.0), ..SensorRule::default() };
        let rules = Rules::new(FusionParams { sensors: vec![sensor], ..FusionParams::default() }).unwrap();
        let mut groups = Groups::new(rules);
        put(&mut groups, "eu", "a", "temp", 20.0, "°C");
        put(&mut groups, "eu", "b", "temp", 122.15, "°C");
        let note = Some("drift: 4.1 °C from its peers".into());
        take(&mut groups, "eu", "c", "temp", &Reading { quality: Quality::Uncertain, note, ..reading(24.0, "°C") });
        let reasons: Vec<String> =
            estimate_of(&groups, "eu").rejected.into_iter().map(|rejected| rejected.reason).collect();
        assert_eq!(reasons, ["range", "drift"]);
    }

    #[test]
    fn a_marked_sensor_leaves_the_mean_of_its_group_and_nothing_else() {
        let derived = |name: &str, operation, of: &str| DerivedRule {
            name: name.into(),
            operation,
            of: vec![of.into()],
            quantity: None,
        };
        let derived = vec![
            derived("hottest", Operation::Maximum, "*/temp"),
            derived("hottest-group", Operation::Maximum, "racks:temp"),
            derived("sum", Operation::Sum, "*/temp"),
        ];
        let params = FusionParams { groups: vec![rule("racks", "*/temp")], derived, ..FusionParams::default() };
        let mut groups = Groups::new(Rules::new(params).unwrap());
        put(&mut groups, "eu", "gw", "b/temp", 24.0, "°C");
        put(&mut groups, "eu", "gw", "c/temp", 24.0, "°C");

        let mut under = |mark: &str| {
            let hot =
                Reading { quality: Quality::Uncertain, note: Some(format!("{mark}: why")), ..reading(44.0, "°C") };
            take(&mut groups, "eu", "gw", "a/temp", &hot);
            ["racks", "eu", "hottest", "hottest-group", "sum"].map(|name| estimate_of(&groups, name))
        };

        for mark in ["drift", "spike", "noise"] {
            let found = under(mark);
            assert!(found[1..].iter().all(|it| it.marked[0].reason == mark && it.used == it.n), "{found:?}");
            assert_eq!(found.map(|it| it.value), [24.0, 44.0, 44.0, 44.0, 92.0].map(Some));
        }
        assert_eq!(under("range").map(|it| it.value), [Some(24.0), None, Some(24.0), Some(24.0), None]);
        assert!(under("range")[2..4].iter().all(|maximum| maximum.status == Status::Inconsistent));

        put(&mut groups, "eu", "gw", "a/temp", 44.0, "°C");
        let hottest = estimate_of(&groups, "hottest-group");
        assert_eq!((hottest.value, &*hottest.marked[0].reason), (Some(44.0), OUTLIER));
    }

    #[test]
    fn a_sensor_that_never_had_a_value_has_failed_in_the_group_of_its_peers() {
        let mut groups = by_rules(&[rule("hall", "*/temp")]);
        let failed = Reading { value: None, quality: Quality::Bad, ..Reading::new(0.0, NOW) };
        take(&mut groups, "eu", "a", "north/temp", &failed);
        assert_eq!(estimate_of(&groups, "hall").status, Status::Insufficient);
        put(&mut groups, "eu", "b", "north/temp", 20.0, "°C");
        assert_eq!(subjects(&groups), [of("north/temp", "eu"), of("temp", "hall")]);
        let hall = estimate_of(&groups, "hall");
        assert_eq!((hall.value, hall.n, &*hall.rejected[0].reason), (Some(20.0), 2, "failed"));
    }

    #[test]
    fn measured_differences_convert_by_scale_only() {
        for unit in [None, Some("K".to_owned())] {
            let mut groups = by_rules(&[GroupRule { unit, ..rule("loop", "*/temp_diff") }]);
            put(&mut groups, "eu", "gw", "a/temp_diff", 2.0, "K");
            put(&mut groups, "eu", "gw", "b/temp_diff", 2.0, "°C");
            assert_eq!(estimate_of(&groups, "loop").value, Some(2.0));
        }
        assert!(["a/deltaT", "dT", "temperature_difference", "a/diff"].into_iter().all(units::names_difference));
        assert!(!["temp/delta", "diff/temp", "diffuser_temp", "cardiff"].into_iter().any(units::names_difference));
    }

    /// The estimate of sensors that all state this sigma.
    fn fused(values: &[f64], unit: &str, sigma: Option<f64>) -> Estimate {
        let mut groups = by_rules(&[]);
        for (i, value) in values.iter().enumerate() {
            take(&mut groups, "eu", &format!("gw-{i}"), "x", &Reading { sigma, ..reading(*value, unit) });
        }
        estimate_of(&groups, "eu")
    }

    #[test]
    fn whether_a_pair_agrees_depends_on_its_quantity_and_unit() {
        for (unit, first, near, far) in [
            ("ppm", 400.0, 520.0, 780.0),
            ("pH", 4.1, 4.6, 9.0),
            ("V", 12.6, 12.1, 3.1),
            ("kV", 0.0126, 0.0121, 0.0031),
            ("µg/m³", 4.0, 15.0, 40.0),
            ("hPa", 1013.0, 1009.0, 980.0),
        ] {
            let status = [near, far].map(|second| fused(&[first, second], unit, None).status);
            assert_eq!(status, [Status::Ok, Status::Inconsistent], "{unit}");
        }
        assert!((2.0..4.0).contains(&fused(&[50.0, 54.0], "%", None).sigma.unwrap()));
    }

    #[test]
    fn no_estimate_has_an_uncertainty_of_zero() {
        for sigma in [None, Some(0.0)] {
            for values in [&[79.68, 79.681][..], &[79.68, 79.681, 83.0], &[79.68; 3]] {
                let found = fused(values, "%", sigma);
                assert!(
                    found.sigma > Some(0.2) && found.rejected.is_empty() && found.status == Status::Ok,
                    "{found:?}"
                );
            }
            assert_eq!(fused(&[79.68], "%", sigma).sigma, None);
            assert!(fused(&[0.0; 5], "W", sigma).sigma > Some(0.1));
        }
    }

    #[test]
    fn a_reading_counts_for_the_ttl_of_its_group() {
        let ttl = Some("2h".to_owned().try_into().unwrap());
        let mut groups = by_rules(&[GroupRule { ttl, ..rule("radio", "*/temp") }]);
        put(&mut groups, "eu", "a", "attic/temp", 20.0, "°C");
        let (key, region) = groups.subjects().pop().unwrap();
        let after = |minutes: u64| {
            groups.estimate(&key, region.as_ref(), Wall::from_millis(NOW.as_millis() + minutes * 60_000))
        };
        assert_eq!([after(119).value, after(121).value], [Some(20.0), None]);
    }

    #[test]
    fn a_rules_bounds_are_values_that_can_be() {
        let sensor = SensorRule { sensors: "**/hum".into(), min: Some(0.0), max: Some(100.0), ..SensorRule::default() };
        let rules = Rules::new(FusionParams { sensors: vec![sensor], ..FusionParams::default() }).unwrap();
        let fault = |value: f64| {
            let sensor = Sensor { node: node("a"), channel: Channel::new("hum").unwrap() };
            member(&rules, &RegionId::new("eu").unwrap(), sensor, &Reading::new(value, NOW)).fault
        };
        assert!([0.0, 50.0, 100.0].into_iter().all(|value| fault(value).is_none()));
        assert!([-0.1, 100.1].into_iter().all(|value| fault(value).as_deref() == Some("range")));
    }

    #[test]
    fn a_kind_that_is_given_counts_more_than_name_and_unit() {
        let level = GroupRule { kind: Some(Kind::Alarm), ..rule("tanks", "**/level") };
        let mut groups = by_rules(&[level]);
        for (gateway, value) in [("a", 2.0), ("b", 2.1), ("c", 7.0)] {
            put(&mut groups, "eu", gateway, "tank/level", value, "m");
        }
        let (alarm, amount) = (estimate_of(&groups, "tanks"), estimate_of(&groups, "eu"));
        assert_eq!((alarm.kind, alarm.value, amount.kind), (Kind::Alarm, Some(7.0), Kind::Amount));
        assert_eq!(alarm.from.unwrap().node, node("c"));
        for (value, status) in [(-999.0, Status::Ok), (600.0, Status::Inconsistent)] {
            let invalid = Reading { quality: Quality::Uncertain, note: Some("range".into()), ..reading(value, "m") };
            take(&mut groups, "eu", "c", "tank/level", &invalid);
            assert_eq!(estimate_of(&groups, "tanks").status, status);
        }
    }

    /// The most specific group comes last, and provides the sensor's peers.
    #[test]
    fn a_sensor_is_in_the_group_of_its_channel_and_then_in_those_of_the_rules_that_name_it() {
        let mut groups = by_rules(&[rule("hall", "hall/*")]);
        put(&mut groups, "eu", "a", "hall/temp", 20.0, "°C");
        put(&mut groups, "us", "b", "temp", 20.0, "°C");
        let sensor = |name: &str, channel: &str| Sensor { node: node(name), channel: Channel::new(channel).unwrap() };
        let in_groups = |groups: &Groups, sensor: &Sensor| {
            let of_sensor = groups.of(sensor).iter();
            of_sensor
                .map(|(key, region)| (key.quantity.clone(), key.rule.clone(), region.to_string()))
                .collect::<Vec<_>>()
        };
        let group_ref = |quantity: &str, rule: Option<&str>, region: &str| {
            (quantity.to_owned(), rule.map(str::to_owned), region.to_owned())
        };
        let (a, b) = (sensor("a", "hall/temp"), sensor("b", "temp"));
        assert_eq!(in_groups(&groups, &a), [group_ref("hall/temp", None, "eu"), group_ref("temp", Some("hall"), "eu")]);
        assert_eq!(in_groups(&groups, &b), [group_ref("temp", None, "us")]);
        assert!(in_groups(&groups, &sensor("b", "hall/temp")).is_empty());
        groups.remove(&a);
        assert!(in_groups(&groups, &a).is_empty());
    }
}
