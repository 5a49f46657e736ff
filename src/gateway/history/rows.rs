//! The rows of `GET /v1/history` that stand for one reading each. Those for a period are in `summary`.

mod summary;

use std::sync::Arc;

use sensorctl_api::history_page::PageRow;
use sensorctl_api::model::HistoryRow;
use sensorctl_fusion::kind::Kind as Quantity;
use sensorctl_series::{KindOrigin, Profile, Sample, Source};
use sensorctl_values::reading::SeriesKind;

pub(crate) use summary::stored_length;
pub(super) use summary::{span_row, stored_row};

/// A row that only names its sensor.
fn blank((node, channel): &Source, region: &str) -> HistoryRow {
    let node = node.as_str().to_owned();
    let channel = channel.written().into_owned();
    HistoryRow { node, region: region.to_owned(), channel, ..HistoryRow::default() }
}

/// Makes the rows of one channel's samples. Most differ only in time and value, so they share the rest as a *template*.
pub(super) struct ReadingRows<'a> {
    source: &'a Source,
    region: String,
    /// The kind that a rule gives the channel.
    kind_by_rule: Option<SeriesKind>,
    /// The newest template, and the sample that it was made from.
    template: Option<(&'a Sample, Arc<HistoryRow>)>,
}

impl<'a> ReadingRows<'a> {
    pub(super) fn new(source: &'a Source, region: String, profile: Profile) -> Self {
        let kind_by_rule = match (profile.kind_origin, profile.kind) {
            (KindOrigin::Rule, Quantity::Amount) => Some(SeriesKind::Amount),
            (KindOrigin::Rule, Quantity::Counter) => Some(SeriesKind::Counter),
            (KindOrigin::Rule, Quantity::Sum) => Some(SeriesKind::Sum),
            _ => None,
        };
        Self { source, region, kind_by_rule, template: None }
    }

    /// The row of a sample. It shares the template of the previous one if only time and value differ.
    pub(super) fn of(&mut self, sample: &'a Sample) -> PageRow {
        let Sample { time, value, sigma, unit, quality, note, declared } = sample;
        self.template.take_if(|(last, _)| {
            last.sigma.map(f64::to_bits) != sigma.map(f64::to_bits)
                || (&last.unit, &last.quality, &last.note, &last.declared) != (unit, quality, note, declared)
        });

        let (_, template) = self.template.get_or_insert_with(|| {
            let template = reading_template(self.source, &self.region, sample);
            (sample, Arc::new(HistoryRow { kind_by_rule: self.kind_by_rule, ..template }))
        });
        PageRow { time: *time, value: *value, template: Arc::clone(template) }
    }
}

fn reading_template(source: &Source, region: &str, sample: &Sample) -> HistoryRow {
    HistoryRow {
        unit: sample.unit.as_deref().map(str::to_owned),
        // The sigma of a tombstone is a flag.
        sigma: if sample.is_struck() { None } else { sample.sigma },
        quality: sample.quality.into(),
        note: sample.note.as_deref().map(str::to_owned),
        struck: sample.is_struck().then_some(1),
        interval_s: sample.declared.interval_s,
        kind: sample.declared.kind,
        quantity: sample.declared.quantity,
        ..blank(source, region)
    }
}
