//! The rows that `get --since`, `--pivot` and `plot` show, and the notes on what those rows do not say.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use jiff::Timestamp;

use crate::client::Client;
use crate::error::{CliError, Kind};
use crate::print::output::{self, Format, print_note};
use crate::print::time;
use crate::verbs::get::TIMEOUT;
use crate::verbs::get::pages::{Pages, PastArgs};
use crate::verbs::selection::{Selection, suggestions};
use sensorctl_api::backtest::Gap;
use sensorctl_api::history_page::{Page, PageRow};
use sensorctl_api::model::HistoryRow;
use sensorctl_api::text::first_few;
use sensorctl_api::{endpoints, rfc3339};
use sensorctl_gateway::history::gaps::Gaps;
use sensorctl_series::Span;
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

/// Maximum sensors or gaps in a note, and notes on gaps.
const LISTED_MAX: usize = 10;

/// The history of some sensors in a period.
pub(crate) struct View<'a> {
    client: &'a Client,
    selection: &'a Selection,
    pub pages: Pages<'a>,
    period: Range<Wall>,
    gaps: Gaps,
    calibrated: BTreeSet<String>,
    has_struck_values: bool,
    /// For each sensor with struck readings, whether it has no others, as after `history rename`.
    emptied: BTreeMap<String, bool>,
    struck: u64,
    has_rows: bool,
}

impl<'a> View<'a> {
    /// The selected sensors: in one region, or in all.
    pub(crate) fn new(
        client: &'a Client,
        selection: &'a Selection,
        region: Option<&str>,
        past: &PastArgs,
        since: Timestamp,
    ) -> Self {
        let period = time::wall(since)..time::wall(past.until.unwrap_or(Timestamp::MAX).min(Timestamp::now()));
        let spans = past.every.as_deref().and_then(|every| past.begin.unwrap_or(since.into()).parse_spans(every));
        let in_region = |text: String| match (region, Pattern::parse(&text)) {
            (Some(region), Ok(pattern)) => pattern.for_region(region),
            _ => text,
        };
        let patterns = selection.passes().into_iter().map(in_region).collect();
        Self {
            client,
            selection,
            pages: Pages::of_patterns(client, patterns, past, since).with_all_rows(),
            gaps: Gaps::new(period.clone(), spans),
            period,
            calibrated: BTreeSet::new(),
            has_struck_values: false,
            emptied: BTreeMap::new(),
            struck: 0,
            has_rows: false,
        }
    }

    pub(super) fn with_struck_values(self) -> Self {
        Self { pages: self.pages.with_struck_values(), has_struck_values: true, ..self }
    }

    /// The next page; `None` after the last.
    pub(crate) async fn next(&mut self) -> Result<Option<Page>, CliError> {
        let Some(mut page) = self.pages.next_shared().await? else { return Ok(None) };
        page.rows.retain(|PageRow { template: row, .. }| self.selection.includes(&row.region, &row.node, &row.channel));
        self.has_rows |= !page.rows.is_empty();

        if !self.has_struck_values {
            self.drop_emptied(&mut page.rows).await;
            self.struck += page.rows.iter().filter_map(|row| row.template.struck).sum::<u64>();
        }
        for row in &page.rows {
            self.gaps.add(row);
        }

        if !page.head.calibrated.is_empty() {
            let shown: VecSet<_> = page.rows.iter().map(|row| (&*row.template.node, &*row.template.channel)).collect();
            page.head.calibrated.retain(|sensor| sensor.split_once(':').is_some_and(|key| shown.contains(&key)));
            self.calibrated.extend(page.head.calibrated.iter().cloned());
        }
        Ok(Some(page))
    }

    /// Drops the rows of sensors that a wildcard matches, and whose readings are all struck up to the period's end.
    async fn drop_emptied(&mut self, rows: &mut Vec<PageRow>) {
        if !self.selection.has_wildcard() {
            return;
        }
        for sensor in rows.iter().filter(|row| row.template.struck.is_some()).map(|row| name(&row.template)) {
            if self.emptied.contains_key(&sensor) {
                continue;
            }
            let all = endpoints::HISTORY.with("pattern", &sensor).with("since", Timestamp::UNIX_EPOCH);
            let all = self.client.get(&all.with("until", rfc3339(self.period.end)).with("every", "1y"), TIMEOUT).await;
            let is_emptied =
                all.is_ok_and(|all| !all.rows.is_empty() && !all.rows.iter().any(HistoryRow::has_readings));
            self.emptied.insert(sensor, is_emptied);
        }
        rows.retain(|row| row.template.struck.is_none() || !self.emptied[&name(&row.template)]);
    }

    /// After the last page: the gaps, and the notes on them and on calibrations.
    pub(crate) async fn omissions(&mut self) -> (Vec<Gap>, Vec<String>) {
        if !self.has_rows {
            return Default::default();
        }

        // A sensor without rows may have its readings where nobody could be asked.
        if self.gaps.can_have_any() && self.pages.silent.is_empty() {
            let latest = endpoints::READINGS.with("pattern", &self.selection.pattern);
            let latest = self.client.get(&latest, TIMEOUT).await;
            for row in
                latest.iter().flat_map(|latest| &latest.readings).filter(|row| self.selection.includes_reading(row))
            {
                self.gaps.expect(&row.node, &row.channel);
            }
        }

        self.emptied.retain(|_, is_emptied| *is_emptied);
        let mut gaps = self.gaps.list();
        gaps.retain(|gap| !self.emptied.contains_key(&gap.sensor));

        let mut notes = gap_notes(&gaps);
        if !self.emptied.is_empty() {
            let sensors = first_few(self.emptied.keys(), LISTED_MAX);
            notes.push(format!("all readings of {sensors} were renamed or struck out; `get --struck` lists them"));
        }
        if !self.calibrated.is_empty() {
            let sensors = first_few(&self.calibrated, LISTED_MAX);
            notes.push(format!("values of {sensors} are raw; `fuse` and alarms apply their calibration"));
        }
        (gaps, notes)
    }

    /// Reports an incomplete result, and for people also struck readings and an empty result.
    pub(super) async fn conclude(&self, is_for_people: bool) -> Result<(), CliError> {
        if is_for_people && self.struck > 0 {
            print_note(&format!("struck readings: {}; `get --since TIME --struck` shows their values", self.struck));
        }
        if !self.pages.silent.is_empty() {
            print_note(&format!("missing from the history: readings of {}", self.pages.missing()));
            return Err(CliError::silent(Kind::Unreachable));
        }
        if self.has_rows || self.note_cut_summary().await || !is_for_people {
            return Ok(());
        }

        let pattern = &self.selection.pattern;
        let (what, hint) = match self.selection.room() {
            Some(room) => (format!("in the room {room}"), String::new()),
            None => (format!("that matches {pattern}"), suggestions(self.client, pattern).await),
        };
        // A note names readings that may exist elsewhere.
        let claim = if self.pages.notes.is_empty() { "was measured" } else { "is known" };
        print_note(&format!("nothing {what} {claim} in that time{hint}"));
        Ok(())
    }

    /// Says so if the period begins within an hour of which only summaries are left.
    async fn note_cut_summary(&self) -> bool {
        let hour = rfc3339(Span::Hour.start(self.period.start));
        let before = endpoints::HISTORY.with("pattern", &self.selection.pattern).with("since", &hour).with("limit", 1);
        let before = self.client.get(&before.with("until", rfc3339(self.period.start)), TIMEOUT).await;
        let is_cut = before.is_ok_and(|page| page.rows.iter().any(|row| row.count.is_some()));
        if is_cut {
            print_note(&format!("only summaries are left of that time; ask with --since {}", time::second(&hour)));
        }
        is_cut
    }
}

fn name(row: &HistoryRow) -> String {
    format!("{}:{}", row.node, row.channel)
}

/// Prints notes, unless the output is a JSON document.
pub(crate) fn print_notes(format: Format, notes: &[String]) {
    if format != Format::Json {
        output::print_notes(notes);
    }
}

/// A note for each set of sensors that have the same gaps.
pub(crate) fn gap_notes(gaps: &[Gap]) -> Vec<String> {
    let mut notes = GapNotes::default();
    for gap in gaps {
        notes.add(gap.clone());
    }
    notes.finish()
}

/// Makes [`gap_notes`] while holding the gaps of only one sensor.
#[derive(Default)]
pub(crate) struct GapNotes {
    by_times: BTreeMap<String, Vec<String>>,
    of_last_sensor: Vec<Gap>,
}

impl GapNotes {
    pub(crate) fn add(&mut self, gap: Gap) {
        if self.of_last_sensor.first().is_some_and(|first| first.sensor != gap.sensor) {
            self.end_sensor();
        }
        self.of_last_sensor.push(gap);
    }

    fn end_sensor(&mut self) {
        let own = std::mem::take(&mut self.of_last_sensor);
        let Some(first) = own.first() else { return };
        let times = own.iter().map(|gap| format!("from {} to {}", time::second(&gap.from), time::second(&gap.until)));
        self.by_times.entry(first_few(times, LISTED_MAX)).or_default().push(first.sensor.clone());
    }

    pub(crate) fn finish(mut self) -> Vec<String> {
        self.end_sensor();
        let by_times = self.by_times;

        let mut notes = Vec::new();
        for (times, sensors) in by_times.iter().take(LISTED_MAX) {
            notes.push(format!("no usable readings of {}, at least {times}", first_few(sensors, LISTED_MAX)));
        }
        if by_times.len() > LISTED_MAX {
            notes.push(format!(
                "also with gaps: {}",
                first_few(by_times.values().skip(LISTED_MAX).flatten(), LISTED_MAX)
            ));
        }
        notes
    }
}
