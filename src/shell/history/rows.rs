//! Turns samples and summaries into the rows of `GET /v1/history`.

use crate::api::model::HistoryRow;
use crate::api::rfc3339;
use sensorctl_core::fusion::kind::Kind as Quantity;
use sensorctl_core::reading::Quality;
use sensorctl_core::series::{Kind, Profile, Row, Sample, Source, Summary};
use sensorctl_core::time::Wall;

/// Directions whose mean vector is shorter than this cancel each other out, and have no mean.
const RESULTANT_MIN: f64 = 0.001;
/// A series is not a counter if it decreases more than once, and in at least one in this many values.
const COUNTER_DECREASE_ONE_IN: u64 = 8;

fn blank((node, channel): &Source, region: &str, time: Wall) -> HistoryRow {
    let node = node.to_string();
    let channel = channel.to_string();
    HistoryRow { time: rfc3339(time), node, region: region.to_owned(), channel, ..HistoryRow::default() }
}

pub(super) fn reading_row(source: &Source, region: &str, sample: &Sample) -> HistoryRow {
    HistoryRow {
        value: sample.value,
        unit: sample.unit.as_deref().map(str::to_owned),
        sigma: sample.sigma,
        quality: sample.quality.as_str().to_owned(),
        note: sample.note.as_deref().map(str::to_owned),
        ..blank(source, region, sample.time)
    }
}

/// A stored minute or hour, in place of readings that are no longer kept.
pub(super) fn stored_row(source: &Source, region: &str, row: &Row, length: Kind) -> HistoryRow {
    let mut history_row = summary_row(source, region, row, Profile::default(), None, None);
    let length = if length == Kind::Hour { "hour" } else { "minute" };
    let count = history_row.count.unwrap_or(0);
    let note = format!("no reading: the mean of {count} in this {length}, which are no longer kept");
    history_row.note = Some(history_row.note.map_or_else(|| note.clone(), |more| format!("{note}; {more}")));
    history_row
}

/// The aggregate of a span's readings.
pub(super) fn summary_row(
    source: &Source,
    region: &str,
    row: &Row,
    profile: Profile,
    valid_until: Option<Wall>,
    length_ms: Option<u64>,
) -> HistoryRow {
    let detail = row.detail.unwrap_or_default();
    let tally = detail.tally.unwrap_or_default();
    let mut notes = Notes::default();
    let mut history_row = HistoryRow { count: Some(0), excluded: Some(row.missing), ..blank(source, region, row.from) };
    history_row.coverage =
        length_ms.map(|length| (detail.held_ms as f64 / length.max(1) as f64 * 1e4).round().min(1e4) / 1e4);
    if let Some(values) = &row.values {
        // The mark comes first, as in the note of a reading.
        if let Some((count, mark)) = tally.marked() {
            history_row.marked = Some(count);
            notes.texts.push(format!("{mark}: {count} of {} marked, and included", values.count));
            notes.is_uncertain = count > values.count / 2;
        }
        let (summary, value) = summarize(row, values, profile, &mut notes);
        history_row = HistoryRow {
            summary: Some(summary.to_owned()),
            value,
            count: Some(values.count),
            min: Some(values.min),
            max: Some(values.max),
            last: Some(values.last),
            unit: values.unit.as_deref().map(str::to_owned),
            sigma: values.sigma,
            valid_until: valid_until.map(rfc3339),
            ..history_row
        };
    }
    if row.missing > 0 {
        notes.texts.push(format!("{} left out: not good, or in a unit that does not convert", row.missing));
    }
    if let Some((least, greatest)) = tally.doubted {
        notes.texts.push(format!("the uncertain ones range from {least:?} to {greatest:?}"));
    }
    if tally.replaced > 0 {
        notes.texts.push(format!("{} replaced by later writes", tally.replaced));
    }
    if detail.is_approximate {
        notes.warn("summed up by an older version, which counted all readings alike");
    }
    let quality = match history_row.value {
        None => Quality::Bad,
        Some(_) if notes.is_uncertain => Quality::Uncertain,
        Some(_) => Quality::Good,
    };
    let note = (!notes.texts.is_empty()).then(|| notes.texts.join("; "));
    HistoryRow { quality: quality.as_str().to_owned(), note, ..history_row }
}

#[derive(Default)]
struct Notes {
    texts: Vec<String>,
    is_uncertain: bool,
}

impl Notes {
    fn warn(&mut self, text: &str) {
        self.texts.push(text.to_owned());
        self.is_uncertain = true;
    }
}

/// The name of a row's summary, and its value.
fn summarize(row: &Row, values: &Summary, profile: Profile, notes: &mut Notes) -> (&'static str, Option<f64>) {
    const SET_KIND: &str = "if each value is the amount of its interval, set kind = \"sum\"";
    let detail = row.detail.unwrap_or_default();
    let tally = detail.tally.unwrap_or_default();
    // Sums and differences of decimal fractions have floating-point noise in their last digits.
    let clean = |number: f64| format!("{number:.9}").parse().ok();
    let is_switch = values.unit.is_none() && Quantity::by_values([values.min, values.max]) == Quantity::State;
    match profile.kind {
        Quantity::Sum => {
            if tally.sum.is_none() {
                notes.warn("estimated from means that were stored before the channel was a sum");
            }
            ("sum", clean(tally.sum.unwrap_or(values.mean * values.count as f64)))
        }
        Quantity::Counter
            if tally.implausible > 1 && tally.falls >= (values.count / COUNTER_DECREASE_ONE_IN).max(2) =>
        {
            notes.warn(&format!("no counter, since it falls {} times; {SET_KIND}", tally.falls));
            ("mean", Some(values.mean))
        }
        Quantity::Counter => {
            if tally.implausible > 0 {
                notes.warn(&format!("it falls or jumps back as no counter does; {SET_KIND}"));
            } else if tally.falls > 0 {
                notes.texts.push(format!("resets: {}", tally.falls));
            }
            ("increase", row.increase().and_then(clean))
        }
        _ if profile.turn(values.unit.as_deref()).is_some() => {
            if detail.resultant < RESULTANT_MIN {
                notes.warn("the directions cancel each other out");
                return ("direction", None);
            }
            ("direction", Some(values.mean))
        }
        kind if is_switch || kind == Quantity::State => ("share", Some(values.mean)),
        _ => ("mean", Some(values.mean)),
    }
}
