//! Which checkpoints belong to a cluster's ledger, or to the ledger from which the cluster was restored.
//!
//! A checkpoint does not name its cluster. But a store belongs to one cluster for good, so the voters' stores identify it.

use super::TIMEOUT;
use crate::client::Client;
use crate::error::CliError;
use sensorctl_api::endpoints;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_values::id::Hash;

/// Whether the gateway's ledger, whose newest checkpoint is `latest`, continues that of `former`.
pub(super) async fn continues(client: &Client, latest: &Document, former: &Document) -> Result<bool, CliError> {
    if share_a_store(latest, former) || fetch(client, former.hash()).await.is_some() {
        return Ok(true);
    }

    let Some(genesis) = genesis(client).await? else { return Ok(false) };
    let parent = genesis.header().parent;
    if share_a_store(&genesis, former) || parent == Some(former.hash()) {
        return Ok(true);
    }

    let Some(parent) = parent else { return Ok(false) };
    Ok(fetch(client, parent).await.is_some_and(|restored_from| share_a_store(&restored_from, former)))
}

/// The first document of the gateway's cluster.
pub(super) async fn genesis(client: &Client) -> Result<Option<Document>, CliError> {
    let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
    let Some(id) = status.cluster.id.and_then(|id| id.parse().ok()) else { return Ok(None) };
    Ok(fetch(client, id).await)
}

/// `None` after any failure: without a proof, the former backup is kept.
async fn fetch(client: &Client, hash: Hash) -> Option<Document> {
    let bytes = client.get_bytes(&endpoints::DOCUMENT.at(hash), TIMEOUT).await.ok()?;
    Document::parse_as(str::from_utf8(&bytes).ok()?, hash).ok()
}

fn share_a_store(one: &Document, other: &Document) -> bool {
    one.header().voters.iter().any(|voter| other.header().voters.iter().any(|theirs| theirs.store == voter.store))
}
