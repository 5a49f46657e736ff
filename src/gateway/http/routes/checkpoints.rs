//! `/v1/checkpoints…` and `/v1/documents/{hash}`: the ledgers of the region and of the top level.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::Instant;

use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::checkpoint_names::{Checkpoint, resolve};
use crate::http::routes::rows::checkpoint_row;
use crate::http::routes::snapshot::{self, Snapshot, corrupt};
use crate::http::state::Api;
use sensorctl_api::model::{CheckpointInfo, CheckpointRow, Checkpoints, Latest};
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::interface::event::RefusedCommand;
use sensorctl_core::interface::hard_state::Position;
use sensorctl_runtime::storage::{ReadError, Storage};
use sensorctl_values::id::{GroupId, Hash, Index};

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
        let document = storage
            .document(&position.hash)?
            .ok_or_else(|| Failure::gone(format!("document {} is not held here", position.hash.short())))?;
        let is_kept = match document.header().group {
            GroupId::Top => self.are_regional_bodies_kept(position.index, &document)?,
            GroupId::Region(_) => holds_body(storage, &document)?,
        };
        Ok(checkpoint_row(group, position.index, &document, is_kept))
    }

    /// Whether the regions still have the readings of a global checkpoint. All of them prune by the same rule, so the
    /// own one stands for the others.
    fn are_regional_bodies_kept(&self, index: Index, global: &Document) -> Result<bool, ReadError> {
        let storage = self.node.storage();
        let params = self.node.params();
        let parts = snapshot::regional_documents(global, &self.keyring.roster());
        let Some(newest) = storage.newest(&GroupId::Top)? else { return Ok(true) };

        // A region that is removed takes its readings with it.
        if let Some(present) = storage.document(&newest.hash)?
            && parts.iter().any(|(region, _)| !present.header().has_region(region))
        {
            return Ok(false);
        }

        match parts.iter().find(|(region, _)| *region == params.region) {
            Some((_, hash)) => storage.document(hash)?.map_or(Ok(false), |own| holds_body(storage, &own)),
            None => {
                let age = newest.index.get().saturating_sub(index.get());
                Ok(parts.is_empty() || age < params.consensus.bodies_kept as u64)
            }
        }
    }

    /// The checkpoint of this name. An index counts in the ledger of `group`, by default that of the own region.
    pub(super) async fn checkpoint(&self, name: &str, group: Option<&str>) -> Result<Checkpoint, Failure> {
        resolve(self, self.group(group)?, name).await
    }
}

/// Whether the store has the readings of a region's checkpoint. The first one has none to lose.
fn holds_body(storage: &Storage, document: &Document) -> Result<bool, ReadError> {
    document.header().body.map_or(Ok(true), |body| storage.holds_body(&body))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListQuery {
    /// The highest index to list.
    to: Option<u64>,
    /// The most checkpoints to return: 20 by default, and at most 10,000.
    limit: Option<u64>,
    /// `top` for the global checkpoints; by default those of the gateway's region.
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
    /// Have a majority confirm that nothing newer is committed.
    #[serde(default)]
    linearizable: bool,
    /// `top` for the global checkpoints; by default those of the gateway's region.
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
    /// `top` for the global checkpoints; by default those of the gateway's region.
    group: Option<String>,
}

pub(super) async fn document_at(
    State(api): State<Api>,
    Path(index): Path<String>,
    Query(query): Query<GroupQuery>,
) -> Result<Response, Failure> {
    let checkpoint = api.checkpoint(&index, query.group.as_deref()).await?;
    Ok(document_bytes(&checkpoint.document))
}

pub(super) async fn info_at(
    State(api): State<Api>,
    Path(index): Path<String>,
    Query(query): Query<GroupQuery>,
) -> Result<Json<CheckpointInfo>, Failure> {
    let checkpoint = api.checkpoint(&index, query.group.as_deref()).await?;
    Ok(Json(snapshot::describe(&api, &checkpoint, |_| true)))
}

pub(super) async fn body_at(
    State(api): State<Api>,
    Path(index): Path<String>,
    Query(query): Query<GroupQuery>,
) -> Result<Response, Failure> {
    let checkpoint = api.checkpoint(&index, query.group.as_deref()).await?;
    let text = Snapshot::read(&api, &checkpoint, |_| true).await?.text()?;
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], text).into_response())
}

pub(super) async fn document(State(api): State<Api>, Path(hash): Path<String>) -> Result<Response, Failure> {
    let hash = parse_hash(&hash)?;
    let Some(document) = api.node.storage().document(&hash)? else {
        api.hold(&GroupId::Top).await?;
        return Err(Failure::not_found(format!("document {} is not held here", hash.short())));
    };
    Ok(document_bytes(&document))
}

/// The exact bytes of the rules that a checkpoint names by this hash.
pub(super) async fn rules(State(api): State<Api>, Path(hash): Path<String>) -> Result<Response, Failure> {
    let hash = parse_hash(&hash)?;
    let body = api
        .node
        .storage()
        .body(&hash)?
        .ok_or_else(|| Failure::gone(format!("the rules {} are not kept here", hash.short())))?;
    let text = body.text().map_err(|error| corrupt(&error))?;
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

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use sensorctl_core::interface::hard_state::Record;
    use sensorctl_values::id::PersistSeq;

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
