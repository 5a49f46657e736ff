//! The state of a region, in one word.

use sensorctl_core::view::{Liveness, MemberView, RegionView, View};

/// How a region is doing, in a word.
pub fn region_state(view: &View, region: &RegionView) -> &'static str {
    match () {
        () if is_unreachable(view, region) => "unreachable",
        () if 2 * voters_alive(view, region) <= region.voters.len() as u64 => "no_majority",
        () if region.leader.is_none() => "no_leader",
        () => "ok",
    }
}

pub fn voters_alive(view: &View, region: &RegionView) -> u64 {
    let votes = |member: &&MemberView| region.voters.iter().any(|v| v.node == member.node && v.store == member.store);
    let alive = view.members.iter().filter(|member| member.liveness == Liveness::Alive);
    alive.filter(votes).count() as u64
}

/// Whether none of several gateways answers. One that is alone in its region is a lost gateway and no more.
fn is_unreachable(view: &View, region: &RegionView) -> bool {
    let mut in_region =
        view.members.iter().filter(|member| member.region == region.id && member.liveness != Liveness::Left);
    in_region.clone().count() > 1 && in_region.all(|member| member.liveness == Liveness::Dead)
}
