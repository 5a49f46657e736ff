//! `GET /v1/fuse/history`: estimates over time, from the history of their sensors.
//!
//! They are computed on request, by the current rules, from the sensors that the history has for that time. So they
//! cover everything ever measured, including late and imported readings. As in live fusion, a reading is valid until
//! its `ttl` expires.

mod other_regions;
mod output;

use std::collections::BTreeSet;
use std::ops::Range;

use axum::extract::State;
use axum::http::HeaderMap;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::fusion::{EstimateFilter, EstimateView};
use crate::history::replay::Replay;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::history::past::{Past, Selection};
use crate::http::routes::fuse::row;
use crate::http::routes::history::{accepts_csv, check_complete, present, times};
use crate::http::signature::JsonOrCsv;
use crate::http::state::Api;
use crate::spans::Spans;
use other_regions::OtherRegions;
use output::Output;
use sensorctl_api::estimate_parts::{Head, Part};
use sensorctl_api::model::{EstimateRow, PastEstimate, PastEstimates};
use sensorctl_api::{Time, rfc3339};
use sensorctl_values::time::Wall;

/// Default and maximum number of intervals per query.
const TIMES: u64 = 300;
const TIMES_MAX: u64 = 10_000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BandQuery {
    /// Only the estimates of this quantity.
    quantity: Option<String>,
    /// Only the estimates of this region.
    region: Option<String>,
    /// Only the estimates of this room.
    group: Option<String>,
    /// The start: a duration before now (`7d`), RFC 3339, or milliseconds since 1970.
    since: Option<String>,
    /// The end, exclusive, in the same forms; by default now.
    until: Option<String>,
    /// The length of the intervals whose means are fused, such as `1h`.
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

    let now = present(&api).await?;
    let (since, until) = times(query.since, query.until, now)?;
    let spans = parse_spans(query.every.as_deref(), query.tz.as_deref(), since..until)?;
    let wanted = EstimateFilter { quantity: query.quantity, region: query.region, group: query.group };

    let request = Request { api, wanted, spans, period: since..until, now };
    let body = output::body(is_csv, |output| request.answer(output)).await?;
    Ok(if is_csv { JsonOrCsv::Csv(body) } else { JsonOrCsv::JsonBody(body) })
}

struct Request {
    api: Api,
    wanted: EstimateFilter,
    spans: Spans,
    period: Range<Wall>,
    now: Wall,
}

impl Request {
    async fn answer(self, mut output: Output) -> Result<(), Failure> {
        let Self { api, wanted, spans, period, now } = &self;
        let others = OtherRegions::ask(api, wanted, spans, period).await?;
        let selection = Selection::of(api, wanted).await?;
        let past = Past::open(api, &selection, spans, period.clone(), *now).await?;

        output.push(&Part::Head(Head {
            schema: PastEstimates::SCHEMA.into(),
            since: rfc3339(period.start),
            until: rfc3339(period.end),
            every_ms: spans.millis(),
        }));
        let mut answer = Answer { output, past, others, estimated: BTreeSet::new() };
        answer.write_estimates(&self).await?;
        answer.finish(*now).await
    }
}

/// An answer that is being written.
struct Answer<'a> {
    output: Output,
    past: Past<'a>,
    /// Their estimates replace those that are computed here, since a region knows its own rules and sensors best.
    others: OtherRegions,
    /// The quantity, group and region of each estimate that was computed here.
    estimated: BTreeSet<(String, String, Option<String>)>,
}

impl Answer<'_> {
    /// Writes the estimates of each span, as soon as its records are read. The first and the last span cover only their
    /// part of the period.
    async fn write_estimates(&mut self, Request { wanted, spans, period, .. }: &Request) -> Result<(), Failure> {
        let mut from = period.start;
        while let Some(read_until) = self.past.read_page().await? {
            while let Some(time) = self.past.replay.next_time(from).filter(|time| *time < period.end) {
                let (start, end) = spans.around(time);
                let covered = start.max(period.start)..end.min(period.end);
                if covered.end > read_until {
                    break;
                }

                let time = rfc3339(start);
                self.write_others(Some(&time)).await?;
                for past in estimates(&mut self.past.replay, wanted, &time, covered) {
                    let EstimateRow { quantity, group, region, .. } = &past.estimate;
                    if !self.others.has_asked(region.as_deref()) {
                        self.estimated.insert((quantity.clone(), group.clone(), region.clone()));
                        self.write(Box::new(past)).await?;
                    }
                }
                from = end;
            }
        }
        self.write_others(None).await
    }

    /// Writes the estimates of the other regions before a time, or all.
    async fn write_others(&mut self, end: Option<&str>) -> Result<(), Failure> {
        while let Some(estimate) = self.others.next_estimate(end) {
            self.write(estimate).await?;
        }
        Ok(())
    }

    async fn write(&mut self, estimate: Box<PastEstimate>) -> Result<(), Failure> {
        self.output.push(&Part::Estimate(estimate));
        if !self.output.is_full() {
            return Ok(());
        }

        if !self.output.has_begun() {
            self.past.look_ahead().await?;
        }
        if self.output.is_csv() {
            check_complete(&Vec::from_iter(self.past.silent().union(&self.others.completeness.silent).cloned()))?;
        }
        self.output.flush_if_full().await;
        Ok(())
    }

    /// Writes what follows the estimates.
    async fn finish(self, now: Wall) -> Result<(), Failure> {
        let Self { mut output, past, mut others, estimated } = self;
        let (members, gaps, mut completeness) = past.finish(now).await?;
        completeness.silent.append(&mut others.completeness.silent);
        completeness.notes.append(&mut others.completeness.notes);

        let silent = Vec::from_iter(completeness.silent.iter().cloned());
        if output.is_csv() {
            check_complete(&silent)?;
            output.finish().await;
            return Ok(());
        }
        output.push(&Part::Silent(silent));

        if completeness.proves_gaps() {
            for gap in gaps.iter() {
                if !others.sensors_with_gaps.contains(&gap.sensor) {
                    output.write(Part::Gap(gap)).await;
                }
            }
            while let Some(gap) = others.next_gap() {
                output.write(gap).await;
            }
        }

        // What has no estimate at any time has no outages.
        for outage in members.outages(&gaps) {
            if estimated.contains(&(outage.quantity.clone(), outage.group.clone(), outage.region.clone())) {
                output.write(Part::Outage(outage)).await;
            }
        }
        while let Some(outage) = others.next_outage() {
            output.write(outage).await;
        }

        output.push(&Part::End { notes: Vec::from_iter(completeness.notes) });
        output.finish().await;
        Ok(())
    }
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

/// The estimates of the span that begins at `time`, from the records of `covered`.
fn estimates(replay: &mut Replay, wanted: &EstimateFilter, time: &Time, covered: Range<Wall>) -> Vec<PastEstimate> {
    let (groups, at) = replay.advance(covered.start, covered.end);
    let extremes = replay.extremes(&groups, covered.start, at);

    let mut estimates = Vec::new();
    for (key, region) in groups.subjects() {
        if !wanted.takes(&key.subject(region.as_ref(), None)) {
            continue;
        }
        let estimate = groups.estimate(&key, region.as_ref(), at);
        if estimate.n > 0 || estimate.stale == 0 {
            let (sensors_min, sensors_max) = extremes.of(&key, &estimate).unzip();
            let view = EstimateView { estimate, contributions: Vec::new(), smoothed: None };
            let estimate = EstimateRow { label: view.label(groups.rules()), ..row(view, at) };
            estimates.push(PastEstimate { time: time.clone(), estimate, sensors_min, sensors_max });
        }
    }
    estimates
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
