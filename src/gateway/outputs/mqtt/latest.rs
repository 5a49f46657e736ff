//! The latest reading of each sensor as it is published, and which of them have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::membership::regions::Regions;
use crate::status::freshness::Freshness;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::state::entry::Entry;
use sensorctl_core::node::Node;
use sensorctl_fusion::kind::Kind;
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::partial::Sensor;
use sensorctl_series::is_jump;
use sensorctl_values::id::RegionId;
use sensorctl_values::pattern::Pattern;
use sensorctl_values::reading::{Meaning, Reading};
use sensorctl_values::time::{Now, Wall};
use sensorctl_values::vec_map::VecSet;

/// A sensor's latest reading, and what the rules say of it.
pub(super) struct Latest {
    pub reading: Reading,
    pub calibrated: Option<f64>,
    pub kind: Kind,
    pub is_stale: bool,
    /// Whether the setting `sensors` names it.
    pub is_selected: bool,
    region: RegionId,
    stamp: Hlc,
    ttl_ms: u64,
}

pub(super) type Sensors = BTreeMap<Sensor, Latest>;

/// The entries of a node's sensors. They are parsed elsewhere, since the node waits meanwhile.
pub(super) struct Snapshot {
    pub entries: Vec<(Sensor, Entry)>,
    pub regions: Regions,
    /// The region of gateways that have published none.
    pub home: RegionId,
    pub rules: Arc<Rules>,
    pub freshness: Freshness,
    pub now: Wall,
}

impl Snapshot {
    pub(super) fn of(node: &Node, now: Now) -> Self {
        let entries = node.replica().iter().filter(|(key, _)| !key.channel.is_system());
        let entries = entries
            .map(|(key, entry)| (Sensor { node: key.origin.clone(), channel: key.channel.clone() }, entry.clone()));
        let rules = node.fusion_rules().clone();
        Self {
            entries: entries.collect(),
            freshness: Freshness::of(node, &node.view(now), rules.clone(), now),
            regions: Regions::known_to(node),
            home: node.params().region.clone(),
            rules,
            now: now.wall,
        }
    }
}

/// What a snapshot has changed.
pub(super) enum Changed {
    /// Only the values of these sensors, or whether they are stale.
    Values(BTreeSet<Sensor>),
    /// Which sensors there are, their regions, or the rules.
    Sensors,
}

/// Follows the sensors of a node.
#[derive(Default)]
pub(super) struct LatestReadings {
    pub sensors: Sensors,
    /// The rules that were applied to them.
    rules: Arc<Rules>,
    meters: Meters,
}

impl LatestReadings {
    /// Parses the entries that have changed. `selected` is the setting `sensors`.
    pub(super) fn update(&mut self, snapshot: &Snapshot, selected: Option<&Pattern>) -> Changed {
        let mut are_others = !Arc::ptr_eq(&self.rules, &snapshot.rules);
        if are_others {
            self.rules = snapshot.rules.clone();
            self.sensors.clear();
        }

        let mut changed = BTreeSet::new();
        let mut count = 0;
        for (sensor, entry) in &snapshot.entries {
            let region = snapshot.regions.get(&sensor.node).unwrap_or(&snapshot.home);
            let known = self.sensors.get(sensor).filter(|known| known.region == *region);
            let holds =
                |known: &Latest| known.stamp == entry.stamp && known.is_stale == known.is_stale_in(sensor, snapshot);
            if known.is_some_and(holds) && !self.meters.holds_back(sensor) {
                count += 1;
            } else if let Some(latest) = Latest::of(sensor, entry, region, snapshot, selected) {
                count += 1;
                are_others |= known.is_none();
                self.sensors.insert(sensor.clone(), latest);
                changed.insert(sensor.clone());
            }
        }

        if count < self.sensors.len() {
            let readings = snapshot.entries.iter().filter(|(_, entry)| entry.value.reading().is_some());
            let remaining: VecSet<&Sensor> = readings.map(|(sensor, _)| sensor).collect();
            self.sensors.retain(|sensor, _| remaining.contains(&sensor));
            are_others = true;
        }

        self.meters.hold_back_jumps(&mut self.sensors, snapshot.now);
        if are_others { Changed::Sensors } else { Changed::Values(changed) }
    }
}

impl Latest {
    /// `None` if the entry is no reading.
    fn of(
        sensor: &Sensor,
        entry: &Entry,
        region: &RegionId,
        snapshot: &Snapshot,
        selected: Option<&Pattern>,
    ) -> Option<Self> {
        let Sensor { node, channel } = sensor;
        let rules = &snapshot.rules;
        let reading = entry.value.reading()?;
        let kind = rules.kind_by_rule(region, node, channel).or_else(|| match reading.meaning {
            Some(Meaning::Total) => Some(Kind::Counter),
            Some(Meaning::Other) => Some(Kind::Amount),
            _ => Kind::inferred(channel.as_str(), reading.unit.as_deref()),
        });

        let latest = Self {
            calibrated: rules.calibrated(region, node, channel, &reading),
            kind: kind.unwrap_or_default(),
            is_stale: false,
            is_selected: selected
                .is_some_and(|pattern| pattern.matches(region.as_str(), node.as_str(), &channel.written())),
            region: region.clone(),
            stamp: entry.stamp,
            ttl_ms: rules.ttl_of(region, node, channel, reading.interval_s),
            reading,
        };
        Some(Self { is_stale: latest.is_stale_in(sensor, snapshot), ..latest })
    }

    /// A current reading of a selected sensor.
    #[cfg(test)]
    pub(super) fn example(reading: Reading, kind: Kind) -> Self {
        let region = RegionId::new("main").unwrap();
        Self {
            reading,
            calibrated: None,
            kind,
            is_stale: false,
            is_selected: true,
            region,
            stamp: Hlc::ZERO,
            ttl_ms: 0,
        }
    }

    fn is_stale_in(&self, sensor: &Sensor, snapshot: &Snapshot) -> bool {
        snapshot.freshness.has_stopped(&self.region, &sensor.node, &self.reading, self.ttl_ms)
    }

    /// What 1 stands for, if the sensor is known to be on or off.
    pub(super) fn binary_meaning(&self) -> Option<Meaning> {
        let is_on_or_off = self.reading.unit.is_none() && Kind::by_values(self.reading.value) == Kind::State;
        match self.reading.meaning {
            stated @ Some(Meaning::Open | Meaning::Closed | Meaning::Wet) => stated,
            _ => (is_on_or_off && matches!(self.kind, Kind::State | Kind::Alarm)).then_some(Meaning::Other),
        }
    }
}

/// How long a meter's jump waits for the next reading: two of Tasmota's periods.
const JUMP_WAIT_MS: i64 = 600_000;

/// The last published values of the meters of devices. Home Assistant would take one wrong reading for a reset, and add
/// the meter's whole total.
#[derive(Default)]
struct Meters(BTreeMap<Sensor, Meter>);

struct Meter {
    value: f64,
    calibrated: Option<f64>,
    /// The time of the reading that is held back.
    jump: Option<Wall>,
}

impl Meters {
    fn holds_back(&self, sensor: &Sensor) -> bool {
        self.0.get(sensor).is_some_and(|meter| meter.jump.is_some())
    }

    /// Replaces a value that has jumped by the one before, until there is another reading.
    fn hold_back_jumps(&mut self, sensors: &mut Sensors, now: Wall) {
        self.0.retain(|sensor, _| sensors.contains_key(sensor));
        for (sensor, latest) in
            sensors.iter_mut().filter(|(_, it)| it.kind == Kind::Counter && it.reading.device.is_some())
        {
            let Some(value) = latest.reading.usable_value() else { continue };
            let time = latest.reading.time;
            if let Some(before) = self.0.get_mut(sensor)
                && is_jump(before.value, value)
                && *before.jump.get_or_insert(time) == time
                && now.millis_after(time) < JUMP_WAIT_MS
            {
                latest.reading.value = Some(before.value);
                latest.calibrated = before.calibrated;
            } else {
                self.0.insert(sensor.clone(), Meter { value, calibrated: latest.calibrated, jump: None });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_of_a_metered_site_does_not_turn_stale_while_it_waits_for_its_batch() {
        let now = Wall::from_millis(1_700_000_000_000);
        let sensor = Sensor { node: "gw-1".parse().unwrap(), channel: "kühlraum/temp".parse().unwrap() };
        let ago = |seconds| now - std::time::Duration::from_secs(seconds);
        let latest = Latest { ttl_ms: 10_000, ..Latest::example(Reading::new(4.0, ago(30)), Kind::Amount) };

        for (received_until, is_stale) in [(None, true), (Some(ago(29)), false), (Some(ago(15)), true)] {
            let metered = Vec::from_iter(received_until.map(|time| (latest.region.clone(), time)));
            let snapshot = Snapshot {
                entries: Vec::new(),
                regions: Regions::default(),
                home: "hub".parse().unwrap(),
                rules: Arc::default(),
                freshness: Freshness::assuming(now, &[], &metered),
                now,
            };
            assert_eq!(latest.is_stale_in(&sensor, &snapshot), is_stale, "{received_until:?}");
        }
    }

    #[test]
    fn a_jump_of_a_meter_is_published_only_if_the_next_reading_confirms_it() {
        let sensor = Sensor { node: "gw-1".parse().unwrap(), channel: "meter".parse().unwrap() };
        let mut meters = Meters::default();
        let values = [302.1, 14.21, 302.2, 0.1, 0.2, 0.0];
        for ((at, value), expected) in (0..).zip(values).zip([302.1, 302.1, 302.2, 302.2, 0.2, 0.0]) {
            let reading = Reading { device: Some("meter".into()), ..Reading::new(value, Wall::from_millis(at)) };
            let latest = Latest::example(reading, Kind::Counter);
            let mut sensors = Sensors::from([(sensor.clone(), latest)]);
            meters.hold_back_jumps(&mut sensors, Wall::from_millis(at));
            assert_eq!(sensors[&sensor].reading.value, Some(expected));
        }
    }
}
