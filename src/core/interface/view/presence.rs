//! Whether a gateway or a region runs, and since when. Whoever acts on that chooses only a delay.
//!
//! `lost` rules ask for more: a majority of voters, and proof that a gateway runs (W10).

use std::collections::BTreeMap;

use crate::data::alarm::losses::Loss;
use crate::interface::view::{Liveness, MemberView, View};
use sensorctl_values::id::{GroupId, RegionId};
use sensorctl_values::time::Wall;

/// The state of a gateway or region, and when it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Presence {
    pub state: PresenceState,
    pub since: Wall,
}

/// The states of a gateway, the best first. A region has the best state of its gateways. If all are down, it has that of
/// the last to go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PresenceState {
    Running,
    /// It is suspected, and may yet refute that.
    Suspect,
    /// Nothing is known of it, since this region reaches no other.
    OutOfReach,
    /// It has not refuted a suspicion in time.
    Dead,
    /// It was stopped on purpose.
    ShutDown,
}

impl Presence {
    /// That of a gateway which has had this liveness since a time. `cut_off_since` is set if its region is out of reach.
    pub(crate) fn of_gateway(liveness: Liveness, since: Wall, cut_off_since: Option<Wall>) -> Self {
        let (state, since) = match (liveness, cut_off_since) {
            (Liveness::Alive | Liveness::Suspect, Some(cut)) => (PresenceState::OutOfReach, cut),
            (Liveness::Alive, None) => (PresenceState::Running, since),
            (Liveness::Suspect, None) => (PresenceState::Suspect, since),
            (Liveness::Dead, cut) => (PresenceState::Dead, cut.map_or(since, |cut| cut.min(since))),
            (Liveness::Left, _) => (PresenceState::ShutDown, since),
        };
        Self { state, since }
    }

    /// Whether it is known to run.
    pub fn is_running(self) -> bool {
        self.state == PresenceState::Running
    }

    /// Whether it is known not to run.
    pub fn is_down(self) -> bool {
        matches!(self.state, PresenceState::Dead | PresenceState::ShutDown)
    }

    /// Its loss, if that has lasted long enough by `now` to stop its readings (W17).
    pub fn loss(self, now: Wall) -> Option<Loss> {
        let loss = match self.state {
            PresenceState::Running | PresenceState::Suspect => return None,
            PresenceState::OutOfReach | PresenceState::Dead => Loss::lost(self.since),
            PresenceState::ShutDown => Loss::shut_down(self.since),
        };
        (loss.stopped <= now).then_some(loss)
    }

    /// That of a region, given that of one more of its gateways.
    fn with(self, other: Self) -> Self {
        if self.is_down() && other.is_down() {
            std::cmp::max_by_key(self, other, |it| (it.since, it.state))
        } else {
            std::cmp::min_by_key(self, other, |it| (it.state, it.since))
        }
    }
}

impl View {
    /// Whether a gateway runs.
    pub fn presence_of(&self, member: &MemberView) -> Presence {
        let is_local = matches!(&self.group.id, GroupId::Region(own) if *own == member.region);
        let cut_off_since = if is_local { None } else { self.cut_off_since };
        Presence::of_gateway(member.liveness, member.since, cut_off_since)
    }

    /// Whether a region runs. One of which no gateway is known has been dead for ever.
    pub fn presence_of_region(&self, region: &RegionId) -> Presence {
        let members = self.members.iter().filter(|member| member.region == *region);
        let known = members.map(|member| self.presence_of(member)).reduce(Presence::with);
        known.unwrap_or(Presence { state: PresenceState::Dead, since: Wall::default() })
    }

    /// Like [`View::presence_of_region`], for all regions of which a gateway is known.
    pub fn presence_of_regions(&self) -> BTreeMap<&RegionId, Presence> {
        let mut regions = BTreeMap::<_, Presence>::new();
        for member in &self.members {
            let presence = self.presence_of(member);
            regions.entry(&member.region).and_modify(|known| *known = known.with(presence)).or_insert(presence);
        }
        regions
    }
}
