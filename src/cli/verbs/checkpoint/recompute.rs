//! Estimates of checkpoints, recomputed from the readings that nodes store.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::Client;
use crate::error::{CliError, Kind};
use crate::verbs::checkpoint::{RuleSets, TIMEOUT, client_for_region};
use sensorctl_api::endpoints;
use sensorctl_api::model::Status;
use sensorctl_core::data::fusion::document::{Fused, Summary, summarize_again, verify};
use sensorctl_core::data::ledger::document::{Document, DocumentError, Header};
use sensorctl_core::data::ledger::rules::RuleSet;
use sensorctl_core::data::state::entry::{Entry, Key, KeyedEntry};
use sensorctl_values::id::{GroupId, Hash, Index, RegionId};
use sensorctl_values::vec_map::VecSet;

/// Nodes to try per region: those that joined later never stored the readings.
const TRIES: usize = 3;

/// Access to the regions whose readings underlie a global document's estimates.
pub(super) struct Regions {
    client: Client,
    /// Fetched on first use.
    status: Option<Status>,
    /// Regions whose readings are unavailable, with the reason.
    unavailable: BTreeMap<RegionId, String>,
    /// The regions in `unavailable` in which no node responds.
    silent: BTreeSet<RegionId>,
    pub sets: RuleSets,
}

/// Why a summary could not be recomputed.
enum RecomputeError {
    /// The readings are unavailable.
    Missing(String),
    /// The fetched data differs from the global document's inputs.
    Broken(RegionCheckpointError),
}

/// Why the estimates of a checkpoint do not follow from its readings.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EstimateError {
    #[error("invalid reading: {0}")]
    InvalidReading(serde_json::Error),
    /// The core's reason for refusing the recomputed result.
    #[error("{0}")]
    Mismatch(String),
    #[error("its summary of {region} is invalid: its checkpoint {}: {error}", index.get())]
    Summary { region: RegionId, index: Index, error: Box<RegionCheckpointError> },
}

/// Why a region's checkpoint is not the one that a global document summarizes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegionCheckpointError {
    #[error(transparent)]
    Document(DocumentError),
    #[error("the region has {}, but {} is referenced", found.short(), referenced.short())]
    OtherDocument { found: Hash, referenced: Hash },
    #[error("its readings do not match its body hash")]
    BodyMismatch,
    #[error(transparent)]
    Estimates(EstimateError),
}

impl From<RegionCheckpointError> for RecomputeError {
    fn from(error: RegionCheckpointError) -> Self {
        Self::Broken(error)
    }
}

impl Regions {
    pub(super) fn new(client: &Client) -> Self {
        let sets = RuleSets::default();
        Self { client: client.clone(), status: None, unavailable: BTreeMap::new(), silent: BTreeSet::new(), sets }
    }

    /// Regions whose readings are unavailable, with the reason.
    pub(super) fn unavailable(&self) -> &BTreeMap<RegionId, String> {
        &self.unavailable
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
    ) -> Result<Result<Option<Vec<Summary>>, EstimateError>, CliError> {
        let status = match self.status.take() {
            Some(status) => status,
            None => self.client.get(&endpoints::STATUS, TIMEOUT).await?,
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
                    outcome = Err((region, index, problem));
                    break;
                }
            }
        }
        self.status = Some(status);

        Ok(match outcome {
            Ok(()) => Ok(Some(summaries)),
            Err((region, _, RecomputeError::Missing(why))) => {
                self.unavailable.insert(region.clone(), why);
                Ok(None)
            }
            Err((region, index, RecomputeError::Broken(error))) => {
                Err(EstimateError::Summary { region: region.clone(), index, error: Box::new(error) })
            }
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
        let (node, document, body) = self.fetch(status, region, index).await?;
        let document = Document::parse(&String::from_utf8_lossy(&document)).map_err(RegionCheckpointError::Document)?;
        if let Some(referenced) = hash.filter(|hash| document.hash() != *hash) {
            return Err(RegionCheckpointError::OtherDocument { found: document.hash(), referenced }.into());
        }

        let header = document.header();
        let (Some(_), Some(referenced)) = (&header.fused, header.body) else { return Ok(None) };
        if Hash::of(&body) != referenced {
            return Err(RegionCheckpointError::BodyMismatch.into());
        }

        let entries = entries(&body).map_err(RegionCheckpointError::Estimates)?;
        let set = self.sets.of(&node, &document).await.map_err(|error| RecomputeError::Missing(error.message))?;
        if set.is_none() && document.rules_body().is_some() {
            return Err(RecomputeError::Missing("its rules are no longer kept".to_owned()));
        }
        let fused = with_rules(&document, set.as_deref(), &entries).map_err(RegionCheckpointError::Estimates)?;

        let stored = entries.iter().map(|(key, entry)| (key.borrowed(), entry));
        let at = header.taken_at.time.wall();
        let summary = summarize_again(&fused, stored, region, index, at).map_err(EstimateError::Mismatch);
        Ok(Some(summary.map_err(RegionCheckpointError::Estimates)?))
    }

    /// Fetches a region's document and its readings, trying a few nodes until one has both.
    async fn fetch(
        &mut self,
        status: &Status,
        region: &RegionId,
        index: Index,
    ) -> Result<(Client, Vec<u8>, Vec<u8>), RecomputeError> {
        if self.silent.contains(region) {
            return Err(RecomputeError::Missing(self.unavailable.get(region).cloned().unwrap_or_default()));
        }
        let region_client = client_for_region(&self.client, status, region.as_str())
            .map_err(|error| RecomputeError::Missing(error.message))?;

        let mut why = String::new();
        let mut is_silent = true;
        for addr in region_client.target.addrs.iter().take(TRIES) {
            let node = region_client.at(addr);
            // Fetch the readings first: most documents are retained much longer.
            let body = node.get_bytes(&endpoints::CHECKPOINT_BODY.at(index.get()), TIMEOUT).await;
            let stored = match body {
                Ok(body) => {
                    node.get_bytes(&endpoints::CHECKPOINT.at(index.get()), TIMEOUT).await.map(|doc| (doc, body))
                }
                Err(error) => Err(error),
            };
            match stored {
                Ok((document, body)) => return Ok((node, document, body)),
                Err(error) => {
                    is_silent &= error.kind == Kind::Unreachable;
                    why = error.message;
                }
            }
        }

        if is_silent {
            self.silent.insert(region.clone());
        }
        Err(RecomputeError::Missing(why))
    }
}

fn entries(body: &[u8]) -> Result<Vec<(Key, Entry)>, EstimateError> {
    let lines = body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let entries = lines.map(|line| serde_json::from_slice::<KeyedEntry>(line).map(KeyedEntry::into_parts));
    entries.collect::<Result<_, _>>().map_err(EstimateError::InvalidReading)
}

/// A document's estimates, with all parameters that apply to these readings. `set` are the rules that it names by hash.
pub(super) fn with_rules(
    document: &Document,
    set: Option<&RuleSet>,
    readings: &[(Key, Entry)],
) -> Result<Fused, EstimateError> {
    let origins: VecSet<&str> = readings.iter().map(|(key, _)| key.origin.as_str()).collect();
    let fused = document.estimates_with(set, |node| origins.contains(node));
    fused.map(Option::unwrap_or_default).map_err(|why| EstimateError::Mismatch(why.to_string()))
}

/// Recomputes a document's estimates from its readings and parameters. Returns their number.
pub(super) fn estimates(document: &Document, set: Option<&RuleSet>, body: &[u8]) -> Result<u64, EstimateError> {
    let header = document.header();
    let (Some(_), GroupId::Region(region)) = (&header.fused, &header.group) else { return Ok(0) };
    let entries = entries(body)?;
    let at = header.taken_at.time.wall();
    let fused = with_rules(document, set, &entries)?;
    verify(&fused, entries.iter().map(|(key, entry)| (key.borrowed(), entry)), region, at)
        .map_err(EstimateError::Mismatch)?;
    Ok(fused.estimates.len() as u64)
}
