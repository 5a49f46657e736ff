//! Loads the past of rooms from the cluster's history, for `fuse --since`, `plot --fused`, the page and `alarms try`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::fusion::EstimateFilter;
use crate::history::cursor::{Cursor, PageSource};
use crate::history::gap_search::{GapSearch, earlier_rows, one_span};
use crate::history::gaps::Gaps;
use crate::history::local::{HistoryRequest, Rows};
use crate::history::members::{self, Members};
use crate::history::replay::Replay;
use crate::history::sensors::Sensors;
use crate::http::error::Failure;
use crate::http::history::page;
use crate::http::state::Api;
use crate::membership::regions::Regions;
use crate::spans::Spans;
use sensorctl_api::Time;
use sensorctl_api::history_page::{Page, PageRow};
use sensorctl_fusion::params::Rules;
use sensorctl_series::Span;
use sensorctl_values::id::RegionId;
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::Wall;

/// Rows that are read at a time.
const PAGE_ROWS: usize = 20_000;
/// Readings that are read to see whether a period has too many channels.
const SAMPLE_ROWS: usize = 2000;
/// Maximum distinct channel names in the past of the wanted estimates.
const CHANNELS_MAX: usize = 200;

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

/// The sensors of the wanted estimates, and the patterns by which to read them.
pub(in crate::http) struct Selection<'a> {
    wanted: &'a EstimateFilter,
    rules: Arc<Rules>,
    sensors: Sensors,
    patterns: Vec<Pattern>,
}

impl<'a> Selection<'a> {
    pub(in crate::http) async fn of(api: &Api, wanted: &'a EstimateFilter) -> Result<Self, Failure> {
        let rules = api.node.rules().get();
        let regions = api.node.inspect(|node, _| Regions::known_to(node)).await?;
        let texts = members::patterns(&rules, wanted, &regions);
        let sensors = known_sensors(api, texts.clone()).await?;

        let region = wanted.region.as_deref().and_then(|name| RegionId::new(name).ok());
        let patterns = sensors.passes(&texts, region.as_ref());
        Ok(Self { wanted, rules, sensors, patterns })
    }

    fn members(&self) -> Members<'_> {
        Members::new((*self.rules).clone(), self.wanted, &self.sensors)
    }

    /// Refuses a period with too many channels, if that shows without summarizing them.
    async fn check_channels(&self, api: &Api, period: &Range<Wall>) -> Result<(), Failure> {
        if self.sensors.len() <= CHANNELS_MAX {
            return Ok(());
        }

        let mut live = BTreeSet::new();
        let mut channels = Channels::default();
        for (sensor, reading) in self.members().live_ones() {
            if period.contains(&reading.time) {
                channels.add(&sensor.channel.written())?;
            }
            live.insert(&sensor.channel);
            if live.len() > CHANNELS_MAX {
                break;
            }
        }
        if live.len() <= CHANNELS_MAX {
            return Ok(());
        }

        // The period may be from before most of these sensors, so its first readings decide.
        let mut members = self.members();
        let mut cursor = Cursor::new(&self.patterns, period.clone(), None, SAMPLE_ROWS);
        let sample = cursor.next_page(&mut ClusterHistory::new(api, period.start)).await?.unwrap_or_default();
        sample.iter().filter(|row| members.admit(row)).try_for_each(|row| channels.add(&row.template.channel))
    }
}

/// The past of some estimates, which is read a page at a time.
pub(in crate::http) struct Past<'a> {
    selection: &'a Selection<'a>,
    history: ClusterHistory<'a>,
    cursor: Cursor,
    members: Members<'a>,
    channels: Channels,
    gaps: GapSearch<'a>,
    /// It has the records of the pages that were read.
    pub replay: Replay,
}

impl<'a> Past<'a> {
    /// Reads what came before the period. Gaps are searched up to `now`.
    pub(in crate::http) async fn open(
        api: &'a Api,
        selection: &'a Selection<'a>,
        spans: &'a Spans,
        period: Range<Wall>,
        now: Wall,
    ) -> Result<Self, Failure> {
        selection.check_channels(api, &period).await?;

        let Selection { rules, sensors, patterns, .. } = selection;
        let mut history = ClusterHistory::new(api, period.start);
        let mut members = selection.members();

        let mut earlier = earlier_rows(&mut history, patterns, period.start, period.start).await?;
        earlier.retain(|row| members.admit(row));

        let mut replay = Replay::new(rules.clone());
        // A stored interval may keep a value valid for longer than any rule or latest reading suggests.
        for record in earlier.iter().filter_map(|row| sensors.record(row)) {
            if record.is_valid_after(period.start) {
                replay.push(record);
            }
        }
        let query = Query { sensors, patterns, spans, period: period.clone() };
        query.read_held_values(&mut history, &mut replay, |row| members.admit(row)).await?;

        let gaps = GapSearch::new(patterns, period.start..period.end.min(now), spans, earlier);
        Ok(Self { selection, history, cursor: query.cursor(), members, channels: Channels::default(), gaps, replay })
    }

    /// Gives the next page to the replay. Returns the time up to which it then has all records; `None` after the last page.
    pub(in crate::http) async fn read_page(&mut self) -> Result<Option<Wall>, Failure> {
        let Some(mut rows) = self.cursor.next_page(&mut self.history).await? else { return Ok(None) };
        rows.retain(|row| self.members.admit(row));
        for row in &rows {
            self.channels.add(&row.template.channel)?;
            push_record(&mut self.replay, &self.selection.sensors, row, self.history.since);
        }

        let until = self.cursor.unread().start;
        self.gaps.add(&mut self.history, &mut self.members, rows, until).await?;
        Ok(Some(until))
    }

    /// Learns from one summary of the unread pages which readings they will lack, and fails now if they have too many
    /// channels.
    pub(in crate::http) async fn look_ahead(&mut self) -> Result<(), Failure> {
        let unread = self.cursor.unread();
        let cursor = Cursor::new(&self.selection.patterns, unread.clone(), Some(one_span(unread.end)), PAGE_ROWS);
        let mut cursor = cursor.without_held_values();
        let mut history = ClusterHistory::new(self.history.api, self.history.since);
        let mut members = self.selection.members();

        while let Some(rows) = cursor.next_page(&mut history).await? {
            for row in &rows {
                if members.admit(row) {
                    self.channels.add(&row.template.channel)?;
                }
            }
        }
        self.history.completeness.silent.extend(history.completeness.silent);
        Ok(())
    }

    /// The gateways and regions whose readings may be missing so far.
    pub(in crate::http) fn silent(&self) -> &BTreeSet<String> {
        &self.history.completeness.silent
    }

    /// After the last page: the members, their gaps, and what may be missing.
    pub(in crate::http) async fn finish(mut self, now: Wall) -> Result<(Members<'a>, Gaps, Completeness), Failure> {
        let gaps = self.gaps.finish(&mut self.history, &mut self.members, now).await?;
        Ok((self.members, gaps, self.history.completeness))
    }
}

/// The channel names of a query, at most [`CHANNELS_MAX`].
#[derive(Default)]
struct Channels(BTreeSet<String>);

impl Channels {
    fn add(&mut self, channel: &str) -> Result<(), Failure> {
        if !self.0.contains(channel) {
            self.0.insert(channel.to_owned());
        }
        if self.0.len() > CHANNELS_MAX {
            let message = format!("at most {CHANNELS_MAX} channels are fused over time, and more match");
            return Err(Failure::bad_request(message).hint("name one quantity, as lobby/temp"));
        }
        Ok(())
    }
}

/// Gives the replay a row of a query that begins at `since`.
fn push_record(replay: &mut Replay, sensors: &Sensors, row: &PageRow, since: Wall) {
    if let Some(mut record) = sensors.record(row) {
        // The first row has the time of its whole span, and only the readings since then.
        record.reading.time = record.reading.time.max(since);
        replay.push(record);
    }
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
        query.read_held_values(&mut history, &mut replay, |_| true).await?;
    }
    query.read(&mut history, query.cursor(), &mut replay, |_| true).await?;
    Ok((replay, history.completeness.silent))
}

/// See [`Sensors::known_to`].
pub(in crate::http) async fn known_sensors(api: &Api, patterns: Vec<String>) -> Result<Sensors, Failure> {
    let _turn = api.answers.turn().await;
    Ok(Sensors::known_to(&api.node, &patterns).await?)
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
        takes: impl FnMut(&PageRow) -> bool,
    ) -> Result<(), Failure> {
        let rules = history.api.node.rules();
        let ttl_ms = rules.get().longest_ttl_ms().max(rules.get().general_ttl_ms(rules.longest_interval_s()));
        let before = self.period.start - Duration::from_millis(ttl_ms)..self.period.start;
        let quarters = Spans::fixed((ttl_ms / 4 + 1).next_multiple_of(60_000));

        let cursor = Cursor::new(self.patterns, before, Some(quarters), PAGE_ROWS).without_held_values();
        self.read(history, cursor, replay, takes).await
    }

    /// A cursor over the period.
    fn cursor(&self) -> Cursor {
        Cursor::new(self.patterns, self.period.clone(), Some(self.spans.clone()), PAGE_ROWS)
    }

    /// Gives the replay the rows that `takes` selects.
    async fn read(
        &self,
        history: &mut ClusterHistory<'_>,
        mut cursor: Cursor,
        replay: &mut Replay,
        mut takes: impl FnMut(&PageRow) -> bool,
    ) -> Result<(), Failure> {
        let since = cursor.unread().start;
        while let Some(rows) = cursor.next_page(history).await? {
            for row in &rows {
                if takes(row) {
                    push_record(replay, self.sensors, row, since);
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
        Ok((rows, head.next.as_ref().and_then(Time::wall).or(Some(until))))
    }
}
