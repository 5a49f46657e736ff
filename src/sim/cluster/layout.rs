//! The regions and gateways that a run starts with. The scenario defines them, except in `week`, where the seed does.

use crate::scenario::Scenario;
use crate::swarm::Plan;
use sensorctl_core::interface::params::UplinkKind;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::rng::Rng;

/// These seeds of `week` have the scenario's own layout, in which they kill the mutants that name them.
const UNDRAWN_SEEDS: [u64; 5] = [1, 3, 4, 5, 6];
/// Separates the draws of the layout from the other draws of a seed.
const LAYOUT_SALT: u64 = 0x4c41_594f_5554_0000;
pub(super) const OUTPOST_SUFFIX: &str = "-outpost";

/// A region at the start of a run.
#[derive(Clone, Debug)]
pub(super) struct RegionLayout {
    pub id: RegionId,
    /// Its gateways, the voters first, without the outpost.
    pub gateways: Vec<NodeId>,
    pub outpost: Option<NodeId>,
    pub uplink: UplinkKind,
}

impl RegionLayout {
    /// The unmetered region with this number, counted from 1.
    fn new(scenario: &Scenario, number: usize) -> Self {
        let (name, prefix) = match scenario.regions {
            1 => ("main".to_owned(), String::new()),
            _ => (format!("r{number}"), format!("r{number}-")),
        };
        Self {
            id: RegionId::new(&name).expect("simulated names are valid"),
            gateways: (1..=scenario.region_size(number)).map(|n| node_id(&format!("{prefix}gw-{n}"))).collect(),
            outpost: None,
            uplink: UplinkKind::Unmetered,
        }
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &NodeId> {
        self.gateways.iter().chain(&self.outpost)
    }

    pub(super) fn size(&self) -> usize {
        self.members().count()
    }
}

/// The regions of a run, by their numbers.
pub(super) fn regions_of(plan: &Plan) -> Vec<RegionLayout> {
    let scenario = &plan.scenario;
    let mut regions: Vec<_> = (1..=scenario.regions).map(|number| RegionLayout::new(scenario, number)).collect();
    if is_drawn(plan) {
        draw_fleet(&mut regions, &mut Rng::new(plan.seed ^ LAYOUT_SALT));
        return regions;
    }

    let mut by_name: Vec<_> = regions.iter_mut().collect();
    by_name.sort_by_key(|region| region.id.clone());
    for region in by_name.into_iter().rev().take(scenario.metered) {
        region.uplink = UplinkKind::Metered;
    }
    regions
}

pub(super) fn is_drawn(plan: &Plan) -> bool {
    plan.scenario.week && !UNDRAWN_SEEDS.contains(&plan.seed)
}

/// Gives each region one gateway or the full number, and each site a kind of uplink and perhaps an outpost.
fn draw_fleet(regions: &mut [RegionLayout], rng: &mut Rng) {
    let full_size = regions[0].gateways.len();
    for (index, region) in regions.iter_mut().enumerate() {
        let size = if rng.chance(0.5) { 1 } else { full_size };
        region.gateways = (1..=size).map(|n| node_id(&format!("{}-gw-{n}", region.id))).collect();

        let is_site = index > 0;
        if is_site {
            region.uplink = [UplinkKind::Unmetered, UplinkKind::Filtered, UplinkKind::Metered][rng.below(3)];
            region.outpost = rng.chance(0.5).then(|| node_id(&format!("{}{OUTPOST_SUFFIX}", region.id)));
        }
    }
}

pub(super) fn node_id(name: &str) -> NodeId {
    NodeId::new(name).expect("simulated names are valid")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::swarm::Cut;

    fn fleet(seed: u64) -> Vec<(usize, &'static str, bool)> {
        let scenario = Scenario { week: true, regions: 4, metered: 1, ..Scenario::default() };
        let regions = regions_of(&Plan::draw(&scenario, seed, &Cut::default()));
        regions.iter().map(|region| (region.gateways.len(), region.uplink.as_str(), region.outpost.is_some())).collect()
    }

    #[test]
    fn thirty_seeds_of_a_week_have_both_sizes_of_hub_and_every_kind_of_site() {
        let fleets: Vec<_> = (1..=30).map(fleet).collect();

        let hubs: BTreeSet<_> = fleets.iter().map(|regions| regions[0]).collect();
        let sites: BTreeSet<_> = fleets.iter().flat_map(|regions| &regions[1..]).collect();
        assert_eq!(hubs, BTreeSet::from([(1, "unmetered", false), (3, "unmetered", false)]));
        assert_eq!(sites.len(), 2 * 3 * 2);
    }

    #[test]
    fn the_seeds_that_mutants_name_keep_the_layout_of_the_scenario() {
        let [large, small] = [3, 1].map(|size| (size, "unmetered", false));
        assert!(UNDRAWN_SEEDS.into_iter().all(|seed| fleet(seed) == [large, large, small, (1, "metered", false)]));
    }
}
