//! `GET /v1/fuse/history`: estimates over time, from what was kept of their sensors.
//!
//! They are computed when somebody asks, by the rules of today. So there are estimates of all that was ever measured, also
//! of what came late or was imported.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::api::model::{Estimates, HistoryRow, PastEstimate, PastEstimates};
use crate::api::rfc3339;
use crate::fusion::{EstimateFilter, fuse};
use crate::http::error::Failure;
use crate::http::remote::regions;
use crate::http::routes::fuse::{is_wanted, of_region, row};
use crate::http::routes::history::{LIMIT_MAX, every, moment, page, times};
use crate::http::routes::local_history::HistoryRequest;
use crate::http::routes::readings::parse_pattern;
use crate::http::state::Api;
use crate::regions::Regions;
use sensorctl_core::fusion::estimate::COPY;
use sensorctl_core::fusion::partial::Sensor;
use sensorctl_core::id::{Channel, NodeId, RegionId};
use sensorctl_core::reading::{Quality, Reading};
use sensorctl_core::spelling::written;
use sensorctl_core::state::entry::Key;
use sensorctl_core::time::Wall;
use sensorctl_runtime::task;
use std::time::Duration;

/// Times that a question is divided into unless it says otherwise, and at most.
const TIMES: u64 = 300;
const TIMES_MAX: u64 = 10_000;
/// Channels of different names that may be fused here: each is a question of its own.
const CHANNELS_MAX: usize = 200;
/// How long a region whose readings stay there may take for its own estimates.
const REGION_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BandQuery {
    quantity: Option<String>,
    region: Option<String>,
    group: Option<String>,
    since: Option<String>,
    until: Option<String>,
    every: Option<String>,
}

pub(super) async fn band(
    State(api): State<Api>,
    query: Result<Query<BandQuery>, QueryRejection>,
) -> Result<Json<PastEstimates>, Failure> {
    let Query(query) = query.map_err(|error| Failure::bad_request(error.body_text()))?;
    let (since, until) = times(query.since, query.until, api.node.clock().now().wall)?;
    let length = until.millis_after(since).max(0) as u64;
    let every = every(query.every.as_deref())?.unwrap_or_else(|| handy(length / TIMES));
    if length / every > TIMES_MAX {
        let message = format!("every is so short that there are more than {TIMES_MAX} estimates");
        return Err(Failure::bad_request(message).hint("make it longer, or ask for a shorter time"));
    }
    let wanted = EstimateFilter { quantity: query.quantity, region: query.region, group: query.group };
    let mut others = regions::others(&api).await?;
    others.retain(|region| region.keeps_readings && is_wanted(&wanted, &region.id));
    let times = format!("since={}&until={}&every={every}ms", rfc3339(since), rfc3339(until));
    let path = |region: &RegionId| format!("/v1/fuse/history?{}&{times}", of_region(&wanted, region));
    let (abroad, mut silent) = sensors_abroad(&api, &wanted, others.clone()).await;
    let theirs = regions::ask::<PastEstimates>(&api, others, REGION_TIMEOUT, path).await;
    let mut sensors = api.fuser.sensors(&wanted).await?;
    sensors.extend(abroad.keys().cloned());
    let channels: BTreeSet<&Channel> = sensors.iter().map(|sensor| &sensor.channel).collect();
    if channels.len() > CHANNELS_MAX {
        let message = format!("these are {} channels, and at most {CHANNELS_MAX} are fused over time", channels.len());
        return Err(Failure::bad_request(message).hint("name one quantity, as lobby/temp"));
    }
    let mut said = BTreeMap::<Wall, Vec<(Sensor, HistoryRow)>>::new();
    for channel in channels {
        let text = written(channel.as_str()).into_owned();
        let mut from = since;
        while from < until {
            let pattern = parse_pattern(Some(&text))?;
            let asked = HistoryRequest { pattern, since: from, until, every: Some(every), limit: LIMIT_MAX };
            let page = page(&api, asked, false).await?;
            silent.extend(page.silent);
            for row in page.rows {
                let Ok(node) = NodeId::new(&row.node) else { continue };
                let sensor = Sensor { node, channel: channel.clone() };
                if let Some(time) = moment(&row.time, until).filter(|_| sensors.contains(&sensor)) {
                    said.entry(time).or_default().push((sensor, row));
                }
            }
            from = page.next.and_then(|next| moment(&next, until)).unwrap_or(until);
        }
    }
    let (regions, newest) = newest(&api, sensors).await?;
    let (rules, home) = ((*api.node.rules().get()).clone(), api.node.params().region.clone());
    let estimate = move |(time, rows): (Wall, Vec<(Sensor, HistoryRow)>)| {
        let end = Wall::from_millis(time.as_millis() + every);
        let readings = rows.iter().map(|(sensor, row)| {
            let region: &RegionId = abroad.get(sensor).or_else(|| regions.get(&sensor.node)).unwrap_or(&home);
            (region, sensor, reading(row, newest.get(sensor), end))
        });
        let estimates = fuse(readings, rules.clone(), &wanted, end).into_iter();
        estimates.map(|shown| PastEstimate { time: rfc3339(time), estimate: row(shown, end) }).collect::<Vec<_>>()
    };
    let mut estimates: Vec<PastEstimate> = task::spawn_blocking(move || said.into_iter().flat_map(estimate).collect())
        .await
        .map_err(|error| Failure::new(StatusCode::INTERNAL_SERVER_ERROR, "fuse", error.to_string()))?;
    for (region, answer) in theirs {
        estimates.retain(|past| past.estimate.region.as_deref() != Some(region.as_str()));
        match answer {
            Ok((_, theirs)) => {
                estimates.extend(theirs.estimates);
                silent.extend(theirs.silent);
            }
            Err(_) => drop(silent.insert(region.to_string())),
        }
    }
    estimates.sort_by(|a, b| a.time.cmp(&b.time));
    Ok(Json(PastEstimates {
        schema: "sensorctl/fuse-history/v1".to_owned(),
        since: rfc3339(since),
        until: rfc3339(until),
        every_ms: every,
        estimates,
        silent: silent.into_iter().collect(),
    }))
}

/// The sensors of `others`, whose readings stay there, if an estimate across regions is wanted; and the regions that did not
/// answer.
async fn sensors_abroad(
    api: &Api,
    wanted: &EstimateFilter,
    others: Vec<regions::Region>,
) -> (BTreeMap<Sensor, RegionId>, BTreeSet<String>) {
    let (mut sensors, mut silent) = (BTreeMap::new(), BTreeSet::new());
    // Only groups that a rule makes span regions.
    if wanted.region.is_some() || api.node.rules().get().params().groups.is_empty() {
        return (sensors, silent);
    }
    let of_any_group = EstimateFilter { group: None, ..wanted.clone() };
    let path = |region: &RegionId| format!("/v1/fuse?{}&explain=true", of_region(&of_any_group, region));
    for (region, answer) in regions::ask::<Estimates>(api, others, regions::TIMEOUT, path).await {
        let Ok((_, theirs)) = answer else {
            silent.insert(region.to_string());
            continue;
        };
        let parts = theirs.estimates.iter().flat_map(|estimate| &estimate.contributions);
        for part in parts.filter(|part| part.reason.as_deref() != Some(COPY)) {
            if let (Ok(node), Ok(channel)) = (NodeId::new(&part.node), Channel::new(&part.channel)) {
                sensors.insert(Sensor { node, channel }, region.clone());
            }
        }
    }
    (sensors, silent)
}

/// The next longer time that people think in, in milliseconds.
fn handy(length: u64) -> u64 {
    const SECONDS: [u64; 13] = [1, 5, 10, 30, 60, 300, 600, 1800, 3600, 3 * 3600, 6 * 3600, 12 * 3600, 24 * 3600];
    let handy = SECONDS.into_iter().map(|seconds| seconds * 1000).find(|handy| *handy >= length);
    handy.unwrap_or_else(|| length.next_multiple_of(24 * 3_600_000))
}

/// What is known of these sensors now: a history keeps only what changes.
async fn newest(api: &Api, sensors: BTreeSet<Sensor>) -> Result<(Regions, BTreeMap<Sensor, Reading>), Failure> {
    let known = api.node.inspect(move |node, _| {
        let reading = |sensor: Sensor| {
            let entry = node.replica().get(&Key::new(sensor.node.clone(), sensor.channel.clone()))?;
            Some((sensor, entry.value.reading()?))
        };
        (Regions::known_to(node), sensors.into_iter().filter_map(reading).collect())
    });
    Ok(known.await?)
}

/// The mean of a time as a reading of its end.
pub(super) fn reading(row: &HistoryRow, newest: Option<&Reading>, end: Wall) -> Reading {
    let quality = match row.quality.as_str() {
        "bad" => Quality::Bad,
        "uncertain" => Quality::Uncertain,
        _ => Quality::Good,
    };
    Reading {
        value: row.value,
        unit: row.unit.clone(),
        sigma: row.sigma,
        quality,
        note: row.note.clone(),
        time: end,
        step: newest.and_then(|newest| newest.step),
        device: newest.and_then(|newest| newest.device.clone()),
        machine: newest.is_some_and(|newest| newest.machine),
    }
}

#[cfg(test)]
mod tests {
    use super::handy;

    #[test]
    fn times_are_those_that_people_think_in() {
        let hour = 3_600_000;
        assert_eq!([hour, 7 * 24 * hour, 365 * 24 * hour].map(|length| handy(length / 300)), [30_000, hour, 48 * hour]);
    }
}
