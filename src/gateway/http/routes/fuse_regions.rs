//! Estimates of the groups that span regions, for a gateway that does not hold the readings of all.
//!
//! They are merged from a summary of each region's latest readings, as a global checkpoint merges those of the regions'
//! checkpoints. Finished rows cannot be merged: a sensor that one region rejects may be right among all.

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};

use crate::fusion::{EstimateFilter, EstimateView};
use crate::http::error::Failure;
use crate::http::remote::regions::{self, Region};
use crate::http::routes::checkpoint_names::newest_global;
use crate::http::state::Api;
use crate::membership::regions::Regions;
use sensorctl_api::endpoints;
use sensorctl_api::model::{CheckpointAge, EstimateRow};
use sensorctl_core::data::fusion::document::{Chosen, Fused, Summary, fuse_global, summarize};
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::node::Node;
use sensorctl_values::id::{Index, RegionId};
use sensorctl_values::time::{Now, Wall};
use sensorctl_values::vec_map::VecMap;

/// The estimates across regions.
pub(super) struct Spanning {
    pub estimates: Vec<EstimateView>,
    /// The global checkpoint that they are taken from, unless they are of the latest readings.
    pub checkpoint: Option<CheckpointAge>,
}

impl Spanning {
    /// Turns the estimates into rows that say if they are of a checkpoint.
    pub(super) fn rows(self, row: impl Fn(EstimateView) -> EstimateRow) -> Vec<EstimateRow> {
        self.estimates
            .into_iter()
            .map(|estimate| EstimateRow { checkpoint: self.checkpoint.clone(), ..row(estimate) })
            .collect()
    }
}

/// `GET /v1/fuse/summary`.
pub(super) async fn summary(State(api): State<Api>) -> Result<Response, Failure> {
    let own = api.node.params().region.clone();
    let mut summaries = summarize_held(&api, vec![own]).await?;
    Ok(Json(summaries.pop()).into_response())
}

/// The wanted estimates across regions. `others` are the regions whose readings this gateway does not hold.
///
/// # Errors
/// If only a global checkpoint has them, and none is at hand.
pub(super) async fn spanning(
    api: &Api,
    others: Vec<Region>,
    is_any_silent: bool,
    wanted: &EstimateFilter,
    now: Wall,
) -> Result<Spanning, Failure> {
    if !is_any_silent && let Some(summaries) = latest_summaries(api, others).await? {
        let fused = fuse_global(&summaries, &api.node.rules().get(), now);
        return Ok(Spanning { estimates: select(&fused, wanted), checkpoint: None });
    }

    let document = newest_at_hand(api).await?;
    let header = document.header();
    let checkpoint = CheckpointAge {
        index: header.index.get(),
        hash: document.hash().to_string(),
        age_ms: now.millis_after(header.taken_at.time.wall()).max(0) as u64,
    };
    let estimates = header.fused.as_ref().map(|fused| select(fused, wanted)).unwrap_or_default();
    Ok(Spanning { estimates, checkpoint: Some(checkpoint) })
}

/// The newest global document, or the last stored one if the leader that has it cannot be reached.
async fn newest_at_hand(api: &Api) -> Result<Document, Failure> {
    let failure = match newest_global(api).await {
        Ok(newest) => return Ok(newest.document),
        Err(failure) => failure,
    };

    let stored = api.node.inspect(|node, _| node.top()?.committed().cloned()).await?;
    stored.filter(|document| document.header().fused.is_some()).ok_or(failure)
}

fn select(fused: &Fused, wanted: &EstimateFilter) -> Vec<EstimateView> {
    let spanning = fused.estimates.iter().filter(|estimate| estimate.subject.region.is_none());
    spanning.filter(|estimate| wanted.takes(&estimate.subject)).map(EstimateView::plain).collect()
}

/// The summaries of all regions. `None` if one is metered or silent: an estimate of the rest would pass for that of
/// all.
async fn latest_summaries(api: &Api, others: Vec<Region>) -> Result<Option<Vec<Summary>>, Failure> {
    let all = regions::including_own(api).await?;
    if all.iter().any(|region| region.pays_for_traffic && !regions::was_closed(api, &region.id, regions::PRESENT)) {
        return Ok(None);
    }

    let mut held: Vec<RegionId> = all.into_iter().map(|region| region.id).collect();
    held.retain(|id| others.iter().all(|other| other.id != *id));

    let call = |_: &RegionId| endpoints::FUSE_SUMMARY.answered_by::<Summary>();
    let survey = regions::ask(api, others, regions::PRESENT, regions::TIMEOUT, call).await;
    if !survey.silent.is_empty() {
        return Ok(None);
    }

    let mut summaries = summarize_held(api, held).await?;
    for (region, _, summary) in survey.answers {
        if summary.region != region || summary.check().is_err() {
            return Ok(None);
        }
        summaries.push(summary);
    }
    Ok(Some(summaries))
}

/// A summary for each of these regions, of the readings that this gateway holds.
async fn summarize_held(api: &Api, wanted: Vec<RegionId>) -> Result<Vec<Summary>, Failure> {
    let mut readings: VecMap<RegionId, Vec<_>> = wanted.into_iter().map(|region| (region, Vec::new())).collect();
    let _turn = api.answers.turn().await;
    let collected = api.node.inspect(move |node: &Node, now: Now| {
        let regions = Regions::known_to(node);
        for (key, entry) in node.replica().iter().filter(|(key, _)| !key.channel.is_system()) {
            let region = regions.get(key.origin).unwrap_or(&node.params().region);
            if let Some(of_region) = readings.get_mut(region) {
                of_region.push((key.to_key(), entry.clone()));
            }
        }
        (readings, node.losses(now).stops(), now.wall)
    });
    let (readings, stops, now) = collected.await?;

    let rules = api.node.rules().get();
    let mut summaries = Vec::new();
    for (region, entries) in readings.iter() {
        let chosen = Chosen::of(entries.iter().map(|(key, entry)| (key.borrowed(), entry)), region, &rules);
        // These readings are of no checkpoint, and merging does not use the index.
        summaries.push(summarize(&chosen.with_stops(stops.clone()), Index(0), now));
    }
    Ok(summaries)
}
