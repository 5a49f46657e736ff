//! The cluster as it was: from the history, the events of this gateway, and the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::age::{self, Age};
use super::other_regions;
use crate::api::events::Event;
use crate::api::kinds::EventKind;
use crate::api::problem::{Code, Problem};
use crate::api::{endpoints, rfc3339};
use crate::events::{ringing, standing};
use crate::fusion::EstimateView;
use crate::http::error::Failure;
use crate::http::history::past::load_all;
use crate::http::remote::regions;
use crate::http::routes::events;
use crate::http::routes::history::moment;
use crate::http::state::Api;
use crate::spans::Spans;
use crate::status::currency::Currency;
use sensorctl_core::fusion::estimate::Subject;
use sensorctl_core::id::RegionId;
use sensorctl_core::id::{Index, NodeId};
use sensorctl_core::losses::{Loss, Losses, RESTART_MAX};
use sensorctl_core::time::Wall;
use sensorctl_core::vec_map::VecMap;
use sensorctl_core::view::{Liveness, View};
use sensorctl_runtime::task;

/// The aggregation interval.
const EVERY_MS: u64 = 10_000;

/// The rooms and sensors at a past time.
pub(super) struct Measured {
    pub rooms: Vec<EstimateView>,
    pub ages: BTreeMap<Subject, Age>,
    pub currency: Currency,
    /// The number of sensors of each gateway.
    pub sensors: BTreeMap<NodeId, u64>,
    /// The gateways and regions whose readings may be missing.
    pub missing: BTreeSet<String>,
}

/// What one region or all had measured by a time. `view` is of that time.
pub(super) async fn measured(api: &Api, view: &View, region: Option<&RegionId>, at: Wall) -> Result<Measured, Failure> {
    let spans = Spans::fixed(EVERY_MS);
    let (start, _) = spans.around(Wall::from_millis(at.as_millis().saturating_sub(1)));
    let (mut replay, missing) = load_all(api, region, &spans, start..at, None).await?;

    // A gateway that seemed dead may have gone on measuring. Its history shows that, unless it is missing.
    let lost = view.members.iter().filter(|member| {
        member.liveness == Liveness::Dead
            && (missing.contains(member.node.as_str()) || missing.contains(member.region.as_str()))
    });
    let lost = Losses::from_iter(lost.map(|member| (member.node.clone(), Loss::lost(at - RESTART_MAX))));
    let stops = lost.stops();
    let currency = Currency::with_lost(view, lost, api.node.rules().get(), at);

    let measured = task::spawn_blocking(move || {
        let (mut groups, at) = replay.advance(start, at);
        groups.set_stops(stops);
        let (rooms, ages) = age::estimates(&groups, groups.subjects(), &currency, at);

        let mut sensors = BTreeMap::new();
        for sensor in groups.known() {
            *sensors.entry(sensor.node.clone()).or_default() += 1;
        }
        Measured { rooms, ages, currency, sensors, missing }
    });
    Ok(measured.await?)
}

/// The alarms that rang in other regions at a time, except those among the `known` events. Each region records its own.
pub(super) async fn alarms_elsewhere(api: &Api, known: &[Event], at: Wall) -> Result<Vec<Problem>, Failure> {
    let until = rfc3339(at + Duration::from_millis(1));
    let call = |_: &RegionId| endpoints::EVENTS.with("to", &until).with("limit", events::LIMIT_MAX);
    let survey = regions::ask(api, regions::others(api).await?, at, other_regions::TIMEOUT, call).await;

    let mut listed: BTreeSet<Option<String>> = ringing(known).into_iter().map(|event| event.alarm.clone()).collect();
    let mut problems = Vec::new();
    for (_, _, mut theirs) in survey.answers {
        theirs.events.reverse();
        let unlisted = ringing(&theirs.events).into_iter().filter(|event| listed.insert(event.alarm.clone()));
        problems.extend(unlisted.map(problem_of));
    }

    for (region, error) in survey.silent {
        problems.push(Problem::of_region(
            Code::AlarmsMissing,
            &region,
            format!("the alarms of region {region} are missing: {}", error.why),
        ));
    }
    Ok(problems)
}

/// The alarms and conditions that have begun and not ended in these events.
pub(super) fn problems(events: &[Event]) -> Vec<Problem> {
    ringing(events).into_iter().chain(standing(events.iter())).map(problem_of).collect()
}

fn problem_of(event: &Event) -> Problem {
    let code = if event.alarm.is_some() { Code::AlarmRinging } else { Code::PastCondition };
    let subject = [&event.alarm, &event.gateway, &event.region].into_iter().find_map(Option::as_deref);
    Problem {
        gateways: event.gateway.iter().cloned().collect(),
        region: event.region.clone(),
        offline: event.kind == EventKind::GatewayLost,
        ..Problem::new(code, subject.unwrap_or_default(), &event.text)
    }
}

/// Rewinds the gateways and leaders of the current view to `at`. Anything without an event is assumed unchanged.
pub(super) fn put_back(view: &mut View, at: Wall, now: Wall, events: &[Event]) {
    let (before, after): (Vec<&Event>, Vec<&Event>) =
        events.iter().partition(|event| moment(&event.time, now).is_some_and(|time| time <= at));

    let mut liveness_by_node: BTreeMap<(Option<&str>, Option<&str>), Liveness> = BTreeMap::new();
    for event in standing(before.iter().copied()) {
        if [EventKind::GatewayLost, EventKind::RegionLost].contains(&event.kind) {
            liveness_by_node.insert((event.region.as_deref(), event.gateway.as_deref()), Liveness::Dead);
        }
    }

    // Otherwise a subject's next event reveals its state before that event.
    for event in after {
        let (liveness, gateway) = match event.kind {
            EventKind::GatewayLost => (Liveness::Alive, event.gateway.as_deref()),
            EventKind::GatewayBack => (Liveness::Dead, event.gateway.as_deref()),
            EventKind::RegionLost => (Liveness::Alive, None),
            EventKind::RegionBack => (Liveness::Dead, None),
            _ => continue,
        };
        liveness_by_node.entry((event.region.as_deref(), gateway)).or_insert(liveness);
    }

    for member in &mut view.members {
        let region = Some(member.region.as_str());
        let reported = liveness_by_node
            .get(&(region, Some(member.node.as_str())))
            .or_else(|| liveness_by_node.get(&(region, None)));
        member.liveness = reported.copied().unwrap_or(member.liveness);
        member.last_heard = None;
    }

    if let Some(top) = &mut view.top {
        let last = before.iter().rfind(|event| event.kind == EventKind::TopLeader);
        top.leader = last.and_then(|event| NodeId::new(event.gateway.as_deref()?).ok());
    }

    let leader_events = before.into_iter().filter(|event| event.kind == EventKind::Leader);
    let leaders: VecMap<&str, &str> =
        leader_events.filter_map(|event| Some((event.region.as_deref()?, event.gateway.as_deref()?))).collect();
    for region in &mut view.regions {
        region.leader = leaders.get(region.id.as_str()).and_then(|leader| NodeId::new(leader).ok());
    }
}

/// The time of the newest checkpoint as of `at`.
pub(super) fn saved(api: &Api, view: &View, at: Wall) -> Result<Option<Wall>, Failure> {
    let storage = api.node.storage();
    let top = if view.follows_top { view.top.as_ref() } else { None };
    let group = &top.unwrap_or(&view.group).id;
    let Some(newest) = storage.newest(group)? else { return Ok(None) };
    let positions = storage.positions(group, Index(0), newest.index)?;
    let taken = |at: usize| -> Result<Option<Wall>, Failure> {
        let document = storage.document(&positions[at].hash)?;
        Ok(document.map(|document| document.header().taken_at.time.wall()))
    };

    // Old documents are pruned, so a missing one is older than the stored ones.
    let mut low = 0;
    let mut high = positions.len();
    // A checkpoint dated after the newest one was taken while the clocks were ahead, so its time implies no order.
    let last = high.checked_sub(1).map(taken).transpose()?.flatten();
    while low < high {
        let middle = low.midpoint(high);
        match taken(middle)? {
            Some(time) if time > at && last.is_some_and(|last| time <= last) => high = middle,
            _ => low = middle + 1,
        }
    }

    for index in (0..low).rev() {
        if let Some(time) = taken(index)?.filter(|time| *time <= at) {
            return Ok(Some(time));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::{Events, LastRun};
    use sensorctl_core::view::MemberView;

    fn at(second: u64) -> Wall {
        Wall::from_millis(1_700_000_000_000 + second * 1000)
    }

    fn event(second: u64, kind: &str, gateway: Option<&str>) -> Event {
        let (region, gateway) = (Some("site".to_owned()), gateway.map(str::to_owned));
        Event { time: rfc3339(at(second)), kind: kind.into(), region, gateway, text: kind.into(), ..Event::default() }
    }

    #[tokio::test]
    async fn a_gateway_was_dead_although_its_whole_region_was_lost_later() {
        let closed = crate::testing::closed("").await;
        let mut view = closed.view_as_member().await;
        let member = |name: &str| {
            let (node, region) = (name.parse().unwrap(), "site".parse().unwrap());
            MemberView { node, region, liveness: Liveness::Dead, ..view.members[0].clone() }
        };
        view.members = vec![member("gw-7"), member("gw-8")];
        let events = [event(10, "gateway_lost", Some("gw-8")), event(30, "region_lost", None)];
        let alive_at = |second| {
            let mut view = view.clone();
            put_back(&mut view, at(second), at(60), &events);
            view.members.iter().filter(|member| member.liveness == Liveness::Alive).count()
        };
        assert_eq!([5, 20, 40].map(alive_at), [2, 1, 0]);
    }

    #[test]
    fn alarms_and_the_own_downtime_are_problems_only_while_they_last() {
        let log = Events::default();
        for (second, kind) in [(10, "alarm_rings"), (15, "alarm_seen"), (20, "alarm_over")] {
            log.note(Event { alarm: Some("1".into()), ..event(second, kind, None) }, at(second));
        }
        let me = NodeId::new("gw-1").unwrap();
        let region = "main".parse().unwrap();
        let until = |second| LastRun { last_write: Some(at(second)), is_unfinished: true };
        log.note_start(&me, &region, until(30), at(40));
        log.note_start(&me, &region, LastRun::default(), at(50));
        log.note_stop(&me, &region, at(80));
        log.note_start(&me, &region, until(85), at(90));
        assert_eq!(
            log.list(|event| event.kind == EventKind::GatewayOff).len(),
            1,
            "an orderly stop is no outage besides"
        );
        let count_at = |second| problems(&log.list(|event| event.time <= rfc3339(at(second)))).len();
        assert_eq!([5, 12, 17, 25, 35, 45, 55, 70, 82, 95].map(count_at), [0, 1, 1, 0, 1, 0, 0, 0, 1, 0]);
    }
}
