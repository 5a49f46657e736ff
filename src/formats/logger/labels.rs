//! Notices several sensors in one channel by a column of labels, such as `probe`, that is no part of the channel's name.
//!
//! Chooses the columns and words the refusal. [`sequence`] examines the times and values of the labelled rows, and
//! [`words`] what a header or a label says.

mod sequence;
mod words;

use std::collections::BTreeMap;
use std::fmt;

use super::cell::{self, Content, DecimalMarks};
use super::header::{self, Header};
use super::rows::{CHANNELS_MAX, has_digit};
use crate::table::Cells;
use crate::{columns, times};
use sequence::{Candidate, Sequence};

/// A column with more labels for one channel counts its rows, or holds free text.
const LABELS_MAX: usize = 1000;
/// A column with more different numbers holds measurements, unless its header says otherwise.
const NUMBERS_MAX: usize = 64;
/// Maximum columns that are examined only for their whole numbers. Each is compared with all others in every row.
const NUMBERED_COLUMNS_MAX: usize = 8;
/// Labels in a message.
const LISTED_MAX: usize = 3;

/// Why a table is not imported without a further option: its labels may be those of several sensors.
#[derive(Clone, Debug, thiserror::Error)]
pub struct MixedLabels {
    /// The likeliest column.
    column: String,
    /// Some of its labels.
    examples: Vec<String>,
}

/// What the cells of each column hold, in the first rows.
pub(super) struct Census {
    columns: Vec<CellCounts>,
}

#[derive(Clone, Default)]
struct CellCounts {
    texts: u64,
    numbers: u64,
    /// The different whole numbers, up to one more than [`NUMBERS_MAX`].
    integers: Vec<f64>,
    has_fractions: bool,
}

/// The columns that may hold labels, and what their rows have shown so far.
#[derive(Default)]
pub(super) struct Labels {
    columns: Vec<LabelColumn>,
    /// One for each column of values.
    quantities: Vec<words::Quantity>,
    /// The numbers of the current row, one for each column of values.
    numbers: Vec<Option<f64>>,
}

struct LabelColumn {
    column: usize,
    /// Whether nothing but its few whole numbers suggests labels.
    is_numbered: bool,
    /// Whether the user has left it out.
    is_ignored: bool,
    /// For each column of values, whether it is compared. The labels themselves are not.
    compared: Vec<bool>,
    by_device: BTreeMap<usize, Sequence>,
    /// The number of channels that its labels would make.
    channels: usize,
}

impl Census {
    pub(super) fn new(width: usize) -> Self {
        Self { columns: vec![CellCounts::default(); width] }
    }

    pub(super) fn add(&mut self, cells: &Cells<'_>, times: &[usize]) {
        for (column, counts) in self.columns.iter_mut().enumerate().filter(|(column, _)| !times.contains(column)) {
            if let Some(value) = cell::short_decimal(cells.bytes(column)) {
                counts.add_number(value);
                continue;
            }

            let text = cells.text(column);
            match cell::read(&text, DecimalMarks::default()) {
                Content::Number { value, .. } => counts.add_number(value),
                Content::Ambiguous(_) => {
                    counts.numbers += 1;
                    counts.has_fractions = true;
                }
                Content::Text { .. } if !is_time(&text) => counts.texts += 1,
                Content::Text { .. } | Content::Switch(_) | Content::Nothing(_) => {}
            }
        }
    }
}

impl CellCounts {
    fn add_number(&mut self, value: f64) {
        self.numbers += 1;
        self.has_fractions |= value.fract() != 0.0;
        if !self.has_fractions && self.integers.len() <= NUMBERS_MAX && !self.integers.contains(&value) {
            self.integers.push(value);
        }
    }

    fn has_few_integers(&self) -> bool {
        !self.has_fractions && (1..=NUMBERS_MAX).contains(&self.integers.len())
    }
}

impl Labels {
    /// Chooses the columns without another role that mostly hold texts, whose names suggest numbered sensors, or that
    /// have a few whole numbers.
    pub(super) fn new(header: &Header, census: &Census) -> Self {
        let roles = &header.columns;
        let mut taken = [&roles.times[..], &header.identifiers].concat();
        taken.extend(roles.keys.iter().map(|key| key.column));
        taken.extend(roles.values.iter().filter_map(|value| value.unit_column));
        taken.extend(roles.unit.into_iter().chain(roles.quality));

        let free = (0..header.names.len()).filter(|column| !taken.contains(column));
        let (named, mut numbered): (Vec<usize>, Vec<usize>) = free.partition(|column| {
            let counts = &census.columns[*column];
            counts.texts > counts.numbers || words::names_sensors(&header.names[*column])
        });
        numbered.retain(|column| census.columns[*column].has_few_integers());
        // A column that is constant in the first rows is the least likely.
        numbered.sort_by_key(|column| census.columns[*column].integers.len() == 1);
        numbered.truncate(NUMBERED_COLUMNS_MAX);

        let is_measured: Vec<bool> = roles.values.iter().map(|value| !words::is_signal(&value.name)).collect();
        let columns = named.iter().chain(&numbered).map(|column| LabelColumn {
            column: *column,
            is_numbered: numbered.contains(column),
            is_ignored: header.ignored.contains(column),
            compared: (roles.values.iter().zip(&is_measured))
                .map(|(value, is_measured)| *is_measured && value.column != *column)
                .collect(),
            by_device: BTreeMap::new(),
            channels: 0,
        });
        let quantities = roles.values.iter().map(words::quantity).collect();
        Self { columns: columns.collect(), quantities, numbers: Vec::new() }
    }

    /// Takes the next cell of the current row's values.
    #[inline]
    pub(super) fn add_cell(&mut self, content: &Content) {
        if !self.columns.is_empty() {
            self.numbers.push(if let Content::Number { value, .. } = content { Some(*value) } else { None });
        }
    }

    /// Ends the current row.
    #[inline]
    pub(super) fn add_row(&mut self, device: usize, time_ms: i64, cells: &Cells<'_>) {
        if !self.columns.is_empty() {
            self.columns.retain_mut(|column| column.add(device, time_ms, cells, &self.numbers));
            self.numbers.clear();
        }
    }

    /// The likeliest column whose labels look like those of several sensors, after all rows.
    pub(super) fn finish(self, names: &[String]) -> Option<MixedLabels> {
        let mut found = Vec::new();
        for labels in &self.columns {
            let header = &names[labels.column];
            let candidate = Candidate { header, is_numbered: labels.is_numbered, quantities: &self.quantities };
            let mixed = labels.by_device.values().find(|sequence| sequence.has_several_sensors(&candidate));
            found.extend(mixed.map(|sequence| (labels, sequence)));
        }

        // Measured integers differ by sensor too. Numbers are therefore named only if no other column explains them.
        let is_explained = found.iter().any(|(labels, _)| labels.is_ignored || !labels.is_numbered);
        if is_explained {
            found.retain(|(labels, _)| !labels.is_ignored && !labels.is_numbered);
            found.sort_by_key(|(labels, _)| columns::is_count(&names[labels.column]));
        } else {
            found.sort_by_key(|(labels, sequence)| (words::has_unit(&names[labels.column]), sequence.label_count()));
        }

        let (LabelColumn { column, .. }, sequence) = found.first()?;
        let column = if names[*column].is_empty() { header::numbered(*column) } else { names[*column].clone() };
        Some(MixedLabels { column, examples: sequence.texts().take(LISTED_MAX).map(str::to_owned).collect() })
    }
}

impl LabelColumn {
    /// Returns false once the column has too many labels to name sensors.
    fn add(&mut self, device: usize, time_ms: i64, cells: &Cells<'_>, numbers: &[Option<f64>]) -> bool {
        let sequence = self.by_device.entry(device).or_default();
        let text = cells.label(self.column);
        if text.is_empty() {
            sequence.add_unlabelled_row();
            return true;
        }

        let known = sequence.label_count();
        sequence.add_row(&text, time_ms, numbers.len());
        for (index, number) in numbers.iter().enumerate() {
            if let Some(number) = number
                && self.compared[index]
            {
                sequence.add_number(index, *number);
            }
        }

        self.channels += (sequence.label_count() - known) * numbers.len();
        let labels_max = if self.is_numbered { NUMBERS_MAX } else { LABELS_MAX };
        // The column itself, and other texts, count among the values here.
        sequence.label_count() <= labels_max && self.channels <= 4 * CHANNELS_MAX
    }
}

impl fmt::Display for MixedLabels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let column = &self.column;
        let examples: Vec<String> = self.examples.iter().map(|label| format!("{:?}", format!("{label:.40}"))).collect();
        write!(
            f,
            "its values differ by the column {column} ({}), and would go to one channel; nothing was written. \
             For several sensors, pass --sensor-column {column:?}; for one sensor, pass --one-sensor",
            examples.join(", ")
        )
    }
}

fn is_time(text: &str) -> bool {
    has_digit(text) && (times::is_time_of_day(text) || times::is_date(text))
}

#[cfg(test)]
mod tests;
