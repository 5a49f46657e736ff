//! A row of the history in the types of the core. This is the one place that turns rows back into readings.

use sensorctl_api::Time;
use sensorctl_api::history_page::PageRow;
use sensorctl_api::kinds::SummaryKind;
use sensorctl_api::model::HistoryRow;
use sensorctl_core::data::state::entry::Key;
use sensorctl_formats::parse_quality;
use sensorctl_fusion::estimate::negligible_shift;
use sensorctl_fusion::partial::Sensor;
use sensorctl_series::Quantity;
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::fault::Fault;
use sensorctl_values::reading::note::Note;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

/// A reading, or the summary of a span.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub region: RegionId,
    pub sensor: Sensor,
    /// For a summary: its mean, or a counter's last value, timestamped with the start of the span.
    pub reading: Reading,
    /// The least and the greatest value of a summary.
    pub extremes: [Option<f64>; 2],
    last: Option<f64>,
    /// Until when the last value of a summary holds.
    pub(super) valid_until: Option<Wall>,
}

impl Record {
    /// `None` if it has no readings, or a name cannot be read.
    pub(super) fn of(PageRow { time, value, template: row }: &PageRow) -> Option<Self> {
        if !row.has_readings() {
            return None;
        }

        // A summary covers only usable readings, unless 0.1.0 made it. It is marked if most readings are.
        let is_marked = row.marked.zip(row.count).is_some_and(|(marked, count)| marked > count / 2);
        let value =
            if matches!(row.summary, Some(SummaryKind::Increase | SummaryKind::Sum)) { row.last } else { *value };
        let spikes = value.and_then(|mean| spikes_in_mean(row, mean));
        let quality = match parse_quality(row.quality.as_str()) {
            Some(Quality::Bad) => Quality::Bad,
            _ if spikes.is_some() => Quality::Uncertain,
            Some(Quality::Uncertain) if is_marked || row.excluded.is_none() => Quality::Uncertain,
            _ => Quality::Good,
        };

        let note = if quality == Quality::Good { None } else { spikes.or_else(|| row.note.clone()) };

        Some(Self {
            region: RegionId::new(&row.region).ok()?,
            sensor: Sensor { node: NodeId::new(&row.node).ok()?, channel: Channel::new(&row.channel).ok()? },
            reading: Reading {
                value,
                unit: row.unit.clone(),
                sigma: row.sigma,
                quality,
                note,
                interval_s: row.interval_s,
                quantity: row.quantity.map(Quantity::name),
                ..Reading::new(0.0, *time)
            },
            extremes: [row.min, row.max],
            last: row.last.or(value),
            valid_until: row.valid_until.as_ref().and_then(Time::wall),
        })
    }

    /// Adds the sensor metadata that the history omits, from the sensor's newest reading.
    pub(super) fn complete(&mut self, newest: &Reading) {
        let reading = &mut self.reading;
        reading.interval_s = reading.interval_s.or(newest.interval_s);
        reading.step = newest.step;
        reading.device.clone_from(&newest.device);
        reading.machine = newest.machine;
        // Imported readings have no quantity, and neither have those that 0.1.3 or older stored.
        if reading.quantity.is_none() {
            reading.quantity.clone_from(&newest.quantity);
        }
        // A span without a value has no unit. Fill it in, or the record would form a separate group.
        if reading.value.is_none() && reading.unit.is_none() {
            reading.unit.clone_from(&newest.unit);
        }
    }

    /// Whether the last value of a summary holds beyond this time.
    pub(crate) fn is_valid_after(&self, time: Wall) -> bool {
        self.valid_until.is_some_and(|end| end > time)
    }

    /// The key of its sensor.
    pub(super) fn key(&self) -> Key {
        Key::new(self.sensor.node.clone(), self.sensor.channel.clone())
    }

    /// Its last value, as a reading of this time.
    pub(crate) fn last_at(&self, time: Wall) -> Reading {
        Reading { value: self.last, time, ..self.reading.clone() }
    }
}

/// The part of a summary's note that counts its spikes, if they may have moved its mean noticeably. Live estimates left
/// them out.
fn spikes_in_mean(row: &HistoryRow, mean: f64) -> Option<String> {
    let marked = row.marked? as f64;
    let others = (row.count? as f64 - marked).max(1.0);
    let [below, above] = [mean - row.min?, row.max? - mean];

    // At worst all spikes lie at one extreme. The mean of the other readings is not beyond the opposite one.
    let shift = |spike: f64, opposite: f64| (spike * marked / others).min(opposite);
    if shift(above, below).max(shift(below, above)) <= negligible_shift(mean, row.unit.as_deref()) {
        return None;
    }
    Note::parts(row.note.as_deref()?).find(|part| part.fault() == Some(Fault::Spike)).map(|part| part.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The note of a mean of `count` readings at `level`, of which some have this mark and the value `spike`.
    fn note_of(mark: &str, unit: &str, level: f64, (marked, spike): (u64, f64), count: u64) -> Option<String> {
        let mean = level + (spike - level) * marked as f64 / count as f64;
        let row = HistoryRow {
            time: "2026-01-01T00:00:00Z".into(),
            region: "main".into(),
            node: "gw-1".into(),
            channel: "temp".into(),
            value: Some(mean),
            unit: Some(unit.into()),
            min: Some(level.min(spike)),
            max: Some(level.max(spike)),
            quality: "good".into(),
            note: Some(format!("{mark}: {marked} of {count} marked, and included; 2 replaced by later writes")),
            count: Some(count),
            marked: Some(marked),
            excluded: Some(0),
            ..HistoryRow::default()
        };
        let reading = Record::of(&row.try_into().unwrap()).unwrap().reading;
        assert_eq!((reading.quality.is_good(), reading.usable_value()), (reading.note.is_none(), Some(mean)));
        reading.note
    }

    #[test]
    fn a_few_small_spikes_do_not_mark_an_hour_or_a_day() {
        assert_eq!(note_of("spike", "°C", 5.4, (3, 8.4), 1440), None);
        assert_eq!(note_of("spike", "°C", 5.4, (1, 8.4), 60), None);
        assert_eq!(note_of("spike", "ppb", 30.0, (3, 5.0), 60), None);
        assert_eq!(note_of("drift", "°C", 4.0, (1, 768.0), 12), None);
    }

    #[test]
    fn one_wild_reading_marks_a_mean_that_it_moves() {
        let note = note_of("spike", "°C", 4.0, (1, 768.0), 12);
        assert_eq!(note.as_deref(), Some("spike: 1 of 12 marked, and included"));
        for (count, spike) in [(1440, 4000.0), (8640, 4000.0), (1440, -4000.0)] {
            assert!(note_of("spike", "°C", 4.0, (1, spike), count).is_some(), "{spike} in {count}");
        }
        assert!(note_of("spike", "widgets", 0.01, (1, 5.0), 60).is_some());
    }
}
