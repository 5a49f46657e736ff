//! Grouping: the groups that a reading belongs to, and its member record in each.
//!
//! Without a rule, a group is one channel across a region's gateways: `lobby/temp` on two gateways measures the same
//! thing, and `kitchen/temp` another. A machine's own metrics are not grouped with others.

use std::borrow::Cow;

use crate::calibration::Record;
pub use crate::group_key::{GLOBAL, GroupKey, measures};
use crate::kind::Kind;
use crate::params::{Edition, GroupRule, Rules};
use crate::partial::{Member, Sensor};
use crate::rejection::Rejection;
use crate::units::Conversion;
use crate::{synonyms, units};
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::pattern::{Glob, LOAD_PREFIX};
use sensorctl_values::reading::note::leading_words;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::spelling::written;

/// A borrowed group key, with the same ordering.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupRef<'a> {
    quantity: &'a str,
    measures: Option<&'a str>,
    pub rule: Option<Cow<'a, str>>,
    kind: Option<Kind>,
}

impl GroupRef<'_> {
    /// Whether its sensors report a unit.
    pub fn has_unit(&self) -> bool {
        self.measures.is_some()
    }

    /// What it has in common with the groups that differ only in unit and kind.
    #[must_use]
    pub fn without_unit(&self) -> Self {
        Self { measures: None, kind: None, ..self.clone() }
    }

    pub fn to_key(&self) -> GroupKey {
        GroupKey {
            quantity: self.quantity.to_owned(),
            measures: self.measures.map(str::to_owned),
            rule: self.rule.as_deref().map(str::to_owned),
            kind: self.kind,
        }
    }
}

/// Whether a reading counts in a derived sum.
pub fn is_input_of_sum(rules: &Rules, region: &RegionId, node: &NodeId, channel: &Channel, reading: &Reading) -> bool {
    rules.derived().iter().filter(|derived| derived.is_sum()).any(|sum| {
        let mut keys = groups_of_reading(rules, region, node, channel, reading).map(|(group, _)| group.to_key());
        keys.any(|key| sum.shares(&key) || sum.names_for(&key).next().is_some())
    })
}

/// The groups of a reading: that of its channel first, then those that rules make, each with its rule; none for an
/// excluded channel.
pub fn groups_of_reading<'a>(
    rules: &'a Rules,
    region: &RegionId,
    node: &'a NodeId,
    channel: &'a Channel,
    reading: &'a Reading,
) -> impl Iterator<Item = (GroupRef<'a>, Option<&'a GroupRule>)> {
    let unit = reading.unit.as_deref();
    let is_first = rules.params().edition == Edition::FIRST;
    let given =
        if is_first { None } else { rules.sensor(region, node, channel).and_then(|rule| rule.kind).map(Kind::fused) };
    let measures = move |unit: &'a str| if is_first { unit } else { measures(unit) };
    let kind = move |name: &str, unit: Option<&str>| {
        if is_first { None } else { given.or_else(|| Kind::inferred(name, unit)) }
    };

    let own = (is_first || !is_of_machine(channel, reading)).then(|| {
        let quantity = if is_first { quantity(channel) } else { channel.as_str() };
        let group = GroupRef { quantity, measures: unit.map(measures), rule: None, kind: kind(quantity, unit) };
        (group, None)
    });

    let stated = reading.quantity.as_deref();
    let selecting = rules.groups_of(node, channel).filter(move |(_, rule)| rule.selects(&channel.written(), stated));
    let by_rule = selecting.map(move |(name, rule)| {
        let unit = rule.unit.as_deref().or(unit);
        let (quantity, kind_hint) = quantity_in_group(rule, rules.params().edition, channel, stated);
        let group = GroupRef {
            quantity,
            measures: unit.map(measures),
            rule: Some(name),
            kind: rule.kind.map(Kind::fused).or_else(|| kind(kind_hint, unit)),
        };
        (group, Some(rule))
    });

    let is_load = rules.params().edition >= Edition::WITHOUT_LOAD && channel.as_str().starts_with(LOAD_PREFIX);
    let count = if is_load || rules.excludes(channel) { 0 } else { usize::MAX };
    own.into_iter().chain(by_rule).take(count)
}

/// What a rule's group calls the quantity of a channel, and the name from which its kind is inferred. All spellings of a
/// quantity must get the same kind.
fn quantity_in_group<'a>(
    rule: &'a GroupRule,
    edition: Edition,
    channel: &'a Channel,
    stated: Option<&'a str>,
) -> (&'a str, &'a str) {
    match rule.quantity.as_deref() {
        Some(given) => (given, given),
        None if edition < Edition::DESCRIBED_SENSORS => (quantity(channel), channel.as_str()),
        None => {
            let name = rule.listed_quantity(channel.as_str(), stated);
            let name = name.unwrap_or_else(|| synonyms::in_group(&rule.channels, quantity(channel), stated));
            (name, synonyms::canonical(name).unwrap_or(channel.as_str()))
        }
    }
}

/// What a channel measures: the last part of its name.
pub fn quantity(channel: &Channel) -> &str {
    channel.as_str().rsplit('/').next().unwrap_or_default()
}

/// Whether `wanted` matches this quantity: by full path, last part, synonym or glob.
pub fn is_meant(wanted: &str, quantity: &str) -> bool {
    let wanted = &*written(wanted);
    let quantity = &*written(quantity);
    let last = quantity.rsplit('/').next().unwrap_or_default();
    if quantity == wanted || last == wanted || synonyms::are_synonyms(wanted, quantity) {
        return true;
    }
    wanted.contains(['*', '?', '[']) && Glob::new(wanted).is_ok_and(|glob| glob.matches(quantity))
}

/// A member with the unit that its numbers are in.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberWithUnit {
    pub member: Member,
    pub unit: Option<String>,
    /// Whether its values convert by scale only.
    is_difference: bool,
}

/// A reading as a member of the group of its channel.
pub fn member(rules: &Rules, region: &RegionId, sensor: Sensor, reading: &Reading) -> Member {
    let known = rules.sensor(region, &sensor.node, &sensor.channel);
    let is_out_of_range = known.zip(reading.value).is_some_and(|(rule, value)| {
        rule.min.is_some_and(|min| value < min) || rule.max.is_some_and(|max| value > max)
    });
    let fault = match reading.quality {
        Quality::Good if is_out_of_range => Some(Rejection::Range.to_string()),
        Quality::Good => None,
        Quality::Uncertain => Some(reading.note.as_deref().and_then(leading_words).unwrap_or("uncertain").to_owned()),
        Quality::Bad => Some(Rejection::Failed.to_string()),
    };

    // Edition 1 has neither `step` nor `device`, and its summaries must stay byte-identical.
    let edition = rules.params().edition;
    let is_later_edition = edition > Edition::FIRST;
    let Sensor { node, channel } = &sensor;
    let record = rules.calibration(region, node, channel, reading.time).map(Record::of);
    // No measurement is exact: a sigma or a step of zero counts as unstated.
    let is_stated = |number: &f64| *number > 0.0 || edition < Edition::QUANTITY_LIMITS;
    let record = record.map(|record| Record { scatter: record.scatter.filter(is_stated), ..record });

    let member = Member {
        reference: rules.is_reference(region, node, channel),
        ttl_ms: Some(rules.ttl_of(region, node, channel, reading.interval_s))
            .filter(|ttl_ms| *ttl_ms != rules.params().ttl_ms),
        sensor,
        value: reading.value,
        sigma: reading.sigma.filter(is_stated).or_else(|| known?.sigma.filter(is_stated)),
        stated_sigma: None,
        gain: None,
        clipped: None,
        spread: known.and_then(|rule| rule.spread).unwrap_or(0.0),
        step: reading.step.filter(|step| is_later_edition && is_stated(step)),
        device: if is_later_edition { reading.device.clone() } else { None },
        time: reading.time,
        fault,
        shared_sigma: None,
        has_stopped: false,
    };

    match record {
        Some(record) => record.apply(member, rules.correct(&record, known, reading), edition),
        None => member,
    }
}

/// Adapts a member in `unit` to a rule's group, converting it to the rule's unit if there is one.
pub fn held(member: &Member, unit: Option<&str>, rule: Option<&GroupRule>, edition: Edition) -> MemberWithUnit {
    // A calibration's measured shared sigma overrides the group's stated one, and a reference has none.
    let in_group = |member: Member| {
        let of_group = if member.reference { None } else { rule.and_then(|rule| rule.shared_sigma) };
        Member { shared_sigma: member.shared_sigma.or(of_group), ..member }
    };

    let quantity = rule.and_then(|rule| rule.quantity.as_deref()).unwrap_or(member.sensor.channel.as_str());
    let is_difference = is_difference(quantity, edition);
    let Some(wanted) = rule.and_then(|rule| rule.unit.as_deref()) else {
        return MemberWithUnit { member: in_group(member.clone()), unit: unit.map(str::to_owned), is_difference };
    };

    let conversion = match edition {
        Edition::FIRST => units::first::between(unit, wanted),
        _ => Conversion::between(unit, wanted),
    };
    let member = match conversion {
        Ok(conversion) => member.clone().converted(conversion.for_differences(is_difference)),
        Err(error) => {
            let has_none = edition > Edition::FIRST && error.from == units::NONE;
            let fault = if has_none { Rejection::NoUnit } else { Rejection::Unit(&error.from) };
            Member { value: None, fault: Some(fault.to_string()), ..member.clone() }
        }
    };
    MemberWithUnit { member: in_group(member), unit: Some(wanted.to_owned()), is_difference }
}

/// Whether an edition converts the values of this quantity by scale only.
pub fn is_difference(quantity: &str, edition: Edition) -> bool {
    edition >= Edition::DIFFERENCES && units::names_difference(quantity)
}

/// Whether an edition counts a group of failed sensors without a unit in the groups of their peers. A sensor that has
/// never had a value does not know its unit.
pub fn merges_unitless_failures(edition: Edition) -> bool {
    edition >= Edition::UNITLESS_FAILURES
}

impl MemberWithUnit {
    /// The member converted to another unit, if that has the same dimension.
    pub fn in_unit(&self, unit: Option<&str>) -> Member {
        let other = unit.filter(|unit| self.unit.as_deref() != Some(unit));
        let conversion = other.and_then(|unit| Conversion::between(self.unit.as_deref(), unit).ok());
        self.member.clone().converted(conversion.unwrap_or(Conversion::IDENTITY).for_differences(self.is_difference))
    }
}

/// Whether a reading is one of the machine's own metrics. In the oldest stored checkpoints only the channel's name shows it.
pub(crate) fn is_of_machine(channel: &Channel, reading: &Reading) -> bool {
    reading.machine || ["hwmon/", "thermal/"].iter().any(|source| channel.as_str().starts_with(source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quantity_is_meant_by_its_path_its_last_part_or_a_glob() {
        assert!(is_meant("lobby/temp", "lobby/temp") && is_meant("temp", "lobby/temp") && is_meant("temp", "temp"));
        assert!(is_meant("lobby/*", "lobby/temp") && is_meant("**/temp", "lobby/north/temp"));
        assert!(!is_meant("lobby", "lobby/temp") && !is_meant("emp", "temp") && !is_meant("lobby/*", "lobby/a/temp"));
    }
}
