//! The cluster as it was: from the history, the events of this gateway, and the ledger.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::events::Event;
use crate::api::overview::Problem;
use crate::fusion::EstimateView;
use crate::http::error::Failure;
use crate::http::history::replay::load;
use crate::http::routes::history::moment;
use crate::http::routes::overview::sensors_of;
use crate::http::state::Api;
use crate::spans::Spans;
use crate::status::rooms::worthy;
use sensorctl_core::id::RegionId;
use sensorctl_core::id::{Index, NodeId};
use sensorctl_core::time::Wall;
use sensorctl_core::vec_map::VecMap;
use sensorctl_core::view::{Liveness, View};
use sensorctl_runtime::task;

/// The aggregation interval.
const EVERY_MS: u64 = 10_000;

/// The estimates of one region or of all as of a time, and the gateways and regions whose readings may be missing in them.
pub(super) async fn estimates(
    api: &Api,
    region: Option<&RegionId>,
    at: Wall,
) -> Result<(Vec<EstimateView>, BTreeSet<String>), Failure> {
    let spans = Spans::fixed(EVERY_MS);
    let (start, _) = spans.around(Wall::from_millis(at.as_millis().saturating_sub(1)));
    let (mut replay, missing) = load(api, &[sensors_of(region)?], &spans, start..at, None, |_| Ok(true)).await?;
    let estimate = move || {
        let (groups, at) = replay.advance(start, at);
        let explain = |(key, region): (_, Option<_>)| {
            let (estimate, contributions) = groups.explain(&key, region.as_ref(), at);
            EstimateView { estimate, contributions, smoothed: None }
        };
        (worthy(groups.subjects().into_iter().map(explain).collect(), false), missing)
    };
    Ok(task::spawn_blocking(estimate).await?)
}

/// The problem that began with this event.
pub(super) fn problem(event: &Event) -> Problem {
    Problem {
        text: event.text.clone(),
        gateways: event.gateway.iter().cloned().collect(),
        region: event.region.clone(),
        offline: event.kind == "gateway_lost",
    }
}

/// Rewinds the gateways and leaders of the current view to `at`. Anything without an event is assumed unchanged.
pub(super) fn put_back(view: &mut View, at: Wall, now: Wall, events: &[Event]) {
    let (before, after): (Vec<&Event>, Vec<&Event>) =
        events.iter().partition(|event| moment(&event.time, now).is_some_and(|time| time <= at));
    // A subject's next event reveals its state before that event.
    let mut liveness_by_node: BTreeMap<(Option<&str>, Option<&str>), Liveness> = BTreeMap::new();
    for event in after {
        let (liveness, gateway) = match event.kind.as_str() {
            "gateway_lost" => (Liveness::Alive, event.gateway.as_deref()),
            "gateway_back" => (Liveness::Dead, event.gateway.as_deref()),
            "region_lost" => (Liveness::Alive, None),
            "region_back" => (Liveness::Dead, None),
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
    let leader_events = before.into_iter().filter(|event| event.kind == "leader");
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
            Some(time) if time > at && Some(time) <= last => high = middle,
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
