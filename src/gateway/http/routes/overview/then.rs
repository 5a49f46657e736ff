//! The cluster as it was: from the history, the events of this gateway, and the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::age::{self, Age};
use super::rewind::{GatewayOutage, Log};
use super::stops;
use crate::events::standing;
use crate::fusion::EstimateView;
use crate::history::{Record, latest};
use crate::http::error::Failure;
use crate::http::history::past::{ClusterHistory, known_sensors};
use crate::http::state::Api;
use crate::status::freshness::Freshness;
use crate::status::rooms::candidates;
use sensorctl_api::events::Event;
use sensorctl_api::kinds::EventKind;
use sensorctl_api::problem::{Code, Problem};
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::interface::view::View;
use sensorctl_fusion::estimate::Subject;
use sensorctl_fusion::groups::Groups;
use sensorctl_runtime::task;
use sensorctl_values::id::{GroupId, Index, NodeId, RegionId};
use sensorctl_values::time::Wall;

/// A gateway that starts takes its first readings this long before the others see it again.
const RETURN_DELAY: Duration = Duration::from_secs(10);

/// What the sensors had measured by a past time.
pub(super) struct Measured {
    /// The latest reading of each.
    pub records: Vec<Record>,
    /// The outages in which a gateway took no readings.
    pub outages: BTreeMap<NodeId, GatewayOutage>,
    /// The gateways and regions whose readings may be missing.
    pub missing: BTreeSet<String>,
}

impl Measured {
    /// The number of sensors of each gateway.
    pub(super) fn sensors(&self) -> BTreeMap<NodeId, u64> {
        let mut sensors = BTreeMap::new();
        for record in &self.records {
            *sensors.entry(record.sensor.node.clone()).or_default() += 1;
        }
        sensors
    }

    /// Which of the readings were current. `view` is of that time.
    pub(super) fn freshness(&self, api: &Api, view: &View, at: Wall) -> Freshness {
        let losses = self.outages.iter().map(|(node, outage)| (node.clone(), outage.loss()));
        let losses = losses.filter(|(_, loss)| loss.stopped <= at).collect();
        let mut freshness = Freshness::with_lost(view, losses, api.node.rules().get(), at);

        let mut of_devices = BTreeMap::<_, Vec<_>>::new();
        for Record { region, sensor, reading, .. } in self.records.iter().filter(|it| it.reading.device.is_some()) {
            let key = Key::new(sensor.node.clone(), sensor.channel.clone());
            of_devices.entry(region).or_default().push((key, reading.clone()));
        }
        for (region, readings) in of_devices {
            freshness.find_replaced(region, &readings);
        }
        freshness
    }

    /// The rooms of that time, and what was not current in them.
    pub(super) async fn rooms(
        self,
        api: &Api,
        freshness: Freshness,
        at: Wall,
    ) -> Result<(Vec<EstimateView>, BTreeMap<Subject, Age>), Failure> {
        let mut groups = Groups::new((*api.node.rules().get()).clone());
        let estimated = task::spawn_blocking(move || {
            for Record { region, sensor, reading, .. } in &self.records {
                groups.put(region, &sensor.node, &sensor.channel, reading);
            }
            groups.set_stops(freshness.losses().stops());
            age::estimates(&groups, candidates(&groups), &freshness, at)
        });
        Ok(estimated.await?)
    }
}

/// Rewinds the view to `at`, and reads what one region or all had measured by then.
pub(super) async fn measured(
    api: &Api,
    view: &mut View,
    log: &Log<'_>,
    region: Option<&RegionId>,
    at: Wall,
) -> Result<Measured, Failure> {
    let params = api.node.params();
    let (started, now) = api.node.inspect(|node, now| (node.start(), now.wall)).await?;
    let started = started.map_or(now, |start| start.wall());
    let recorded = log.rewind(view, &params.node, started, &api.keyring.roster());

    let mut history = ClusterHistory::new(api, Wall::default());
    let mut outages = BTreeMap::new();
    for member in view.members.iter_mut().filter(|member| region.is_none_or(|region| member.region == *region)) {
        let Some(outage) = recorded.get(&member.node) else { continue };
        let outage = stops::dated_by_readings(&mut history, member, *outage).await?;

        // A gateway that seemed lost may have gone on measuring behind a network fault.
        let period = outage.start + Duration::from_millis(1)..outage.end.unwrap_or(now) - RETURN_DELAY;
        let has_measured = !period.is_empty() && latest::has_measured(&mut history, member, period).await?;
        member.refuses_connections = !has_measured;
        if !has_measured {
            member.since = outage.start;
            outages.insert(member.node.clone(), outage);
        }
    }

    let all = vec!["**".to_owned()];
    let sensors = known_sensors(api, all.clone()).await?;
    let patterns = sensors.passes(&all, region);
    let rules = api.node.rules().get();
    let mut history = ClusterHistory::new(api, Wall::default());
    let records = latest::readings(&mut history, &sensors, &patterns, &rules, at - params.retain..at).await?;
    Ok(Measured { records, outages, missing: history.completeness.silent })
}

/// The conditions that have begun and not ended in these events: those for which `status` has a problem, and the rest.
pub(super) fn problems(events: &[Event], view: &View) -> (Vec<Problem>, Vec<Problem>) {
    let is_voter = |name: &String| view.members.iter().any(|member| member.voter && member.node.as_str() == name);
    let (of_status, rest): (Vec<&Event>, Vec<&Event>) =
        standing(events.iter()).into_iter().partition(|event| match event.kind {
            EventKind::NoLeader | EventKind::NotSaved => true,
            EventKind::GatewayStopped => event.gateway.as_ref().is_some_and(is_voter),
            _ => false,
        });
    (of_status.into_iter().map(problem_of).collect(), rest.into_iter().map(problem_of).collect())
}

pub(super) fn problem_of(event: &Event) -> Problem {
    let code = if event.alarm.is_some() { Code::AlarmRinging } else { Code::PastCondition };
    let subject = [&event.alarm, &event.gateway, &event.region].into_iter().find_map(Option::as_deref);
    Problem {
        gateways: event.gateway.iter().cloned().collect(),
        region: event.region.clone(),
        offline: event.kind == EventKind::GatewayLost,
        ..Problem::new(code, subject.unwrap_or_default(), &event.text)
    }
}

/// The time of the newest checkpoint as of `at`: of the top level, if this gateway follows that.
pub(super) fn saved(api: &Api, view: &View, at: Wall) -> Result<Option<Wall>, Failure> {
    let top = if view.follows_top { view.top.as_ref() } else { None };
    let document = checkpoint(api, &top.unwrap_or(&view.group).id, at)?;
    Ok(document.map(|document| document.header().taken_at.time.wall()))
}

/// The newest stored checkpoint of a group as of `at`.
pub(super) fn checkpoint(api: &Api, group: &GroupId, at: Wall) -> Result<Option<Document>, Failure> {
    let storage = api.node.storage();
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
        if taken(index)?.is_some_and(|time| time <= at) {
            return Ok(storage.document(&positions[index].hash)?);
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::{Events, LastRun};
    use sensorctl_api::rfc3339;

    fn at(second: u64) -> Wall {
        Wall::from_millis(1_700_000_000_000 + second * 1000)
    }

    #[tokio::test]
    async fn the_own_downtime_is_a_problem_only_while_it_lasts() {
        let view = crate::testing::closed("").await.view_as_member().await;
        let log = Events::default();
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
        let count_at = |second| {
            let (of_status, rest) = problems(&log.list(|event| event.time <= rfc3339(at(second))), &view);
            of_status.len() + rest.len()
        };
        assert_eq!([25, 35, 45, 55, 70, 82, 95].map(count_at), [0, 1, 0, 0, 0, 1, 0]);
    }
}
