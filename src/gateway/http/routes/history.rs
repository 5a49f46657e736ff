//! `GET /v1/history`: what was measured within a time, in pages.
//!
//! This gateway answers from what it keeps itself, and asks others for the rest.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::header::ACCEPT;
use axum::http::{HeaderMap, StatusCode};
use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::history::local::HistoryRequest;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::history::page;
use crate::http::history::room::RoomRows;
use crate::http::routes::readings::parse_pattern;
use crate::http::signature::JsonOrCsv;
use crate::http::state::Api;
use crate::spans::Spans;
use sensorctl_api::history_csv;
use sensorctl_api::history_page::{Page, PageRow};
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::model::HistoryPage;
use sensorctl_config::Span;
use sensorctl_core::data::state::entry::Key;
use sensorctl_fusion::calibration::Record;
use sensorctl_fusion::params::{Rules, SensorRule};
use sensorctl_fusion::units::{Conversion, names_difference};
use sensorctl_values::time::{FAST_MAX, Wall};

/// The default lookback.
const SINCE: Duration = Duration::from_secs(3600);
/// Default and maximum number of rows per page.
const LIMIT: usize = 10_000;
const LIMIT_MAX: usize = 100_000;
/// A time in 1973. Smaller numbers are refused: they are rather seconds, or durations without a unit.
const EPOCH_MILLIS_MIN: i64 = 100_000_000_000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct HistoryQuery {
    /// Only the sensors that match this pattern of `sensorctl get`, such as `*:temp`.
    pattern: Option<String>,
    /// In place of `pattern`: the sensors of this room, also former ones.
    room: Option<String>,
    /// With `room`: only those in this region.
    region: Option<String>,
    /// The start: a duration before now (`7d`), RFC 3339, or milliseconds since 1970.
    since: Option<String>,
    /// The end, exclusive, in the same forms; by default now.
    until: Option<String>,
    /// Summarize the readings of each interval of this length, such as `1h`.
    every: Option<String>,
    /// The time zone of days, weeks and months; UTC without it.
    tz: Option<String>,
    /// The most rows of a page: 10,000 by default, and at most 100,000.
    limit: Option<usize>,
    /// `json`, `csv` for all pages in one answer, or `packed` for JSON with templates and binary times and values.
    format: Option<String>,
    /// Convert the values that can be converted to this unit.
    unit: Option<String>,
    /// Give struck readings with their values.
    #[serde(default)]
    struck: bool,
    /// Only what this gateway keeps itself.
    #[serde(default)]
    here: bool,
}

enum Format {
    Json,
    Csv,
    Packed,
}

pub(super) async fn history(
    State(api): State<Api>,
    Query(mut query): Query<HistoryQuery>,
    headers: HeaderMap,
) -> Result<JsonOrCsv<HistoryPage>, Failure> {
    let format = match query.format.as_deref() {
        None if accepts_csv(&headers) => Format::Csv,
        None | Some("json") => Format::Json,
        Some("csv") => Format::Csv,
        Some("packed") => Format::Packed,
        Some(other) => return Err(Failure::bad_request(format!("format {other:?} is not json, csv or packed"))),
    };

    let room = room(&api, &mut query)?;
    let reader = Reader { api: api.clone(), here: query.here, room, unit: query.unit.take() };
    let request = parse_query(query, present(&api).await?)?;
    let mut first = reader.page(request.clone()).await?;
    first.head.calibrated = calibrated(&api.node.rules().get(), &first.rows, &request);

    match format {
        Format::Json => Ok(JsonOrCsv::Json(first.into_plain())),
        Format::Csv => csv(reader, request, first).map(JsonOrCsv::Csv),
        Format::Packed => Ok(JsonOrCsv::Json(first.into_packed())),
    }
}

/// Reads the pages of one request.
#[derive(Clone)]
struct Reader {
    api: Api,
    here: bool,
    room: Option<RoomRows>,
    unit: Option<String>,
}

impl Reader {
    async fn page(&self, request: HistoryRequest) -> Result<Page, Failure> {
        let mut page = page(&self.api, request, self.here).await?;
        if let Some(room) = &self.room {
            page.rows.retain(|row| room.has(row));
        }
        if let Some(unit) = &self.unit {
            for row in page.rows.iter_mut().filter(|row| row.template.unit.as_ref() != Some(unit)) {
                convert(row, unit);
            }
        }
        Ok(page)
    }
}

/// Converts a row to another unit, if that is of the same dimension.
fn convert(row: &mut PageRow, unit: &str) {
    let Ok(conversion) = Conversion::between(row.template.unit.as_deref(), unit) else { return };
    let conversion = conversion.for_differences(names_difference(&row.template.channel));
    let template = Arc::make_mut(&mut row.template);

    for value in [&mut row.value, &mut template.min, &mut template.max, &mut template.last].into_iter().flatten() {
        *value = conversion.value(*value);
    }
    template.sigma = template.sigma.map(|sigma| conversion.sigma(sigma));
    template.unit = Some(unit.to_owned());
}

/// The room that a query names. The query gets its pattern.
fn room(api: &Api, query: &mut HistoryQuery) -> Result<Option<RoomRows>, Failure> {
    match (query.room.take(), &query.pattern, &query.region) {
        (None, _, None) => Ok(None),
        (Some(name), None, region) => {
            let room = RoomRows::new(name, region.as_deref(), api.node.rules().get())?;
            query.pattern = Some(room.pattern.clone());
            Ok(Some(room))
        }
        _ => Err(Failure::bad_request("give either `pattern`, or `room` with an optional `region`")),
    }
}

/// Whether a request's `Accept` prefers CSV.
pub(super) fn accepts_csv(headers: &HeaderMap) -> bool {
    headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/csv"))
}

/// Refuses an answer in CSV that would lack the readings of these gateways, since CSV cannot flag missing data.
pub(super) fn check_complete(silent: &[String]) -> Result<(), Failure> {
    if silent.is_empty() {
        return Ok(());
    }
    let why = format!("no replica returns the readings of {}", silent.join(", "));
    Err(Failure::new(StatusCode::GATEWAY_TIMEOUT, ErrorKind::Timeout, why)
        .hint("format=json returns the remaining readings"))
}

/// The sensors of these rows whose values a calibration changes, at the start or the end of the period.
fn calibrated(rules: &Rules, rows: &[PageRow], request: &HistoryRequest) -> Vec<String> {
    if !rules.params().sensors.iter().any(SensorRule::has_record) {
        return Vec::new();
    }

    let mut sensors = BTreeSet::new();
    sensors.extend(rows.iter().map(|PageRow { template: row, .. }| (&*row.node, &*row.channel, &*row.region)));
    let corrected = sensors.into_iter().filter_map(|(node, channel, region)| {
        let key = Key::new(node.parse().ok()?, channel.parse().ok()?);
        let region = region.parse().ok()?;
        let ends = [request.since, request.until - Duration::from_millis(1)].into_iter();
        let mut records =
            ends.filter_map(|at| rules.calibration(&region, &key.origin, &key.channel, at)).map(Record::of);
        records.any(|record| record.offset != 0.0 || record.gain != 1.0).then(|| format!("{node}:{channel}"))
    });
    corrected.collect()
}

/// Streams all pages as the client consumes them. CSV cannot flag missing data, so the response is then aborted.
fn csv(reader: Reader, request: HistoryRequest, first: Page) -> Result<Body, Failure> {
    let (text, next) = csv_lines(first, request.every.as_ref(), history_csv::header(request.every.is_some()))?;
    let further = stream::try_unfold(next, move |next| {
        let reader = reader.clone();
        let request = request.clone();
        async move {
            let Some(since) = next else { return Ok(None) };
            let page = reader.page(HistoryRequest { since, ..request.clone() }).await;
            page.and_then(|page| csv_lines(page, request.every.as_ref(), Vec::new()))
                .map(Some)
                .map_err(|_| io::Error::other("a page is missing"))
        }
    });
    Ok(Body::from_stream(stream::iter([Ok(text)]).chain(further)))
}

/// Appends a complete page to `text`. Also returns the start of the next page.
fn csv_lines(
    Page { head, rows }: Page,
    spans: Option<&Spans>,
    mut text: Vec<u8>,
) -> Result<(Vec<u8>, Option<Wall>), Failure> {
    check_complete(&head.silent)?;
    history_csv::write(&rows, spans.map(Spans::zone).as_ref(), &mut text);
    Ok((text, head.next.and_then(|next| moment(&next, Wall::default()))))
}

fn parse_query(query: HistoryQuery, now: Wall) -> Result<HistoryRequest, Failure> {
    let pattern = parse_pattern(query.pattern.as_deref())?;
    let is_open_ended = query.until.is_none() && query.every.is_none();
    let (since, until) = times(query.since, query.until, now)?;
    // A sensor whose clock is a little fast has readings after the present.
    let until = if is_open_ended { until + FAST_MAX } else { until };
    let every = every(query.every.as_deref(), query.tz.as_deref())?;
    let limit = query.limit.unwrap_or(LIMIT).clamp(1, LIMIT_MAX);
    if query.struck && every.is_some() {
        return Err(Failure::bad_request("summaries never include struck values; leave out `struck` or `every`"));
    }

    Ok(HistoryRequest {
        pattern,
        since,
        until,
        every,
        limit,
        now,
        has_struck_values: query.struck,
        unneeded: Arc::default(),
    })
}

/// The requested time range; the last hour by default.
pub(super) fn times(since: Option<String>, until: Option<String>, now: Wall) -> Result<(Wall, Wall), Failure> {
    let since = time("since", since, now)?.unwrap_or(before(now, SINCE));
    // Include readings of the current millisecond.
    Ok((since, time("until", until, now)?.unwrap_or(Wall::from_millis(now.as_millis() + 1))))
}

/// Parses the query parameter `name` as a [`moment`], if it is given.
pub(super) fn time(name: &str, text: Option<String>, now: Wall) -> Result<Option<Wall>, Failure> {
    let Some(text) = text else { return Ok(None) };
    moment(&text, now).map(Some).ok_or_else(|| {
        let forms = "1h, 7d, 2026-01-31T12:00:00Z, or milliseconds since 1970";
        Failure::bad_request(format!("{name}={text:?} is not a valid time; write {forms}"))
    })
}

/// The aggregation spans, if any.
pub(super) fn every(text: Option<&str>, zone: Option<&str>) -> Result<Option<Spans>, Failure> {
    text.map(|every| Spans::parse(every, zone)).transpose().map_err(Failure::bad_request)
}

/// Parses a time: a duration before now, a date with time and zone, or milliseconds since 1970.
pub(super) fn moment(text: &str, now: Wall) -> Option<Wall> {
    // `17:55:00` would parse as a duration, but means a time of day in an unknown zone.
    if !text.contains(':')
        && let Ok(ago) = text.parse::<Span>()
    {
        return Some(before(now, ago.0));
    }
    let time = match text.parse::<i64>() {
        Ok(millis) if millis == 0 || millis >= EPOCH_MILLIS_MIN => Timestamp::from_millisecond(millis).ok()?,
        Ok(_) => return None,
        Err(_) => text.parse().ok()?,
    };
    Some(Wall::from_millis(u64::try_from(time.as_millisecond()).unwrap_or(0)))
}

fn before(now: Wall, span: Duration) -> Wall {
    Wall::from_millis(now.as_millis().saturating_sub(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)))
}

/// The time at which a query ends by default. If this machine's clock is behind, readings have the cluster's time.
pub(super) async fn present(api: &Api) -> Result<Wall, Failure> {
    Ok(api.node.inspect(|_, now| now.wall).await?.max(api.node.clock().now().wall))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_a_time_only_in_milliseconds_since_1970() {
        let now = Wall::from_millis(1_700_000_000_000);
        for (text, expected) in [
            ("1594671549254", Some(1_594_671_549_254)),
            ("2020-07-13T20:19:09.254Z", Some(1_594_671_549_254)),
            ("0", Some(0)),
            ("1000ms", Some(1_699_999_999_000)),
            ("1594671549", None),
            ("3600", None),
            ("-1594671549254", None),
            ("1594671549254000000", None),
        ] {
            assert_eq!(moment(text, now), expected.map(Wall::from_millis), "{text}");
        }
    }
}
