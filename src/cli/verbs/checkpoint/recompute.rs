//! Estimates of checkpoints, computed again from the readings that nodes keep.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::Client;
use crate::error::{CliError, Kind};
use crate::verbs::checkpoint::{TIMEOUT, client_for_region};
use sensorctl_core::fusion::document::{Fused, Summary, summarize_again, verify};
use sensorctl_core::id::{GroupId, Hash, Index, RegionId};
use sensorctl_core::ledger::document::{Document, Header};
use sensorctl_core::state::entry::{Entry, Key, KeyedEntry};
use sensorctl_shell::api::model::Status;

/// Nodes to try per region: those that joined later never stored the readings.
const TRIES: usize = 3;

/// Access to the regions whose readings underlie a global document's estimates.
pub(super) struct Regions {
    client: Client,
    /// Fetched on first use.
    status: Option<Status>,
    /// Regions whose readings are unavailable, with the reason.
    without: BTreeMap<RegionId, String>,
    /// The regions in `without` in which no node responds.
    silent: BTreeSet<RegionId>,
}

/// Why a summary could not be recomputed.
enum RecomputeError {
    /// The readings are unavailable.
    Missing(String),
    /// The fetched data differs from the global document's inputs.
    Broken(String),
}

impl Regions {
    pub(super) fn new(client: &Client) -> Self {
        Self { client: client.clone(), status: None, without: BTreeMap::new(), silent: BTreeSet::new() }
    }

    /// Regions whose readings are unavailable, with the reason.
    pub(super) fn without(&self) -> &BTreeMap<RegionId, String> {
        &self.without
    }

    /// Recomputes from readings the leaders' summaries that underlie a global document's estimates. `regions` are those
    /// of the previous document. `None` if some readings are no longer retained, or no node of their region responds.
    ///
    /// # Errors
    /// The inner error describes broken data; the outer one means that no gateway responds.
    pub(super) async fn summaries(
        &mut self,
        regions: &BTreeSet<RegionId>,
        header: &Header,
        fused: &Fused,
    ) -> Result<Result<Option<Vec<Summary>>, String>, CliError> {
        let status = match self.status.take() {
            Some(status) => status,
            None => self.client.get("/v1/status", TIMEOUT).await?,
        };
        let mut summaries = Vec::new();
        let mut outcome = Ok(());
        for region in regions {
            let referenced = header.regions.get(region);
            let (index, hash) = match (fused.of.get(region), referenced) {
                (Some(None), _) | (None, None) => continue,
                (Some(Some(index)), _) => (*index, None),
                (None, Some(referenced)) => (referenced.index, Some(referenced.hash)),
            };
            match self.summary(&status, region, index, hash).await {
                Ok(summary) => summaries.extend(summary),
                Err(problem) => {
                    outcome = Err((region, problem));
                    break;
                }
            }
        }
        self.status = Some(status);
        Ok(match outcome {
            Ok(()) => Ok(Some(summaries)),
            Err((region, RecomputeError::Missing(why))) => {
                self.without.insert(region.clone(), why);
                Ok(None)
            }
            Err((region, RecomputeError::Broken(why))) => Err(format!("its summary of {region} is invalid: {why}")),
        })
    }

    /// The summary of a region's checkpoint; `None` if it has no readings.
    async fn summary(
        &mut self,
        status: &Status,
        region: &RegionId,
        index: Index,
        hash: Option<Hash>,
    ) -> Result<Option<Summary>, RecomputeError> {
        let (document, body) = self.fetch(status, region, index).await?;
        let wrong = |why: String| RecomputeError::Broken(format!("its checkpoint {}: {why}", index.get()));
        let document =
            Document::parse(&String::from_utf8_lossy(&document)).map_err(|error| wrong(error.to_string()))?;
        if let Some(hash) = hash.filter(|hash| document.hash() != *hash) {
            return Err(wrong(format!(
                "the region has {}, but {} is referenced",
                document.hash().short(),
                hash.short()
            )));
        }
        let header = document.header();
        let (Some(fused), Some(referenced)) = (&header.fused, header.body) else { return Ok(None) };
        if Hash::of(&body) != referenced {
            return Err(wrong("its readings do not match its body hash".into()));
        }
        let entries = entries(&body).map_err(wrong)?;
        let stored = entries.iter().map(|(key, entry)| (key.borrowed(), entry));
        let at = header.taken_at.time.wall();
        summarize_again(fused, stored, region, index, at).map(Some).map_err(wrong)
    }

    /// Fetches a region's document and its readings, trying a few nodes until one has both.
    async fn fetch(
        &mut self,
        status: &Status,
        region: &RegionId,
        index: Index,
    ) -> Result<(Vec<u8>, Vec<u8>), RecomputeError> {
        if self.silent.contains(region) {
            return Err(RecomputeError::Missing(self.without.get(region).cloned().unwrap_or_default()));
        }
        let region_client = client_for_region(&self.client, status, region.as_str())
            .map_err(|error| RecomputeError::Missing(error.message))?;
        let mut why = String::new();
        let mut silent = true;
        for addr in region_client.target.addrs.iter().take(TRIES) {
            let node = region_client.at(addr);
            // Fetch the readings first: most documents are retained much longer.
            let body = node.get_bytes(&format!("/v1/checkpoints/{}/body", index.get()), TIMEOUT).await;
            let stored = match body {
                Ok(body) => {
                    node.get_bytes(&format!("/v1/checkpoints/{}", index.get()), TIMEOUT).await.map(|doc| (doc, body))
                }
                Err(error) => Err(error),
            };
            match stored {
                Ok(stored) => return Ok(stored),
                Err(error) => {
                    silent &= error.kind == Kind::Unreachable;
                    why = error.message;
                }
            }
        }
        if silent {
            self.silent.insert(region.clone());
        }
        Err(RecomputeError::Missing(why))
    }
}

fn entries(body: &[u8]) -> Result<Vec<(Key, Entry)>, String> {
    let lines = body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let entries = lines.map(|line| serde_json::from_slice::<KeyedEntry>(line).map(KeyedEntry::into_parts));
    entries.collect::<Result<_, _>>().map_err(|error| format!("invalid reading: {error}"))
}

/// Recomputes a document's estimates from its readings and parameters. Returns their number.
pub(super) fn estimates(document: &Document, body: &[u8]) -> Result<u64, String> {
    let header = document.header();
    let (Some(fused), GroupId::Region(region)) = (&header.fused, &header.group) else { return Ok(0) };
    let entries = entries(body)?;
    let at = header.taken_at.time.wall();
    verify(fused, entries.iter().map(|(key, entry)| (key.borrowed(), entry)), region, at)?;
    Ok(fused.estimates.len() as u64)
}
