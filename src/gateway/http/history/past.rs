//! Loads the past of rooms from the cluster's history, for `fuse --since`, `plot --fused`, the page and `alarms try`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use crate::api::backtest::Gap;
use crate::api::history_page::{Page, PageRow};
use crate::api::model::Outage;
use crate::fusion::EstimateFilter;
use crate::history::cursor::{Cursor, PageSource};
use crate::history::gap_search::{Summaries, earlier_rows};
use crate::history::local::{HistoryRequest, Rows};
use crate::history::members::{self, Members};
use crate::history::parse_time;
use crate::history::replay::Replay;
use crate::history::sensors::Sensors;
use crate::http::error::Failure;
use crate::http::history::page;
use crate::http::state::Api;
use crate::membership::regions::Regions;
use crate::spans::Spans;
use sensorctl_core::id::RegionId;
use sensorctl_core::pattern::Pattern;
use sensorctl_core::series::Span;
use sensorctl_core::time::Wall;

/// Rows that are read at a time.
const PAGE_ROWS: usize = 20_000;
/// Maximum distinct channel names in the past of the wanted estimates.
const CHANNELS_MAX: usize = 200;

/// The past of some estimates.
pub(in crate::http) struct Past {
    pub replay: Replay,
    pub gaps: Vec<Gap>,
    pub outages: Vec<Outage>,
    pub completeness: Completeness,
}

/// What the pages of a period have said about readings that they may lack.
#[derive(Default)]
pub(in crate::http) struct Completeness {
    /// The gateways and regions whose readings may be missing.
    pub silent: BTreeSet<String>,
    pub notes: BTreeSet<String>,
}

impl Completeness {
    /// Whether a time without rows had no readings. Otherwise they may exist where nobody could be asked.
    pub(in crate::http) fn proves_gaps(&self) -> bool {
        self.silent.is_empty()
    }
}

/// Loads the sensors of the wanted estimates, with their gaps up to `now`.
pub(in crate::http) async fn load(
    api: &Api,
    wanted: &EstimateFilter,
    spans: &Spans,
    period: Range<Wall>,
    now: Wall,
) -> Result<Past, Failure> {
    let rules = api.node.rules().get();
    let regions = api.node.inspect(|node, _| Regions::known_to(node)).await?;
    let texts = members::patterns(&rules, wanted, &regions);
    let sensors = &known_sensors(api, texts.clone()).await?;
    let region = wanted.region.as_deref().and_then(|name| RegionId::new(name).ok());
    let patterns = &sensors.passes(&texts, region.as_ref());
    let mut history = ClusterHistory::new(api, period.start);
    let mut members = Members::new((*rules).clone(), wanted, sensors);

    let mut earlier = earlier_rows(&mut history, patterns, period.start, period.start).await?;
    earlier.retain(|row| members.admit(row));

    let mut replay = Replay::new(rules);
    // A stored interval may keep a value valid for longer than any rule or latest reading suggests.
    for record in earlier.iter().filter_map(|row| sensors.record(row)) {
        if record.is_valid_after(period.start) {
            replay.push(record);
        }
    }
    let query = Query { sensors, patterns, spans, period: period.clone() };
    query.read_held_values(&mut history, &mut replay, |row| Ok(members.admit(row))).await?;

    let mut rows = Rows::new();
    let mut channels = BTreeSet::new();
    let takes = |row: &PageRow| {
        if !members.admit(row) {
            return Ok(false);
        }
        if channels.insert(row.template.channel.clone()) && channels.len() > CHANNELS_MAX {
            let message = format!("at most {CHANNELS_MAX} channels are fused over time, and more match");
            return Err(Failure::bad_request(message).hint("name one quantity, as lobby/temp"));
        }
        rows.push(row.clone());
        Ok(true)
    };
    query.read_period(&mut history, &mut replay, takes).await?;

    let summaries = Summaries { patterns, period: period.start..period.end.min(now), now, spans, earlier, rows };
    let gaps = summaries.gaps(&mut history, &mut members).await?;
    Ok(Past { replay, outages: members.outages(&gaps), gaps: gaps.list(), completeness: history.completeness })
}

/// Loads all sensors of a region, or of all regions, without their gaps. `resumed` is a replay up to the period.
///
/// Returns the replay, and the gateways and regions whose readings may be missing.
pub(in crate::http) async fn load_all(
    api: &Api,
    region: Option<&RegionId>,
    spans: &Spans,
    period: Range<Wall>,
    resumed: Option<Replay>,
) -> Result<(Replay, BTreeSet<String>), Failure> {
    let texts = vec!["**".to_owned()];
    let sensors = &known_sensors(api, texts.clone()).await?;
    let patterns = &sensors.passes(&texts, region);
    let mut history = ClusterHistory::new(api, Wall::default());
    let query = Query { sensors, patterns, spans, period };

    let is_resumed = resumed.is_some();
    let mut replay = resumed.unwrap_or_else(|| Replay::new(api.node.rules().get()));
    if !is_resumed {
        query.read_held_values(&mut history, &mut replay, |_| Ok(true)).await?;
    }
    query.read_period(&mut history, &mut replay, |_| Ok(true)).await?;
    Ok((replay, history.completeness.silent))
}

/// See [`Sensors::known_to`].
pub(in crate::http) async fn known_sensors(api: &Api, patterns: Vec<String>) -> Result<Sensors, Failure> {
    Ok(api.node.inspect(move |node, _| Sensors::known_to(node, &patterns)).await?)
}

/// The summaries that a replay needs.
struct Query<'a> {
    sensors: &'a Sensors,
    patterns: &'a [Pattern],
    spans: &'a Spans,
    period: Range<Wall>,
}

impl Query<'_> {
    /// Gives the replay the values that may still be valid when the period begins.
    async fn read_held_values(
        &self,
        history: &mut ClusterHistory<'_>,
        replay: &mut Replay,
        takes: impl FnMut(&PageRow) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let rules = history.api.node.rules();
        let ttl_ms = rules.get().longest_ttl_ms().max(rules.get().general_ttl_ms(rules.longest_interval_s()));
        let before = self.period.start - Duration::from_millis(ttl_ms)..self.period.start;
        let quarters = Spans::fixed((ttl_ms / 4 + 1).next_multiple_of(60_000));

        let cursor = Cursor::new(self.patterns, before.clone(), Some(quarters), PAGE_ROWS).without_held_values();
        self.read(history, cursor, before.start, replay, takes).await
    }

    async fn read_period(
        &self,
        history: &mut ClusterHistory<'_>,
        replay: &mut Replay,
        takes: impl FnMut(&PageRow) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let cursor = Cursor::new(self.patterns, self.period.clone(), Some(self.spans.clone()), PAGE_ROWS);
        self.read(history, cursor, self.period.start, replay, takes).await
    }

    /// Gives the replay the rows that `takes` selects, of a cursor that begins at `since`.
    async fn read(
        &self,
        history: &mut ClusterHistory<'_>,
        mut cursor: Cursor,
        since: Wall,
        replay: &mut Replay,
        mut takes: impl FnMut(&PageRow) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        while let Some(rows) = cursor.next_page(history).await? {
            for row in &rows {
                if takes(row)?
                    && let Some(mut record) = self.sensors.record(row)
                {
                    // The first row has the time of its whole span, and only the readings since then.
                    record.reading.time = record.reading.time.max(since);
                    replay.push(record);
                }
            }
        }
        Ok(())
    }
}

/// The history of all gateways.
pub(in crate::http) struct ClusterHistory<'a> {
    api: &'a Api,
    /// The start of the period. What is missing before it does not make the answer incomplete.
    since: Wall,
    pub completeness: Completeness,
}

impl<'a> ClusterHistory<'a> {
    pub(in crate::http) fn new(api: &'a Api, since: Wall) -> Self {
        Self { api, since, completeness: Completeness::default() }
    }
}

impl PageSource for ClusterHistory<'_> {
    type Error = Failure;

    async fn page(&mut self, request: HistoryRequest) -> Result<(Rows, Option<Wall>), Failure> {
        // No page has both times before the period's first hour and times within the period.
        let first_hour = Span::Hour.start(self.since);
        let is_across_start = request.since < first_hour && request.until > self.since;
        let until = if is_across_start { first_hour } else { request.until };

        let Page { head, rows } = page(self.api, HistoryRequest { until, ..request }, false).await?;
        if until > self.since {
            self.completeness.silent.extend(head.silent);
            self.completeness.notes.extend(head.notes);
        }
        Ok((rows, head.next.as_deref().and_then(parse_time).or(Some(until))))
    }
}
