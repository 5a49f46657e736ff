//! `GET /v1/history`: what was measured within a time, in pages.
//!
//! This gateway answers from what it keeps itself, and asks others for the rest (`remote_history`).

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::api::model::{HistoryPage, HistoryRow};
use crate::api::rfc3339;
use crate::config::Span;
use crate::http::error::Failure;
use crate::http::routes::local_history::{HistoryRequest, read, recent};
use crate::http::routes::readings::parse_pattern;
use crate::http::routes::remote_history;
use crate::http::state::Api;
use crate::regions::Regions;
use sensorctl_core::id::NodeId;
use sensorctl_core::time::Wall;
use sensorctl_runtime::task;

/// Time before now that is shown unless told otherwise.
const SINCE: Duration = Duration::from_secs(3600);
/// Rows of a page, and at most.
const LIMIT: usize = 10_000;
pub(super) const LIMIT_MAX: usize = 100_000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct HistoryQuery {
    pattern: Option<String>,
    since: Option<String>,
    until: Option<String>,
    every: Option<String>,
    limit: Option<usize>,
    /// Only what this gateway keeps itself.
    #[serde(default)]
    here: bool,
}

pub(super) async fn history(
    State(api): State<Api>,
    query: Result<Query<HistoryQuery>, QueryRejection>,
) -> Result<Json<HistoryPage>, Failure> {
    let Query(query) = query.map_err(|error| Failure::bad_request(error.body_text()))?;
    let now = api.node.clock().now().wall;
    let here = query.here;
    Ok(Json(page(&api, understand(query, now)?, here).await?))
}

/// A page of what was asked for; with `here`, only of what this gateway keeps itself.
pub(super) async fn page(api: &Api, asked: HistoryRequest, here: bool) -> Result<HistoryPage, Failure> {
    let text = asked.pattern.clone();
    let (recent, regions, sources) = api
        .node
        .inspect(move |node, _| {
            let regions = Regions::known_to(node);
            let sources = if here { Vec::new() } else { remote_history::sources(node, &regions, &text) };
            (recent(node), regions, sources)
        })
        .await?;
    let Some(recent) = recent else {
        return Err(Failure::not_found("this gateway keeps no history").hint("set history.keep = true"));
    };
    let (store, own) = (api.node.history().clone(), asked.clone());
    let home = api.node.params().region.clone();
    let region = move |node: &NodeId| regions.get(node).unwrap_or(&home).to_string();
    let read = move || read(&own, &region, &store, recent);
    let (mut rows, mut next) = task::spawn_blocking(read)
        .await
        .map_err(|error| Failure::new(StatusCode::INTERNAL_SERVER_ERROR, "store", error.to_string()))?;
    let damaged = damaged(api, &asked);
    // What is left of a damaged block are the means of its minutes, and others have its readings.
    rows.retain(|(_, row)| {
        asked.every.is_some() || row.count.is_none() || !damaged.iter().any(|it| it.as_str() == row.node)
    });
    let mut silent: Vec<String> = damaged.iter().filter(|_| here).map(ToString::to_string).collect();
    let answers = if here { Vec::new() } else { remote_history::ask(api, &asked, sources, &damaged).await? };
    for answer in answers {
        match answer {
            Ok((theirs, their_next)) => {
                rows.extend(theirs);
                next = next.into_iter().chain(their_next).min();
            }
            Err(node) => silent.push(node),
        }
    }
    if let Some(next) = next {
        rows.retain(|(time, _)| *time < next);
    }
    // Both this gateway and another may have told of a time. Of sums, that of more readings counts.
    let order = |row: &(Wall, HistoryRow)| (row.0, row.1.node.clone(), row.1.channel.clone(), Reverse(row.1.count));
    rows.sort_by_cached_key(order);
    rows.dedup_by(|(at, a), (bt, b)| (&*at, &a.node, &a.channel) == (&*bt, &b.node, &b.channel));
    Ok(HistoryPage {
        schema: "sensorctl/history/v1".to_owned(),
        answered_by: api.node.params().node.to_string(),
        since: rfc3339(asked.since),
        until: rfc3339(asked.until),
        every_ms: asked.every,
        rows: rows.into_iter().map(|(_, row)| row).collect(),
        next: next.map(rfc3339),
        silent,
    })
}

/// The gateways of which this one has lost blocks that may belong to the answer.
fn damaged(api: &Api, asked: &HistoryRequest) -> BTreeSet<NodeId> {
    let region = api.node.params().region.as_str();
    let overlapping =
        api.node.history().damage().into_iter().filter(|it| it.from < asked.until && it.to >= asked.since);
    overlapping
        .map(|damage| damage.chain.node)
        .filter(|node| asked.pattern.matches_node(region, node.as_str()))
        .collect()
}

fn understand(query: HistoryQuery, now: Wall) -> Result<HistoryRequest, Failure> {
    let pattern = parse_pattern(query.pattern.as_deref())?;
    let (since, until) = times(query.since, query.until, now)?;
    let every = every(query.every.as_deref())?;
    let limit = query.limit.unwrap_or(LIMIT).clamp(1, LIMIT_MAX);
    Ok(HistoryRequest { pattern, since, until, every, limit })
}

/// Which time is asked for: the last hour, if nobody says otherwise.
pub(super) fn times(since: Option<String>, until: Option<String>, now: Wall) -> Result<(Wall, Wall), Failure> {
    let time = |name: &str, text: Option<String>, default: Wall| match text {
        None => Ok(default),
        Some(text) => moment(&text, now).ok_or_else(|| {
            Failure::bad_request(format!("{name}={text:?} is no time; write 1h, 7d or 2026-01-31T12:00:00Z"))
        }),
    };
    let since = time("since", since, before(now, SINCE))?;
    // What is measured at this moment is part of it.
    Ok((since, time("until", until, Wall::from_millis(now.as_millis() + 1))?))
}

/// How long each time is that is summed up, in milliseconds.
pub(super) fn every(text: Option<&str>) -> Result<Option<u64>, Failure> {
    match text.map(str::parse::<Span>) {
        None => Ok(None),
        Some(Ok(every)) if every.0 >= Duration::from_millis(1) => Ok(Some(every.0.as_millis() as u64)),
        Some(_) => Err(Failure::bad_request("every is no duration; write 5m, 1h or 1d")),
    }
}

/// Reads a time: so long ago, or a date with its time and zone.
pub(super) fn moment(text: &str, now: Wall) -> Option<Wall> {
    if let Ok(ago) = text.parse::<Span>() {
        return Some(before(now, ago.0));
    }
    let time: Timestamp = text.parse().ok()?;
    Some(Wall::from_millis(u64::try_from(time.as_millisecond()).unwrap_or(0)))
}

fn before(now: Wall, span: Duration) -> Wall {
    Wall::from_millis(now.as_millis().saturating_sub(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)))
}
