//! Whether a value is current, by the rule that alarms use (W17).
//!
//! Alarms are evaluated in the sensor's own region. Elsewhere, the readings of a metered site do not age while they wait for
//! their batch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::membership::regions::Regions;
use sensorctl_api::model::{ReadingRow, Stopped};
use sensorctl_core::data::alarm::losses::{Loss, Losses};
use sensorctl_core::data::alarm::replaced_sensors;
use sensorctl_core::data::alarm::scene::Scene;
use sensorctl_core::data::state::entry::{Key, Value};
use sensorctl_core::interface::message::uplink::BATCH_INTERVAL;
use sensorctl_core::interface::view::{Presence, PresenceState, View};
use sensorctl_core::node::Node;
use sensorctl_fusion::estimate::Contribution;
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::rejection::Rejection;
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Now, Wall};

/// The time that the batch of a metered site may take to arrive.
const BATCH_TRANSIT_MAX: Duration = Duration::from_secs(12);

/// What decides, at one time, which values are current.
#[derive(Clone)]
pub(crate) struct Freshness {
    at: Wall,
    rules: Arc<Rules>,
    losses: Losses,
    /// The regions in which the readings of all gateways have stopped.
    lost_regions: BTreeSet<RegionId>,
    /// The gateways that are dead or out of reach, each since when, and such regions.
    unreachable: BTreeMap<NodeId, Wall>,
    unreachable_regions: BTreeSet<RegionId>,
    /// The channels of those gateways whose sensors another gateway reads.
    read_elsewhere: BTreeSet<Key>,
    /// For each metered site, the time up to which its readings are due here.
    received_until: BTreeMap<RegionId, Wall>,
    /// The channels that have stopped while another gateway reads their sensor.
    replaced: BTreeSet<Key>,
}

/// What a [`Freshness`] needs of the node.
pub(crate) struct FreshnessInput {
    freshness: Freshness,
    /// The values that may name a device, by region.
    of_devices: BTreeMap<RegionId, Vec<(Key, Value)>>,
}

impl FreshnessInput {
    /// As of now. `view` is that of [`super::members::view`].
    pub(crate) fn of(node: &Node, view: &View, rules: Arc<Rules>, now: Now) -> Self {
        let regions = Regions::known_to(node);
        let freshness = Freshness::of(node, view, rules, now);

        let mut of_devices: BTreeMap<RegionId, Vec<(Key, Value)>> = BTreeMap::new();
        for (key, entry) in node.replica().iter().filter(|(key, _)| !key.channel.is_system()) {
            if entry.value.mentions("device") {
                let region = regions.get(key.origin).unwrap_or(&node.params().region);
                of_devices.entry(region.clone()).or_default().push((key.to_key(), entry.value.clone()));
            }
        }
        Self { freshness, of_devices }
    }

    /// Finds the channels that other gateways have taken over. The node need not wait for that.
    pub(crate) fn finish(self) -> Freshness {
        let Self { mut freshness, of_devices } = self;
        for (region, values) in of_devices {
            let readings = Vec::from_iter(values.into_iter().filter_map(|(key, value)| Some((key, value.reading()?))));
            freshness.find_replaced(&region, &readings);
        }
        freshness
    }
}

impl Freshness {
    /// As of now. It knows of no channel that another gateway has taken over: [`FreshnessInput`] finds those.
    pub(crate) fn of(node: &Node, view: &View, rules: Arc<Rules>, now: Now) -> Self {
        let home = &node.params().region;
        let mut freshness = Self::with_lost(view, node.losses(now), rules, now.wall);
        if view.metered {
            // A site gets no readings of other regions, so all count as lost here. It has their rooms from those that do.
            freshness.lost_regions.clear();
        }

        let metered = view.regions.iter().filter(|region| region.id != *home && region.pays_for_traffic());
        let overdue = now.wall - (BATCH_INTERVAL + BATCH_TRANSIT_MAX);
        freshness.received_until = metered.map(|region| (region.id.clone(), overdue)).collect();
        for member in &view.members {
            let Some(until) = freshness.received_until.get_mut(&member.region) else { continue };
            let readings = node.replica().of_origin(&member.node).filter(|(key, _)| !key.channel.is_system());
            *until = readings.map(|(_, entry)| entry.stamp.wall().min(now.wall)).fold(*until, Wall::max);
        }
        freshness
    }

    /// As of a time at which the readings of these gateways had stopped.
    pub(crate) fn with_lost(view: &View, losses: Losses, rules: Arc<Rules>, at: Wall) -> Self {
        let is_unreachable = |it: Presence| matches!(it.state, PresenceState::Dead | PresenceState::OutOfReach);
        let regions = view.presence_of_regions();
        let unreachable_regions = regions.iter().filter(|(_, presence)| is_unreachable(**presence));
        let unreachable = view.members.iter().filter(|member| is_unreachable(view.presence_of(member)));

        // A gateway that was shut down counts for longer than one that has died after it.
        let mut lost_regions: BTreeSet<RegionId> = regions.keys().copied().cloned().collect();
        for member in view.members.iter().filter(|member| view.presence_of(member).loss(at).is_none()) {
            lost_regions.remove(&member.region);
        }

        Self {
            at,
            rules,
            losses,
            lost_regions,
            unreachable: unreachable.map(|member| (member.node.clone(), view.presence_of(member).since)).collect(),
            unreachable_regions: unreachable_regions.map(|(region, _)| (*region).clone()).collect(),
            read_elsewhere: BTreeSet::new(),
            received_until: BTreeMap::new(),
            replaced: BTreeSet::new(),
        }
    }

    /// Notes which of a region's readings have stopped or are unreachable while another gateway reads their sensor.
    pub(crate) fn find_replaced(&mut self, region: &RegionId, readings: &[(Key, Reading)]) {
        let replaced = self.in_scene(region, readings, replaced_sensors);
        self.replaced.extend(replaced);

        if readings.iter().any(|(key, _)| self.unreachable.contains_key(&key.origin)) {
            let losses = self.unreachable.keys().map(|node| (node.clone(), Loss::lost(Wall::default()))).collect();
            let keys = self.in_scene(region, readings, |scene| replaced_sensors(&Scene { losses: &losses, ..*scene }));
            self.read_elsewhere.extend(keys);
        }
    }

    pub(crate) fn losses(&self) -> &Losses {
        &self.losses
    }

    /// Whether a whole region is lost.
    pub(crate) fn is_region_lost(&self, region: &str) -> bool {
        self.lost_regions.iter().any(|lost| lost.as_str() == region)
    }

    /// Whether a whole region is dead or out of reach.
    pub(crate) fn is_region_unreachable(&self, region: &str) -> bool {
        self.unreachable_regions.iter().any(|unreachable| unreachable.as_str() == region)
    }

    /// Since when a gateway is dead or out of reach, if it is.
    pub(crate) fn unreachable_since(&self, node: &str) -> Option<Wall> {
        self.unreachable.iter().find(|(unreachable, _)| unreachable.as_str() == node).map(|(_, since)| *since)
    }

    /// Whether a sensor's gateway is dead or out of reach, and no other one reads it.
    pub(crate) fn is_unreachable(&self, node: &NodeId, channel: &Channel) -> bool {
        self.unreachable.contains_key(node) && !self.read_elsewhere.contains(&Key::new(node.clone(), channel.clone()))
    }

    /// Marks the readings that are unreachable, and have not stopped.
    pub(crate) fn mark_unreachable(&self, rows: &mut [ReadingRow]) {
        if self.unreachable.is_empty() {
            return;
        }
        for row in rows.iter_mut().filter(|row| row.stopped.is_none()) {
            if let (Ok(node), Ok(channel)) = (row.node.parse(), row.channel.parse()) {
                row.unreachable = self.is_unreachable(&node, &channel);
            }
        }
    }

    /// For a metered site: the time up to which its readings are due here.
    pub(crate) fn received_until(&self, region: &RegionId) -> Option<Wall> {
        self.received_until.get(region).copied()
    }

    /// `None` if a reading is current.
    pub(crate) fn of_reading(&self, region: &RegionId, key: &Key, reading: &Reading) -> Option<Stopped> {
        self.in_scene(region, &[], |scene| scene.has_stopped(key, reading)).then(|| self.stopped(key))
    }

    /// Whether a gateway's reading has stopped, for callers that remember its `ttl`.
    pub(crate) fn has_stopped(&self, region: &RegionId, gateway: &NodeId, reading: &Reading, ttl_ms: u64) -> bool {
        self.in_scene(region, &[], |scene| scene.has_stopped_with_ttl(gateway, reading, ttl_ms))
    }

    /// `None` if a sensor's part in an estimate is current.
    pub(crate) fn of_part(&self, part: &Contribution) -> Option<Stopped> {
        let has_stopped = part.rejection() == Some(Rejection::Stale);
        has_stopped.then(|| self.stopped(&Key::new(part.sensor.node.clone(), part.sensor.channel.clone())))
    }

    fn stopped(&self, key: &Key) -> Stopped {
        if self.replaced.contains(key) { Stopped::Replaced } else { Stopped::Offline }
    }

    fn in_scene<T>(&self, region: &RegionId, readings: &[(Key, Reading)], judge: impl FnOnce(&Scene<'_>) -> T) -> T {
        let at = self.received_until(region).unwrap_or(self.at);
        judge(&Scene { losses: &self.losses, ..Scene::of_readings(at, region, &self.rules, readings) })
    }
}

#[cfg(test)]
impl Freshness {
    /// With default rules, these channels replaced, and the batches of these sites received.
    pub(crate) fn assuming(at: Wall, replaced: &[Key], received_until: &[(RegionId, Wall)]) -> Self {
        Self {
            at,
            rules: Arc::new(Rules::new(Default::default()).unwrap()),
            losses: Losses::default(),
            lost_regions: BTreeSet::new(),
            unreachable: BTreeMap::new(),
            unreachable_regions: BTreeSet::new(),
            read_elsewhere: BTreeSet::new(),
            received_until: received_until.iter().cloned().collect(),
            replaced: replaced.iter().cloned().collect(),
        }
    }
}
