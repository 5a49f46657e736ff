//! Feeds a [`Replay`] from the cluster's history.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::api::history_page::Page;
use crate::history::local::HistoryRequest;
use crate::history::replay::Replay;
use crate::history::{Record, parse_time};
use crate::http::error::Failure;
use crate::http::history::page;
use crate::http::state::Api;
use crate::spans::Spans;
use sensorctl_core::fusion::partial::Sensor;
use sensorctl_core::pattern::Pattern;
use sensorctl_core::state::entry::Key;
use sensorctl_core::time::Wall;
use sensorctl_core::vec_map::VecSet;

/// Rows that are read at a time.
const PAGE_ROWS: usize = 20_000;

/// Reads the summaries that `takes` selects, for a period that starts on a span boundary. `resumed` is a replay up to
/// that start; without one, earlier values that are still valid are read too.
///
/// Returns the replay, and the gateways and regions whose readings may be missing.
pub(in crate::http) async fn load(
    api: &Api,
    patterns: &[Pattern],
    spans: &Spans,
    period: Range<Wall>,
    resumed: Option<Replay>,
    mut takes: impl FnMut(&Record) -> Result<bool, Failure>,
) -> Result<(Replay, BTreeSet<String>), Failure> {
    let rules = api.node.rules().get();
    let mut parts = vec![(period.clone(), spans.clone())];
    if resumed.is_none() {
        let ttl = rules.longest_ttl_ms().max(rules.general_ttl_ms(api.node.rules().longest_interval_s()));
        let before = Wall::from_millis(period.start.as_millis().saturating_sub(ttl));
        parts.push((before..period.start, Spans::fixed((ttl / 4 + 1).next_multiple_of(60_000))));
    }
    let mut records = Vec::new();
    let mut missing = BTreeSet::new();
    for (period, spans) in &parts {
        for pattern in patterns {
            let mut next = Some(period.start);
            while let Some(since) = next {
                let every = Some(spans.clone());
                let request = HistoryRequest {
                    pattern: pattern.clone(),
                    since,
                    until: period.end,
                    every,
                    limit: PAGE_ROWS,
                    now: period.end,
                    has_struck_values: false,
                };
                let Page { head: page, rows } = page(api, request, false).await?;
                missing.extend(page.silent);
                for record in rows.iter().filter_map(Record::of) {
                    if takes(&record)? {
                        records.push(record);
                    }
                }
                next = page.next.as_deref().and_then(parse_time);
            }
        }
    }
    let sensors: VecSet<Sensor> = records.iter().map(|record| record.sensor.clone()).collect();
    let newest = api.node.inspect(move |node, _| {
        let reading = |sensor: Sensor| {
            let entry = node.replica().get(&Key::new(sensor.node.clone(), sensor.channel.clone()))?;
            Some((sensor, entry.value.reading()?))
        };
        sensors.into_iter().filter_map(reading).collect()
    });
    let newest = newest.await?;
    let mut replay = resumed.unwrap_or_else(|| Replay::new(rules));
    replay.extend(records, &newest);
    Ok((replay, missing))
}
