//! `GET /v1/history`: what was measured within a time, in pages.
//!
//! This gateway answers from what it keeps itself. What it does not keep it asks of the gateways that measured it, or of
//! those that keep it for them.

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
use crate::http::routes::local_history::{HistoryRequest, Rows, read, recent};
use crate::http::routes::readings::parse_pattern;
use crate::http::state::Api;
use crate::regions::Regions;
use sensorctl_core::id::NodeId;
use sensorctl_core::node::Node;
use sensorctl_core::pattern::Pattern;
use sensorctl_core::spelling::encode;
use sensorctl_core::state::entry::Key;
use sensorctl_core::system;
use sensorctl_core::system::NodeInfo;
use sensorctl_core::time::Wall;
use sensorctl_core::view::Liveness;
use sensorctl_runtime::task;

/// Time before now that is shown unless told otherwise.
const SINCE: Duration = Duration::from_secs(3600);
/// Rows of a page, and at most.
const LIMIT: usize = 10_000;
pub(super) const LIMIT_MAX: usize = 100_000;
/// How long another gateway may take.
const TIMEOUT: Duration = Duration::from_secs(10);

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
    let (recent, regions, missing) = api
        .node
        .inspect(move |node, _| {
            let regions = Regions::known_to(node);
            let missing = if here { Vec::new() } else { missing(node, &regions, &text) };
            (recent(node), regions, missing)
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
    let mut silent = Vec::new();
    for answer in futures_util::future::join_all(missing.iter().map(|holders| ask(api, &asked, holders))).await {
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

fn understand(query: HistoryQuery, now: Wall) -> Result<HistoryRequest, Failure> {
    let pattern = parse_pattern(query.pattern.as_deref())?;
    let (since, until) = times(query.since, query.until, now)?;
    let every = every(query.every.as_deref())?;
    let limit = query.limit.unwrap_or(LIMIT).clamp(1, LIMIT_MAX);
    Ok(HistoryRequest { pattern, text: query.pattern.unwrap_or_else(|| "**".to_owned()), since, until, every, limit })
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

/// A gateway whose readings are not kept here, and where they may be had.
struct Holders {
    node: NodeId,
    addrs: Vec<String>,
}

/// The gateways whose readings the pattern names, and that nobody keeps here.
fn missing(node: &Node, regions: &Regions, pattern: &Pattern) -> Vec<Holders> {
    let Some(history) = node.history() else { return Vec::new() };
    let entries = node.replica().iter().filter(|(key, _)| !key.channel.is_system());
    let named = entries.filter(|(key, _)| {
        let region = regions.get(key.origin).unwrap_or(&node.params().region).as_str();
        !history.holds(key.origin) && pattern.matches(region, key.origin.as_str(), &key.channel.written())
    });
    let origins: BTreeSet<NodeId> = named.map(|(key, _)| key.origin.clone()).collect();
    let addr = |of: &NodeId| {
        let said = node.replica().get(&Key::new(of.clone(), system::node_channel()))?;
        said.value.read::<NodeInfo>().ok()?.api.map(|api| api.to_string())
    };
    let holders = |origin: NodeId| {
        let is_dead = |node_id: &NodeId| node.life_of(node_id) == Some(Liveness::Dead);
        let is_near = regions.get(&origin).is_none_or(|region| *region == node.params().region);
        let keepers = history.keepers_of(&origin).filter(|_| is_near).cloned();
        let mut all: Vec<NodeId> = Vec::new();
        // Those that should have everything are asked first.
        for holder in [origin.clone()].into_iter().chain(keepers).chain(history.holders_of(&origin)) {
            if holder != node.params().node && !is_dead(&holder) && !all.contains(&holder) {
                all.push(holder);
            }
        }
        Holders { node: origin, addrs: all.iter().filter_map(addr).collect() }
    };
    origins.into_iter().map(holders).collect()
}

/// Asks for the readings of one gateway. Its name comes back if nobody has answered.
async fn ask(api: &Api, asked: &HistoryRequest, holders: &Holders) -> Result<(Rows, Option<Wall>), String> {
    let every = asked.every.map(|every| format!("&every={every}ms")).unwrap_or_default();
    let (since, until) = (rfc3339(asked.since), rfc3339(asked.until));
    let query =
        format!("pattern={}&since={since}&until={until}&limit={}{every}&here=true", encode(&asked.text), asked.limit);
    for addr in &holders.addrs {
        let request = api.get(&format!("{addr}/v1/history?{query}")).timeout(TIMEOUT);
        let Ok(response) = request.send().await.and_then(reqwest::Response::error_for_status) else { continue };
        let Ok(page) = response.json::<HistoryPage>().await else { continue };
        let time = |text: &str| moment(text, Wall::default());
        let own = page.rows.into_iter().filter(|row| row.node == holders.node.as_str());
        let rows = own.filter_map(|row| Some((time(&row.time)?, row))).collect();
        return Ok((rows, page.next.as_deref().and_then(time)));
    }
    Err(holders.node.to_string())
}
