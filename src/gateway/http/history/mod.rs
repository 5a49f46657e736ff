//! The single entry point for history queries: reads local data, and queries other gateways for the rest.

mod deleted;
mod losses;
mod moved;
pub(super) mod past;
mod remote;
mod removed;
pub(super) mod shortfalls;
pub(super) mod room;

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::Semaphore;

use crate::candidates::pattern_candidates;
use crate::history::local::{HistoryRequest, read};
use crate::history::merge::{PageTooShort, end_of_rows, merge};
use crate::http::error::Failure;
use crate::http::state::Api;
use crate::membership::regions::Regions;
use crate::spans::Spans;
pub(super) use losses::withdraw_own_losses;
use remote::{Answers, LocalPart};
use removed::Removed;
use sensorctl_api::gap::Gap;
use sensorctl_api::history_page::{Page, PageRow};
use sensorctl_api::model::{CopyWatermark, HistoryPage};
use sensorctl_api::rfc3339;
use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_core::services::coverage;
use sensorctl_runtime::task;
use sensorctl_values::id::NodeId;
use sensorctl_values::pattern::Pattern;

/// The limit per process on queries that read concurrently.
static READERS: Semaphore = Semaphore::const_new(2);

/// A page of the requested history; with `here`, only locally stored data.
pub(super) async fn page(api: &Api, requested: HistoryRequest, here: bool) -> Result<Page, Failure> {
    let former_regions = if here { Vec::new() } else { moved::matching(api, &requested) };
    let mut page = page_by_present_regions(api, requested.clone(), here).await?;
    for former in &former_regions {
        if let Some(request) = moved::request(&requested, former)? {
            moved::merge(&mut page, page_by_present_regions(api, request, false).await?, former);
        } else {
            moved::relabel(&mut page, former);
        }
    }
    Ok(page)
}

/// Like `page`, but treats each gateway as if it had always been in its current region.
async fn page_by_present_regions(api: &Api, request: HistoryRequest, here: bool) -> Result<Page, Failure> {
    let _queued = api
        .history_queries
        .try_acquire()
        .map_err(|_| Failure::busy("too many history queries are queued").hint("ask again in a second"))?;
    // Hold the permit only for the local read, not while querying other gateways: they may be waiting for this one.
    let reading = READERS.acquire().await.expect("the semaphore is never closed");

    let pattern = request.pattern.clone();
    let has_spans = request.every.is_some();
    let (local, regions, removed, sources, candidates) = api
        .node
        .inspect(move |node, _| {
            let regions = Regions::known_to(node);
            let removed = Removed::known_to(node);
            let mut sources = if here { Vec::new() } else { coverage::sources(node, &pattern) };
            sources.retain(|source| {
                removed.region_of(&source.origin).is_none_or(|region| pattern.matches_region(region.as_str()))
            });
            let local =
                node.history().map(|history| (history.tails(), history.sync_times().clone(), history.watermarks()));
            (local, regions, removed, sources, if has_spans { pattern_candidates(node, &pattern) } else { Vec::new() })
        })
        .await?;
    let Some((tails, synced, stored_watermarks)) = local else {
        return Err(Failure::not_found("this gateway keeps no history").hint("set history.keep = true"));
    };

    // Read this gateway's own store.
    let live_channels = count_matching(candidates, &request.pattern);
    let store = api.node.history().clone();
    let own = request.clone();
    let home = api.node.params().region.clone();
    let former = removed.clone();
    let region = move |node: &NodeId| regions.get(node).or(former.region_of(node)).unwrap_or(&home).to_string();
    let local_read = task::spawn_blocking(move || {
        let _reading = reading;
        let mut deleted = store.unsummarized(own.since..own.until);
        deleted.retain(|node, _| own.pattern.matches_node(&region(node), node.as_str()));
        (read(&own, &region, &store, tails, live_channels), deleted)
    });
    let ((mut rows, next), deleted) = local_read.await?;

    let damaged = damaged(api, &request);
    // Only minute means remain of a damaged block. Drop them, since other gateways have the raw readings.
    rows.retain(|PageRow { template: row, .. }| {
        request.every.is_some() || row.count.is_none() || !damaged.iter().any(|node| node.as_str() == row.node)
    });

    // Either say how complete the own copy is, or ask the other gateways for the rest.
    let mut covered_until = BTreeMap::new();
    let mut watermarks = BTreeMap::new();
    let mut answers = Answers::default();
    if here {
        covered_until.extend(synced.iter().map(|(node, until)| (node.to_string(), rfc3339(*until))));
        watermarks.extend(stored_watermarks.into_iter().map(|(node, mark)| {
            (
                node.to_string(),
                CopyWatermark { time: rfc3339(mark.time), stopped_start: mark.stopped_start.map(rfc3339) },
            )
        }));
        answers.missing.extend(damaged.iter().map(|node| (node.to_string(), request.since)));
        answers.missing.extend(deleted.iter().map(|(node, period)| deleted::describe(node, period)));
    } else {
        let end = next.map_or(request.until, |next| end_of_rows(&request, &rows, next));
        let local = LocalPart { end, damaged: &damaged, deleted: &deleted };
        answers = remote::query_peers(api, &request, sources, &local, removed.guests(&request)).await?;
        removed.report(&request, &mut answers.missing, &mut answers.notes);
    }
    let mut lost = losses::matching(api, &request, here).await?;
    if !here {
        let region = api.node.params().region.as_str();
        let covered = shortfalls::current(api).await?.into_iter().filter(|shortfall| {
            request.since <= shortfall.sealed_by && request.pattern.matches_node(region, shortfall.chain.node.as_str())
        });
        for (node, is_certain) in covered.map(|it| (it.chain.node, it.is_certain)).collect::<BTreeSet<_>>() {
            let gap = if is_certain { Gap::LostDisk(node.as_str()) } else { Gap::Gateway(node.as_str()) };
            lost.push((gap.to_string(), request.since));
            answers.notes.push(shortfalls::advice(node.as_str()));
        }
    }
    for (name, since) in lost {
        answers.missing.entry(name).and_modify(|known| *known = since.min(*known)).or_insert(since);
    }

    rows.retain(|row| !answers.superseded.contains(&row.template.node));
    answers.pages.insert(0, (rows, next));
    let (rows, next) = match merge(&request, answers.pages) {
        Ok(page) => page,
        Err(PageTooShort { limit }) => {
            return Box::pin(page_by_present_regions(api, HistoryRequest { limit, ..request }, here)).await;
        }
    };

    let head = HistoryPage {
        schema: HistoryPage::SCHEMA.to_owned(),
        answered_by: api.node.params().node.to_string(),
        since: rfc3339(request.since),
        until: rfc3339(request.until),
        every_ms: request.every.as_ref().map(Spans::millis),
        rows: Vec::new(),
        packed: None,
        next: next.map(rfc3339),
        silent: answers.missing.keys().cloned().collect(),
        missing_since: answers.missing.into_iter().map(|(name, since)| (name, rfc3339(since))).collect(),
        covered_until,
        watermarks,
        notes: answers.notes,
        calibrated: Vec::new(),
    };
    Ok(Page { head, rows })
}

/// The number of latest entries that match, in whichever region.
fn count_matching(entries: Vec<(Key, Entry)>, pattern: &Pattern) -> usize {
    let keys = entries.into_iter().map(|(key, _)| key);
    keys.filter(|key| pattern.matches_in_any_region(key.origin.as_str(), &key.channel.written())).count()
}

/// The gateways whose locally lost blocks may belong in the response.
fn damaged(api: &Api, request: &HistoryRequest) -> BTreeSet<NodeId> {
    let region = api.node.params().region.as_str();
    let overlapping = api
        .node
        .history()
        .damage()
        .into_iter()
        .filter(|damage| damage.from < request.until && damage.to >= request.since);
    overlapping
        .map(|damage| damage.chain.node)
        .filter(|node| request.pattern.matches_node(region, node.as_str()))
        .collect()
}
