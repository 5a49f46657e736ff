//! The rows of `GET /v1/history` that sum up a period: a stored minute or hour (a *rollup*), or a *span* of the length
//! that a request asks for.
//!
//! A row's note says what its value leaves out, and its quality is `uncertain` if the value may mislead.

use std::ops::Range;
use std::time::Duration;

use super::blank;
use crate::history::spacing::Spacing;
use sensorctl_api::history_page::PageRow;
use sensorctl_api::kinds::SummaryKind;
use sensorctl_api::model::HistoryRow;
use sensorctl_api::rfc3339;
use sensorctl_fusion::kind::Kind as Quantity;
use sensorctl_series::{Kind, KindOrigin, Profile, Row, Sample, Source, Summarizer, Summary};
use sensorctl_values::reading::Quality;
use sensorctl_values::reading::note::Note;
use sensorctl_values::time::Wall;

/// Directions whose mean vector is shorter than this cancel each other out, and have no mean.
const RESULTANT_MIN: f64 = 0.001;
/// A counter's increase is uncertain if it reaches back before its span by more than the span's length divided by this.
const REACH_BACK_DIVISOR: u64 = 10;
/// A span that begins or ends within a rollup is uncertain if the rollup is longer than the span divided by this.
const CUT_ROLLUP_DIVISOR: u64 = 100;

/// A stored minute or hour, in place of readings that are no longer kept.
pub(in crate::history) fn stored_row(source: &Source, region: &str, row: &Row, length: Kind) -> PageRow {
    let mut history_row = summary_row(source, region, row, Profile::default(), Notes::default());
    let note = Note::Mean { count: history_row.count.unwrap_or(0), is_hour: length == Kind::Hour };
    history_row.note = Some(history_row.note.map_or_else(|| note.to_string(), |remarks| format!("{note}; {remarks}")));
    PageRow::new(row.from, history_row)
}

/// The length of a [`stored_row`]. `None` for a reading.
pub(crate) fn stored_length(row: &HistoryRow) -> Option<Duration> {
    row.count?;
    let is_hour = matches!(row.note.as_deref().map(Note::parse), Some(Note::Mean { is_hour: true, .. }));
    Some(Duration::from_secs(if is_hour { 3600 } else { 60 }))
}

/// The row of a span. A request may cover only a part of it: from where the `summarizer` begins, up to `until`.
/// `rollup_ms` is the length of the rollups in the span whose samples are pruned, or 0 if there are none.
pub(in crate::history) fn span_row(
    source: &Source,
    region: &str,
    summarizer: &Summarizer,
    spacing: &Spacing,
    span: Range<Wall>,
    until: Wall,
    rollup_ms: u64,
) -> PageRow {
    let end = span.end.min(until);
    let row = summarizer.row(Some(end));
    let length_ms = end.millis_after(row.from).unsigned_abs().max(1);
    let profile = summarizer.profile();

    let is_total = matches!(profile.kind, Quantity::Counter | Quantity::Sum);
    let mut notes = Notes { has_other_ttl: summarizer.has_other_ttl(), ..Notes::default() };
    if let Some(since) = gap_before(summarizer, &row, span.end.millis_after(span.start).unsigned_abs(), length_ms) {
        notes.warn(&format!("across a gap: the increase since {}", rfc3339(since)));
    } else if is_total && row.from > span.start {
        notes.texts.push(format!("only from {} on", rfc3339(row.from)));
    }

    let cuts_rollup = [row.from, end].iter().any(|time| !time.as_millis().is_multiple_of(rollup_ms));
    if rollup_ms > length_ms / CUT_ROLLUP_DIVISOR && cuts_rollup {
        let length = if rollup_ms > 60_000 { "hours" } else { "minutes" };
        notes.warn(&format!("only whole {length} are left, and the span begins or ends within one"));
    }

    // The coverage is the share of the time in which the sensor had a valid value, to four decimals.
    let held_ms = row.detail.unwrap_or_default().held_ms.max(spacing.covered_ms(end));
    let history_row = HistoryRow {
        coverage: Some((held_ms as f64 / length_ms as f64 * 1e4).round().min(1e4) / 1e4),
        inferred_interval_s: spacing.interval_s(),
        valid_until: row.values.as_ref().and(summarizer.valid_until()).map(rfc3339),
        ..summary_row(source, region, &row, profile, notes)
    };
    PageRow::new(span.start, history_row)
}

/// The time of a counter's last value before a span, if readings are missing since, so that the increase includes that
/// of earlier spans. `length_ms` is the requested part of the span.
fn gap_before(summarizer: &Summarizer, row: &Row, span_ms: u64, length_ms: u64) -> Option<Wall> {
    let (before, first) = summarizer.first_step()?;
    let gap_ms = first.millis_after(before).unsigned_abs();
    // The usual time between two readings: the declared one, or else the average in this span.
    let usual_ms = match row.detail?.declared.interval_s {
        Some(seconds) => u64::from(seconds) * 1000,
        None if gap_ms <= summarizer.profile().ttl_ms => return None,
        None => length_ms / row.samples().max(1),
    };
    let reaches_back = row.from.millis_after(before).unsigned_abs() > span_ms / REACH_BACK_DIVISOR;
    (reaches_back && gap_ms > usual_ms + usual_ms / 2).then_some(before)
}

/// The aggregate of a span's readings.
fn summary_row(source: &Source, region: &str, row: &Row, profile: Profile, mut notes: Notes) -> HistoryRow {
    let detail = row.detail.unwrap_or_default();
    let tally = detail.tally.unwrap_or_default();
    let mut history_row = HistoryRow {
        count: Some(0),
        excluded: Some(row.missing),
        struck: (tally.struck > 0).then_some(tally.struck),
        interval_s: detail.declared.interval_s,
        quantity: detail.declared.quantity,
        ..blank(source, region)
    };

    if let Some(values) = &row.values {
        // The mark comes first, as in the note of a reading.
        if let Some((count, mark)) = tally.marked() {
            history_row.marked = Some(count);
            let share = format!("{count} of {} marked, and included", values.count);
            notes.texts.insert(0, Note::Diagnosed(mark, &share).to_string());
            notes.is_uncertain |= count > values.count / 2;
        }

        let (summary, value) = summarize(row, values, profile, &mut notes);
        if notes.has_other_ttl && matches!(summary, SummaryKind::Mean | SummaryKind::Direction) {
            notes.warn("summed up with another ttl, and only hours are left");
        }
        history_row = HistoryRow {
            summary: Some(summary),
            value,
            count: Some(values.count),
            min: Some(values.min),
            max: Some(values.max),
            last: Some(values.last),
            unit: values.unit.as_deref().map(str::to_owned),
            sigma: values.sigma,
            ..history_row
        };
    }

    notes.add_omissions(row);
    if detail.is_approximate {
        notes.warn("summed up by an older version, which counted all readings alike");
    }

    let quality = match history_row.value {
        None => Quality::Bad,
        Some(_) if notes.is_uncertain => Quality::Uncertain,
        Some(_) => Quality::Good,
    };
    let note = (!notes.texts.is_empty()).then(|| notes.texts.join("; "));
    HistoryRow { quality: quality.into(), note, ..history_row }
}

/// What goes into the note and the quality of a row.
#[derive(Default)]
struct Notes {
    texts: Vec<String>,
    is_uncertain: bool,
    /// See [`Summarizer::has_other_ttl`].
    has_other_ttl: bool,
}

impl Notes {
    /// Adds a text that makes the row uncertain.
    fn warn(&mut self, text: &str) {
        self.texts.push(text.to_owned());
        self.is_uncertain = true;
    }

    /// Names the readings that do not count in a row's value.
    fn add_omissions(&mut self, row: &Row) {
        let tally = row.detail.unwrap_or_default().tally.unwrap_or_default();
        if row.missing > 0 {
            self.texts.push(format!("{} left out: not good, or in a unit that does not convert", row.missing));
        }
        if let Some((least, greatest)) = tally.uncertain_range {
            self.texts.push(format!("the uncertain ones range from {least:?} to {greatest:?}"));
        }
        if tally.replaced > 0 {
            self.texts.push(format!("{} replaced by later writes", tally.replaced));
        }
        if tally.struck > 0 {
            self.texts.push(format!("{} {}", tally.struck, Sample::STRUCK_NOTE));
        }
    }
}

/// How a row's values are summed up, as the API names it, and the result. That depends on the channel's kind.
fn summarize(row: &Row, values: &Summary, profile: Profile, notes: &mut Notes) -> (SummaryKind, Option<f64>) {
    const SET_KIND: &str = "set kind = \"counter\", or \"sum\" if each value is the amount of its interval";
    let detail = row.detail.unwrap_or_default();
    let tally = detail.tally.unwrap_or_default();
    let is_switch = values.unit.is_none()
        && profile.kind_origin != KindOrigin::Declared
        && Quantity::by_values([values.min, values.max]) == Quantity::State
        && (0.0..=1.0).contains(&values.mean);

    match profile.kind {
        Quantity::Sum => {
            if tally.sum.is_none() {
                notes.warn("estimated from means that were stored before the channel was a sum");
            }
            (SummaryKind::Sum, without_noise(tally.sum.unwrap_or(values.mean * values.count as f64)))
        }
        Quantity::Counter => {
            if tally.falls > 0 && profile.kind_origin == KindOrigin::Guessed {
                notes.warn(&format!("falls: {}, taken for resets of a counter; {SET_KIND}", tally.falls));
            } else if tally.falls > 0 {
                notes.texts.push(format!("resets: {}", tally.falls));
            }
            (SummaryKind::Increase, row.increase().and_then(without_noise))
        }
        _ if profile.turn(values.unit.as_deref()).is_some() => {
            if detail.resultant < RESULTANT_MIN {
                notes.warn("the directions cancel each other out");
                return (SummaryKind::Direction, None);
            }
            (SummaryKind::Direction, Some(values.mean))
        }
        kind if is_switch || kind == Quantity::State => (SummaryKind::Share, Some(values.mean)),
        _ => (SummaryKind::Mean, Some(values.mean)),
    }
}

/// Sums and differences of decimal fractions have floating-point noise in their last digits.
fn without_noise(number: f64) -> Option<f64> {
    format!("{number:.9}").parse().ok()
}
