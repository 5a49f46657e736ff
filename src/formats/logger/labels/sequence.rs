//! Whether the labelled rows of one device are those of several sensors.
//!
//! Two things must hold. The labels take turns, as sensors do that report independently; a state or a remark takes the
//! place of the others for a while. And a value is closer to the last one with its label than to the one just before it.
//!
//! The words of the header and the labels decide only between readings that the rows allow equally: a machine on a
//! timer, logged when it switches, has the rows of two sensors with one interval.

use std::collections::BTreeMap;

use super::words::{self, Quantity};
use crate::columns;
use crate::logger::cell;

/// A column `id` with more numbers than this may count rows, and begin again.
const IDS_MAX: usize = 16;
/// Labels that come back after this time or more may be hours, weekdays or shifts. A day may have 23 hours.
const DAY_MS: u64 = 23 * 3_600_000;
/// Labels that come back less often may be tides, tariffs or shifts, however punctual they are.
const SCHEDULE_MS_MAX: u64 = 6 * 3_600_000;
/// Returns that must be compared before their times count more than words.
const SCHEDULE_RETURNS_MIN: u64 = 8;
/// A relay on a timer takes longer than this for a cycle.
const RELAY_CYCLE_MS_MIN: u64 = 15 * 60_000;
/// A thermostat switches its relay on and off at temperatures that are at most this many degrees apart.
const HYSTERESIS_MAX: f64 = 8.0;
/// A step between two rows is a break if it is this many times as long as the steps on both sides.
const BREAK_STEPS: u64 = 4;

/// What is known of a column besides its labels.
pub(super) struct Candidate<'a> {
    pub header: &'a str,
    /// Whether nothing but its few whole numbers suggests labels.
    pub is_numbered: bool,
    /// One for each column of values.
    pub quantities: &'a [Quantity],
}

impl Candidate<'_> {
    /// Whether `high` and `low` may be the places of two probes. Beside a power or a flow, they are stages or tariffs.
    fn may_have_places(&self) -> bool {
        !words::names_setting(self.header) && self.quantities.iter().any(|quantity| *quantity != Quantity::Other)
    }
}

/// The labelled rows of one device.
#[derive(Default)]
pub(super) struct Sequence {
    labels: Vec<Label>,
    positions: BTreeMap<String, usize>,
    rows: u64,
    unlabelled_rows: u64,
    /// The position of the last row's label.
    current: usize,
    /// The time between the last two rows, and the number of rows that were about as far apart as the two before.
    step_ms: u64,
    even_steps: u64,
    /// How often an earlier label has come back.
    returns: u64,
    /// How many of these rows came right after the one before, as when a script reads its sensors in one go.
    prompt_returns: u64,
    /// How many came after the same pause as their label's previous row.
    punctual_returns: u64,
    /// How many came after that pause to within a hundredth, or a second.
    exact_returns: u64,
    /// The number of rows since the label changed, and how many blocks of rows were as long as the one before.
    block_rows: u64,
    previous_block_rows: u64,
    equal_blocks: u64,
    /// Whether the last step was much longer than the one before.
    has_paused: bool,
    /// The number of breaks between bursts of rows, and of those at which the label changed.
    breaks: u64,
    breaks_at_change: u64,
    /// One for each column of values.
    distances: Vec<Distances>,
}

struct Label {
    text: String,
    rows: u64,
    /// The number of its runs of adjacent rows.
    blocks: u64,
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
    /// Whether the numbers of any label have changed. Otherwise they may be computed from the labels.
    varies: bool,
}

impl Sequence {
    pub(super) fn label_count(&self) -> usize {
        self.labels.len()
    }

    /// The labels, in the order of their first rows.
    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        self.labels.iter().map(|label| label.text.as_str())
    }

    pub(super) fn add_unlabelled_row(&mut self) {
        self.unlabelled_rows += 1;
    }

    /// Begins a row that has this label, and `width` columns of values.
    pub(super) fn add_row(&mut self, text: &str, time_ms: i64, width: usize) {
        let position = self.position_of(text, time_ms, width);
        let step_ms = time_ms.abs_diff(self.labels[self.current].last_ms);
        self.add_step(step_ms);

        let begins_block = position != self.current || self.rows == 0;
        if begins_block {
            self.equal_blocks += u64::from(self.block_rows > 1 && self.block_rows == self.previous_block_rows);
            self.previous_block_rows = std::mem::take(&mut self.block_rows);
        }

        let label = &mut self.labels[position];
        let pause_ms = time_ms.abs_diff(label.last_ms);
        if begins_block && label.rows > 0 {
            self.returns += 1;
            self.prompt_returns += u64::from(20 * step_ms <= pause_ms);
            self.punctual_returns += u64::from(label.pause_ms.is_some_and(|usual_ms| is_about(pause_ms, usual_ms)));
            self.exact_returns += u64::from(label.pause_ms.is_some_and(|usual_ms| is_exactly(pause_ms, usual_ms)));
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
        label.blocks += u64::from(begins_block);
        self.rows += 1;
        self.block_rows += 1;
        self.current = position;
    }

    /// Adds the current row's number in a column of values.
    pub(super) fn add_number(&mut self, index: usize, number: f64) {
        let distances = &mut self.distances[index];
        let own = self.labels[self.current].values[index].replace(number);
        let before = distances.last.replace((number, self.current));
        distances.varies |= own.is_some_and(|own| own != number);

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

    pub(super) fn has_several_sensors(&self, column: &Candidate<'_>) -> bool {
        if self.have_schedules_of_sensors(column) && self.distances.iter().any(Distances::differ) {
            return true;
        }
        if self.cannot_name_sensors(column) {
            return false;
        }

        let is_descriptive = self.is_descriptive(column);
        if self.returns == 0 {
            return !is_descriptive && self.follow_each_other(column);
        }
        if self.returns < 2 || self.rows < 2 * self.labels.len() as u64 {
            return false;
        }

        if self.are_read_together() {
            return self.distances.iter().any(Distances::differ);
        }
        if is_descriptive || self.is_log_of_relay(column) {
            return false;
        }
        if self.take_turns_in_bursts() && self.distances.iter().any(Distances::differ) {
            return true;
        }
        if column.is_numbered { self.numbers_take_turns(column) } else { self.names_take_turns(column) }
    }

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
            blocks: 0,
            first_ms: time_ms,
            last_ms: time_ms,
            pause_ms: None,
            on_schedule: 0,
            late: 0,
            values: vec![None; width],
        });
        self.labels.len() - 1
    }

    /// Takes the time between the last row and a new one.
    fn add_step(&mut self, step_ms: u64) {
        if self.has_paused && self.step_ms > BREAK_STEPS * step_ms {
            self.breaks += 1;
            self.breaks_at_change += u64::from(self.block_rows == 1);
        }
        self.has_paused = self.rows > 1 && step_ms > BREAK_STEPS * self.step_ms;
        self.even_steps += u64::from(is_about(step_ms, self.step_ms));
        self.step_ms = step_ms;
    }

    /// Whether each label returns on a schedule of its own, and no word explains that by the cycle of a machine.
    fn have_schedules_of_sensors(&self, column: &Candidate<'_>) -> bool {
        let has_enough_returns = self.returns >= self.labels.len() as u64 + SCHEDULE_RETURNS_MIN;
        let is_measured = column.is_numbered && words::has_unit(column.header);
        if !has_enough_returns || !self.are_punctual() || is_measured || self.is_mostly_empty() {
            return false;
        }

        let intervals: Vec<u64> = self.labels.iter().filter_map(Label::mean_pause_ms).collect();
        if intervals.len() < 2 || intervals.iter().any(|interval_ms| *interval_ms > SCHEDULE_MS_MAX) {
            return false;
        }

        // Evenly spaced rows may be those of one sensor, in which a state happens to change each time.
        let has_one_clock = 10 * (self.even_steps + 2) >= 9 * self.rows;
        if has_one_clock {
            let is_place = |text| words::is_compass_point(text) || (words::is_level(text) && column.may_have_places());
            let may_be_places = self.texts().all(is_place);
            return may_be_places && !words::describes_rows(column.header) && !words::names_setting(column.header);
        }

        self.have_unrelated_intervals() || !self.may_be_cycle(column)
    }

    /// Whether the words allow for the steps of a machine's cycle, or for row numbers.
    fn may_be_cycle(&self, column: &Candidate<'_>) -> bool {
        let is_state = |text: &str| words::is_state(text) && !(words::is_level(text) && column.may_have_places());
        let has_stage_off = words::names_setting(column.header) && self.texts().any(|text| text == "0");
        // No wind turns by a timer, whatever its column is called.
        let has_header_of_states = words::describes_rows(column.header) && !self.texts().all(words::is_compass_point);

        self.texts().all(is_state)
            || has_header_of_states
            || words::names_stage(column.header)
            || has_stage_off
            || self.counts_rows(column)
    }

    /// Whether two labels have intervals of which neither is a multiple of the other. The steps of a cycle cannot.
    fn have_unrelated_intervals(&self) -> bool {
        let Some(shortest_ms) = self.commonest().mean_pause_ms().filter(|ms| *ms > 0) else { return false };
        let frequent = self.labels.iter().filter(|label| label.blocks > SCHEDULE_RETURNS_MIN);
        frequent.filter_map(Label::mean_pause_ms).any(|interval_ms| {
            let ratio = interval_ms as f64 / shortest_ms as f64;
            (ratio - ratio.round()).abs() > 0.05 * ratio
        })
    }

    /// Whether 0 and 1 alternate as those of a relay do that is logged when it switches: slowly, or not by a clock.
    fn is_log_of_relay(&self, column: &Candidate<'_>) -> bool {
        let alternates = 10 * (self.returns + 2) >= 9 * self.rows;
        if !column.is_numbered || !alternates || !self.texts().all(words::is_switch_state) {
            return false;
        }

        let mut columns = self.distances.iter().zip(column.quantities);
        if columns.any(|(distances, quantity)| *quantity == Quantity::Temperature && distances.exceed(HYSTERESIS_MAX)) {
            return false;
        }

        let has_clock = 3 * self.exact_returns >= 2 * self.returns.saturating_sub(2);
        !has_clock || self.commonest().mean_pause_ms() > Some(RELAY_CYCLE_MS_MIN)
    }

    fn is_mostly_empty(&self) -> bool {
        self.unlabelled_rows > self.rows
    }

    fn counts_rows(&self, column: &Candidate<'_>) -> bool {
        columns::is_count(column.header) && self.labels.len() > IDS_MAX && cell::is_value(&self.labels[0].text)
    }

    /// Whether most labels come back after the same pause as the time before.
    fn are_punctual(&self) -> bool {
        // Each label's first return has no earlier pause to compare with.
        let compared_returns = self.returns.saturating_sub(self.labels.len() as u64).max(4);
        3 * self.punctual_returns >= 2 * compared_returns
    }

    /// Whether the column is mostly empty, or holds weekdays or the state of a switch.
    fn cannot_name_sensors(&self, column: &Candidate<'_>) -> bool {
        let header = column.header;
        if words::names_sensors(header) {
            return false;
        }

        // Sensors may be numbered 0 and 1.
        let may_be_switch = !column.is_numbered || words::describes_rows(header) || words::names_setting(header);
        self.is_mostly_empty()
            || self.texts().all(words::is_weekday)
            || (may_be_switch && self.texts().all(words::is_switch_state))
    }

    /// Whether the header or the labels are those of row numbers, remarks, directions or states.
    fn is_descriptive(&self, column: &Candidate<'_>) -> bool {
        let header = column.header;
        // Two sensors are often called `north` and `south`.
        let are_directions = self.texts().filter(|text| words::is_compass_point(text)).count() >= 3;
        let are_states = self.texts().all(|text| words::is_state(text) && !cell::is_value(text));
        // `boiler` may hold the state of one machine, or the numbers of several.
        let is_on_or_off = words::names_setting(header) && self.texts().all(words::is_switch_state);
        let is_setting = column.is_numbered && (words::names_stage(header) || is_on_or_off);
        self.counts_rows(column) || are_directions || are_states || is_setting || words::describes_rows(header)
    }

    /// Whether one sensor's rows follow those of another for the same period.
    fn follow_each_other(&self, column: &Candidate<'_>) -> bool {
        self.labels.windows(2).any(|pair| {
            let [one, other] = [&pair[0], &pair[1]];
            if !column.is_numbered {
                return one.overlap_ms(other) > 0;
            }
            // Two downloads of one logger overlap a little, and a table may be sorted by what is measured.
            let is_same_period = 2 * one.overlap_ms(other) > one.span_ms().max(other.span_ms());
            is_same_period && !words::has_unit(column.header)
        })
    }

    /// The label with the most rows.
    fn commonest(&self) -> &Label {
        self.labels.iter().max_by_key(|label| label.rows).expect("a label has returned")
    }

    /// Whether the rows of a second sensor come between those of the first. A state would replace some of them.
    fn is_on_schedule(&self) -> bool {
        let commonest = self.commonest();
        commonest.on_schedule >= 3 * commonest.late
    }

    fn has_uneven_steps(&self) -> bool {
        2 * self.even_steps < self.rows
    }

    fn changes_often(&self) -> bool {
        3 * self.returns >= self.rows
    }

    /// How often all labels have had their turn, but at least so often that chance explains little.
    fn rounds(&self) -> u64 {
        (self.returns / self.labels.len() as u64).max(4)
    }

    fn are_read_together(&self) -> bool {
        // Most steps within the round of many sensors are even.
        let has_pauses = self.has_uneven_steps() || 2 * self.breaks > self.rounds();
        self.is_on_schedule() && has_pauses && 3 * self.prompt_returns >= self.returns
    }

    /// Whether the rows come in bursts, each with another label than the one before. A state ignores the breaks.
    fn take_turns_in_bursts(&self) -> bool {
        let has_blocks = self.rows >= 2 * self.returns;
        has_blocks && 2 * self.breaks_at_change > self.rounds() && 3 * self.breaks_at_change >= 2 * self.breaks
    }

    /// Whether each label has the same number of rows in turn, as behind a multiplexer, more than once a day.
    fn take_turns_in_equal_blocks(&self) -> bool {
        let commonest = self.commonest();
        4 * self.equal_blocks >= 3 * self.returns && commonest.span_ms() < DAY_MS * (commonest.blocks - 1)
    }

    /// The test for texts, and for numbers under a header that names sensors.
    fn names_take_turns(&self, column: &Candidate<'_>) -> bool {
        if self.is_on_schedule() {
            let are_days = self.labels.len() == 7 && self.has_daily_rows() && !words::names_sensors(column.header);
            return !are_days && self.distances.iter().any(Distances::differ);
        }

        // Sensors without a schedule of their own need clearer evidence.
        let are_apart = |factor: f64| self.distances.iter().any(|distances| distances.are_apart(factor));
        if words::names_sensors(column.header) {
            return are_apart(4.0);
        }
        if self.texts().all(words::is_compass_point) {
            return false;
        }
        if self.changes_often() {
            return are_apart(4.0);
        }

        let may_be_state = words::names_setting(column.header) || self.texts().any(words::is_state);
        let reports_rarely = self.labels.iter().any(|label| label.blocks > 2 && label.rows == label.blocks)
            && !words::is_normal_state(&self.commonest().text);
        !may_be_state && (reports_rarely || self.take_turns_in_equal_blocks()) && are_apart(8.0)
    }

    /// The test for other numbers. Most are measured or set, and other columns follow them, so the times must be clear.
    fn numbers_take_turns(&self, column: &Candidate<'_>) -> bool {
        let is_punctual = self.are_punctual();
        if is_punctual && self.has_uneven_steps() && !self.texts().all(words::is_switch_state) {
            return self.distances.iter().any(Distances::differ);
        }
        if words::has_unit(column.header) {
            return false;
        }

        let columns = self.distances.iter().zip(column.quantities);
        let mut varying = columns.filter(|(distances, _)| distances.varies);
        if is_punctual && !self.texts().all(words::is_switch_state) {
            let is_calendar = self.commonest().pause_ms >= Some(DAY_MS);
            return !is_calendar && varying.any(|(distances, _)| distances.differ());
        }

        // Power and speed jump with a machine's stage. A temperature or humidity jumps only from one sensor to another.
        let take_turns =
            is_punctual || self.take_turns_in_equal_blocks() || (self.has_uneven_steps() && self.changes_often());
        let may_be_switch = self.texts().all(words::is_switch_state);
        let cannot_jump =
            |quantity| quantity == Quantity::Temperature || (quantity == Quantity::Slow && !may_be_switch);
        take_turns && varying.any(|(distances, quantity)| cannot_jump(*quantity) && distances.are_apart(8.0))
    }

    fn has_daily_rows(&self) -> bool {
        !self.has_uneven_steps() && self.step_ms >= DAY_MS
    }
}

impl Label {
    /// The time between its first and its last row.
    fn span_ms(&self) -> u64 {
        self.first_ms.abs_diff(self.last_ms)
    }

    fn mean_pause_ms(&self) -> Option<u64> {
        self.span_ms().checked_div(self.rows - 1)
    }

    /// The time that the periods of two labels' rows have in common. Rows may be sorted either way.
    fn overlap_ms(&self, other: &Self) -> u64 {
        let start = |label: &Self| label.first_ms.min(label.last_ms);
        let end = |label: &Self| label.first_ms.max(label.last_ms);
        (end(self).min(end(other)) - start(self).max(start(other))).try_into().unwrap_or(0)
    }
}

impl Distances {
    /// Whether the labels have different values, by the standard for labels that clearly take turns.
    fn differ(&self) -> bool {
        self.are_apart(1.5) || self.have_offset()
    }

    /// Whether numbers are this many times as far from those of other labels as from their own. A few need more.
    fn are_apart(&self, factor: f64) -> bool {
        self.count >= 2 && self.to_other_label > (factor + 8.0 / self.count as f64) * self.to_own_label
    }

    /// Whether numbers are on average further than this from those of other labels.
    fn exceed(&self, distance: f64) -> bool {
        self.to_other_label > distance * self.count as f64
    }

    /// Whether the labels differ in one direction, by four standard errors, although by less than their noise.
    fn have_offset(&self) -> bool {
        self.to_other_label > self.to_own_label && self.offsets.abs() > 4.0 * self.squares.sqrt()
    }
}

/// Whether a time is within a quarter of the usual one.
fn is_about(time_ms: u64, usual_ms: u64) -> bool {
    time_ms.abs_diff(usual_ms) <= usual_ms / 4
}

/// Whether a time is within a hundredth of the usual one, or within the second to which times are rounded.
fn is_exactly(time_ms: u64, usual_ms: u64) -> bool {
    time_ms.abs_diff(usual_ms) <= (usual_ms / 100).max(1000)
}
