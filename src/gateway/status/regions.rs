//! The state of a region, in one word.

use sensorctl_core::view::{Liveness, MemberView, RegionView, View};

/// The health of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RegionState {
    Ok,
    NoLeader,
    NoMajority,
    Unreachable,
}

impl RegionState {
    pub(crate) fn of(view: &View, region: &RegionView) -> Self {
        if is_unreachable(view, region) {
            Self::Unreachable
        } else if 2 * voters_alive(view, region) <= region.voters.len() as u64 {
            Self::NoMajority
        } else if region.leader.is_none() {
            Self::NoLeader
        } else {
            Self::Ok
        }
    }

    /// The spelling in the API.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::NoLeader => "no_leader",
            Self::NoMajority => "no_majority",
            Self::Unreachable => "unreachable",
        }
    }
}

/// The health of a region, as the API spells it.
pub(crate) fn region_state(view: &View, region: &RegionView) -> &'static str {
    RegionState::of(view, region).as_str()
}

pub(crate) fn voters_alive(view: &View, region: &RegionView) -> u64 {
    let votes = |member: &&MemberView| region.voters.iter().any(|v| v.node == member.node && v.store == member.store);
    let alive = view.members.iter().filter(|member| member.liveness == Liveness::Alive);
    alive.filter(votes).count() as u64
}

/// Whether none of a region's several gateways responds. A region's only gateway counts just as a lost gateway.
fn is_unreachable(view: &View, region: &RegionView) -> bool {
    let mut in_region =
        view.members.iter().filter(|member| member.region == region.id && member.liveness != Liveness::Left);
    in_region.clone().count() > 1 && in_region.all(|member| member.liveness == Liveness::Dead)
}
