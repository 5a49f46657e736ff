//! `GET` and `POST /v1/readings`.

use core::fmt::NumBuffer;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::http::ask::written;
use crate::http::auth::access::Caller;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::remote::regions;
use crate::http::routes::checkpoint_names::Checkpoint;
use crate::http::routes::snapshot::{self, Snapshot};
use crate::http::routes::turns;
use crate::http::signature::JsonBytes;
use crate::http::state::Api;
use crate::intake::channel_limit::TooManyChannels;
use crate::intake::{Submitted, append_channels_to_devices};
use crate::status::freshness::FreshnessInput;
use crate::status::members;
use crate::status::readings::Candidates;
use sensorctl_api::endpoints;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::model::{Forwarded, PutReply, ReadingRow, Readings};
use sensorctl_api::text::first_few;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::interface::event::Ack;
use sensorctl_core::interface::view::Liveness;
use sensorctl_formats::json::{PushReading, parse_batch};
use sensorctl_runtime::runner::{AskError, answer};
use sensorctl_values::id::{GroupId, NodeId, RegionId};
use sensorctl_values::pattern::Pattern;

/// The default timeout for a write to reach its acknowledgement level.
const ACK_TIMEOUT_MS: u64 = 10_000;
const ACK_TIMEOUT_MAX_MS: u64 = 120_000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListQuery {
    /// Only the sensors that match this pattern of `sensorctl get`, such as `*:temp`.
    pattern: Option<String>,
    /// A committed checkpoint: its index in the region, `top:INDEX`, or its hash.
    as_of: Option<String>,
    /// Only what this node holds, whatever region the pattern names.
    #[serde(default)]
    here: bool,
}

pub(crate) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<ListQuery>,
) -> Result<Json<Readings>, Failure> {
    let pattern = parse_pattern(query.pattern.as_deref())?;
    let readings = match &query.as_of {
        Some(name) => at_checkpoint(&api, name, pattern, query.here).await?,
        None => {
            let check_room = |bytes| api.answers.check_room(caller.is_forwarded(), bytes);
            latest_if_admitted(&api, pattern, query.here, check_room).await?
        }
    };
    Ok(Json(readings))
}

/// The readings of a committed checkpoint that match. Ages are relative to the checkpoint's time.
async fn at_checkpoint(api: &Api, name: &str, pattern: Pattern, here: bool) -> Result<Readings, Failure> {
    let checkpoint = api.checkpoint(name, None).await?;
    let own = &api.node.params().region;
    let home = home_of_gateway(api, &checkpoint, &pattern).await?;
    let is_wanted = |region: &RegionId| {
        let is_home = home.as_ref().is_none_or(|home| home == region);
        is_home && pattern.matches_region(region.as_str()) && (!here || region == own)
    };

    let snapshot = Snapshot::read(api, &checkpoint, is_wanted).await?;
    let turn = api.answers.turn().await;
    let readings = snapshot.rows(&pattern, checkpoint.document.header().taken_at.time.wall())?;
    drop(turn);

    // An empty answer would say that those sensors had no readings then.
    let is_regional = checkpoint.group != GroupId::Top;
    if is_regional
        && readings.is_empty()
        && !here
        && let Some(other) = other_region_meant(api, &pattern, is_wanted(own)).await?
    {
        return Err(snapshot::of_other_region(api, &checkpoint, &other).await);
    }

    Ok(Readings {
        as_of: Some(checkpoint.index.get()),
        checkpoint: Some(snapshot::describe(api, &checkpoint, is_wanted)),
        forwarded: snapshot.missing(),
        ..answer_with(api, readings)
    })
}

/// The region of the one gateway that a pattern names without its region: where it voted then, or else is now.
async fn home_of_gateway(api: &Api, checkpoint: &Checkpoint, pattern: &Pattern) -> Result<Option<RegionId>, Failure> {
    let Some(gateway) = pattern.only_node() else { return Ok(None) };

    let view = api.node.view().await?;
    if view.regions.iter().any(|region| pattern.names_region(region.id.as_str())) {
        return Ok(None);
    }

    for (region, voters) in checkpoint.document.header().all_regions() {
        if voters.iter().any(|voter| voter.node.as_str() == gateway) {
            return Ok(Some(region.clone()));
        }
    }
    Ok(view.members.into_iter().find(|member| member.node.as_str() == gateway).map(|member| member.region))
}

/// Another region whose sensors a pattern is for: it excludes the own region, or matches a latest reading there.
async fn other_region_meant(api: &Api, pattern: &Pattern, includes_own: bool) -> Result<Option<String>, Failure> {
    let Some(first) = regions::matching(api, Some(pattern)).await?.into_iter().next() else { return Ok(None) };
    if !includes_own {
        return Ok(Some(first.id.to_string()));
    }

    // The own region may have got such a sensor since the checkpoint.
    let own = api.node.params().region.as_str();
    let current = latest(api, pattern.clone(), false).await?.readings;
    if current.iter().any(|row| row.region == own) {
        return Ok(None);
    }
    Ok(current.into_iter().next().map(|row| row.region))
}

/// The latest readings that match. With `here`, other regions are not asked.
pub(super) async fn latest(api: &Api, pattern: Pattern, here: bool) -> Result<Readings, Failure> {
    latest_if_admitted(api, pattern, here, |_| Ok(())).await
}

/// Like [`latest`]. `admit` may refuse the rows before they are made, given the least that they take in JSON.
async fn latest_if_admitted(
    api: &Api,
    pattern: Pattern,
    here: bool,
    admit: impl FnOnce(usize) -> Result<(), Failure>,
) -> Result<Readings, Failure> {
    let others = if here { Vec::new() } else { regions::with_own_readings(api, Some(&pattern)).await? };
    let call =
        |region: &RegionId| endpoints::READINGS.with("pattern", pattern.for_region(region.as_str())).with("here", true);
    let survey = regions::ask(api, others, regions::PRESENT, regions::TIMEOUT, call).await;

    let _turn = match turns::for_readings(api, &pattern).await? {
        Some(turn) => turn,
        None => api.answers.short_turn().await,
    };
    let rules = api.node.rules().get();
    let copied = api.node.inspect(move |node, now| {
        (Candidates::of(node, pattern, now.wall), FreshnessInput::of(node, &members::view(node, now), rules, now))
    });
    let (candidates, freshness) = copied.await?;
    let matching = candidates.matching();
    admit(matching.bytes_min())?;
    let freshness = freshness.finish();
    let mut readings = Vec::from_iter(matching.judged_rows(|region, key, it| freshness.of_reading(region, key, it)));
    freshness.mark_unreachable(&mut readings);

    let mut forwarded = Vec::new();
    for (region, node, theirs) in survey.answers {
        forwarded.push(Forwarded {
            region: region.to_string(),
            node: Some(node.to_string()),
            readings: theirs.readings.len() as u64,
            newest_age_ms: theirs.readings.iter().map(|row| row.age_ms).min(),
            error: None,
        });
        readings.retain(|row| row.region != region.as_str());
        readings.extend(theirs.readings);
    }
    for (region, error) in survey.silent {
        let region = region.to_string();
        forwarded.push(Forwarded { region, node: None, readings: 0, newest_age_ms: None, error: Some(error.why) });
    }

    if !forwarded.is_empty() {
        forwarded.sort_by(|a, b| a.region.cmp(&b.region));
        readings.sort_by(|a, b| (&a.node, &a.channel).cmp(&(&b.node, &b.channel)));
    }
    Ok(Readings { forwarded, ..answer_with(api, readings) })
}

pub(super) fn answer_with(api: &Api, readings: Vec<ReadingRow>) -> Readings {
    let answered_by = api.node.params().node.to_string();
    Readings {
        schema: Readings::SCHEMA.into(),
        answered_by,
        as_of: None,
        checkpoint: None,
        readings,
        forwarded: Vec::new(),
    }
}

pub(crate) fn parse_pattern(text: Option<&str>) -> Result<Pattern, Failure> {
    Pattern::parse(text.unwrap_or("**")).map_err(Failure::bad_request)
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PushQuery {
    /// What the answer waits for: `memory`, `disk`, `peers=K`, `mirrored` or `checkpoint`.
    ack: Option<String>,
    /// How long it waits for that: 10,000 by default, and at most 120,000.
    timeout_ms: Option<u64>,
}

/// The readings of one write.
#[derive(JsonSchema)]
#[serde(untagged, rename = "Written")]
#[expect(dead_code, reason = "this is read by `parse_batch`, which says what is wrong in words")]
pub(crate) enum Batch {
    One(PushReading),
    Many(Vec<PushReading>),
}

pub(crate) async fn push(
    State(api): State<Api>,
    Query(query): Query<PushQuery>,
    JsonBytes { bytes, .. }: JsonBytes<Batch>,
) -> Result<Json<PutReply>, Failure> {
    let Acknowledged { ack, timeout } = acknowledged(query)?;
    let now = api.node.clock().now().wall;
    let mut readings = parse_batch(&bytes, now).map_err(Failure::bad_request)?;
    append_channels_to_devices(&mut readings);
    api.intake.assign_times(&mut readings, now).await;

    let Submitted { reply, refused } = api.intake.put(readings, ack).await?;
    let reply = answer(reply, timeout).await;
    let node = &api.node.params().node;
    if let (Err(AskError::TimedOut(waited)), Ack::Checkpoint) = (&reply, ack)
        && let Some(missing) = Box::pin(missing_disk(&api)).await
    {
        return Err(timed_out(*waited, node, "the reading", &missing));
    }
    let (stamps, reached) = written(reply.map_err(|error| unconfirmed(error, node, "the reading", ack))?)?;
    if let Some(refused) = refused {
        return Err(partial_write(&refused));
    }

    Ok(Json(PutReply {
        schema: PutReply::SCHEMA.into(),
        node: api.node.params().node.to_string(),
        stamps: stamps.into_iter().map(stamp_text).collect(),
        ack: ack_text(reached),
    }))
}

/// The error for a write of which only the readings of known channels were stored.
pub(super) fn partial_write(refused: &TooManyChannels) -> Failure {
    let message = format!("partial write: {refused}. Known channels were stored; dropped={}", refused.positions.len());
    Failure::new(StatusCode::BAD_REQUEST, ErrorKind::TooManyChannels, message)
}

/// The same as `to_string`, which takes several times as long.
fn stamp_text(stamp: Hlc) -> String {
    let millis = stamp.wall().as_millis();
    [millis.format_into(&mut NumBuffer::new()), ".", stamp.counter().format_into(&mut NumBuffer::new())].concat()
}

/// The error for an unconfirmed write: the gateway has the readings, and they may still reach the requested level.
pub(super) fn unconfirmed(error: AskError, node: &NodeId, what: &str, ack: Ack) -> Failure {
    let missing = match ack {
        Ack::Memory => return error.into(),
        Ack::History | Ack::Default | Ack::Disk => "its disk has not confirmed it".to_owned(),
        Ack::Mirrored => "its disk and that of another gateway have not both confirmed it".to_owned(),
        Ack::Peers(peers) => format!("fewer than {peers} other gateways have confirmed it"),
        Ack::Checkpoint => "no majority has confirmed it".to_owned(),
    };
    match error {
        AskError::Stopped => error.into(),
        AskError::TimedOut(waited) => timed_out(waited, node, what, &missing),
    }
}

fn timed_out(waited: Duration, node: &NodeId, what: &str, missing: &str) -> Failure {
    let text = format!("not confirmed after {} s: {node} has {what}, but {missing}", waited.as_secs_f64());
    Failure::new(StatusCode::GATEWAY_TIMEOUT, ErrorKind::Timeout, text)
}

/// Names the gateways that are off, if this one is its region's only voter and no other runs. It then commits
/// checkpoints by itself, and a write waits only for its copy.
async fn missing_disk(api: &Api) -> Option<String> {
    let params = api.node.params();
    let view = api.node.inspect(members::view).await.ok()?;
    let is_only_voter = view.condition.votes && view.group.voters.len() == 1;
    let others: Vec<_> =
        view.members.iter().filter(|member| member.region == params.region && member.node != params.node).collect();
    if !is_only_voter || others.is_empty() || others.iter().any(|member| member.liveness == Liveness::Alive) {
        return None;
    }

    let names = first_few(others.iter().map(|member| &member.node), 8);
    Some(format!(
        "no second disk has confirmed it, since the region's other gateways are off ({names}): start one, or \
         run `sensorctl remove NAME` for each that is lost"
    ))
}

/// A write's acknowledgement level and its timeout.
pub(crate) struct Acknowledged {
    pub ack: Ack,
    pub timeout: Duration,
}

/// Parses the requested acknowledgement level and timeout.
pub(crate) fn acknowledged(query: PushQuery) -> Result<Acknowledged, Failure> {
    let ack = query.ack.as_deref().map_or(Ok(Ack::Default), parse_ack)?;
    let timeout = Duration::from_millis(query.timeout_ms.unwrap_or(ACK_TIMEOUT_MS).min(ACK_TIMEOUT_MAX_MS));
    Ok(Acknowledged { ack, timeout })
}

/// Reads `memory`, `history`, `disk`, `mirrored`, `peers=K` or `checkpoint`.
fn parse_ack(text: &str) -> Result<Ack, Failure> {
    match text {
        "memory" => Ok(Ack::Memory),
        "history" => Ok(Ack::History),
        "disk" => Ok(Ack::Disk),
        "mirrored" => Ok(Ack::Mirrored),
        "checkpoint" => Ok(Ack::Checkpoint),
        other => match other.strip_prefix("peers=").map(str::parse::<u32>) {
            Some(Ok(peers)) => Ok(Ack::Peers(peers)),
            _ => Err(Failure::bad_request(format!(
                "ack {other:?} is not one of memory, history, disk, mirrored, peers=K, checkpoint"
            ))),
        },
    }
}

/// A level as an answer names it. The default promises no more than `memory` by itself.
pub(super) fn ack_text(ack: Ack) -> String {
    match ack {
        Ack::Memory | Ack::Default => "memory".to_owned(),
        Ack::History => "history".to_owned(),
        Ack::Disk => "disk".to_owned(),
        Ack::Mirrored => "mirrored".to_owned(),
        Ack::Checkpoint => "checkpoint".to_owned(),
        Ack::Peers(peers) => format!("peers={peers}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acks_are_read() {
        assert_eq!(parse_ack("peers=2").unwrap(), Ack::Peers(2));
        assert_eq!(parse_ack("checkpoint").unwrap(), Ack::Checkpoint);
        assert!(format!("{:?}", parse_ack("peers=").unwrap_err()).contains("peers=K"));
        for text in ["memory", "history", "disk", "mirrored", "peers=0", "checkpoint"] {
            assert_eq!(ack_text(parse_ack(text).unwrap()), text);
        }
    }
}
