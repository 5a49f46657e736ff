//! `/v1/checkpoints…` and `/v1/documents/{hash}`: the ledgers of the region and of the top level.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::Instant;

use crate::api::hash_or_index;
use crate::api::model::{CheckpointRow, Checkpoints, Latest, ReadingRow};
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::rows::checkpoint_row;
use crate::http::state::Api;
use crate::status::readings::reading_row;
use sensorctl_core::event::RefusedCommand;
use sensorctl_core::hard_state::Position;
use sensorctl_core::id::{GroupId, Hash, Index};
use sensorctl_core::ledger::body::Body;
use sensorctl_core::ledger::document::Document;
use sensorctl_core::pattern::Pattern;
use sensorctl_runtime::storage::{ReadError, Storage, hash_prefix};

/// Default and maximum number of rows per response.
const LIMIT: u64 = 20;
const LIMIT_MAX: u64 = 10_000;
/// How long a request waits for the store to have a commit, and how often it looks.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
const STORE_POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Api {
    /// The group whose ledger is asked for: `top`, or the node's own region, which is also the default.
    pub(super) fn group(&self, name: Option<&str>) -> Result<GroupId, Failure> {
        let own = &self.node.params().region;
        match name {
            None => Ok(GroupId::Region(own.clone())),
            Some("top") => Ok(GroupId::Top),
            Some(name) if name == own.as_str() || name == format!("region:{own}") => Ok(GroupId::Region(own.clone())),
            Some(name) => Err(Failure::not_found(format!(
                "the ledger of region {name} is not held by {}, a node of region {own}",
                self.node.params().node
            ))
            .hint(format!("ask a node of {name}: `sensorctl status` lists them, `--node` names one"))),
        }
    }

    /// Redirects to the top-level leader, unless this gateway stores the group's whole ledger (H16).
    async fn hold(&self, group: &GroupId) -> Result<(), Failure> {
        if *group != GroupId::Top || self.node.inspect(|node, _| node.follows_top()).await? {
            return Ok(());
        }
        match self.node.view().await?.top.and_then(|top| top.leader) {
            Some(leader) => Err(self.redirect(&leader).await),
            None => Err(RefusedCommand::NoLeader.into()),
        }
    }

    fn row(&self, group: &GroupId, position: Position) -> Result<CheckpointRow, Failure> {
        let storage = self.node.storage();
        let missing = || Failure::gone(format!("document {} is not held here", position.hash.short()));
        let document = storage.document(&position.hash)?.ok_or_else(missing)?;
        let has_body = document.header().body.map(|body| storage.holds_body(&body)).transpose()?;
        Ok(checkpoint_row(group, position.index, &document, has_body.unwrap_or(true)))
    }

    fn position(&self, group: &GroupId, index: Index) -> Result<Position, Failure> {
        let found = self.node.storage().position(group, index)?;
        found.ok_or_else(|| {
            let newest = self.node.storage().newest(group).ok().flatten();
            let newest = newest.map(|newest| format!("; the newest is {}", newest.index.get())).unwrap_or_default();
            Failure::not_found(format!("there is no checkpoint {}{newest}", index.get()))
        })
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListQuery {
    /// The highest index to list.
    to: Option<u64>,
    limit: Option<u64>,
    group: Option<String>,
}

pub(super) async fn list(State(api): State<Api>, Query(query): Query<ListQuery>) -> Result<Json<Checkpoints>, Failure> {
    let schema = Checkpoints::SCHEMA.into();
    let storage = api.node.storage();
    let group = api.group(query.group.as_deref())?;
    api.hold(&group).await?;
    let Some(newest) = storage.newest(&group)? else {
        return Ok(Json(Checkpoints { schema, checkpoints: Vec::new() }));
    };
    let to = query.to.unwrap_or(u64::MAX).min(newest.index.get());
    let limit = query.limit.unwrap_or(LIMIT).clamp(1, LIMIT_MAX);
    let from = (to + 1).saturating_sub(limit);
    let positions = storage.positions(&group, Index(from), Index(to))?;
    let checkpoints =
        positions.into_iter().rev().map(|position| api.row(&group, position)).collect::<Result<_, _>>()?;
    Ok(Json(Checkpoints { schema, checkpoints }))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LatestQuery {
    #[serde(default)]
    linearizable: bool,
    group: Option<String>,
}

pub(super) async fn latest(
    State(api): State<Api>,
    Query(LatestQuery { linearizable, group }): Query<LatestQuery>,
) -> Result<Json<Latest>, Failure> {
    let group = api.group(group.as_deref())?;
    let latest = api.latest(linearizable, group == GroupId::Top).await?;
    if let Some(position) = latest {
        await_stored(api.node.storage(), &group, position.index).await?;
    }
    let checkpoint = latest.map(|position| api.row(&group, position)).transpose()?;
    let node = api.node.params().node.to_string();
    Ok(Json(Latest { schema: Latest::SCHEMA.into(), node, linearizable, checkpoint }))
}

/// Waits until the store has a commit, or for the timeout. The node knows a commit first, and all answers about it
/// are read from the store.
async fn await_stored(storage: &Storage, group: &GroupId, index: Index) -> Result<(), ReadError> {
    let deadline = Instant::now() + STORE_TIMEOUT;
    while storage.newest(group)?.is_none_or(|newest| newest.index < index) && Instant::now() < deadline {
        tokio::time::sleep(STORE_POLL_INTERVAL).await;
    }
    Ok(())
}

/// The group to whose ledger an index belongs.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct GroupQuery {
    group: Option<String>,
}

pub(super) async fn document_at(
    State(api): State<Api>,
    Path(index): Path<String>,
    Query(query): Query<GroupQuery>,
) -> Result<Response, Failure> {
    let group = api.group(query.group.as_deref())?;
    api.hold(&group).await?;
    Ok(document_bytes(&find(&api, &group, &index)?.1))
}

pub(super) async fn document(State(api): State<Api>, Path(hash): Path<String>) -> Result<Response, Failure> {
    let hash = parse_hash(&hash)?;
    let missing = || Failure::not_found(format!("document {} is not held here", hash.short()));
    let document = api.node.storage().document(&hash)?;
    if document.is_none() {
        api.hold(&GroupId::Top).await?;
    }
    Ok(document_bytes(&document.ok_or_else(missing)?))
}

/// The exact bytes of the rules that a checkpoint names by this hash.
pub(super) async fn rules(State(api): State<Api>, Path(hash): Path<String>) -> Result<Response, Failure> {
    let hash = parse_hash(&hash)?;
    let gone = || Failure::gone(format!("the rules {} are not kept here", hash.short()));
    let text = api.node.storage().body(&hash)?.ok_or_else(gone)?.text().map_err(|error| corrupt(&error))?;
    Ok(([(header::CONTENT_TYPE, "application/json")], text).into_response())
}

fn parse_hash(text: &str) -> Result<Hash, Failure> {
    text.parse().map_err(Failure::bad_request)
}

/// The exact bytes, whose SHA-256 is the checkpoint's identity.
fn document_bytes(document: &Document) -> Response {
    let headers =
        [(header::CONTENT_TYPE, "application/json".to_owned()), (header::ETAG, format!("\"{}\"", document.hash()))];
    (headers, document.bytes().to_owned()).into_response()
}

pub(super) async fn body_at(State(api): State<Api>, Path(index): Path<String>) -> Result<Response, Failure> {
    let found = find(&api, &api.group(None)?, &index);
    // The hash may be that of the first document of the top-level ledger, which can have readings.
    if found.is_err() && index.parse::<Hash>().is_ok() {
        api.hold(&GroupId::Top).await?;
    }
    let (index, document) = found?;
    let body = body(&api, index, &document)?;
    let text = body.map(|body| body.text()).transpose().map_err(|error| corrupt(&error))?.unwrap_or_default();
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], text).into_response())
}

pub(super) fn corrupt(error: &sensorctl_core::ledger::body::BodyError) -> Failure {
    ReadError::Corrupt { what: "body".into(), why: error.to_string() }.into()
}

pub(super) fn find(api: &Api, group: &GroupId, name: &str) -> Result<(Index, Document), Failure> {
    let storage = api.node.storage();
    let (index, hash) = match hash_or_index(name) {
        Ok(Ok(hash)) => (None, hash),
        Ok(Err(index)) => match api.position(group, index) {
            Ok(position) => (Some(index), position.hash),
            // A printed hash may have only decimal digits.
            Err(unknown) if name.len() == hash_prefix::DIGITS_UNIQUE => {
                (None, find_by_prefix(storage, group, name)?.map_err(|_| unknown)?)
            }
            Err(unknown) => return Err(unknown),
        },
        Err(_) => (None, find_by_prefix(storage, group, name)?.map_err(Failure::bad_request)?),
    };
    let missing = || Failure::not_found(format!("document {} is not held here", hash.short()));
    let document = storage.document(&hash)?.ok_or_else(missing)?;
    let index = index.or_else(|| document.index_in(group)).ok_or_else(missing)?;
    Ok((index, document))
}

/// The hash that begins with `prefix` in a group's ledger, or else in the global one.
fn find_by_prefix(storage: &Storage, group: &GroupId, prefix: &str) -> Result<Result<Hash, String>, ReadError> {
    let found = match hash_prefix::find(storage, group, prefix)? {
        Err(why) if *group != GroupId::Top => hash_prefix::find(storage, &GroupId::Top, prefix)?.map_err(|_| why),
        found => found,
    };
    Ok(found.map(|position| position.hash))
}

/// The readings a document names; `None` if it names none (the genesis).
pub(super) fn body(api: &Api, index: Index, document: &Document) -> Result<Option<Body>, Failure> {
    let Some(hash) = document.header().body else { return Ok(None) };
    let retained = api.node.params().consensus.bodies_kept;
    let gone = || {
        let message = format!("the readings of checkpoint {} are no longer kept here", index.get());
        Failure::gone(message)
            .hint(format!("the newest {retained} are, and one an hour for a week; see `checkpoint ls`"))
    };
    api.node.storage().body(&hash)?.ok_or_else(gone).map(Some)
}

/// The readings of a committed checkpoint, as rows. Ages are relative to the checkpoint's time.
pub(super) fn readings_at(api: &Api, name: &str, pattern: &Pattern) -> Result<(Index, Vec<ReadingRow>), Failure> {
    let (index, document) = find(api, &api.group(None)?, name)?;
    let region = api.node.params().region.to_string();
    let header = document.header();
    if !header.regions.is_empty() {
        let hint = match header.regions.get(&api.node.params().region) {
            Some(own) => format!("for region {region}, use `--at {}`", own.index.get()),
            None => format!("it has none of region {region}; ask a gateway of another region with --node"),
        };
        let message = format!("{name} is a global checkpoint; its readings are in the checkpoints of the regions");
        return Err(Failure::not_found(message).hint(hint));
    }
    let taken_at = header.taken_at.time.wall();
    let Some(body) = body(api, index, &document)? else { return Ok((index, Vec::new())) };
    let entries = body.entries().map_err(|error| corrupt(&error))?;
    let rows = entries.into_iter().filter_map(|keyed| {
        let (key, entry) = keyed.into_parts();
        let wanted = pattern.matches(&region, key.origin.as_str(), &key.channel.written());
        wanted.then(|| reading_row(&key, &entry, &region, taken_at)).flatten()
    });
    Ok((index, rows.collect()))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use sensorctl_core::hard_state::Record;
    use sensorctl_core::id::PersistSeq;

    #[tokio::test]
    async fn only_a_commit_that_is_not_stored_yet_is_waited_for() {
        let storage = Storage::in_memory().storage;
        let commit = |index| {
            let record = Record::Committed(GroupId::Top, Position { index: Index(index), hash: Hash::of(b"document") });
            storage.commit(vec![(PersistSeq(index), vec![record])]).unwrap();
        };
        let stored = |index| Box::pin(await_stored(&storage, &GroupId::Top, Index(index)));
        commit(2);
        assert!(stored(1).now_or_never().is_some() && stored(2).now_or_never().is_some());

        let mut next = stored(3);
        assert!(next.as_mut().now_or_never().is_none());
        commit(3);
        next.await.unwrap();
    }
}
