//! What rules are evaluated against: the readings, gateways and regions at one instant.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::data::alarm::about::Observation;
use crate::data::alarm::losses::{Loss, Losses, NO_LOSSES};
use crate::data::alarm::rule::CheckedRule;
use crate::data::state::entry::Key;
use sensorctl_fusion::groups::Groups;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// The input of one rule evaluation.
#[derive(Clone, Debug)]
pub struct Scene<'a> {
    /// The evaluation time.
    pub at: Wall,
    /// The region.
    pub region: &'a RegionId,
    /// The fusion rules.
    pub rules: &'a Rules,
    /// The newest reading of each sensor of the region.
    pub readings: &'a [(Key, Reading)],
    /// The region's gateways, and whether each one is lost.
    pub gateways: &'a BTreeMap<NodeId, bool>,
    /// All regions, and whether each one is lost.
    pub regions: &'a BTreeMap<RegionId, bool>,
    /// The gateways whose readings have stopped.
    pub losses: &'a Losses,
}

impl<'a> Scene<'a> {
    /// A scene of readings alone, which count until their `ttl` is over.
    pub fn of_readings(at: Wall, region: &'a RegionId, rules: &'a Rules, readings: &'a [(Key, Reading)]) -> Self {
        static GATEWAYS: BTreeMap<NodeId, bool> = BTreeMap::new();
        static REGIONS: BTreeMap<RegionId, bool> = BTreeMap::new();
        Self { at, region, rules, readings, gateways: &GATEWAYS, regions: &REGIONS, losses: &NO_LOSSES }
    }

    /// Whether a reading has outlasted its `ttl`, or its gateway. Another gateway may still read its sensor.
    pub fn has_stopped(&self, key: &Key, reading: &Reading) -> bool {
        let ttl_ms = self.rules.ttl_of(self.region, &key.origin, &key.channel, reading.interval_s);
        self.has_stopped_with_ttl(&key.origin, reading, ttl_ms)
    }

    /// Like [`Scene::has_stopped`], given the reading's `ttl`.
    pub fn has_stopped_with_ttl(&self, gateway: &NodeId, reading: &Reading, ttl_ms: u64) -> bool {
        self.losses.of_reading(gateway, reading.time).is_some() || !self.is_within(reading, ttl_ms)
    }

    /// The loss that has stopped a reading.
    pub(super) fn loss_of(&self, key: &Key, reading: &Reading) -> Option<Loss> {
        self.losses.of_reading(&key.origin, reading.time)
    }

    /// The scene as of the time of a reading, without losses, so that the reading is current.
    pub(super) fn when_read(&self, reading: &Reading) -> Self {
        Self { at: reading.time, losses: &NO_LOSSES, ..self.clone() }
    }

    /// When the `ttl` of a reading is over.
    pub(super) fn expiry(&self, key: &Key, reading: &Reading) -> Wall {
        let ttl_ms = self.rules.ttl_of(self.region, &key.origin, &key.channel, reading.interval_s);
        reading.time + Duration::from_millis(ttl_ms)
    }

    /// Groups the scene's readings, as far as these rules may need the groups.
    pub(super) fn groups(&self, rules: &[CheckedRule]) -> Groups {
        // Every sensor is also in the automatic group of its channel. Hardly any alarm watches those.
        let needs_automatic = rules.iter().any(|rule| rule.watches_any_sensor(self.region, self.rules));
        let fusion = self.rules.clone();
        let mut groups = if needs_automatic { Groups::new(fusion) } else { Groups::without_automatic(fusion) };
        for (key, reading) in self.readings {
            groups.put(self.region, &key.origin, &key.channel, reading);
        }
        groups
    }

    /// A reading's calibrated value, whatever its quality.
    pub(super) fn value(&self, key: &Key, reading: &Reading) -> Option<f64> {
        self.rules.calibrated(self.region, &key.origin, &key.channel, reading).or(reading.value)
    }

    pub(super) fn observation(&self, key: &Key, reading: &Reading) -> Observation {
        Observation {
            value: self.value(key, reading),
            sigma: reading.sigma,
            unit: reading.unit.clone(),
            ..Observation::default()
        }
    }

    pub(super) fn is_current(&self, key: &Key, reading: &Reading) -> bool {
        self.is_within(reading, self.rules.ttl_of(self.region, &key.origin, &key.channel, reading.interval_s))
    }

    pub(super) fn is_within(&self, reading: &Reading, age_ms: u64) -> bool {
        i128::from(self.at.millis_after(reading.time)) < i128::from(age_ms)
    }

    /// Whether this region raises alarms about regions. To avoid duplicates, only the first region that is not lost
    /// does.
    pub(super) fn reports_other_regions(&self) -> bool {
        let first = self.regions.iter().find(|(_, is_lost)| !**is_lost);
        first.is_none_or(|(first, _)| first == self.region)
    }
}
