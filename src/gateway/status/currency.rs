//! Whether a value is current, by the rule that alarms use.
//!
//! A reading is old after its `ttl`, or once its gateway has been lost for too long for a restart, unless another gateway
//! reads the same sensor. Alarms are evaluated in the sensor's own region. Elsewhere, two more things count: the readings
//! of a region that is cut off are old at once, and those of a metered site do not age while they wait for their batch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::api::kinds::RegionState;
use crate::api::model::Stopped;
use crate::membership::regions::Regions;
use crate::status::members::is_cut_off;
use crate::status::regions::region_state;
use sensorctl_core::alarm::scene::Scene;
use sensorctl_core::alarm::{RESTART_MAX, has_stopped, replaced_sensors};
use sensorctl_core::fusion::estimate::Contribution;
use sensorctl_core::fusion::params::Rules;
use sensorctl_core::fusion::rejection::Rejection;
use sensorctl_core::id::{NodeId, RegionId};
use sensorctl_core::message::uplink::BATCH_INTERVAL;
use sensorctl_core::node::Node;
use sensorctl_core::reading::Reading;
use sensorctl_core::state::entry::{Key, Value};
use sensorctl_core::time::{Now, Wall};
use sensorctl_core::view::{Liveness, MemberView, View};

/// The time that the batch of a metered site may take to arrive.
const BATCH_TRANSIT_MAX: Duration = Duration::from_secs(12);

/// What decides, at one time, which values are current.
pub(crate) struct Currency {
    at: Wall,
    rules: Arc<Rules>,
    /// The gateways whose readings have stopped coming.
    lost: BTreeSet<NodeId>,
    /// The regions in which all gateways are lost.
    lost_regions: BTreeSet<RegionId>,
    /// For each metered site, the time up to which its readings are due here.
    received_until: BTreeMap<RegionId, Wall>,
    /// The channels that have stopped while another gateway reads their sensor.
    replaced: BTreeSet<Key>,
}

/// What a [`Currency`] needs of the node.
pub(crate) struct CurrencyInput {
    currency: Currency,
    /// The values that may name a device, by region.
    of_devices: BTreeMap<RegionId, Vec<(Key, Value)>>,
}

impl CurrencyInput {
    /// As of now. `view` is that of [`super::members::view`].
    pub(crate) fn of(node: &Node, view: &View, rules: Arc<Rules>, now: Now) -> Self {
        let home = &node.params().region;
        let mut currency = Currency::with_lost(view, lost_gateways(node, view, now), rules, now.wall);

        let metered = view.regions.iter().filter(|region| region.id != *home && region.pays_for_traffic());
        let overdue = now.wall - (BATCH_INTERVAL + BATCH_TRANSIT_MAX);
        currency.received_until = metered.map(|region| (region.id.clone(), overdue)).collect();

        let regions = Regions::known_to(node);
        let mut of_devices: BTreeMap<RegionId, Vec<(Key, Value)>> = BTreeMap::new();
        for (key, entry) in node.replica().iter().filter(|(key, _)| !key.channel.is_system()) {
            let region = regions.get(key.origin).unwrap_or(home);
            if let Some(until) = currency.received_until.get_mut(region) {
                *until = entry.stamp.wall().min(now.wall).max(*until);
            }
            // A site keeps the readings of other regions from before it had an uplink.
            if !node.gets_readings_of(key.origin) {
                currency.lost.insert(key.origin.clone());
            }
            if entry.value.as_str().contains("device") {
                of_devices.entry(region.clone()).or_default().push((key.to_key(), entry.value.clone()));
            }
        }
        Self { currency, of_devices }
    }

    /// Finds the channels that other gateways have taken over. The node need not wait for that.
    pub(crate) fn finish(self) -> Currency {
        let Self { mut currency, of_devices } = self;
        for (region, values) in of_devices {
            let readings = Vec::from_iter(values.into_iter().filter_map(|(key, value)| Some((key, value.reading()?))));
            let replaced = currency.in_scene(&region, &readings, |scene| replaced_sensors(&currency.lost, scene));
            currency.replaced.extend(replaced);
        }
        currency
    }
}

impl Currency {
    /// As of a time at which the readings of the `lost` gateways did not arrive.
    pub(crate) fn with_lost(view: &View, lost: BTreeSet<NodeId>, rules: Arc<Rules>, at: Wall) -> Self {
        let (gone, running): (Vec<_>, Vec<_>) = view.members.iter().partition(|member| lost.contains(&member.node));
        let running: BTreeSet<&RegionId> = running.into_iter().map(|member| &member.region).collect();
        let lost_regions =
            gone.into_iter().map(|member| &member.region).filter(|region| !running.contains(region)).cloned().collect();

        Self { at, rules, lost, lost_regions, received_until: BTreeMap::new(), replaced: BTreeSet::new() }
    }

    /// Whether all gateways of a region are lost.
    pub(crate) fn is_region_lost(&self, region: &str) -> bool {
        self.lost_regions.iter().any(|lost| lost.as_str() == region)
    }

    /// For a metered site: the time up to which its readings are due here.
    pub(crate) fn received_until(&self, region: &RegionId) -> Option<Wall> {
        self.received_until.get(region).copied()
    }

    /// `None` if a reading is current.
    pub(crate) fn of_reading(&self, region: &RegionId, key: &Key, reading: &Reading) -> Option<Stopped> {
        self.in_scene(region, &[], |scene| has_stopped(&self.lost, key, reading, scene)).then(|| self.stopped(key))
    }

    /// `None` if a sensor's part in an estimate is current. The estimate has applied the `ttl`.
    pub(crate) fn of_part(&self, part: &Contribution) -> Option<Stopped> {
        let has_stopped = part.rejection() == Some(Rejection::Stale) || self.lost.contains(&part.sensor.node);
        has_stopped.then(|| self.stopped(&Key::new(part.sensor.node.clone(), part.sensor.channel.clone())))
    }

    fn stopped(&self, key: &Key) -> Stopped {
        if self.replaced.contains(key) { Stopped::Replaced } else { Stopped::Offline }
    }

    fn in_scene<T>(&self, region: &RegionId, readings: &[(Key, Reading)], judge: impl FnOnce(&Scene<'_>) -> T) -> T {
        let at = self.received_until(region).unwrap_or(self.at);
        judge(&Scene {
            at,
            region,
            rules: &self.rules,
            readings,
            gateways: &BTreeMap::new(),
            regions: &BTreeMap::new(),
        })
    }
}

/// The gateways that have been down for too long for a restart, and those of the regions that are cut off.
fn lost_gateways(node: &Node, view: &View, now: Now) -> BTreeSet<NodeId> {
    let params = node.params();
    let is_down_for_long = |member: &MemberView| {
        matches!(member.liveness, Liveness::Dead | Liveness::Left)
            && node.liveness_since(&member.node).is_some_and(|since| since + RESTART_MAX <= now.mono)
    };

    // A machine that refuses connections is within reach, and its gateway may be restarting. After our own start, the
    // other regions have yet to dial us.
    let started = node.start().map_or(now.wall, |start| start.wall());
    let may_be_restart = |member: &MemberView| {
        let is_unseen = node.replica().newest_of(&member.node).is_none_or(|stamp| stamp.wall() <= started);
        (member.refuses_connections && !is_down_for_long(member)) || (is_unseen && now.wall < started + RESTART_MAX)
    };
    let restarting: BTreeSet<&RegionId> =
        view.members.iter().filter(|member| may_be_restart(member)).map(|member| &member.region).collect();

    let is_alone = is_cut_off(params, view);
    let others = view.regions.iter().filter(|region| region.id != params.region && !restarting.contains(&region.id));
    let cut_off = others.filter(|region| is_alone || region_state(view, region) == RegionState::Unreachable);
    let cut_off: BTreeSet<&RegionId> = cut_off.map(|region| &region.id).collect();

    let lost = view.members.iter().filter(|member| {
        member.node != params.node
            && (is_down_for_long(member) || (cut_off.contains(&member.region) && member.liveness != Liveness::Left))
    });
    lost.map(|member| member.node.clone()).collect()
}

#[cfg(test)]
impl Currency {
    /// With default rules, these gateways lost, these channels replaced, and the batches of these sites received.
    pub(crate) fn assuming(at: Wall, lost: &[&str], replaced: &[Key], received_until: &[(RegionId, Wall)]) -> Self {
        Self {
            at,
            rules: Arc::new(Rules::new(Default::default()).unwrap()),
            lost: lost.iter().map(|node| NodeId::new(node).unwrap()).collect(),
            lost_regions: BTreeSet::new(),
            received_until: received_until.iter().cloned().collect(),
            replaced: replaced.iter().cloned().collect(),
        }
    }
}
