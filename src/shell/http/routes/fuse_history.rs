//! `GET /v1/fuse/history`: estimates over time, from what was kept of their sensors.
//!
//! They are computed when somebody asks, by the rules of today, from the sensors that the history has for that time. So
//! there are estimates of all that was ever measured, also of what came late or was imported. As in the present, a reading
//! counts until its `ttl` is over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::api::model::{HistoryRow, PastEstimate, PastEstimates};
use crate::api::rfc3339;
use crate::fusion::{EstimateFilter, fuse};
use crate::http::error::Failure;
use crate::http::remote::regions;
use crate::http::routes::fuse::{is_wanted, of_region, row};
use crate::http::routes::history::{moment, page, times};
use crate::http::routes::local_history::HistoryRequest;
use crate::http::routes::readings::parse_pattern;
use crate::http::state::Api;
use crate::spans::Spans;
use sensorctl_core::fusion::groups::Groups;
use sensorctl_core::fusion::params::{GroupRule, Rules};
use sensorctl_core::fusion::partial::Sensor;
use sensorctl_core::id::{Channel, NodeId, RegionId};
use sensorctl_core::pattern::Pattern;
use sensorctl_core::reading::{Quality, Reading};
use sensorctl_core::state::entry::Key;
use sensorctl_core::time::Wall;
use sensorctl_runtime::task;

/// Times that a question is divided into unless it says otherwise, and at most.
const TIMES: u64 = 300;
const TIMES_MAX: u64 = 10_000;
/// Channels of different names that may be fused here.
const CHANNELS_MAX: usize = 200;
/// Rows that are read at a time.
const PAGE_ROWS: usize = 10_000;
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
    /// The time zone of days, weeks and months; UTC without it.
    tz: Option<String>,
}

pub(super) async fn band(
    State(api): State<Api>,
    query: Result<Query<BandQuery>, QueryRejection>,
) -> Result<Json<PastEstimates>, Failure> {
    let Query(query) = query.map_err(|error| Failure::bad_request(error.body_text()))?;
    let (since, until) = times(query.since, query.until, api.node.clock().now().wall)?;
    let length = until.millis_after(since).max(0) as u64;
    let usual = format!("{}ms", handy(length / TIMES));
    let spans =
        Spans::parse(query.every.as_deref().unwrap_or(&usual), query.tz.as_deref()).map_err(Failure::bad_request)?;
    let every = spans.millis();
    if length / every > TIMES_MAX {
        let message = format!("every is so short that there are more than {TIMES_MAX} estimates");
        return Err(Failure::bad_request(message).hint("make it longer, or ask for a shorter time"));
    }
    let wanted = EstimateFilter { quantity: query.quantity, region: query.region, group: query.group };
    let mut others = regions::others(&api).await?;
    others.retain(|region| region.keeps_readings && is_wanted(&wanted, &region.id));
    let times = format!("since={}&until={}{}", rfc3339(since), rfc3339(until), spans.query());
    let path = |region: &RegionId| format!("/v1/fuse/history?{}&{times}", of_region(&wanted, region));
    let theirs = regions::ask::<PastEstimates>(&api, others, REGION_TIMEOUT, path).await;
    let rules = (*api.node.rules().get()).clone();
    let first = spans.around(since).0;
    let from = Wall::from_millis(first.as_millis().saturating_sub(rules.longest_ttl_ms()));
    let mut past = Past { members: BTreeMap::new(), rows: BTreeMap::new(), silent: BTreeSet::new() };
    past.read(&api, &rules, &wanted, &spans, (from, until)).await?;
    let mut silent = std::mem::take(&mut past.silent);
    let newest = newest(&api, past.members.keys().cloned().collect()).await?;
    let estimate = move || past.fuse(&rules, &wanted, &spans, (first, until), &newest);
    let mut estimates: Vec<PastEstimate> = task::spawn_blocking(estimate)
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

/// What the sensors of the wanted estimates have said.
struct Past {
    /// The sensors that were found, each with its region if it belongs to a wanted estimate.
    members: BTreeMap<Sensor, Option<RegionId>>,
    rows: BTreeMap<Wall, BTreeMap<Sensor, HistoryRow>>,
    silent: BTreeSet<String>,
}

impl Past {
    async fn read(
        &mut self,
        api: &Api,
        rules: &Rules,
        wanted: &EstimateFilter,
        spans: &Spans,
        (since, until): (Wall, Wall),
    ) -> Result<(), Failure> {
        let (mut groups, mut channels) = (Groups::new(rules.clone()), BTreeSet::new());
        for text in patterns(rules, wanted) {
            let mut next = Some(since);
            while let Some(since) = next {
                let (pattern, every) = (parse_pattern(Some(&text))?, Some(spans.clone()));
                let page = page(api, HistoryRequest { pattern, since, until, every, limit: PAGE_ROWS }, false).await?;
                self.silent.extend(page.silent);
                for row in page.rows {
                    let (Ok(node), Ok(channel)) = (NodeId::new(&row.node), Channel::new(&row.channel)) else {
                        continue;
                    };
                    let (sensor, Ok(region)) = (Sensor { node, channel }, RegionId::new(&row.region)) else { continue };
                    let member = self.members.entry(sensor.clone()).or_default();
                    if member.is_none() {
                        groups.put(&region, &sensor.node, &sensor.channel, &reading(&row, None, until));
                        let is_wanted =
                            groups.of(&sensor).iter().any(|(key, of)| wanted.takes(&key.subject(Some(of), None)));
                        *member = is_wanted.then_some(region);
                    }
                    if let Some(time) = moment(&row.time, until).filter(|_| member.is_some()) {
                        channels.insert(sensor.channel.clone());
                        self.rows.entry(time).or_default().insert(sensor, row);
                    }
                }
                if channels.len() > CHANNELS_MAX {
                    let message = format!(
                        "these are {} channels or more, and at most {CHANNELS_MAX} are fused over time",
                        channels.len()
                    );
                    return Err(Failure::bad_request(message).hint("name one quantity, as lobby/temp"));
                }
                next = page.next.and_then(|next| moment(&next, until));
            }
        }
        Ok(())
    }

    /// The estimates of each span from `first` on.
    fn fuse(
        mut self,
        rules: &Rules,
        wanted: &EstimateFilter,
        spans: &Spans,
        (first, until): (Wall, Wall),
        newest: &BTreeMap<Sensor, Reading>,
    ) -> Vec<PastEstimate> {
        let (mut estimates, mut known) = (Vec::new(), BTreeMap::<Sensor, HistoryRow>::new());
        let mut stale = BTreeMap::<Sensor, HistoryRow>::new();
        let mut at = self.rows.keys().next().copied().unwrap_or(until);
        while at < until {
            let (start, end) = spans.around(at);
            let has_ended = |_: &Sensor, row: &mut HistoryRow| {
                row.valid_until.as_deref().and_then(|time| moment(time, until)).is_none_or(|time| time <= start)
            };
            let ended: Vec<_> = known.extract_if(.., has_ended).collect();
            // A sum has to know of an input that has fallen silent.
            stale.extend(ended.into_iter().filter(|_| !rules.params().derived.is_empty()));
            for row in known.values_mut() {
                (row.value, row.quality) = (row.last, Quality::Good.as_str().to_owned());
            }
            known.extend(self.rows.extract_if(..end, |_, _| true).flat_map(|(_, rows)| rows));
            stale.retain(|sensor, _| !known.contains_key(sensor));
            let timed = known.iter().map(|it| (it, end)).chain(stale.iter().map(|it| (it, Wall::default())));
            let readings = timed.filter_map(|((sensor, row), time)| {
                Some((self.members.get(sensor)?.as_ref()?, sensor, reading(row, newest.get(sensor), time)))
            });
            if start >= first {
                let fused = fuse(readings, rules.clone(), wanted, end).into_iter();
                let fused = fused.filter(|shown| shown.estimate.n > 0 || shown.estimate.stale == 0);
                estimates.extend(fused.map(|shown| PastEstimate { time: rfc3339(start), estimate: row(shown, end) }));
            }
            at = if known.is_empty() { self.rows.keys().next().copied().unwrap_or(until) } else { end };
        }
        estimates
    }
}

/// Patterns that name all channels of the wanted estimates, and as few others as the rules tell.
fn patterns(rules: &Rules, wanted: &EstimateFilter) -> BTreeSet<String> {
    let globs = |rule: &GroupRule| -> Vec<String> {
        let glob = |template: &String| {
            template.split(['{', '}']).enumerate().map(|(at, part)| if at % 2 == 0 { part } else { "*" }).collect()
        };
        rule.channels.iter().map(glob).collect()
    };
    let all = &rules.params().groups;
    let may_be_derived =
        !rules.params().derived.is_empty() && wanted.group.as_ref().is_none_or(|it| rules.is_derived(it));
    let found: BTreeSet<String> = match (&wanted.quantity, &wanted.group) {
        // Its inputs may be of any quantity.
        _ if may_be_derived => BTreeSet::new(),
        // A quantity is the end of its channels, unless a rule names it.
        (Some(quantity), _) => {
            let naming = all.iter().filter(|rule| rule.quantity.is_some());
            naming.flat_map(globs).chain([format!("**/{quantity}")]).collect()
        }
        (None, Some(group)) => all.iter().filter(|rule| rule.name == *group).flat_map(globs).collect(),
        (None, None) => BTreeSet::new(),
    };
    let is_usable = !found.is_empty() && found.iter().all(|text| Pattern::parse(text).is_ok());
    if is_usable { found } else { BTreeSet::from(["**".to_owned()]) }
}

/// The next longer time that people think in, in milliseconds.
fn handy(length: u64) -> u64 {
    const SECONDS: [u64; 13] = [1, 5, 10, 30, 60, 300, 600, 1800, 3600, 3 * 3600, 6 * 3600, 12 * 3600, 24 * 3600];
    let handy = SECONDS.into_iter().map(|seconds| seconds * 1000).find(|handy| *handy >= length);
    handy.unwrap_or_else(|| length.next_multiple_of(24 * 3_600_000))
}

/// What is known of these sensors now: a history keeps only what changes.
async fn newest(api: &Api, sensors: BTreeSet<Sensor>) -> Result<BTreeMap<Sensor, Reading>, Failure> {
    let known = api.node.inspect(move |node, _| {
        let reading = |sensor: Sensor| {
            let entry = node.replica().get(&Key::new(sensor.node.clone(), sensor.channel.clone()))?;
            Some((sensor, entry.value.reading()?))
        };
        sensors.into_iter().filter_map(reading).collect()
    });
    Ok(known.await?)
}

/// What a span comes to as a reading of its end. A counter stands where it stood last.
pub(super) fn reading(row: &HistoryRow, newest: Option<&Reading>, end: Wall) -> Reading {
    let value = if row.summary.as_deref() == Some("increase") { row.last } else { row.value };
    // A summary is of good readings, except where an older gateway has made it.
    let quality = match row.quality.as_str() {
        "bad" => Quality::Bad,
        "uncertain" if row.excluded.is_none() => Quality::Uncertain,
        _ => Quality::Good,
    };
    Reading {
        value,
        unit: row.unit.clone(),
        sigma: row.sigma,
        quality,
        note: row.note.clone().filter(|_| quality != Quality::Good),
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
