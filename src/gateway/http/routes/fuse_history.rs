//! `GET /v1/fuse/history`: estimates over time, from the history of their sensors.
//!
//! They are computed on request, by the current rules, from the sensors that the history has for that time. So they
//! cover everything ever measured, including late and imported readings. As in live fusion, a reading is valid until
//! its `ttl` expires.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::api::endpoints;
use crate::api::model::{EstimateRow, PastEstimate, PastEstimates};
use crate::api::rfc3339;
use crate::fusion::{EstimateFilter, EstimateView};
use crate::history::Record;
use crate::history::replay::Replay;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::history::replay::load;
use crate::http::remote::regions;
use crate::http::routes::fuse::{is_wanted, of_region, row};
use crate::http::routes::history::{present, times};
use crate::http::routes::readings::parse_pattern;
use crate::http::state::Api;
use crate::spans::Spans;
use sensorctl_core::fusion::groups::Groups;
use sensorctl_core::fusion::params::{GroupRule, Rules};
use sensorctl_core::id::RegionId;
use sensorctl_core::pattern::Pattern;
use sensorctl_core::time::Wall;
use sensorctl_runtime::task;

/// Default and maximum number of intervals per query.
const TIMES: u64 = 300;
const TIMES_MAX: u64 = 10_000;
/// Maximum distinct channel names per query.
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
    /// The time zone of days, weeks and months; UTC without it.
    tz: Option<String>,
}

pub(super) async fn band(
    State(api): State<Api>,
    Query(query): Query<BandQuery>,
) -> Result<Json<PastEstimates>, Failure> {
    let (since, until) = times(query.since, query.until, present(&api).await?)?;
    let length = until.millis_after(since).max(0) as u64;
    let default_step = format!("{}ms", round_interval(length / TIMES));
    let spans = Spans::parse(query.every.as_deref().unwrap_or(&default_step), query.tz.as_deref())
        .map_err(Failure::bad_request)?;
    let every = spans.millis();
    if length / every > TIMES_MAX {
        let message = format!("`every` is too short: it would give more than {TIMES_MAX} estimates");
        return Err(Failure::bad_request(message).hint("make it longer, or ask for a shorter time"));
    }
    let wanted = EstimateFilter { quantity: query.quantity, region: query.region, group: query.group };
    let mut others = regions::with_own_readings(&api, None).await?;
    others.retain(|region| is_wanted(&wanted, &region.id));
    let call = endpoints::FUSE_HISTORY
        .with("since", rfc3339(since))
        .with("until", rfc3339(until))
        .with_encoded(&spans.query());
    let call = |region: &RegionId| of_region(call.clone(), &wanted, region);

    let survey = regions::ask(&api, others, since, REGION_TIMEOUT, call).await;
    let rules = (*api.node.rules().get()).clone();
    let first = spans.around(since).0;
    let patterns =
        patterns(&rules, &wanted).iter().map(|text| parse_pattern(Some(text))).collect::<Result<Vec<_>, _>>()?;
    let (replay, mut silent) = load(&api, &patterns, &spans, first..until, None, members(rules, &wanted)).await?;
    let estimate = move || estimates(replay, &wanted, &spans, first, until);
    let mut estimates: Vec<PastEstimate> = task::spawn_blocking(estimate).await?;
    let missing = survey.silent_names();
    // This gateway has at most a part of those regions' readings.
    estimates.retain(|past| past.estimate.region.as_ref().is_none_or(|region| !missing.contains(region)));
    silent.extend(missing);
    for (region, _, theirs) in survey.answers {
        estimates.retain(|past| past.estimate.region.as_deref() != Some(region.as_str()));
        estimates.extend(theirs.estimates);
        silent.extend(theirs.silent);
    }
    estimates.sort_by(|a, b| a.time.cmp(&b.time));
    Ok(Json(PastEstimates {
        schema: PastEstimates::SCHEMA.into(),
        since: rfc3339(since),
        until: rfc3339(until),
        every_ms: every,
        estimates,
        silent: silent.into_iter().collect(),
    }))
}

/// Chooses the records of the sensors that belong to a wanted estimate, and refuses too many.
fn members(rules: Rules, wanted: &EstimateFilter) -> impl FnMut(&Record) -> Result<bool, Failure> {
    let mut groups = Groups::new(rules);
    let mut members = BTreeSet::new();
    let mut channels = BTreeSet::new();
    move |Record { region, sensor, reading, .. }| {
        if members.contains(sensor) {
            return Ok(true);
        }
        groups.put(region, &sensor.node, &sensor.channel, reading);
        let is_member = groups.of(sensor).iter().any(|(key, of)| wanted.takes(&key.subject(Some(of), None)));
        if !is_member && !groups.is_shared_input(sensor) {
            return Ok(false);
        }
        members.insert(sensor.clone());
        channels.insert(sensor.channel.clone());
        if channels.len() > CHANNELS_MAX {
            let message = format!("at most {CHANNELS_MAX} channels are fused over time, and more match");
            return Err(Failure::bad_request(message).hint("name one quantity, as lobby/temp"));
        }
        Ok(true)
    }
}

/// The estimates of each span in a half-open time range.
fn estimates(
    mut replay: Replay,
    wanted: &EstimateFilter,
    spans: &Spans,
    mut from: Wall,
    until: Wall,
) -> Vec<PastEstimate> {
    let mut estimates = Vec::new();
    while let Some(time) = replay.next_time(from).filter(|time| *time < until) {
        let (start, end) = spans.around(time);
        let (groups, at) = replay.advance(start, end);
        let extremes = replay.extremes(&groups, start, at);
        for (key, region) in groups.subjects() {
            if !wanted.takes(&key.subject(region.as_ref(), None)) {
                continue;
            }
            let estimate = groups.estimate(&key, region.as_ref(), at);
            if estimate.n > 0 || estimate.stale == 0 {
                let (sensors_min, sensors_max) = extremes.of(&key, &estimate).unzip();
                let view = EstimateView { estimate, contributions: Vec::new(), smoothed: None };
                let estimate = EstimateRow { label: view.label(groups.rules()), ..row(view, at) };
                estimates.push(PastEstimate { time: rfc3339(start), estimate, sensors_min, sensors_max });
            }
        }
        from = end;
    }
    estimates
}

/// Patterns that match all channels of the wanted estimates, and as few others as the rules allow.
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
        // A derived value's inputs may have any quantity.
        _ if may_be_derived => BTreeSet::new(),
        // A quantity is the suffix of its channel names, unless a rule names it.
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

/// Rounds up to a human-friendly interval, in milliseconds.
fn round_interval(length: u64) -> u64 {
    const SECONDS: [u64; 13] = [1, 5, 10, 30, 60, 300, 600, 1800, 3600, 3 * 3600, 6 * 3600, 12 * 3600, 24 * 3600];
    let round_interval =
        SECONDS.into_iter().map(|seconds| seconds * 1000).find(|round_interval| *round_interval >= length);
    round_interval.unwrap_or_else(|| length.next_multiple_of(24 * 3_600_000))
}

#[cfg(test)]
mod tests {
    use super::round_interval;

    #[test]
    fn intervals_are_rounded_to_familiar_lengths() {
        let hour = 3_600_000;
        assert_eq!(
            [hour, 7 * 24 * hour, 365 * 24 * hour].map(|length| round_interval(length / 300)),
            [30_000, hour, 48 * hour]
        );
    }
}
