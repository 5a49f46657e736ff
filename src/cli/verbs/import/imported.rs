//! The readings of a table in memory, to compare stored ones with them.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::num::NonZeroU32;

use jiff::Timestamp;

use crate::verbs::import::conflicts::hash;
use crate::verbs::import::source::Source;
use sensorctl_api::kinds::ReadingQuality;
use sensorctl_api::model::HistoryRow;
use sensorctl_formats::logger::LoggerError;
use sensorctl_series::Declared;
use sensorctl_values::id::Channel;
use sensorctl_values::lookup::Lookup;
use sensorctl_values::reading::Quality;
use sensorctl_values::reading::note::Note;

/// The readings of each channel.
pub(super) struct Imported(Lookup<String, Column>);

struct Column {
    declared: Declared,
    /// In the order of time.
    entries: Vec<Entry>,
    /// The position after the entry that was last found.
    next: Cell<usize>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    time_ms: i64,
    /// See [`bits`].
    value: u64,
    /// See [`details`].
    details: u32,
    /// See [`unit_hash`].
    unit: Option<NonZeroU32>,
}

/// How a stored row relates to a table.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    /// The table has this value, at this position among the rows of its channel. If the reading `is_identical`,
    /// writing it again would change nothing.
    Same { index: usize, is_identical: bool },
    /// The table has another value for its time.
    Different,
    /// The table has nothing for its time, which lies between the first and the last row of its channel.
    Lacking,
    /// The table does not cover its channel and time.
    Absent,
    /// It is a rollup of one of the table's channels, whose readings can no longer be compared.
    Rollup,
}

impl Imported {
    /// Reads the channels for which `wanted` has a declaration.
    pub(super) fn of(source: &mut Source, wanted: impl Fn(&Channel) -> Option<Declared>) -> Result<Self, LoggerError> {
        // `None` for a channel that is not wanted.
        let mut channels = Lookup::<Channel, Option<Column>>::default();
        source.read(|row| {
            let Ok(row) = row else { return true };
            let index = channels.position(&row.channel).unwrap_or_else(|| {
                let column =
                    wanted(&row.channel).map(|declared| Column { declared, entries: Vec::new(), next: Cell::new(0) });
                channels.insert(row.channel.clone(), column);
                channels.count() - 1
            });
            if let Some(column) = channels.value_at(index) {
                let reading = &row.reading;
                let is_usable = reading.quality.is_usable(reading.note.as_deref());
                let details = details(reading.value, reading.unit.as_deref(), reading.sigma, is_usable);
                let unit = unit_hash(reading.value, reading.unit.as_deref());
                column.entries.push(Entry { time_ms: row.time_ms, value: bits(reading.value), details, unit });
            }
            true
        })?;

        let mut sorted = Lookup::default();
        for index in 0..channels.count() {
            if let Some(mut column) = channels.value_at(index).take() {
                column.entries.sort_unstable();
                column.entries.dedup_by_key(|entry| (entry.time_ms, entry.value));
                sorted.insert(channels.items()[index].0.to_string(), column);
            }
        }
        Ok(Self(sorted))
    }

    pub(super) fn channels(&self) -> impl Iterator<Item = &str> {
        self.0.items().iter().map(|(channel, _)| channel.as_str())
    }

    /// The number of readings, of which no two have the same channel and time.
    pub(super) fn count(&self) -> usize {
        self.columns().map(|column| column.entries.len()).sum()
    }

    /// The number of readings of one channel.
    pub(super) fn count_of(&self, channel: &str) -> usize {
        self.0.get(channel).map_or(0, |column| column.entries.len())
    }

    /// Compares only the numbers of these channels, whose units the gateway may replace.
    pub(super) fn ignore_units(&mut self, channels: &BTreeSet<String>) {
        for channel in channels {
            if let Some(column) = self.0.get_mut(channel) {
                column.entries.iter_mut().for_each(|entry| entry.unit = None);
            }
        }
    }

    /// What the table has for a stored reading with this time and value, and the other fields of `row`.
    pub(super) fn compare(&self, time_ms: i64, value: Option<f64>, row: &HistoryRow) -> Comparison {
        let Some(column) = self.0.get(row.channel.as_str()) else { return Comparison::Absent };
        let Column { declared, entries, .. } = column;
        let unit = unit_hash(value, row.unit.as_deref());
        match column.position(time_ms) {
            Some(index) if entries[index].value == bits(value) && entries[index].may_have_unit(unit) => {
                let is_identical = row.count.is_none()
                    && (declared.interval_s, declared.kind) == (row.interval_s, row.kind)
                    && entries[index].details == details(value, row.unit.as_deref(), row.sigma, arrived_usable(row));
                Comparison::Same { index, is_identical }
            }
            _ if row.count.is_some() => Comparison::Rollup,
            Some(_) => Comparison::Different,
            None if column.covers(time_ms) => Comparison::Lacking,
            None => Comparison::Absent,
        }
    }

    /// The table's time range, with an exclusive end.
    pub(super) fn span(&self) -> Option<(Timestamp, Timestamp)> {
        let first = self.columns().filter_map(|column| column.entries.first()).min()?.time_ms;
        let last = self.columns().filter_map(|column| column.entries.last()).max()?.time_ms;
        Timestamp::from_millisecond(first).ok().zip(Timestamp::from_millisecond(last + 1).ok())
    }

    fn columns(&self) -> impl Iterator<Item = &Column> {
        self.0.items().iter().map(|(_, column)| column)
    }
}

impl Entry {
    /// False only if both units are known and differ.
    fn may_have_unit(&self, unit: Option<NonZeroU32>) -> bool {
        self.unit.zip(unit).is_none_or(|(own, other)| own == other)
    }
}

impl Column {
    fn covers(&self, time_ms: i64) -> bool {
        let ends = self.entries.first().zip(self.entries.last());
        ends.is_some_and(|(first, last)| (first.time_ms..=last.time_ms).contains(&time_ms))
    }

    /// The entry of this time. There is one at most, since conflicts are refused or skipped.
    fn position(&self, time_ms: i64) -> Option<usize> {
        // Stored readings come in the order of time, so most need no search.
        let mut index = self.next.get();
        if self.entries.get(index).is_none_or(|entry| entry.time_ms != time_ms) {
            index = self.entries.binary_search_by_key(&time_ms, |entry| entry.time_ms).ok()?;
        }
        self.next.set(index + 1);
        Some(index)
    }
}

/// A number for equality checks. Adding zero makes -0 the same as 0.
fn bits(value: Option<f64>) -> u64 {
    value.map_or(f64::NAN, |value| value + 0.0).to_bits()
}

/// A hash of what a correction can change besides the value. The gateway fills in the unit of a reading without one.
fn details(value: Option<f64>, unit: Option<&str>, sigma: Option<f64>, is_usable: bool) -> u32 {
    hash((value.and(unit), bits(sigma), is_usable)) as u32
}

/// A hash of the unit of a value, if there are both. The same number in another unit is another value.
fn unit_hash(value: Option<f64>, unit: Option<&str>) -> Option<NonZeroU32> {
    NonZeroU32::new(hash(value.and(unit)?) as u32 | 1)
}

/// Whether a stored reading is usable, or has only a mark of the gateway's diagnosis that writing it again leaves.
fn arrived_usable(row: &HistoryRow) -> bool {
    if row.quality != ReadingQuality::Uncertain {
        return row.is_good();
    }
    let note = row.note.as_deref();
    Quality::Uncertain.is_usable(note) || note.map(Note::parse).is_some_and(Note::depends_on_other_readings)
}
