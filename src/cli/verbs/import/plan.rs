//! Validates a whole table before anything is written, and prints the result for `import --dry-run`.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{Column, number, or_dash, print_note, print_notes, text};
use crate::print::{output, time};
use crate::verbs::import::conflicts::{CheckError, Conflicts};
use crate::verbs::import::source::{Row, Source};
use crate::verbs::import::steps::Steps;
use crate::verbs::import::wall;
use sensorctl_api::{Time, rfc3339};
use sensorctl_fusion::kind::Kind;
use sensorctl_series::Declared;
use sensorctl_values::id::{Channel, Hash};
use sensorctl_values::lookup::Lookup;

/// What an import would write.
#[derive(Serialize)]
pub(super) struct Plan {
    schema: &'static str,
    /// Number of readings.
    pub readings: u64,
    /// Times of the earliest and the latest reading.
    first: Option<Time>,
    last: Option<Time>,
    /// The zone of the times, if it had to be assumed.
    assumed_timezone: Option<String>,
    /// The zone that the table states, if it differs from this machine's.
    #[serde(skip_serializing_if = "Option::is_none")]
    stated_timezone: Option<String>,
    pub channels: Vec<Planned>,
    /// Columns that map to no channel.
    left_out: Vec<SkippedColumn>,
    /// Number of rows that yield no reading, other than empty and unreadable ones.
    rows_left_out: u64,
    /// Channels whose integers are rounded, a sentence each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rounded: Vec<String>,
    #[serde(skip)]
    remarks: Vec<String>,
    /// Checksum of all times and values.
    #[serde(skip)]
    checksum: u64,
}

/// A channel that an import would write.
#[derive(Default, Serialize)]
pub(super) struct Planned {
    /// The column, or the sensor as its table names it.
    pub column: String,
    pub channel: String,
    unit: Option<String>,
    readings: u64,
    /// Smallest and largest value; none if no reading has one.
    min: Option<f64>,
    max: Option<f64>,
    #[serde(flatten)]
    pub declared: Declared,
    #[serde(skip)]
    pub steps: Steps,
    /// The times of its earliest and its latest reading.
    #[serde(skip)]
    period_ms: Option<(i64, i64)>,
}

impl Planned {
    /// Whether the history takes it for a counter, by its name and unit.
    pub(super) fn looks_like_counter(&self) -> bool {
        Channel::new(&self.channel)
            .is_ok_and(|channel| Kind::inferred(channel.as_str(), self.unit.as_deref()) == Some(Kind::Counter))
    }

    /// Why its kind has to be stated, if it has.
    pub(super) fn doubt(&self) -> Option<String> {
        let fall = self.steps.fall?;
        (self.declared.kind.is_none() && self.looks_like_counter()).then(|| {
            format!(
                "{} looks like a counter, but falls from {} to {} (line {})",
                self.column, fall.from, fall.to, fall.line
            )
        })
    }

    fn add(&mut self, row: &Row) {
        if self.unit.is_none() {
            self.unit.clone_from(&row.reading.unit);
        }
        self.readings += 1;
        self.steps.add(row);
        let (first, last) = self.period_ms.unwrap_or((row.time_ms, row.time_ms));
        self.period_ms = Some((first.min(row.time_ms), last.max(row.time_ms)));

        self.declared.interval_s = self.declared.interval_s.max(row.reading.interval_s);
        self.declared.kind = row.reading.kind.or(self.declared.kind);
        if let Some(value) = row.reading.value {
            self.min = Some(self.min.map_or(value, |min| min.min(value)));
            self.max = Some(self.max.map_or(value, |max| max.max(value)));
        }
    }
}

#[derive(Serialize)]
struct SkippedColumn {
    column: String,
    why: String,
}

const COLUMNS: &[Column<Planned>] = &[
    text("column", |planned| planned.column.clone()),
    text("channel", |planned| planned.channel.clone()),
    text("unit", |planned| or_dash(planned.unit.clone())),
    number("readings", |planned| planned.readings.to_string()),
    number("min", |planned| or_dash(planned.min.map(|value| value.to_string()))),
    number("max", |planned| or_dash(planned.max.map(|value| value.to_string()))),
];

impl Plan {
    /// Reads a whole table. Unreadable rows are passed to `refuse`. Conflicts that may be skipped are noted in
    /// `source`, and count from the next call on.
    ///
    /// # Errors
    /// If the file cannot be read, or has two values for one channel and time.
    pub(super) fn of(source: &mut Source, mut refuse: impl FnMut(String)) -> Result<Self, CheckError> {
        let mut channels: Vec<(Channel, Planned)> = Vec::new();
        let mut checksum = 0u64;
        let mut conflicts = Conflicts::default();

        source.read(|row| {
            match row {
                Ok(row) => {
                    let index = conflicts.add(row);
                    if index == channels.len() {
                        channels.push((row.channel.clone(), Planned::default()));
                    }
                    channels[index].1.add(row);

                    let bits = row.reading.value.map_or(0, f64::to_bits) ^ row.time_ms.cast_unsigned();
                    checksum = checksum.rotate_left(7).wrapping_add(bits);
                }
                Err(why) => refuse(why.to_string()),
            }
            true
        })?;

        let found = conflicts.check(source)?;
        source.conflicts.extend(found);

        channels.sort_by(|a, b| a.0.cmp(&b.0));
        let channels = channels.into_iter().map(|(channel, planned)| {
            let column = source.origin(&channel);
            let mut declared = planned.declared;
            if !source.is_full_export() {
                declared.interval_s = planned.steps.interval_s();
            }
            Planned { column, channel: channel.to_string(), declared, ..planned }
        });
        let channels: Vec<Planned> = channels.collect();
        let periods = channels.iter().filter_map(|planned| planned.period_ms);
        let span = periods.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));

        let left_out = source.left_out().into_iter().map(|left| SkippedColumn { column: left.name, why: left.why });
        Ok(Self {
            schema: "sensorctl/import-plan/v1",
            readings: channels.iter().map(|planned| planned.readings).sum(),
            first: span.map(|(first, _)| rfc3339(wall(first))),
            last: span.map(|(_, last)| rfc3339(wall(last))),
            assumed_timezone: source.assumed_zone(),
            stated_timezone: source.stated_zone(),
            channels,
            left_out: left_out.collect(),
            rows_left_out: source.skipped_rows().map(|(count, _)| count).sum(),
            rounded: source.roundings(),
            remarks: source.remarks(),
            checksum,
        })
    }

    /// The period that the readings cover.
    pub(super) fn period(&self) -> Option<Range<Timestamp>> {
        let last: Timestamp = self.last.as_ref()?.parse().ok()?;
        Some(self.first.as_ref()?.parse().ok()?..last + SignedDuration::from_millis(1))
    }

    /// The period of each channel, in milliseconds since 1970.
    pub(super) fn periods(&self) -> BTreeMap<String, RangeInclusive<i64>> {
        let of_channel =
            |planned: &Planned| planned.period_ms.map(|(first, last)| (planned.channel.clone(), first..=last));
        self.channels.iter().filter_map(of_channel).collect()
    }

    pub(super) fn channels(&self) -> impl Iterator<Item = &String> {
        self.channels.iter().map(|planned| &planned.channel)
    }

    /// The interval and the kind of each channel.
    pub(super) fn declarations(&self) -> Lookup<Channel, Declared> {
        let mut all = Lookup::default();
        for planned in &self.channels {
            if let Ok(channel) = Channel::new(&planned.channel) {
                all.insert(channel, planned.declared);
            }
        }
        all
    }

    /// Identifies an import of these readings into a gateway.
    pub(super) fn digest(&self, node: &str) -> Hash {
        let channels: Vec<&str> = self.channels().map(String::as_str).collect();
        Hash::of(format!("{node} {} {} {}", self.readings, self.checksum, channels.join(" ")).as_bytes())
    }

    /// Whether the table has no readings.
    pub(super) fn is_empty(&self) -> bool {
        self.readings == 0
    }

    /// Prints the plan.
    pub(super) fn print(&self, cx: &Context) -> Result<(), CliError> {
        output::print(cx.format, self, &self.channels, COLUMNS)?;
        if cx.format.is_for_people() {
            print_notes(&self.remarks);
            for doubt in self.channels.iter().filter_map(Planned::doubt) {
                print_note(&format!("{doubt}: unless a rule sets its kind, the import needs --kind"));
            }
            let span = self.first.as_deref().zip(self.last.as_deref());
            let span =
                span.map(|(first, last)| format!(" from {} to {}", time::date_time(first), time::date_time(last)));
            print_note(&format!("{} readings{}; nothing was written", self.readings, span.unwrap_or_default()));
        }
        Ok(())
    }
}
