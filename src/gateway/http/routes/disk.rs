//! `/v1/disk`: what this gateway writes to its disk, and how large its ledger will become.

use std::collections::BTreeSet;
use std::fs;

use axum::Json;
use axum::extract::State;

use crate::http::error::Failure;
use crate::http::history::shortfalls;
use crate::http::state::Api;
use crate::offload::read_disk;
use crate::status::history_lag;
use sensorctl_api::model::{DiskUse, HistoryUse};
use sensorctl_api::rfc3339;
use sensorctl_core::interface::hard_state::Position;
use sensorctl_core::node::Node;
use sensorctl_runtime::history::{HEADERS_DIVISOR, Usage};
use sensorctl_values::id::{GroupId, Index};
use sensorctl_values::time::{Mono, Now};

/// Number of recent documents from which the ledger's growth is estimated.
const SAMPLE: u64 = 20;

pub(super) async fn disk(State(api): State<Api>) -> Result<Json<DiskUse>, Failure> {
    let params = api.node.params();
    let storage = api.node.storage();

    let mut ledger_bytes = 0;
    let mut ledger_bytes_a_year = 0;
    for group in [GroupId::Region(params.region.clone()), GroupId::Top] {
        let Some(newest) = storage.newest(&group)? else { continue };
        let from = Index(newest.index.get().saturating_sub(SAMPLE).max(1));
        let mut sample = Vec::new();
        let mut sample_bytes = 0;
        for Position { hash, .. } in storage.positions(&group, from, newest.index)? {
            sample.extend(storage.document(&hash)?);
            sample_bytes += storage.document_bytes(&hash)?;
        }

        let [first_ms, last_ms] = [sample.first(), sample.last()]
            .map(|sampled| sampled.map_or(0, |document| document.header().taken_at.time.wall().as_millis()));
        let took_ms = last_ms.saturating_sub(first_ms).max(1);
        let each = sample_bytes / sample.len().max(1) as u64;
        let kept_ms = params.consensus.documents_kept.as_millis() as u64;
        ledger_bytes += each * (sample.len() as u64).saturating_sub(1) * kept_ms / took_ms;
        ledger_bytes_a_year += each * 365;
    }

    let store = api.node.history().clone();
    let retention_bytes = read_disk(move || store.retention_bytes()).await?;
    let pruned_copies = api.node.history().pruned_guests().iter().map(ToString::to_string).collect();

    Ok(Json(DiskUse {
        schema: DiskUse::SCHEMA.into(),
        node: params.node.to_string(),
        uptime_ms: api.node.clock().now().mono.since(Mono::ZERO).as_millis() as u64,
        written_bytes: written_bytes(),
        pushed_bytes: api.node.metrics().frames("out", "SENSOR_UPDATE").1,
        free_bytes: storage.free_bytes(),
        ledger_bytes,
        ledger_bytes_a_year,
        history: history(&api).await?.map(|usage| HistoryUse { retention_bytes, pruned_copies, ..usage }),
    }))
}

const DAY_MS: u64 = 24 * 3_600_000;

/// Disk usage of this gateway's history, if it stores one.
pub(super) async fn history(api: &Api) -> Result<Option<HistoryUse>, Failure> {
    let inspect = |node: &Node, now: Now| node.history().map(|_| (now.wall, node.history_lag_of(&node.params().node)));
    let Some((now, lag)) = api.node.inspect(inspect).await? else { return Ok(None) };

    let Usage { bytes, size_max, mut earliest, mut summed_up, written } = api.node.history().usage();
    // Clients take these times to mean that all is here since then. A copy begins with the oldest blocks.
    if lag.as_ref().is_some_and(|lag| lag.is_filling) {
        earliest = None;
        summed_up = [None; 2];
    }
    let [minutes_since, hours_since] = summed_up.map(|since| since.map(rfc3339));
    let excess_header_bytes = api.node.history().header_bytes().checked_sub(size_max / HEADERS_DIVISOR);
    let days = earliest.map_or(0, |since| now.millis_after(since).max(0) as u64 / DAY_MS);
    let full_in_days = (days > 0).then(|| size_max.saturating_sub(bytes) / (bytes / days).max(1));
    let since = earliest.map(rfc3339);

    let missing = shortfalls::known(api).await?.into_iter().map(|shortfall| shortfall.chain);
    let damaged = api.node.history().damage().into_iter().map(|damage| damage.chain);
    let incomplete: BTreeSet<String> = missing.chain(damaged).map(|chain| chain.node.to_string()).collect();

    Ok(Some(HistoryUse {
        incomplete: incomplete.into_iter().collect(),
        bytes,
        size_max,
        written_bytes: written,
        since,
        minutes_since,
        hours_since,
        full_in_days,
        retention_bytes: None,
        excess_header_bytes,
        pruned_copies: Vec::new(),
        copy: lag.as_ref().map(history_lag::copy),
    }))
}

/// Bytes that this process has had written to disks, as the kernel counts them: see proc(5) on `/proc/pid/io`.
fn written_bytes() -> Option<u64> {
    let io = fs::read_to_string("/proc/self/io").ok()?;
    io.lines().find_map(|line| line.strip_prefix("write_bytes: "))?.parse().ok()
}
