//! Which joined regions want border links to other joined regions (B7). The others exchange entries through their hub.
//!
//! A direct link is faster and outlasts the hub, but each costs both uplinks one more copy of their readings. Nothing is
//! measured: the operator chooses, or else the number of regions does.
//!
//! Invariant: dead gateways and regions count like living ones, so that an outage moves no link between the others.

use crate::node::topology::Topology;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::vec_map::VecMap;

/// Without a setting, a joined region wants direct links while at most this many are neither filtered nor metered.
const JOINED_REGIONS_MAX: usize = 4;

/// What the choices of the joined regions follow from.
#[derive(Debug, Default)]
pub(super) struct DirectLinks {
    /// The settings that gateways have announced in `@border`.
    settings: VecMap<NodeId, bool>,
    /// For each joined region, whether it is filtered or metered. This outlasts the `@node` entries of a dead one.
    has_single_uplink: VecMap<RegionId, bool>,
    /// The choice of a region without a setting.
    default: bool,
}

/// The choice of each joined region.
pub(super) struct Choices<'a> {
    explicit: VecMap<&'a RegionId, bool>,
    default: bool,
}

impl DirectLinks {
    pub(super) fn set_setting(&mut self, node: &NodeId, setting: Option<bool>) {
        match setting {
            Some(setting) => self.settings.insert(node.clone(), setting),
            None => self.settings.remove(node),
        };
    }

    pub(super) fn setting_of(&self, node: &NodeId) -> Option<bool> {
        self.settings.get(node).copied()
    }

    pub(super) fn retain_settings(&mut self, is_kept: impl Fn(&NodeId) -> bool) {
        self.settings.retain(|node, _| is_kept(node));
    }

    /// Counts the joined regions of the newest global document, and so sets the default.
    pub(super) fn count_regions(&mut self, topology: Topology<'_>) {
        let Some(top) = topology.top() else { return };
        let announced = single_uplinks(topology);
        let former = std::mem::take(&mut self.has_single_uplink);

        for (region, _) in top.newest().header().all_regions() {
            if !topology.params.initial_voters.contains_key(region) {
                // A region of which nothing is known counts, since too many links do more harm than too few.
                let is_single = announced.get(&region).or(former.get(region)).copied().unwrap_or(false);
                self.has_single_uplink.insert(region.clone(), is_single);
            }
        }

        let plain = self.has_single_uplink.values().filter(|is_single| !**is_single);
        self.default = plain.count() <= JOINED_REGIONS_MAX;
    }

    /// The setting of any gateway counts for its region, whichever is the border gateway. Of two, "no" wins.
    pub(super) fn choices<'a>(&self, topology: Topology<'a>) -> Choices<'a> {
        // Our own entry may still be that of an earlier run.
        let others = self.settings.iter().filter(|(node, _)| **node != topology.me.node);
        let others = others.filter_map(|(node, wants)| Some((&topology.replication.info_of(node)?.region, *wants)));
        let own = topology.params.uplink.direct_links.map(|wants| (&topology.params.region, wants));

        let mut explicit = VecMap::new();
        for (region, wants) in others.chain(own) {
            *explicit.entry(region).or_insert(true) &= wants;
        }
        Choices { explicit, default: self.default }
    }
}

impl Choices<'_> {
    /// What the settings of a region's gateways say.
    pub(super) fn setting_of(&self, region: &RegionId) -> Option<bool> {
        self.explicit.get(&region).copied()
    }

    pub(super) fn wants_links(&self, region: &RegionId) -> bool {
        self.setting_of(region).unwrap_or(self.default)
    }
}

/// For each region with a known gateway, whether it is configured as filtered or metered.
pub(super) fn single_uplinks(topology: Topology<'_>) -> VecMap<&RegionId, bool> {
    let mut regions = VecMap::new();
    for (_, info) in topology.replication.members() {
        *regions.entry(&info.region).or_insert(false) |= info.metered.is_some() || info.filtered;
    }
    regions
}
