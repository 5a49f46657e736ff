//! Gateways and regions that were removed. A region takes its history with it, so answers about its time say so.

use std::collections::BTreeMap;

use crate::history::local::HistoryRequest;
use sensorctl_api::gap::Gap;
use sensorctl_api::rfc3339;
use sensorctl_core::data::roster::{RemovedGateway, Setting};
use sensorctl_core::node::Node;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::Wall;

#[derive(Clone)]
pub(super) struct Removed {
    gateways: BTreeMap<NodeId, RemovedGateway>,
    regions: BTreeMap<RegionId, RemovedRegion>,
}

#[derive(Clone, Default)]
struct RemovedRegion {
    at: Wall,
    /// Empty in an open cluster, which has no record of them.
    gateways: Vec<NodeId>,
    had_copy_at_hub: bool,
}

impl Removed {
    pub(super) fn known_to(node: &Node) -> Self {
        let params = node.params();
        let roster = node.roster();
        let mut gateways = roster.removed_gateways(&params.initial_voters);
        // Where keys name no regions, a gateway may have been admitted by one of any other region.
        let is_bound = roster.last_region_of(&params.node).is_some();
        gateways.retain(|_, gateway| gateway.is_bound || is_bound);

        let top = node.top().map(|top| top.newest().header());
        let members = roster.members();
        let is_removed = |region: &RegionId| {
            *region != params.region
                && top.is_none_or(|top| !top.has_region(region))
                && !members.values().any(|bound| *bound == Some(region))
        };
        let mut regions = BTreeMap::<RegionId, RemovedRegion>::new();
        for (id, last) in top.into_iter().flat_map(|top| &top.regions).filter(|(id, _)| is_removed(id)) {
            regions.entry(id.clone()).or_default().at = last.taken_at.wall();
        }
        for (name, gateway) in gateways.iter().filter(|(_, gateway)| top.is_some() || gateway.is_bound) {
            // A site that has just started knows no other region yet, but its hub has not gone.
            if is_removed(&gateway.region) && (top.is_some() || !params.initial_voters.contains_key(&gateway.region)) {
                let region = regions.entry(gateway.region.clone()).or_default();
                region.at = region.at.max(gateway.at);
                region.gateways.push(name.clone());
                let was_metered = roster.setting(Setting::Metered(&gateway.region)) == Some(true);
                region.had_copy_at_hub = roster.has_copy_at_hub(&gateway.region, was_metered);
            }
        }
        Self { gateways, regions }
    }

    /// The region to which a removed gateway belonged.
    pub(super) fn region_of(&self, node: &NodeId) -> Option<&RegionId> {
        self.gateways.get(node).map(|gateway| &gateway.region)
    }

    /// The requested gateways of removed metered regions. The hub has what had reached it.
    pub(super) fn guests(&self, request: &HistoryRequest) -> Vec<NodeId> {
        let metered = self.matching(request).filter(|(_, region)| region.had_copy_at_hub);
        let gateways = metered.flat_map(|(id, region)| region.gateways.iter().map(move |node| (id, node)));
        let requested = gateways.filter(|(id, node)| request.pattern.matches_node(id.as_str(), node.as_str()));
        requested.map(|(_, node)| node.clone()).collect()
    }

    /// Lists a removed region as `missing` if the request names it, and otherwise in the `notes`.
    pub(super) fn report(
        &self,
        request: &HistoryRequest,
        missing: &mut BTreeMap<String, Wall>,
        notes: &mut Vec<String>,
    ) {
        for (id, region) in self.matching(request) {
            if region.is_named_by(id, &request.pattern) {
                missing.insert(Gap::RemovedRegion(id.as_str()).to_string(), request.since);
            } else {
                notes.push(format!("region {id} was removed at {}; its readings may be missing", rfc3339(region.at)));
            }
        }
    }

    /// The regions that may have had requested readings.
    fn matching<'a>(&'a self, request: &'a HistoryRequest) -> impl Iterator<Item = (&'a RegionId, &'a RemovedRegion)> {
        self.regions.iter().filter(|(id, region)| {
            let pattern = &request.pattern;
            let has_gateway = region.gateways.is_empty()
                || region.gateways.iter().any(|node| pattern.matches_node(id.as_str(), node.as_str()));
            request.since < region.at && pattern.matches_region(id.as_str()) && has_gateway
        })
    }
}

impl RemovedRegion {
    /// Whether a pattern that matches this region asks for it in particular. Only a bare `*` matches an empty name.
    fn is_named_by(&self, id: &RegionId, pattern: &Pattern) -> bool {
        let names_gateway = !self.gateways.is_empty() && !pattern.matches_node(id.as_str(), "");
        !pattern.matches_region("") || names_gateway
    }
}
