//! The conditions on rooms and sensors. A site may have 100,000 silent sensors, which give one event together.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::events::conditions::{Active, Condition, Debouncer, Key};
use crate::events::recovery::{Evidence, Membership, region_name, room_name};
use crate::fusion::EstimateView;
use crate::status::rooms::is_automatic;
use sensorctl_api::events::Event;
use sensorctl_api::kinds::{EventKind, EventLevel};
use sensorctl_core::interface::view::{Liveness, View};
use sensorctl_fusion::estimate::{Contribution, Status};
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::rejection::Rejection;
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::spelling::written;
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecSet;

/// Debounce time, since a sensor may be wrong only briefly.
pub(super) const SUSPECT_AFTER: Duration = Duration::from_secs(15);
/// This many or more silent sensors of one gateway are reported as one event.
const SILENT_TOGETHER: usize = 4;

/// Turns conditions into events, and finds those on rooms and sensors.
#[derive(Default)]
pub(super) struct Detector {
    debouncer: Debouncer,
    /// By gateway, the channels that were last reported as silent together.
    silent_together: BTreeMap<String, Vec<Channel>>,
}

/// A condition on a room, or on one of its sensors.
struct OfRoom<'a> {
    view: &'a View,
    rules: &'a Rules,
    room: &'a EstimateView,
    trouble: Trouble<'a>,
    covered: bool,
}

#[derive(Clone, Copy)]
enum Trouble<'a> {
    Contradiction,
    Silent(&'a Contribution),
    Rejected(&'a Contribution, Rejection<'a>),
}

impl Detector {
    /// Restores the state from past events, oldest first.
    pub(super) fn after<'a>(events: impl Iterator<Item = &'a Event>) -> Self {
        Self { debouncer: Debouncer::after(events), ..Self::default() }
    }

    /// The events that are due for the conditions `of_cluster`, and for those of the rooms.
    pub(super) fn update(
        &mut self,
        now: Mono,
        view: &View,
        rules: &Rules,
        rooms: &[EstimateView],
        membership: &Membership,
        of_cluster: &[Condition],
    ) -> Vec<Event> {
        let (of_rooms, mut silent) = of_rooms(view, rules, rooms);
        let merged: Vec<_> = silent.iter_mut().map(|(node, all)| self.merge_silent(node, all)).collect();

        let mut active: Vec<&dyn Active> = Vec::new();
        active.extend(of_cluster.iter().map(|it| it as &dyn Active));
        active.extend(of_rooms.iter().map(|it| it as &dyn Active));
        for (merged, all) in merged.iter().zip(silent.values()) {
            active.extend(merged.iter().map(|it| it as &dyn Active));
            active.extend(all.iter().map(|it| it as &dyn Active));
        }

        let evidence = Evidence { view, rooms, membership, silent_together: &self.silent_together };
        self.debouncer.evaluate(now, active.into_iter(), |start| evidence.outcome_of(start))
    }

    /// If a gateway has many silent sensors: one condition that covers them all.
    fn merge_silent(&mut self, node: &NodeId, all: &mut [OfRoom<'_>]) -> Option<Condition> {
        if all.len() < SILENT_TOGETHER {
            return None;
        }

        let covered = all.iter().all(|one| one.covered);
        for one in all.iter_mut() {
            one.covered = true;
        }
        let channels = all.iter().filter_map(|one| Some(one.part()?.sensor.channel.clone()));
        self.silent_together.insert(node.to_string(), channels.collect());

        let start_event = Event {
            level: EventLevel::Warn,
            kind: EventKind::SensorSilent,
            region: all.iter().find_map(OfRoom::region).map(ToString::to_string),
            gateway: Some(node.to_string()),
            text: format!("several sensors of {node} are offline"),
            ..Event::default()
        };
        let end_event = (EventKind::SensorBack, format!("the sensors of {node} are back online"));
        Some(Condition { start_event, end_event, delay: SUSPECT_AFTER, covered })
    }
}

impl OfRoom<'_> {
    fn region(&self) -> Option<&RegionId> {
        self.room.estimate.subject.region.as_ref()
    }

    fn part(&self) -> Option<&Contribution> {
        match self.trouble {
            Trouble::Contradiction => None,
            Trouble::Silent(part) | Trouble::Rejected(part, _) => Some(part),
        }
    }

    /// The kinds of its start and of its end.
    fn kinds(&self) -> (EventKind, EventKind) {
        match self.trouble {
            Trouble::Contradiction => (EventKind::SensorsDisagree, EventKind::SensorsAgree),
            Trouble::Silent(_) => (EventKind::SensorSilent, EventKind::SensorBack),
            Trouble::Rejected(..) => (EventKind::SensorDoubted, EventKind::SensorBelieved),
        }
    }

    /// The texts of its start and of its end.
    fn texts(&self) -> (String, String) {
        let name = self.room.label(self.rules).map_or_else(|| room_name(self.room), Cow::Owned);
        let sensor = |part: &Contribution| format!("{name}: {} {}", part.sensor.node, part.sensor.channel);

        match self.trouble {
            Trouble::Contradiction => {
                let name = match self.region() {
                    Some(region) if self.view.regions.len() > 1 => {
                        format!("{name}, {}", region_name(self.view, region))
                    }
                    _ => name.to_string(),
                };
                (format!("{name}: the sensors contradict each other"), format!("{name}: the sensors agree again"))
            }
            Trouble::Silent(part) => {
                (format!("{} is offline", sensor(part)), format!("{} is back online", sensor(part)))
            }
            Trouble::Rejected(part, reason) => {
                let why = why(part, reason, self.room.estimate.subject.unit.as_deref());
                (format!("{} is rejected, {why}", sensor(part)), format!("{} is accepted again", sensor(part)))
            }
        }
    }
}

impl Active for OfRoom<'_> {
    fn key(&self) -> Key {
        let sensor = self.part().map(|part| &part.sensor);
        let (room, channel) = (room_name(self.room), sensor.map(|sensor| sensor.channel.written()));
        let gateway = sensor.map(|sensor| sensor.node.as_str());
        Key::new(self.kinds().0, [self.region().map(RegionId::as_str), Some(&room), gateway, channel.as_deref()])
    }

    fn delay(&self) -> Duration {
        SUSPECT_AFTER
    }

    fn is_covered(&self) -> bool {
        self.covered
    }

    fn describe(&self) -> (Event, (EventKind, String)) {
        let ((kind, end_kind), (text, end_text)) = (self.kinds(), self.texts());
        let sensor = self.part().map(|part| &part.sensor);
        let start_event = Event {
            level: if sensor.is_some() { EventLevel::Warn } else { EventLevel::Bad },
            kind,
            region: self.region().map(ToString::to_string),
            room: Some(room_name(self.room).into_owned()),
            quantity: sensor.is_none().then(|| written(&self.room.estimate.subject.quantity).into_owned()),
            gateway: sensor.map(|sensor| sensor.node.to_string()),
            channel: sensor.map(|sensor| sensor.channel.to_string()),
            text,
            ..Event::default()
        };
        (start_event, (end_kind, end_text))
    }
}

/// Takes out the sensors whose readings stay in another region. This gateway may hold placeholders for them, which look
/// like failures.
pub(super) fn drop_foreign_sensors(rooms: &mut Vec<EstimateView>, view: &View, own: &RegionId) {
    let foreign = view.members.iter().filter(|member| member.regional && member.region != *own);
    let foreign: VecSet<&NodeId> = foreign.map(|member| &member.node).collect();
    rooms.retain_mut(|room| {
        let is_of_sensors = !room.contributions.is_empty();
        room.contributions.retain(|part| !foreign.contains(&&part.sensor.node));
        !is_of_sensors || !room.contributions.is_empty()
    });
}

/// The contradictions and rejections in these rooms, and their silent sensors by gateway.
fn of_rooms<'a>(
    view: &'a View,
    rules: &'a Rules,
    rooms: &'a [EstimateView],
) -> (Vec<OfRoom<'a>>, BTreeMap<&'a NodeId, Vec<OfRoom<'a>>>) {
    let alive: VecSet<&NodeId> =
        view.members.iter().filter(|member| member.liveness == Liveness::Alive).map(|member| &member.node).collect();
    let mut active = Vec::new();
    let mut seen = BTreeSet::new();
    let mut silent = BTreeMap::<_, Vec<_>>::new();

    for room in rooms {
        let condition = |trouble, covered| OfRoom { view, rules, room, trouble, covered };

        // Automatic groups may mix unrelated sensors, so their inconsistency is not reported.
        let is_contradiction = room.estimate.status == Status::Inconsistent;
        if is_contradiction && !is_automatic(room) {
            active.push(condition(Trouble::Contradiction, false));
        }

        for part in &room.contributions {
            let Some(reason) = part.rejection().filter(|reason| *reason != Rejection::Copy) else { continue };
            // A sensor may be in several rooms.
            if !seen.insert(&part.sensor) {
                continue;
            }

            let is_lost = !alive.contains(&part.sensor.node);
            if reason == Rejection::Stale {
                silent.entry(&part.sensor.node).or_default().push(condition(Trouble::Silent(part), is_lost));
            }

            // A sensor that goes stale neither starts nor ends a rejection event.
            let covered = is_lost || reason == Rejection::Stale || (is_contradiction && reason == Rejection::Outlier);
            active.push(condition(Trouble::Rejected(part, reason), covered));
        }
    }
    (active, silent)
}

/// Why a sensor is rejected: how far off it is, or what its gateway says.
fn why(part: &Contribution, reason: Rejection<'_>, unit: Option<&str>) -> String {
    let off = part.residual.zip(part.sigma).map(|(residual, sigma)| residual * sigma).filter(|off| *off != 0.0);
    if reason == Rejection::Outlier
        && let Some(off) = off
    {
        let decimals = (1 - off.abs().log10().floor() as i32).clamp(0, 9) as usize;
        let side = if off > 0.0 { "above" } else { "below" };
        let unit = unit.map(|unit| format!(" {unit}")).unwrap_or_default();
        format!("{:.decimals$}{unit} {side} the others", off.abs())
    } else {
        reason.to_string()
    }
}
