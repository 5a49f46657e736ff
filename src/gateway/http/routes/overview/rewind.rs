//! Rewinds the gateways and leaders of the current view to a past time, by the events of this gateway.
//!
//! Invariant: what the events do not tell of that time is left out.

use std::collections::{BTreeMap, BTreeSet};

use crate::events::standing;
use sensorctl_api::events::Event;
use sensorctl_api::kinds::EventKind;
use sensorctl_core::data::alarm::losses::Loss;
use sensorctl_core::data::roster::Roster;
use sensorctl_core::interface::view::{Liveness, MemberView, View};
use sensorctl_values::id::{NodeId, RegionId, Voter};
use sensorctl_values::time::Wall;

/// A time in which the events have a gateway as lost or stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GatewayOutage {
    pub start: Wall,
    /// `None` if it still lasts.
    pub end: Option<Wall>,
    pub is_shutdown: bool,
    /// True if the gateway has dated it itself, by its last sign of life.
    pub is_dated_early: bool,
}

impl GatewayOutage {
    /// The outage that an event begins, given the events after it.
    fn begun_by<'a>(start: &Event, member: &MemberView, mut later: impl Iterator<Item = &'a Event>) -> Self {
        let is_end = |event: &&Event| change_of(event, member) == Some(Change::Up) && event.gateway == start.gateway;
        Self {
            start: time_of(start),
            end: later.find(is_end).map(time_of),
            is_shutdown: start.kind == EventKind::GatewayStopped,
            is_dated_early: start.kind == EventKind::GatewayOff,
        }
    }

    /// All outages of a gateway and of its region. `events` are sorted by time.
    pub(super) fn all_of(member: &MemberView, events: &[Event]) -> Vec<Self> {
        let starts = events.iter().enumerate().filter(|(_, event)| change_of(event, member) == Some(Change::Down));
        starts.map(|(index, start)| Self::begun_by(start, member, events[index + 1..].iter())).collect()
    }

    /// When it stops the readings of its gateway, if it lasts (W17).
    pub(super) fn loss(self) -> Loss {
        if self.is_shutdown { Loss::shut_down(self.start) } else { Loss::lost(self.start) }
    }
}

/// The events of a gateway, oldest first, around a past time.
pub(super) struct Log<'a> {
    at: Wall,
    pub before: &'a [Event],
    after: &'a [Event],
    /// Those before whose conditions had not ended.
    standing: Vec<&'a Event>,
}

impl<'a> Log<'a> {
    /// `events` are sorted by time.
    pub(super) fn around(events: &'a [Event], at: Wall) -> Self {
        let (before, after) = events.split_at(events.partition_point(|event| time_of(event) <= at));
        Self { at, before, after, standing: standing(before.iter()) }
    }

    /// Rewinds the view of the gateway `me`, which has run since `started`. Returns the outages of that time.
    pub(super) fn rewind(
        &self,
        view: &mut View,
        me: &NodeId,
        started: Wall,
        roster: &Roster,
    ) -> BTreeMap<NodeId, GatewayOutage> {
        // Events from the roster and from a backup may be older than the log.
        let has_record =
            started <= self.at || self.before.iter().any(|event| !event.is_from_roster() && event.alarm.is_none());
        let later = self.joined_later(roster);
        view.members.retain(|member| has_record && !later.contains(&member.node));
        for region in &mut view.regions {
            region.voters.retain(|voter| has_record && !later.contains(&voter.node));
            region.top_voters.retain(|voter| has_record && !later.contains(&voter.node));
        }

        view.cut_off_since = None;
        view.is_starting = false;
        let mut outages = BTreeMap::new();
        for member in &mut view.members {
            let outage = self.outage_of(member);
            member.liveness = match outage {
                Some(GatewayOutage { is_shutdown: true, .. }) => Liveness::Left,
                Some(_) => Liveness::Dead,
                None => self.liveness_without_outage(member),
            };
            member.since = self.at;
            member.is_connecting = false;
            member.last_heard = None;
            outages.extend(outage.map(|outage| (member.node.clone(), outage)));
        }

        self.rewind_leaders(view, outages.contains_key(me));
        outages
    }

    /// Whether a region had no leader, as opposed to one that is not known.
    pub(super) fn lacked_leader(&self, region: &RegionId) -> bool {
        self.standing
            .iter()
            .any(|event| event.kind == EventKind::NoLeader && event.region.as_deref() == Some(region.as_str()))
    }

    fn joined_later<'r>(&self, roster: &'r Roster) -> BTreeSet<&'r NodeId> {
        let mut joined = BTreeMap::new();
        for (_, line) in roster.lines() {
            if let Some(assignment) = line.assignment() {
                let first = joined.entry(&assignment.node).or_insert(line.at);
                *first = line.at.min(*first);
            }
        }

        // A cluster may have been open before its roster began, and a gateway may have had another key.
        if joined.values().all(|time| self.at < *time) {
            return BTreeSet::new();
        }
        let is_mentioned = |node: &NodeId| self.before.iter().any(|it| it.gateway.as_deref() == Some(node.as_str()));
        joined.into_iter().filter(|(node, time)| self.at < *time && !is_mentioned(node)).map(|(node, _)| node).collect()
    }

    /// The earliest outage of a gateway or its region that had not ended.
    fn outage_of(&self, member: &MemberView) -> Option<GatewayOutage> {
        let start = self.standing.iter().find(|event| change_of(event, member) == Some(Change::Down))?;
        Some(GatewayOutage::begun_by(start, member, self.after.iter()))
    }

    /// A gateway was alive, unless it is down now and the log has no event of that: it then began with the outage.
    fn liveness_without_outage(&self, member: &MemberView) -> Liveness {
        let is_down_now = matches!(member.liveness, Liveness::Dead | Liveness::Left);
        let is_recorded = self.before.iter().chain(self.after).any(|event| change_of(event, member).is_some());
        if is_down_now && !is_recorded { member.liveness } else { Liveness::Alive }
    }

    /// The last elected leaders, if they were alive and had a majority. A gateway that `was_off` knows none.
    fn rewind_leaders(&self, view: &mut View, was_off: bool) {
        let alive = view.members.iter().filter(|member| member.liveness == Liveness::Alive && !was_off);
        let alive: BTreeSet<&NodeId> = alive.map(|member| &member.node).collect();
        let has_majority =
            |voters: &[Voter]| 2 * voters.iter().filter(|voter| alive.contains(&voter.node)).count() > voters.len();
        let elected = |kind: EventKind, region: Option<&str>| {
            let last = self.before.iter().rfind(|event| event.kind == kind && event.region.as_deref() == region)?;
            NodeId::new(last.gateway.as_deref()?).ok().filter(|leader| alive.contains(leader))
        };

        for region in &mut view.regions {
            let can_lead = has_majority(&region.voters) && !self.lacked_leader(&region.id);
            region.leader = if can_lead { elected(EventKind::Leader, Some(region.id.as_str())) } else { None };
        }

        let voting: Vec<_> = view.regions.iter().filter(|region| !region.top_voters.is_empty()).collect();
        let can_lead = 2 * voting.iter().filter(|region| has_majority(&region.top_voters)).count() > voting.len();
        if let Some(top) = &mut view.top {
            top.leader = if can_lead { elected(EventKind::TopLeader, None) } else { None };
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Down,
    Up,
}

/// What an event says of a gateway, by itself or with its whole region.
fn change_of(event: &Event, member: &MemberView) -> Option<Change> {
    let is_of_gateway = event.gateway.as_deref() == Some(member.node.as_str());
    let is_of_region = event.region.as_deref() == Some(member.region.as_str());
    match event.kind {
        EventKind::GatewayLost | EventKind::GatewayOff | EventKind::GatewayStopped if is_of_gateway => {
            Some(Change::Down)
        }
        EventKind::GatewayBack | EventKind::GatewayStarted if is_of_gateway => Some(Change::Up),
        EventKind::RegionLost if is_of_region => Some(Change::Down),
        EventKind::RegionBack if is_of_region => Some(Change::Up),
        EventKind::Unlisted
            if event.is_about_loss() && (is_of_gateway || (is_of_region && event.gateway.is_none())) =>
        {
            Some(Change::Up)
        }
        _ => None,
    }
}

fn time_of(event: &Event) -> Wall {
    event.time.wall().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_api::rfc3339;
    use sensorctl_core::data::roster::{Assignment, Grant, Line};
    use sensorctl_values::id::Hash;

    fn at(second: u64) -> Wall {
        Wall::from_millis(1_700_000_000_000 + second * 1000)
    }

    fn event(second: u64, kind: &str, gateway: Option<&str>) -> Event {
        let (region, gateway) = (Some("main".to_owned()), gateway.map(str::to_owned));
        Event { time: rfc3339(at(second)), kind: kind.into(), region, gateway, ..Event::default() }
    }

    /// The view of gw-1, with the voters gw-1, gw-2 and gw-3 of the region `main`. All are dead now.
    async fn view() -> View {
        let mut view = crate::testing::closed("").await.view_as_member().await;
        let member = |name: &str| MemberView {
            node: name.parse().unwrap(),
            liveness: Liveness::Dead,
            ..view.members[0].clone()
        };
        view.members = ["gw-1", "gw-2", "gw-3"].map(member).into();
        view.regions[0].voters =
            view.members.iter().map(|it| Voter { node: it.node.clone(), store: it.store }).collect();
        view
    }

    fn rewound(view: &View, events: &[Event], roster: &Roster, second: u64) -> (View, BTreeMap<NodeId, GatewayOutage>) {
        let mut view = view.clone();
        let outages = Log::around(events, at(second)).rewind(&mut view, &"gw-1".parse().unwrap(), at(999), roster);
        (view, outages)
    }

    #[tokio::test]
    async fn a_gateway_was_dead_from_its_own_loss_although_its_whole_region_was_lost_later() {
        let view = view().await;
        let events = [
            event(1, "leader", Some("gw-2")),
            event(10, "gateway_lost", Some("gw-3")),
            event(30, "region_lost", None),
            event(50, "region_back", None),
        ];
        let then = |second| rewound(&view, &events, &Roster::default(), second);
        let alive_at = |second| then(second).0.members.iter().filter(|it| it.liveness == Liveness::Alive).count();

        assert_eq!([5, 20, 40, 60].map(alive_at), [3, 2, 0, 2]);
        let spans: Vec<_> = then(40).1.into_values().map(|outage| (outage.start, outage.end)).collect();
        assert_eq!(spans, [(at(30), Some(at(50))), (at(30), Some(at(50))), (at(10), None)]);
    }

    #[tokio::test]
    async fn the_outages_of_a_gateway_are_its_own_and_those_of_its_region() {
        let view = view().await;
        let events = [
            event(10, "gateway_lost", Some("gw-3")),
            event(20, "gateway_stopped", Some("gw-2")),
            event(30, "gateway_started", Some("gw-2")),
            event(40, "region_lost", None),
            event(50, "region_back", None),
            event(60, "unlisted", Some("gw-3")),
            event(70, "gateway_off", Some("gw-1")),
        ];
        let of = |index: usize| {
            let outages = GatewayOutage::all_of(&view.members[index], &events).into_iter();
            Vec::from_iter(outages.map(|outage| (outage.loss().stopped, outage.end)))
        };

        assert_eq!(of(0), [(at(130), Some(at(50))), (at(160), None)]);
        assert_eq!(of(1), [(at(320), Some(at(30))), (at(130), Some(at(50)))]);
        assert_eq!(of(2), [(at(100), Some(at(60))), (at(130), Some(at(50)))]);
    }

    #[tokio::test]
    async fn a_leader_is_left_out_if_it_was_lost_or_had_no_majority_or_this_gateway_was_off() {
        let view = view().await;
        let leader_after = |changes: &[(&str, &str)]| {
            let mut events = vec![event(1, "leader", Some("gw-2"))];
            events.extend(changes.iter().map(|(kind, gateway)| event(10, kind, Some(gateway))));
            events.push(event(30, "region_lost", None));
            rewound(&view, &events, &Roster::default(), 20).0.regions[0].leader.is_some()
        };

        assert!(leader_after(&[]) && leader_after(&[("gateway_lost", "gw-3")]));
        assert!(!leader_after(&[("gateway_lost", "gw-2")]) && !leader_after(&[("gateway_off", "gw-1")]));
        assert!(!leader_after(&[("gateway_lost", "gw-1"), ("gateway_stopped", "gw-3")]));
    }

    #[tokio::test]
    async fn there_are_no_gateways_before_the_cluster_and_none_before_it_has_joined() {
        let view = view().await;
        let mut roster = Roster::default();
        for (member, second) in view.members.iter().zip([10, 10, 30]) {
            let grant = Grant::Gateway(Assignment { node: member.node.clone(), region: None });
            roster.merge([(Hash::of(member.node.as_str().as_bytes()), Line::new(grant, &member.node, at(second)))]);
        }
        let events = [event(2, "token_made", None), event(5, "leader", Some("gw-1"))];

        assert_eq!([3, 7, 20, 40].map(|second| rewound(&view, &events, &roster, second).0.members.len()), [0, 3, 2, 3]);
    }
}
