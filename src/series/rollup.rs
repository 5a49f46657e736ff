//! Rolls samples up into minutes, and minutes into hours.
//!
//! Hours are always made from minutes, so that they are the same whether the samples are still there or not.

use super::summarizer::Summarizer;
use super::{Profile, Row, Sample, Span, numbers};
use sensorctl_fusion::kind::Kind;

/// Rolls up sorted samples. Values hold for the default `ttl`.
pub fn rows(samples: &[Sample], span: Span) -> Vec<Row> {
    rows_by(samples, span, Profile::default())
}

/// Rolls up sorted rows: hours from minutes. Rows of the same minute are merged, so late readings can be added to a row
/// whose samples are gone.
pub fn coarser(rows: &[Row], span: Span) -> Vec<Row> {
    coarser_by(rows, span, Profile::default())
}

/// [`rows`] for a channel with this profile.
pub fn rows_by(samples: &[Sample], span: Span, profile: Profile) -> Vec<Row> {
    let minute = |sample: &Sample| Span::Minute.start(sample.time);
    let chunks = || samples.chunk_by(|a, b| minute(a) == minute(b));
    let mut minutes: Vec<Row> = Vec::with_capacity(chunks().count());

    // The sample of the last row, if the next row may be a copy with another time and value.
    let mut model: Option<&Sample> = None;
    for samples in chunks() {
        let first = &samples[0];
        let is_plain = samples.len() == 1 && first.value.is_some() && first.quality.is_good() && first.note.is_none();
        if is_plain && model.is_some_and(|model| model.unit == first.unit && model.declared == first.declared) {
            repeat_last(&mut minutes, first);
            continue;
        }

        let mut summarizer = Summarizer::new(profile, minute(first));
        for sample in samples {
            summarizer.add(&Row::from(sample));
        }
        let profile = summarizer.profile();
        minutes.push(rounded(summarizer.row(None), Span::Minute, profile));
        let is_model = is_plain && profile.kind != Kind::Counter && profile.turn(first.unit.as_deref()).is_none();
        model = is_model.then_some(first);
    }

    match span {
        Span::Minute => minutes,
        Span::Hour => coarser_by(&minutes, Span::Hour, profile),
    }
}

/// Appends the row of a minute with a single sample, by copying the previous row of that kind. Most rows of data
/// loggers are like this.
fn repeat_last(minutes: &mut Vec<Row>, sample: &Sample) {
    minutes.extend_from_within(minutes.len() - 1..);
    if let Some(Row { from, values: Some(values), detail: Some(detail), .. }) = minutes.last_mut()
        && let Some(value) = sample.value
    {
        *from = Span::Minute.start(sample.time);
        detail.first_ms = sample.time.as_millis() - from.as_millis();
        detail.last_ms = detail.first_ms;
        values.min = value;
        values.max = value;
        values.mean = value;
        values.last = value;
        values.sigma = sample.sigma;
    }
}

/// [`coarser`] for a channel with this profile.
pub fn coarser_by(rows: &[Row], span: Span, profile: Profile) -> Vec<Row> {
    let joined = rows.chunk_by(|a, b| span.start(a.from) == span.start(b.from)).map(|rows| {
        let mut summarizer = Summarizer::new(profile, span.start(rows[0].from));
        for row in rows {
            summarizer.add(row);
        }
        rounded(summarizer.row(None), span, summarizer.profile())
    });
    joined.collect()
}

/// A row as it is stored: with its mean rounded as [`crate::Summary::mean`] says, and without what only counters need.
fn rounded(mut row: Row, span: Span, profile: Profile) -> Row {
    if span == Span::Minute
        && let Some(detail) = &mut row.detail
    {
        // Nothing finer is there to compute a minute again, so these would only take room.
        detail.ttl_ms = 0;
        detail.gap_minutes = 0;
    }
    let (Some(values), Some(detail)) = (&mut row.values, &mut row.detail) else { return row };

    let places = numbers::places([values.min, values.max, values.last].iter());
    let more_places = match (places, span) {
        (Some(0), _) => 3,
        (_, Span::Minute) => 1,
        (_, Span::Hour) => 2,
    };
    let mean = places.and_then(|places| numbers::rounded(values.mean, places + more_places)).unwrap_or(values.mean);
    values.mean = if detail.resultant == 1.0 && (values.min..=values.max).contains(&values.mean) {
        mean.clamp(values.min, values.max)
    } else {
        profile.turn(values.unit.as_deref()).map_or(mean, |turn| mean % turn)
    };

    if profile.kind != Kind::Counter {
        detail.counts = false;
        detail.first = 0.0;
        detail.resets = 0.0;
    }
    if let Some(tally) = &mut detail.tally {
        let needs_sum = matches!(profile.kind, Kind::Counter | Kind::Sum) && values.min != values.max;
        tally.sum = if needs_sum { tally.sum.map(without_float_error) } else { None };
    }
    detail.resultant = numbers::rounded(detail.resultant, 4).unwrap_or(detail.resultant);
    row
}

/// Rounds away the floating-point error that sums and differences of decimals have.
fn without_float_error(number: f64) -> f64 {
    if number.abs() < 1e-3 { number } else { numbers::rounded(number, 8).unwrap_or(number) }
}
