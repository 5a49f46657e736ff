//! `GET /v1/fuse/history`: estimates over time, from the history of their sensors.
//!
//! They are computed on request, by the current rules, from the sensors that the history has for that time. So they
//! cover everything ever measured, including late and imported readings. As in live fusion, a reading is valid until
//! its `ttl` expires.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use axum::extract::State;
use axum::http::HeaderMap;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::api::endpoints;
use crate::api::history_csv;
use crate::api::model::{EstimateRow, Outage, PastEstimate, PastEstimates};
use crate::api::rfc3339;
use crate::fusion::{EstimateFilter, EstimateView};
use crate::history::replay::Replay;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::history::past::{Past, load};
use crate::http::remote::regions;
use crate::http::routes::fuse::{is_wanted, of_region, row};
use crate::http::routes::history::{accepts_csv, check_complete, present, times};
use crate::http::signature::JsonOrCsv;
use crate::http::state::Api;
use crate::spans::Spans;
use sensorctl_core::time::Wall;
use sensorctl_runtime::task;

/// Default and maximum number of intervals per query.
const TIMES: u64 = 300;
const TIMES_MAX: u64 = 10_000;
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
    /// `json` or `csv`.
    format: Option<String>,
}

pub(super) async fn band(
    State(api): State<Api>,
    Query(query): Query<BandQuery>,
    headers: HeaderMap,
) -> Result<JsonOrCsv<PastEstimates>, Failure> {
    let is_csv = match query.format.as_deref() {
        None => accepts_csv(&headers),
        Some("json") => false,
        Some("csv") => true,
        Some(other) => return Err(Failure::bad_request(format!("format {other:?} is not json or csv"))),
    };

    let answer = past_estimates(api, query).await?;
    if !is_csv {
        return Ok(JsonOrCsv::Json(answer));
    }
    check_complete(&answer.silent)?;
    Ok(JsonOrCsv::Csv(history_csv::of_estimates(&answer.estimates).into()))
}

async fn past_estimates(api: Api, query: BandQuery) -> Result<PastEstimates, Failure> {
    let now = present(&api).await?;
    let (since, until) = times(query.since, query.until, now)?;
    let spans = parse_spans(query.every.as_deref(), query.tz.as_deref(), since..until)?;
    let every = spans.millis();

    // Regions that keep their readings to themselves have to compute their own estimates.
    let wanted = EstimateFilter { quantity: query.quantity, region: query.region, group: query.group };
    let mut others = regions::with_own_readings(&api, None).await?;
    others.retain(|region| is_wanted(&wanted, &region.id));
    let call = endpoints::FUSE_HISTORY
        .with("since", rfc3339(since))
        .with("until", rfc3339(until))
        .with_encoded(&spans.query());
    let survey =
        regions::ask(&api, others, since, REGION_TIMEOUT, |region| of_region(call.clone(), &wanted, region)).await;

    // Compute the estimates from the history that is available here.
    let past = load(&api, &wanted, &spans, since..until, now).await?;
    let Past { replay, mut gaps, mut outages, mut completeness } = past;
    let mut estimates = task::spawn_blocking(move || estimates(replay, &wanted, &spans, since..until)).await?;

    // Drop the estimates of regions that did not answer: this gateway has at most a part of their readings.
    let missing = survey.silent_names();
    estimates.retain(|past| past.estimate.region.as_ref().is_none_or(|region| !missing.contains(region)));
    completeness.silent.extend(missing);

    // A region's answer replaces what was computed here, since it knows its own rules and sensors best.
    for (region, _, theirs) in survey.answers {
        estimates.retain(|past| past.estimate.region.as_deref() != Some(region.as_str()));
        estimates.extend(theirs.estimates);
        completeness.silent.extend(theirs.silent);
        completeness.notes.extend(theirs.notes);
        if let Some(their_gaps) = theirs.gaps {
            let sensors: BTreeSet<&String> = their_gaps.iter().map(|gap| &gap.sensor).collect();
            gaps.retain(|gap| !sensors.contains(&gap.sensor));
            gaps.extend(their_gaps);
            outages.retain(|outage| outage.region.as_deref() != Some(region.as_str()));
            outages.extend(theirs.outages);
        }
    }

    estimates.sort_by(|a, b| a.time.cmp(&b.time));
    retain_estimated(&mut outages, &estimates);
    if !completeness.proves_gaps() {
        gaps.clear();
    }

    Ok(PastEstimates {
        schema: PastEstimates::SCHEMA.into(),
        since: rfc3339(since),
        until: rfc3339(until),
        every_ms: every,
        estimates,
        silent: Vec::from_iter(completeness.silent),
        gaps: Some(gaps),
        outages,
        notes: Vec::from_iter(completeness.notes),
    })
}

/// Divides the period into spans of `every`, by default about [`TIMES`] of them. Refuses more than [`TIMES_MAX`].
fn parse_spans(every: Option<&str>, tz: Option<&str>, period: Range<Wall>) -> Result<Spans, Failure> {
    let length = period.end.millis_after(period.start).max(0) as u64;
    let default_step = format!("{}ms", round_interval(length / TIMES));
    let spans = Spans::parse(every.unwrap_or(&default_step), tz).map_err(Failure::bad_request)?;

    if length / spans.millis() > TIMES_MAX {
        let message = format!("`every` is too short: it would give more than {TIMES_MAX} estimates");
        return Err(Failure::bad_request(message).hint("make it longer, or ask for a shorter time"));
    }
    Ok(spans)
}

/// The estimates of each span. The first and the last cover only their part of the period.
fn estimates(mut replay: Replay, wanted: &EstimateFilter, spans: &Spans, period: Range<Wall>) -> Vec<PastEstimate> {
    let mut estimates = Vec::new();
    let mut from = period.start;
    while let Some(time) = replay.next_time(from).filter(|time| *time < period.end) {
        let (span_start, span_end) = spans.around(time);
        let start = span_start.max(period.start);
        let (groups, at) = replay.advance(start, span_end.min(period.end));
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
                estimates.push(PastEstimate { time: rfc3339(span_start), estimate, sensors_min, sensors_max });
            }
        }
        from = span_end;
    }
    estimates
}

/// Drops the outages of what has no estimate at any time.
fn retain_estimated(outages: &mut Vec<Outage>, estimates: &[PastEstimate]) {
    let rows = estimates.iter().map(|past| &past.estimate);
    let estimated: BTreeSet<_> = rows.map(|row| (&row.quantity, &row.group, &row.region)).collect();
    outages.retain(|outage| estimated.contains(&(&outage.quantity, &outage.group, &outage.region)));
}

/// Rounds up to a human-friendly interval, in milliseconds.
fn round_interval(length: u64) -> u64 {
    const SECONDS: [u64; 13] = [1, 5, 10, 30, 60, 300, 600, 1800, 3600, 3 * 3600, 6 * 3600, 12 * 3600, 24 * 3600];
    let interval = SECONDS.into_iter().map(|seconds| seconds * 1000).find(|interval| *interval >= length);
    interval.unwrap_or_else(|| length.next_multiple_of(24 * 3_600_000))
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
