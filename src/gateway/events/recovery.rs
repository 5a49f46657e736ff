//! Finds the evidence that a condition has ended.
//!
//! A condition also vanishes when its subject is removed, expires, or cannot be observed. None of these is a recovery.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use crate::events::conditions::Outcome;
use crate::fusion::EstimateView;
use crate::status::rooms::is_automatic;
use sensorctl_api::events::Event;
use sensorctl_api::kinds::EventKind;
use sensorctl_core::data::roster::Roster;
use sensorctl_core::interface::view::View;
use sensorctl_fusion::estimate::{Contribution, Status};
use sensorctl_fusion::rejection::Rejection;
use sensorctl_values::id::{Channel, RegionId};
use sensorctl_values::spelling::written;

/// What a gateway sees now.
pub(super) struct Evidence<'a> {
    pub view: &'a View,
    pub rooms: &'a [EstimateView],
    pub membership: &'a Membership,
    /// By gateway, the channels that were last reported as silent together.
    pub silent_together: &'a BTreeMap<String, Vec<Channel>>,
}

/// The gateways of a closed cluster by its roster, which keeps those whose entries have expired.
#[derive(Default)]
pub(super) struct Membership {
    admitted: BTreeSet<String>,
    removed: BTreeSet<String>,
}

impl Membership {
    pub(super) fn of(roster: &Roster) -> Self {
        Self {
            admitted: roster.members().into_keys().map(ToString::to_string).collect(),
            removed: roster.removed_names().into_iter().map(ToString::to_string).collect(),
        }
    }
}

/// A region's display name.
pub(super) fn region_name<'a>(view: &'a View, region: &'a RegionId) -> &'a str {
    let label = view.regions.iter().find(|known| known.id == *region).and_then(|known| known.label.as_deref());
    label.unwrap_or(region.as_str())
}

/// The name under which events list an estimate's room.
pub(super) fn room_name(room: &EstimateView) -> Cow<'_, str> {
    let subject = &room.estimate.subject;
    if is_automatic(room) { written(&subject.quantity) } else { Cow::from(&subject.group) }
}

impl Evidence<'_> {
    /// What has become of the condition that began with this event, and is no longer active.
    pub(super) fn outcome_of(&self, start: &Event) -> Outcome {
        // Nothing is known of a gateway's sensors unless it runs.
        if let Some(gateway) = &start.gateway {
            let outcome = self.of_gateway(gateway);
            if outcome != Outcome::Recovered {
                return outcome;
            }
        }

        match (&start.kind, &start.gateway, &start.channel) {
            (EventKind::RegionLost, ..) => self.of_region(start.region.as_deref().unwrap_or_default()),
            (EventKind::NoLeader, ..) => recovered_if(self.view.group.leader.is_some()),
            (EventKind::NotSaved, ..) => recovered_if(self.view.in_region && self.view.group.checkpoint.is_some()),
            (EventKind::SensorsDisagree, ..) => self.of_contradiction(start),
            (EventKind::SensorSilent, Some(gateway), None) => self.of_silent_sensors(gateway),
            (_, Some(gateway), Some(channel)) => self.of_sensor(start, gateway, channel),
            _ => Outcome::Recovered,
        }
    }

    /// Whether the gateway or the region that an event is about has left the cluster.
    pub(super) fn is_subject_gone(&self, event: &Event) -> bool {
        let of_gateway = event.gateway.as_deref().map(|gateway| self.of_gateway(gateway));
        let of_region = event.region.as_deref().map(|region| self.of_region(region));
        of_gateway.into_iter().chain(of_region).any(|outcome| matches!(outcome, Outcome::Unlisted(_)))
    }

    fn of_gateway(&self, name: &str) -> Outcome {
        let member = self.view.members.iter().find(|member| member.node.as_str() == name);
        let mut voters = self.view.regions.iter().flat_map(|region| &region.voters);
        let is_expected = self.membership.admitted.contains(name) || voters.any(|voter| voter.node.as_str() == name);

        if self.membership.removed.contains(name) || (member.is_none() && !is_expected) {
            return Outcome::Unlisted(format!("{name} is no longer listed as a gateway"));
        }
        recovered_if(member.is_some_and(|member| self.view.presence_of(member).is_running()))
    }

    fn of_region(&self, name: &str) -> Outcome {
        if let Some(region) = self.view.regions.iter().find(|region| region.id.as_str() == name) {
            recovered_if(self.view.presence_of_region(&region.id).is_running())
        } else if self.view.top.is_some() {
            Outcome::Unlisted(format!("{name} is no longer listed as a region"))
        } else {
            // A site that has just started knows no other region yet.
            Outcome::Unknown
        }
    }

    fn of_contradiction(&self, start: &Event) -> Outcome {
        let is_meant = |room: &&EstimateView| {
            start.quantity.as_deref().is_none_or(|quantity| quantity == written(&room.estimate.subject.quantity))
        };
        let estimates: Vec<&EstimateView> = self.rooms_of(start).filter(is_meant).collect();
        if estimates.is_empty() {
            let room = start.room.as_deref().unwrap_or_default();
            return Outcome::Unlisted(format!("{room}: the sensors are no longer compared"));
        }

        // A contradiction also vanishes when all sensors but one fall silent.
        recovered_if(estimates.iter().any(|room| room.estimate.status == Status::Ok && room.estimate.used > 1))
    }

    fn of_sensor(&self, start: &Event, gateway: &str, channel: &str) -> Outcome {
        let Some(part) = find(self.rooms_of(start), gateway, channel) else {
            let room = start.room.as_deref().unwrap_or_default();
            return Outcome::Unlisted(format!("{room}: {gateway} {channel} is no longer listed"));
        };
        recovered_if(if start.kind == EventKind::SensorSilent { is_online(part) } else { part.rejection().is_none() })
    }

    /// Sensors that stay silent are reported one by one from now on.
    fn of_silent_sensors(&self, gateway: &str) -> Outcome {
        let parts = self.rooms.iter().flat_map(|room| &room.contributions);
        let parts = parts.filter(|part| part.sensor.node.as_str() == gateway);

        // Of a sensor in several rooms, the first counts.
        let by_channel: BTreeMap<_, _> = parts.clone().rev().map(|part| (&part.sensor.channel, part)).collect();
        let is_back = |channel| by_channel.get(channel).is_some_and(|part| is_online(part));
        if self.silent_together.get(gateway).is_some_and(|channels| channels.iter().all(is_back)) {
            return Outcome::Recovered;
        }

        let silent = parts.filter(|part| !is_online(part));
        Outcome::Unlisted(match silent.map(|part| &part.sensor).collect::<BTreeSet<_>>().len() {
            0 => format!("no sensor of {gateway} is listed as offline any more"),
            1 => format!("1 sensor of {gateway} is still offline"),
            count => format!("{count} sensors of {gateway} are still offline"),
        })
    }

    fn rooms_of(&self, start: &Event) -> impl Iterator<Item = &EstimateView> {
        self.rooms.iter().filter(move |room| {
            let region = room.estimate.subject.region.as_ref().map(|region| region.as_str());
            region == start.region.as_deref() && Some(&*room_name(room)) == start.room.as_deref()
        })
    }
}

fn find<'a>(rooms: impl Iterator<Item = &'a EstimateView>, gateway: &str, channel: &str) -> Option<&'a Contribution> {
    let mut parts = rooms.flat_map(|room| &room.contributions);
    parts.find(|part| part.sensor.node.as_str() == gateway && part.sensor.channel.written() == channel)
}

fn is_online(part: &Contribution) -> bool {
    !matches!(part.rejection(), Some(Rejection::Stale | Rejection::Failed))
}

fn recovered_if(is_well: bool) -> Outcome {
    if is_well { Outcome::Recovered } else { Outcome::Unknown }
}
