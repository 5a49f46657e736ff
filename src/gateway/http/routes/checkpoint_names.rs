//! Resolves the name of a checkpoint, for all routes: an index, `latest`, either with `top:` before it, a hash, or the
//! beginning of a hash.
//!
//! A gateway may lack a global document: it lags, or does not replicate them (H16). It then asks the top-level leader.

use axum::http::StatusCode;

use crate::http::error::{Failure, NoLeader};
use crate::http::remote::{self, RemoteError, regions};
use crate::http::state::Api;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::{endpoints, hash_or_index};
use sensorctl_core::data::ledger::document::Document;
use sensorctl_runtime::storage::{Storage, hash_prefix};
use sensorctl_values::id::{GroupId, Hash, Index, NodeId};

const TOP_PREFIX: &str = "top:";
const LATEST: &str = "latest";
const NO_LEADER: &str = "no top-level leader can be reached";

/// A committed checkpoint, and its position in a ledger.
pub(super) struct Checkpoint {
    /// The ledger in which it was named. The document that founds a region is global, and also that region's first.
    pub group: GroupId,
    pub index: Index,
    pub document: Document,
}

/// The checkpoint of this name. An index without `top:` counts in the ledger of `group`.
pub(super) async fn resolve(api: &Api, group: GroupId, name: &str) -> Result<Checkpoint, Failure> {
    let (group, name) = match name.strip_prefix(TOP_PREFIX) {
        Some(name) => (GroupId::Top, name),
        None => (group, name),
    };
    let storage = api.node.storage();

    let inspected = api.node.inspect(|node, _| (node.top().is_some(), node.follows_top()));
    let (has_top, follows_top) = inspected.await?;
    if !has_top {
        // Only the first document of a flat cluster belongs to a top level.
        let mut found = find(storage, &group, name);
        if group == GroupId::Top {
            found = found.map_err(|failure| failure.hint("this cluster has no regions, and so no global checkpoints"));
        }
        return found.map(|checkpoint| Checkpoint { group, ..checkpoint });
    }

    // Without all global documents, the newest stored one need not be the newest.
    if group == GroupId::Top && name == LATEST && !follows_top {
        return latest_at_leader(api).await;
    }

    let unknown = match find(storage, &group, name) {
        Ok(checkpoint) => return Ok(checkpoint),
        Err(unknown) => unknown,
    };
    if group != GroupId::Top && !may_be_hash(name) {
        return Err(unknown);
    }

    let leader = api.node.view().await?.top.and_then(|top| top.leader);
    match leader {
        Some(leader) if leader == api.node.params().node => Err(unknown),
        Some(leader) => match fetch_global(api, &leader, name).await {
            Ok(checkpoint) => Ok(checkpoint),
            Err(error) if !is_unknown(&error) => Err(unreachable(name, &error.why)),
            // Only the leader's answer is sure to name the newest index.
            Err(error) if group == GroupId::Top && !may_be_hash(name) => Err(Failure::not_found(error.why)),
            Err(_) => Err(unknown),
        },
        None if follows_top => Err(unknown),
        None => Err(unreachable(name, NO_LEADER)),
    }
}

/// The newest global checkpoint. A metered site hears of it only with the hub's next batch.
async fn latest_at_leader(api: &Api) -> Result<Checkpoint, Failure> {
    let leader = api.node.view().await?.top.and_then(|top| top.leader);
    let leader = leader.ok_or_else(|| unreachable(LATEST, NO_LEADER))?;
    let failed = |error: RemoteError| unreachable(LATEST, &error.why);

    let call = endpoints::LATEST_CHECKPOINT.with("group", GroupId::Top);
    let latest = remote::json(api, &leader, &call, regions::TIMEOUT).await.map_err(failed)?;
    let latest = latest.checkpoint.ok_or_else(|| Failure::not_found("there is no global checkpoint yet"))?;
    fetch_global(api, &leader, &latest.hash).await.map_err(failed)
}

/// The newest global checkpoint that this gateway has heard of.
pub(super) async fn newest_global(api: &Api) -> Result<Checkpoint, Failure> {
    let top = api.node.view().await?.top;
    let Some((newest, leader)) = top.and_then(|top| Some((top.checkpoint?.position, top.leader))) else {
        return Err(Failure::not_found("there is no global checkpoint yet"));
    };

    if let Some(document) = api.node.storage().document(&newest.hash)? {
        return Ok(Checkpoint { group: GroupId::Top, index: newest.index, document });
    }

    let name = newest.index.get().to_string();
    let leader = leader.ok_or_else(|| unreachable(&name, NO_LEADER))?;
    fetch_global(api, &leader, &newest.hash.to_string()).await.map_err(|error| unreachable(&name, &error.why))
}

/// Looks a name up in this gateway's store.
fn find(storage: &Storage, group: &GroupId, name: &str) -> Result<Checkpoint, Failure> {
    let position = match hash_or_index(name) {
        Ok(Ok(hash)) => return find_by_hash(storage, group, hash),
        Ok(Err(index)) => storage.position(group, index)?,
        Err(_) if name == LATEST => storage.newest(group)?,
        Err(_) => return find_by_prefix(storage, group, name),
    };
    if let Some(position) = position {
        let document = stored(storage, position.hash)?;
        return Ok(Checkpoint { group: group.clone(), index: position.index, document });
    }

    if may_be_hash(name)
        && let Ok(checkpoint) = find_by_prefix(storage, group, name)
    {
        return Ok(checkpoint);
    }

    let newest = storage.newest(group)?.map(|newest| format!("; the newest is {}", newest.index.get()));
    let prefix = if *group == GroupId::Top { TOP_PREFIX } else { "" };
    Err(Failure::not_found(format!("there is no checkpoint {prefix}{name}{}", newest.unwrap_or_default())))
}

/// Searches a group's ledger, and then the global one.
fn find_by_prefix(storage: &Storage, group: &GroupId, prefix: &str) -> Result<Checkpoint, Failure> {
    let mut found = hash_prefix::find(storage, group, prefix)?;
    if found.is_err()
        && *group != GroupId::Top
        && let Ok(global) = hash_prefix::find(storage, &GroupId::Top, prefix)?
    {
        found = Ok(global);
    }

    find_by_hash(storage, group, found.map_err(Failure::bad_request)?.hash)
}

fn find_by_hash(storage: &Storage, group: &GroupId, hash: Hash) -> Result<Checkpoint, Failure> {
    let document = stored(storage, hash)?;

    // The document with which a flat cluster has grown is in both ledgers, and counts in the one that was asked for.
    let is_in_region = document.header().group == *group;
    let group = if is_in_region { group.clone() } else { GroupId::Top };
    let index = document.index_in(&group).ok_or_else(|| not_held(hash))?;
    Ok(Checkpoint { group, index, document })
}

fn stored(storage: &Storage, hash: Hash) -> Result<Document, Failure> {
    storage.document(&hash)?.ok_or_else(|| not_held(hash))
}

fn not_held(hash: Hash) -> Failure {
    Failure::not_found(format!("document {} is not held here", hash.short()))
}

/// A printed hash may have only decimal digits, like an index.
fn may_be_hash(name: &str) -> bool {
    let is_index = name.parse::<u64>().is_ok() && name.len() != hash_prefix::DIGITS_UNIQUE;
    !is_index && name.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Asks the top-level leader for a global document.
async fn fetch_global(api: &Api, leader: &NodeId, name: &str) -> Result<Checkpoint, RemoteError> {
    let call = endpoints::CHECKPOINT.at(name).with("group", GroupId::Top);
    let bytes = remote::bytes(api, leader, &call, regions::TIMEOUT).await?;

    let wrong = || RemoteError { why: format!("{leader} has sent another document"), status: None };
    let document = Document::parse(&String::from_utf8_lossy(&bytes)).map_err(|_| wrong())?;
    let index = document.index_in(&GroupId::Top).ok_or_else(wrong)?;

    let has_index = name.parse() == Ok(index.get());
    let has_hash = document.hash().to_string().starts_with(&name.to_lowercase());
    if !has_index && !has_hash {
        return Err(wrong());
    }
    Ok(Checkpoint { group: GroupId::Top, index, document })
}

/// Whether the leader has answered that it has no such checkpoint.
fn is_unknown(error: &RemoteError) -> bool {
    matches!(error.status, Some(StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST))
}

fn unreachable(name: &str, why: &str) -> Failure {
    let message = format!("global checkpoint {name} is not held here, and {why}");
    Failure::new(StatusCode::SERVICE_UNAVAILABLE, ErrorKind::Unreachable, message)
        .hint("`sensorctl status` shows which gateways can be reached")
        .without_leader(NoLeader::NotBegun)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_may_be_a_hash_is_looked_up_in_the_global_ledger_too() {
        for hash in ["abcd", "0490521473d9", "123456789012"] {
            assert!(may_be_hash(hash), "{hash}");
        }
        for other in ["17", "10000000004", "latest", "eu:17"] {
            assert!(!may_be_hash(other), "{other}");
        }
    }
}
