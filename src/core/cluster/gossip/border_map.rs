//! The border gateways of all regions, and which of them are linked (B2, B6).
//!
//! Each gateway builds this anew after every `@border` entry. So it holds only what the entries list, and finds a link
//! when asked: a table of all pairs would cost 10,000 lookups among 100 regions.

use std::sync::Arc;

use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::vec_map::{VecMap, VecSet};

/// The living border gateway of a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Border {
    pub gateway: NodeId,
    /// The border gateways to which it says that it has a link, sorted.
    pub listed: Arc<[NodeId]>,
    /// True if the region is not among the first regions.
    pub has_joined: bool,
}

impl Border {
    /// Both ends must list a link. One of them may have lost it, and the other not know yet.
    pub(super) fn is_linked_to(&self, other: &Self) -> bool {
        let lists = |one: &Self, other: &Self| one.listed.binary_search(&other.gateway).is_ok();
        self.gateway != other.gateway && lists(self, other) && lists(other, self)
    }
}

/// The regions that have a border link.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct BorderMap {
    regions: VecMap<RegionId, Border>,
    /// The first regions among them, in the order of their names.
    first_regions: Vec<Border>,
}

impl BorderMap {
    /// Keeps those of the `candidates` that have a link to another one.
    pub(crate) fn new(candidates: &[(RegionId, Border)]) -> Self {
        let by_gateway: VecMap<&NodeId, &Border> = candidates.iter().map(|(_, it)| (&it.gateway, it)).collect();

        let mut regions = VecMap::new();
        for (region, border) in candidates {
            let mut others = border.listed.iter().filter_map(|gateway| by_gateway.get(&gateway));
            if others.any(|other| border.is_linked_to(other)) {
                regions.insert(region.clone(), border.clone());
            }
        }

        let first_regions = regions.values().filter(|border| !border.has_joined).cloned().collect();
        Self { regions, first_regions }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.regions.is_empty()
    }

    pub(super) fn get(&self, region: &RegionId) -> Option<&Border> {
        self.regions.get(region)
    }

    pub(super) fn regions(&self) -> impl Iterator<Item = &RegionId> {
        self.regions.keys()
    }

    /// The regions with which this one has a border link.
    pub(super) fn linked_to(&self, region: &RegionId) -> VecSet<RegionId> {
        let Some(own) = self.get(region) else { return VecSet::new() };
        self.regions.iter().filter(|(_, other)| own.is_linked_to(other)).map(|(other, _)| other.clone()).collect()
    }

    /// Sender and receiver of the border link on which the entries of the region `home` enter the region `to`.
    pub(super) fn ends(&self, home: &RegionId, to: &RegionId) -> Option<(&NodeId, &NodeId)> {
        let source = self.get(home)?;
        let target = self.get(to)?;
        if source.is_linked_to(target) {
            return Some((&source.gateway, &target.gateway));
        }
        if home == to || !source.has_joined || !target.has_joined {
            return None;
        }

        // Only a first region gives transit (B6). A joined one that both can reach may be a shop on a slow uplink, which
        // would then carry the readings between all sites behind NAT.
        let transit =
            self.first_regions.iter().find(|first| source.is_linked_to(first) && target.is_linked_to(first))?;
        Some((&transit.gateway, &target.gateway))
    }
}
