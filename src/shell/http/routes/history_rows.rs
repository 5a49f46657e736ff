//! Turns samples and summaries into the rows of `GET /v1/history`.

use crate::api::model::HistoryRow;
use crate::api::rfc3339;
use sensorctl_core::fusion::kind::Kind as Quantity;
use sensorctl_core::reading::Quality;
use sensorctl_core::series::{Kind, Profile, Row, Sample, Source};
use sensorctl_core::time::Wall;

/// Directions whose mean vector is shorter than this cancel each other out, and have no mean.
const RESULTANT_MIN: f64 = 0.001;

fn blank((node, channel): &Source, region: &str, time: Wall) -> HistoryRow {
    let (node, channel) = (node.to_string(), channel.to_string());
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
pub(super) fn stored_row(source: &Source, region: &str, row: Row, length: Kind) -> HistoryRow {
    let mut shown = summary_row(source, region, row, Profile::default(), None);
    let (length, count) = (if length == Kind::Hour { "hour" } else { "minute" }, shown.count.unwrap_or(0));
    let note = format!("no reading: the mean of {count} in this {length}, which are no longer kept");
    shown.note = Some(shown.note.map_or_else(|| note.clone(), |more| format!("{note}; {more}")));
    shown
}

/// What the readings of a span come to.
pub(super) fn summary_row(
    source: &Source,
    region: &str,
    row: Row,
    profile: Profile,
    valid_until: Option<Wall>,
) -> HistoryRow {
    let (detail, increase) = (row.detail.unwrap_or_default(), row.increase());
    let mut notes = Vec::new();
    if row.missing > 0 {
        notes.push(format!("{} left out: not good, or in a unit that does not convert", row.missing));
    }
    if detail.is_approximate {
        notes.push("summed up by an older version, which counted all readings alike".to_owned());
    }
    let mut shown = HistoryRow { count: Some(0), excluded: Some(row.missing), ..blank(source, region, row.from) };
    if let Some(values) = row.values {
        let is_switch = values.unit.is_none() && Quantity::by_values([values.min, values.max]) == Quantity::State;
        let (summary, value) = match profile.kind {
            // Differences of decimal fractions end in noise.
            Quantity::Counter => ("increase", increase.and_then(|increase| format!("{increase:.9}").parse().ok())),
            _ if profile.turn(values.unit.as_deref()).is_some() => {
                notes.extend(
                    (detail.resultant < RESULTANT_MIN).then(|| "the directions cancel each other out".to_owned()),
                );
                ("direction", Some(values.mean).filter(|_| detail.resultant >= RESULTANT_MIN))
            }
            kind if is_switch || kind == Quantity::State => ("share", Some(values.mean)),
            _ => ("mean", Some(values.mean)),
        };
        (shown.summary, shown.value, shown.count) = (Some(summary.to_owned()), value, Some(values.count));
        (shown.min, shown.max, shown.last) = (Some(values.min), Some(values.max), Some(values.last));
        (shown.unit, shown.sigma, shown.valid_until) =
            (values.unit.map(Into::into), values.sigma, valid_until.map(rfc3339));
    }
    let quality = match (shown.value, detail.is_approximate) {
        (None, _) => Quality::Bad,
        (Some(_), true) => Quality::Uncertain,
        (Some(_), false) => Quality::Good,
    };
    HistoryRow { quality: quality.as_str().to_owned(), note: (!notes.is_empty()).then(|| notes.join("; ")), ..shown }
}
