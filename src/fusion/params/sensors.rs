//! What the rules say about one sensor: its settings, its calibration and its kind.

use crate::calibration::Record;
use crate::kind::Kind;
use crate::params::{Edition, Rules, SensorRule, scale};
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

impl Rules {
    /// What is known of a sensor.
    pub fn sensor(&self, region: &RegionId, node: &NodeId, channel: &Channel) -> Option<&SensorRule> {
        self.first_with((region, node, channel), |rule| !rule.has_only_additions())
    }

    /// The first rule that matches a sensor and has a given setting.
    pub(super) fn first_with(
        &self,
        (region, node, channel): (&RegionId, &NodeId, &Channel),
        has: impl Fn(&SensorRule) -> bool,
    ) -> Option<&SensorRule> {
        if self.sensors.is_empty() {
            return None;
        }
        let name = self.name_of(channel);
        let first = self.sensor_index.first(node.as_str(), &name, |at| {
            has(&self.params.sensors[at]) && self.sensors[at].matches(region.as_str(), node.as_str(), &name)
        });
        first.map(|at| &self.params.sensors[at])
    }

    /// The rule with a sensor's calibration record at time `at`: the first rule in effect by then, or a newer one in
    /// effect with the same `sensors`.
    pub fn calibration(&self, region: &RegionId, node: &NodeId, channel: &Channel, at: Wall) -> Option<&SensorRule> {
        if self.sensors.is_empty() {
            return None;
        }

        let name = self.name_of(channel);
        let mut found: Option<(&SensorRule, Option<Wall>)> = None;
        for index in self.sensor_index.candidates(node.as_str(), &name) {
            let rule = &self.params.sensors[index];
            let applies = rule.has_record()
                && match found {
                    // Equal patterns match alike, and comparing them is cheaper.
                    Some((first, _)) => first.sensors == rule.sensors,
                    None => self.sensors[index].matches(region.as_str(), node.as_str(), &name),
                };
            if !applies {
                continue;
            }

            // A record without a date has always been in effect, and is older than any with one.
            let from = rule.holds_from();
            let is_in_effect = from.is_none_or(|from| from <= at);
            let is_newer =
                found.is_none_or(|(_, newest)| from.is_some_and(|from| newest.is_none_or(|newest| newest < from)));
            if is_in_effect && is_newer {
                found = Some((rule, from));
            }
        }
        found.map(|(rule, _)| rule)
    }

    /// All rules that name a sensor, in order.
    pub fn naming(&self, region: &RegionId, node: &NodeId, channel: &Channel) -> Vec<&SensorRule> {
        let name = self.name_of(channel);
        let candidates = self.sensor_index.candidates(node.as_str(), &name).into_iter();
        let matching = candidates.filter(|at| self.sensors[*at].matches(region.as_str(), node.as_str(), &name));
        matching.map(|at| &self.params.sensors[at]).collect()
    }

    /// A reading's value as the record of its time corrects it, in the reading's unit and within the quantity's scale.
    /// `None` if it has no value, or no record applies. Ignores the quality.
    pub fn calibrated(&self, region: &RegionId, node: &NodeId, channel: &Channel, reading: &Reading) -> Option<f64> {
        let record = Record::of(self.calibration(region, node, channel, reading.time)?);
        self.correct(&record, self.sensor(region, node, channel), reading)
    }

    /// Like `calibrated`, for a given record. `known` is the sensor's rule.
    pub(crate) fn correct(&self, record: &Record, known: Option<&SensorRule>, reading: &Reading) -> Option<f64> {
        let raw = reading.value?;
        let value = if self.params.edition >= Edition::DATED_RECORDS {
            scale::correct(record, raw, reading.unit.as_deref(), known)
        } else {
            record.correct(raw)
        };
        value.is_finite().then_some(value)
    }

    /// Whether a sensor is a reference instrument.
    pub(crate) fn is_reference(&self, region: &RegionId, node: &NodeId, channel: &Channel) -> bool {
        let rule = self.first_with((region, node, channel), |rule| rule.reference.is_some());
        rule.is_some_and(|rule| rule.reference == Some(true))
    }

    /// What kind of quantity a sensor measures: from its rule, else from a group that it is in, else from its name
    /// and unit. The default is an amount.
    pub fn kind(&self, region: &RegionId, node: &NodeId, channel: &Channel, unit: Option<&str>) -> Kind {
        self.kind_by_rule(region, node, channel).or_else(|| Kind::inferred(channel.as_str(), unit)).unwrap_or_default()
    }

    /// The kind that a sensor's rule or one of its groups sets.
    pub fn kind_by_rule(&self, region: &RegionId, node: &NodeId, channel: &Channel) -> Option<Kind> {
        let of_sensor = self.sensor(region, node, channel).and_then(|rule| rule.kind);
        of_sensor.or_else(|| self.groups_of(node, channel).find_map(|(_, rule)| rule.kind))
    }
}
