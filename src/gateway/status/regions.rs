//! The state of a region, in one word.

use sensorctl_api::kinds::RegionState;
use sensorctl_core::interface::view::{Liveness, MemberView, RegionView, View};
use sensorctl_values::id::RegionId;

/// The health of a region.
pub(crate) fn region_state(view: &View, region: &RegionView) -> RegionState {
    if is_unreachable(view, region) {
        RegionState::Unreachable
    } else if !view.connecting_in(region).is_empty() {
        RegionState::Connecting
    } else if 2 * voters_alive(view, region) <= region.voters.len() as u64 {
        RegionState::NoMajority
    } else if region.leader.is_none() {
        RegionState::NoLeader
    } else {
        RegionState::Ok
    }
}

pub(crate) fn voters_alive(view: &View, region: &RegionView) -> u64 {
    let votes = |member: &&MemberView| region.voters.iter().any(|v| v.node == member.node && v.store == member.store);
    let alive = view.members.iter().filter(|member| member.liveness == Liveness::Alive);
    alive.filter(votes).count() as u64
}

/// Whether a region is known to run.
pub(crate) fn is_answering(view: &View, region: &RegionId) -> bool {
    view.presence_of_region(region).is_running()
}

/// Whether none of a region's several gateways responds. A region's only gateway counts just as a lost gateway.
fn is_unreachable(view: &View, region: &RegionView) -> bool {
    let dead = view.members.iter().filter(|member| member.region == region.id && member.liveness == Liveness::Dead);
    view.presence_of_region(&region.id).is_down() && dead.count() > 1
}

#[cfg(test)]
mod tests;
