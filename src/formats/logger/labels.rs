//! Notices several sensors in one channel by a column of labels, such as `probe`, that is no part of the channel's name.
//!
//! Two things must hold. The labels take turns, as sensors do that report independently; a state or a remark takes the
//! place of the others for a while. And a value is closer to the last one with its label than to the one just before it.

use std::collections::BTreeMap;
use std::fmt;

use super::cell::{self, Content, DecimalMarks};
use super::header::{self, Header};
use super::rows::{CHANNELS_MAX, has_digit};
use crate::table::Cells;
use crate::{columns, times, value};

/// A column with more labels for one channel counts its rows, or holds free text.
const LABELS_MAX: usize = 1000;
/// A column `id` with more numbers than this may count rows, and begin again.
const IDS_MAX: usize = 16;
/// Labels in a message.
const LISTED_MAX: usize = 3;
/// Words in the headers of columns that describe a row.
const DESCRIPTIVE_HEADERS: &str = "state status mode action trigger reason alarm event remark remarks comment comments note notes condition \
    conditions weather wind dir direction day weekday shift tariff zustand modus bemerkung kommentar richtung windrichtung";
/// Labels that are states, besides those of switches.
const STATES: &str = "idle running stopped standby heating cooling defrost charging discharging \
    high low day night morning evening am pm";
/// Headers of columns that name sensors, also by numbers, besides those that end in `id`.
const SENSOR_HEADERS: &str = "probe logger sensor device channel ch pin address fühler";
/// Headers of values that depend on the receiver, and say nothing about the sensor.
const SIGNAL_HEADERS: &str = "rssi snr lqi linkquality";

/// Why a table is not imported without a further option: its labels may be those of several sensors.
#[derive(Clone, Debug, thiserror::Error)]
pub struct MixedLabels {
    /// The columns, the likeliest first.
    columns: Vec<String>,
    /// Some labels of the first.
    examples: Vec<String>,
}

/// How many cells of each column hold a text or a number, in the first rows.
pub(super) struct Census {
    texts: Vec<u64>,
    numbers: Vec<u64>,
}

/// The columns that may hold labels, and what their rows have shown so far.
#[derive(Default)]
pub(super) struct Labels {
    columns: Vec<LabelColumn>,
    /// The numbers of the current row, one for each column of values.
    numbers: Vec<Option<f64>>,
}

struct LabelColumn {
    column: usize,
    /// For each column of values, whether it is compared. The labels themselves are not.
    compared: Vec<bool>,
    by_device: BTreeMap<usize, Sequence>,
    /// The number of channels that its labels would make.
    channels: usize,
}

/// The labelled rows of one device.
#[derive(Default)]
struct Sequence {
    labels: Vec<Label>,
    positions: BTreeMap<String, usize>,
    rows: u64,
    /// The position of the last row's label.
    current: usize,
    /// The time between the last two rows, and the number of rows that were about as far apart as the two before.
    step_ms: u64,
    even_steps: u64,
    /// How often an earlier label has come back.
    returns: u64,
    /// How many of these rows came right after the one before, as when a script reads its sensors in one go.
    prompt_returns: u64,
    /// One for each column of values.
    distances: Vec<Distances>,
}

struct Label {
    text: String,
    rows: u64,
    first_ms: i64,
    last_ms: i64,
    /// The time between its last two rows.
    pause_ms: Option<u64>,
    /// How often it has come back without a longer pause than before, and with one.
    on_schedule: u64,
    late: u64,
    /// Its last number in each column of values.
    values: Vec<Option<f64>>,
}

/// Sums over the numbers of a column that follow a number with another label.
#[derive(Clone, Default)]
struct Distances {
    /// The last number, and the position of its label.
    last: Option<(f64, usize)>,
    count: u64,
    to_other_label: f64,
    to_own_label: f64,
    /// The differences from the number before, positive if the later label has the higher one, and their squares.
    offsets: f64,
    squares: f64,
}

impl Census {
    pub(super) fn new(width: usize) -> Self {
        Self { texts: vec![0; width], numbers: vec![0; width] }
    }

    pub(super) fn add(&mut self, cells: &Cells<'_>, times: &[usize]) {
        for column in (0..self.texts.len()).filter(|column| !times.contains(column)) {
            if cell::short_decimal(cells.bytes(column)).is_some() {
                self.numbers[column] += 1;
                continue;
            }

            let text = cells.text(column);
            match cell::read(&text, DecimalMarks::default()) {
                Content::Number { .. } | Content::Ambiguous(_) => self.numbers[column] += 1,
                Content::Text { .. } if !is_time(&text) => self.texts[column] += 1,
                Content::Text { .. } | Content::Switch(_) | Content::Nothing(_) => {}
            }
        }
    }
}

impl Labels {
    /// Chooses the columns without another role that mostly hold texts, or whose names suggest numbered sensors.
    pub(super) fn new(header: &Header, census: &Census) -> Self {
        let roles = &header.columns;
        let mut taken = [&roles.times[..], &header.identifiers, &header.ignored].concat();
        taken.extend(roles.keys.iter().map(|key| key.column));
        taken.extend(roles.values.iter().filter_map(|value| value.unit_column));
        taken.extend(roles.unit.into_iter().chain(roles.quality));

        let mut columns = Vec::new();
        for (column, name) in header.names.iter().enumerate() {
            let may_be_labels = census.texts[column] > census.numbers[column] || names_sensors(name);
            if may_be_labels && !taken.contains(&column) {
                let compared = roles
                    .values
                    .iter()
                    .map(|value| value.column != column && !is_among(SIGNAL_HEADERS, &value.name))
                    .collect();
                columns.push(LabelColumn { column, compared, by_device: BTreeMap::new(), channels: 0 });
            }
        }
        Self { columns, numbers: Vec::new() }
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

    /// The columns whose labels look like those of several sensors, after all rows.
    pub(super) fn finish(mut self, names: &[String]) -> Option<MixedLabels> {
        self.columns.sort_by_key(|labels| columns::is_count(&names[labels.column]));
        let mut mixed = MixedLabels { columns: Vec::new(), examples: Vec::new() };
        for LabelColumn { column, by_device, .. } in &self.columns {
            let name = &names[*column];
            let Some(sequence) = by_device.values().find(|sequence| sequence.has_several_sensors(name)) else {
                continue;
            };
            if mixed.columns.is_empty() {
                mixed.examples = sequence.labels.iter().take(LISTED_MAX).map(|label| label.text.clone()).collect();
            }
            mixed.columns.push(if name.is_empty() { header::numbered(*column) } else { name.clone() });
        }
        (!mixed.columns.is_empty()).then_some(mixed)
    }
}

impl LabelColumn {
    /// Returns false once the column has too many labels to name sensors.
    fn add(&mut self, device: usize, time_ms: i64, cells: &Cells<'_>, numbers: &[Option<f64>]) -> bool {
        if cells.bytes(self.column).is_empty() {
            return true;
        }

        let sequence = self.by_device.entry(device).or_default();
        let known = sequence.labels.len();
        let position = sequence.position_of(&cells.text(self.column), time_ms, numbers.len());
        sequence.add_time(position, time_ms);
        for (index, number) in numbers.iter().enumerate() {
            if let Some(number) = number
                && self.compared[index]
            {
                sequence.add_number(index, *number);
            }
        }

        self.channels += (sequence.labels.len() - known) * numbers.len();
        // The column itself, and other texts, count among the values here.
        sequence.labels.len() <= LABELS_MAX && self.channels <= 4 * CHANNELS_MAX
    }
}

impl Sequence {
    /// The position of a label, which is added if it is new.
    fn position_of(&mut self, text: &str, time_ms: i64, width: usize) -> usize {
        if self.labels.get(self.current).is_some_and(|label| label.text == text) {
            return self.current;
        }
        if let Some(position) = self.positions.get(text) {
            return *position;
        }

        self.distances.resize(width, Distances::default());
        self.positions.insert(text.to_owned(), self.labels.len());
        self.labels.push(Label {
            text: text.to_owned(),
            rows: 0,
            first_ms: time_ms,
            last_ms: time_ms,
            pause_ms: None,
            on_schedule: 0,
            late: 0,
            values: vec![None; width],
        });
        self.labels.len() - 1
    }

    /// Begins a row with the label at this position.
    fn add_time(&mut self, position: usize, time_ms: i64) {
        let step_ms = time_ms.abs_diff(self.labels[self.current].last_ms);
        self.even_steps += u64::from(step_ms.abs_diff(self.step_ms) <= self.step_ms / 4);
        self.step_ms = step_ms;

        let label = &mut self.labels[position];
        let pause_ms = time_ms.abs_diff(label.last_ms);
        if position != self.current && label.rows > 0 {
            self.returns += 1;
            self.prompt_returns += u64::from(20 * step_ms <= pause_ms);
            match label.pause_ms {
                Some(usual_ms) if pause_ms <= usual_ms + usual_ms / 2 => label.on_schedule += 1,
                Some(_) => label.late += 1,
                None => {}
            }
        }

        // Radio sensors repeat their messages.
        if pause_ms > 0 {
            label.pause_ms = Some(pause_ms);
        }
        label.last_ms = time_ms;
        label.rows += 1;
        self.rows += 1;
        self.current = position;
    }

    /// Adds the current row's number in a column of values.
    fn add_number(&mut self, index: usize, number: f64) {
        let distances = &mut self.distances[index];
        let own = self.labels[self.current].values[index].replace(number);
        let before = distances.last.replace((number, self.current));

        if let (Some(own), Some((other, label))) = (own, before)
            && label != self.current
        {
            let offset = if self.current > label { number - other } else { other - number };
            distances.count += 1;
            distances.to_other_label += offset.abs();
            distances.to_own_label += (number - own).abs();
            distances.offsets += offset;
            distances.squares += offset * offset;
        }
    }

    fn has_several_sensors(&self, header: &str) -> bool {
        let is_descriptive = self.is_descriptive(header);
        if self.returns == 0 {
            // One sensor's rows may follow those of the other.
            return !is_descriptive && self.labels.windows(2).any(|pair| pair[0].overlaps(&pair[1]));
        }
        if self.returns < 2 || self.rows < 2 * self.labels.len() as u64 {
            return false;
        }

        // The rows of a second sensor come between those of the first. A state would replace some of them.
        let commonest = self.labels.iter().max_by_key(|label| label.rows).expect("a label has returned");
        let is_on_schedule = commonest.on_schedule >= 3 * commonest.late;
        let is_read_together =
            is_on_schedule && 2 * self.even_steps < self.rows && 3 * self.prompt_returns >= self.returns;
        if is_descriptive && !is_read_together {
            return false;
        }

        if is_on_schedule {
            return self.distances.iter().any(|distances| distances.are_apart(1.5) || distances.have_offset());
        }
        // Sensors without a schedule of their own need clearer evidence.
        let changes_often = 3 * self.returns >= self.rows;
        (changes_often || names_sensors(header)) && self.distances.iter().any(|distances| distances.are_apart(4.0))
    }

    /// Whether the header or the labels are those of row numbers, remarks, directions or states.
    fn is_descriptive(&self, header: &str) -> bool {
        let counts_rows =
            columns::is_count(header) && self.labels.len() > IDS_MAX && cell::is_value(&self.labels[0].text);
        let has_descriptive_header = columns::words(header).split(' ').any(|word| is_among(DESCRIPTIVE_HEADERS, word));
        counts_rows || has_descriptive_header || self.labels.iter().all(Label::is_state)
    }
}

impl Label {
    /// Whether it is a state or a point of the compass.
    fn is_state(&self) -> bool {
        let text = &self.text;
        // Sensors are often called `north` and `south`.
        let is_direction = text.len() <= 3 && cell::compass_point(text).is_some();
        is_direction || value::switch(text).is_some() || is_among(STATES, text)
    }

    /// Whether the periods of two labels' rows have more than a moment in common. Rows may be sorted either way.
    fn overlaps(&self, other: &Self) -> bool {
        let start = |label: &Self| label.first_ms.min(label.last_ms);
        let end = |label: &Self| label.first_ms.max(label.last_ms);
        start(self).max(start(other)) < end(self).min(end(other))
    }
}

impl Distances {
    /// Whether numbers are this many times as far from those of other labels as from their own. A few need more.
    fn are_apart(&self, factor: f64) -> bool {
        self.count >= 2 && self.to_other_label > (factor + 8.0 / self.count as f64) * self.to_own_label
    }

    /// Whether the labels differ in one direction, by four standard errors, although by less than their noise.
    fn have_offset(&self) -> bool {
        self.to_other_label > self.to_own_label && self.offsets.abs() > 4.0 * self.squares.sqrt()
    }
}

impl fmt::Display for MixedLabels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = &self.columns[0];
        let examples: Vec<String> = self.examples.iter().map(|label| format!("{:?}", format!("{label:.40}"))).collect();
        let ignored: Vec<String> = self.columns.iter().map(|name| format!("--ignore-column {name:?}")).collect();
        write!(
            f,
            "its values differ by the column {first} ({}), and would go to one channel; nothing was written. \
             For several sensors, pass --sensor-column {first:?}; for one sensor, pass {}",
            examples.join(", "),
            ignored.join(" ")
        )
    }
}

fn is_time(text: &str) -> bool {
    has_digit(text) && (times::is_time_of_day(text) || times::is_date(text))
}

/// Whether a header suggests that its column names sensors, as `deviceId` and `Probe no.` do.
fn names_sensors(header: &str) -> bool {
    let words = columns::words(header);
    let (name, last) = words.rsplit_once(' ').unwrap_or(("", &words));
    let name = if ["no", "nr", "num", "number"].contains(&last) { name } else { &words };
    last == "id" || header.ends_with("Id") || header.ends_with("ID") || is_among(SENSOR_HEADERS, name)
}

/// Whether a word is in a list that has spaces between its words.
fn is_among(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests;
