//! Tables that loggers and spreadsheets have written, each row a time and one or more values.
//!
//! A table is read more than once, since only a whole column tells what it is: whether its dates begin with the day, or
//! whether it holds numbers at all. What is remembered grows with the number of channels, and not with that of the rows.

mod header;
mod zone;
mod rows;
mod row_ends;
mod cell;
mod series;
mod labels;
mod export;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use jiff::tz::TimeZone;

use crate::names::Names;
use crate::table::{Input, InvalidText, Table, TableError};
use crate::text::Encoding;
use crate::times::{Dates, Order};
use crate::{columns, times};
use sensorctl_values::id::Channel;
use sensorctl_values::lookup::Lookup;
use sensorctl_values::reading::{self, Quality};
use sensorctl_values::time::Wall;

use cell::{Content, DecimalMarks};
use header::{Header, Kind};
use labels::{Census, Labels};
use row_ends::RowEnds;
use rows::{Device, Field, RawCells, Spelling, UnreadableCause, has_digit, time_text};
use series::Series;
use zone::{ClockChanges, Seasonal, Stated};

pub use labels::MixedLabels;
pub use rows::{RowError, UnreadableRow};
pub use zone::LocalAbbreviation;

/// Rows sampled to detect whether dates are ambiguous, and whether a column holds names or values.
const LEARNED_ROWS: u64 = 1000;

/// Why a logger's table cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum LoggerError {
    #[error(transparent)]
    Table(#[from] TableError),
    #[error("it has no column {name:?}; there are {known}")]
    UnknownColumn { name: String, known: String },
    #[error("{name:?} is both a --sensor-column and an --ignore-column: choose one")]
    IgnoredSensorColumn { name: String },
    #[error("{name:?} does not name one time zone: {}", zone::advice(.name))]
    AmbiguousZone { name: String },
    #[error(
        "{name:?} may or may not have daylight saving time, and no row tells which: pass --timezone {place} if the \
         logger's clock is set forward in spring, or --timezone {fixed} if it is not"
    )]
    DaylightSaving { name: String, place: String, fixed: String },
    #[error(transparent)]
    LocalAbbreviation(#[from] LocalAbbreviation),
    #[error(
        "{column}: the rows end in a comma, so {whole},{decimals} may be one number or two: pass --trailing-comma if \
         it is two, or write {whole}.{decimals}"
    )]
    TrailingComma { column: String, whole: String, decimals: String },
    #[error("{0}")]
    DateOrder(String),
    #[error("it has a header and no rows")]
    NoRows,
    #[error("line {line}: {why}")]
    Row { line: u64, why: RowError },
}

/// The user's settings for a table.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The time column, or the date and time-of-day columns; empty to detect them by name.
    pub times: Vec<String>,
    /// The zone for times without one.
    pub zone: Option<TimeZone>,
    /// The order of day, month and year in dates.
    pub order: Option<Order>,
    /// The channel prefix.
    pub prefix: String,
}

/// All options of `import` for a table.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub settings: Settings,
    /// Columns that tell sensors apart, besides those whose names say so.
    pub sensor_columns: Vec<String>,
    /// Columns that are left out, and tell no sensors apart.
    pub ignored_columns: Vec<String>,
    /// The encoding of a text file without a byte order mark.
    pub encoding: Encoding,
    /// The sheet of a workbook.
    pub sheet: Option<String>,
    /// Whether commas at the end of a row are separators, and no sign of decimal commas.
    pub has_trailing_commas: bool,
    /// Reads the table as versions up to 0.1.7 did, to undo their imports.
    pub is_legacy: bool,
    /// Tells labels apart by their no-break spaces, to undo the imports of versions up to 0.3.0.
    pub keeps_no_break_spaces: bool,
    /// This machine's zone, if it is not that of the system.
    pub machine_zone: Option<TimeZone>,
}

/// One reading of a table with its quality, sigma and note. It may have no value.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// Its line in the file.
    pub line: u64,
    /// When it was taken, in milliseconds since 1970.
    pub time_ms: i64,
    pub channel: Channel,
    /// The reading, with the Unix epoch as a placeholder time.
    pub reading: reading::Reading,
}

/// One reading of a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Reading {
    /// Its line in the file.
    pub line: u64,
    /// When it was taken, in milliseconds since 1970.
    pub time_ms: i64,
    /// Its channel.
    pub channel: Channel,
    /// What was measured.
    pub value: f64,
    /// In which unit.
    pub unit: Option<String>,
}

/// A column, or the values of one sensor, that is left out.
#[derive(Clone, Debug, PartialEq)]
pub struct LeftOut {
    /// Its name.
    pub name: String,
    /// The reason.
    pub why: String,
}

/// The numbers of rows that yield no reading, by the reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SkippedRows {
    /// Rows above the header that have a time and a value.
    pub above_header: u64,
    /// Remarks and repeated headers.
    pub headings: u64,
    /// Rows with a time, and no number or switch.
    pub without_value: u64,
    /// Struck readings in an export.
    pub struck: u64,
}

/// A table whose columns are known.
pub struct Logger {
    table: Table,
    settings: Settings,
    header: Header,
    /// The zone in which local times are read.
    zone: TimeZone,
    stated_zone: Stated,
    /// This machine's zone, until the survey has compared the table's abbreviations with it. `None` if the user has
    /// named a zone.
    unchecked_machine: Option<TimeZone>,
    /// The earliest and the latest time.
    period_ms: Option<[i64; 2]>,
    skipped: SkippedRows,
    /// What comes first in dates that may begin with the day or the month.
    order: Option<Order>,
    /// Whether rows are sorted newest first.
    newest_first: bool,
    /// Whether times are the day numbers of a spreadsheet.
    has_day_numbers: bool,
    /// Whether many times end in an unknown abbreviation. Behind a few, it is a remark such as `START`.
    has_unknown_zones: bool,
    /// See [`Logger::invalid_text`].
    invalid_text: Option<(u64, InvalidText)>,
    keeps_no_break_spaces: bool,
    has_no_break_spaces: bool,
    /// Whether a time named no zone.
    is_local: bool,
    /// The decimal separators of each column.
    marks: Vec<DecimalMarks>,
    /// Columns that have cells and no header.
    unnamed: BTreeSet<usize>,
    /// Columns with cells that are formatted as percent.
    percentages: BTreeSet<usize>,
    names: Names,
    devices: Vec<Device>,
    /// The index of each device, by the identifying names in a row.
    device_names: BTreeMap<String, usize>,
    /// The same, by each way in which the file writes these names.
    spellings: Lookup<RawCells, Spelling>,
    /// The column or sensor of each channel.
    origins: BTreeMap<Channel, String>,
    /// The columns that may hold labels. Used by the survey, and empty after it.
    labels: Labels,
    mixed_labels: Option<MixedLabels>,
}

impl Logger {
    /// Scans a table.
    ///
    /// # Errors
    /// If the table is unreadable or ambiguous. The message suggests a remedy.
    pub fn open(path: &Path, settings: Settings) -> Result<Self, String> {
        Self::new(path, Options { settings, ..Options::default() }, false).map_err(|error| error.to_string())
    }

    /// Scans a table, which may also be a recording or the output of `get -o csv`.
    pub fn open_with(path: &Path, options: Options) -> Result<Self, LoggerError> {
        Self::new(path, options, true)
    }

    /// The assumed time zone, if a time had none and the user specified none.
    pub fn assumed_zone(&self) -> Option<String> {
        let is_assumed = self.is_local && self.settings.zone.is_none() && self.stated_zone == Stated::Nothing;
        is_assumed.then(|| zone::name(&self.zone))
    }

    /// The zone that the table states and that of this machine, if the first is used and gives other times.
    pub fn differing_zones(&self) -> Option<[String; 2]> {
        // The times of a recording are in UTC by definition.
        let is_stated = matches!((&self.stated_zone, self.header.kind), (Stated::Zone(_), Kind::Logger));
        if !is_stated || !self.is_local || self.settings.zone.is_some() {
            return None;
        }

        let machine = TimeZone::system();
        zone::differ(&self.zone, &machine, self.period_ms?).then(|| [&self.zone, &machine].map(zone::name))
    }

    /// The rows that yield no reading, other than empty and unreadable ones.
    pub fn skipped_rows(&self) -> SkippedRows {
        self.skipped
    }

    /// Whether the table is an export that has the mark and the interval of each reading, so that neither is to be inferred.
    pub fn is_full_export(&self) -> bool {
        matches!(self.header.kind, Kind::Export(export) if export.interval.is_some())
    }

    /// Why a channel may have the values of several sensors, if so.
    pub fn mixed_labels(&self) -> Option<&MixedLabels> {
        self.mixed_labels.as_ref()
    }

    /// The columns and sensors that are not imported.
    pub fn left_out(&self) -> Vec<LeftOut> {
        let left = |name: String, why: &str| LeftOut { name, why: why.to_owned() };
        let others = self.header.columns.others.iter().map(|name| left(name.clone(), "it holds no values of sensors"));
        let unnamed = self
            .unnamed
            .iter()
            .filter(|column| !self.header.sensors.contains(column))
            .map(|column| left(header::numbered(*column), "it has no header"));
        let series = matches!(self.header.kind, Kind::Logger).then(|| self.series()).into_iter().flatten();
        let series = series.filter_map(|series| Some(left(series.header.clone(), &series.fault()?)));
        others.chain(unnamed).chain(series).collect()
    }

    /// A sentence for each channel with integers that a reading cannot hold exactly.
    pub fn roundings(&self) -> Vec<String> {
        self.series().filter_map(Series::rounding).collect()
    }

    /// The columns of values with cells that a workbook holds as fractions, and that are read in percent.
    pub fn percent_columns(&self) -> Vec<&str> {
        let values = self.header.columns.values.iter().filter(|value| self.percentages.contains(&value.column));
        values.map(|value| value.header.as_str()).collect()
    }

    /// The first row that is not valid in the table's encoding.
    pub fn invalid_text(&self) -> Option<UnreadableRow> {
        self.invalid_text.map(|(line, why)| UnreadableRow { line, cause: UnreadableCause::InvalidText(why) })
    }

    /// Whether the name of a sensor has a no-break space.
    pub fn has_no_break_spaces(&self) -> bool {
        self.has_no_break_spaces
    }

    /// The column or sensor whose values a channel has.
    pub fn origin(&self, channel: &Channel) -> Option<&str> {
        self.origins.get(channel).map(String::as_str)
    }

    /// Passes each reading or parse error to `take`, until it returns false.
    pub fn read(&mut self, mut take: impl FnMut(Result<Reading, String>) -> bool) -> Result<(), String> {
        let read = self.read_rows(|row| match row {
            Ok(Row { line, time_ms, channel, reading }) => reading.value.is_none_or(|value| {
                let unit = reading.unit.clone();
                take(Ok(Reading { line: *line, time_ms: *time_ms, channel: channel.clone(), value, unit }))
            }),
            Err(error) => take(Err(error.to_string())),
        });
        read.map_err(|error| error.to_string())
    }

    /// As [`Logger::read`], with the quality, sigma and note of each reading.
    pub fn read_rows(&mut self, mut take: impl FnMut(Result<&Row, UnreadableRow>) -> bool) -> Result<(), LoggerError> {
        self.each_row(&mut take)
    }

    /// The non-generic body of [`Logger::read_rows`]: compiled once, with the optimizations of this crate.
    fn each_row(&mut self, take: &mut dyn FnMut(Result<&Row, UnreadableRow>) -> bool) -> Result<(), LoggerError> {
        let is_recording = matches!(self.header.kind, Kind::Recording);
        self.fields(|field| match field {
            Field::Cell { content: Content::Nothing(_), .. } if !is_recording => true,
            Field::Cell { line, time_ms, series, unit, content, quality } => {
                // Usually only the value differs from the last reading, which is then reused.
                let last = &mut series.row.reading;
                match content {
                    Content::Number { value, unit: None, .. }
                        if quality.is_empty() && last.quality.is_good() && last.unit.as_deref() == unit =>
                    {
                        last.value = Some(value);
                    }
                    content => match reading_of(content, unit.map(str::to_owned), series) {
                        Ok(reading) => series.row.reading = with_quality(reading, quality),
                        Err(cause) => return take(Err(UnreadableRow { line, cause })),
                    },
                }
                series.row.line = line;
                series.row.time_ms = time_ms;
                take(Ok(&series.row))
            }
            Field::ExportRow(row) => take(Ok(row)),
            Field::Broken(why) => take(Err(why)),
            Field::Heading | Field::Struck => true,
        })
    }

    /// The columns that may tell apart the sensors of two lines with the same time, the likeliest first.
    pub fn distinguishing_columns(&self, lines: [u64; 2]) -> Result<Vec<String>, LoggerError> {
        let mut rows: Vec<Vec<String>> = Vec::new();
        self.table.rows(|line, cells| {
            if lines.contains(&line) {
                rows.push((0..self.header.names.len()).map(|column| cells.text(column).into_owned()).collect());
            }
            rows.len() < 2
        })?;
        let [a, b] = &rows.try_into().unwrap_or([vec![], vec![]]);

        let Header { names, columns, .. } = &self.header;
        let only_value = if let [only] = &columns.values[..] { Some(only.column) } else { None };
        let differ = (0..a.len()).filter(|i| a[*i] != b[*i] && !names[*i].is_empty() && only_value != Some(*i));
        let differ = differ.filter(|i| !columns.times.contains(i) && !times::is_date(&a[*i]));
        let (numbers, words): (Vec<usize>, Vec<usize>) =
            differ.partition(|i| cell::is_value(&a[*i]) || cell::is_value(&b[*i]));

        // Names are likelier to identify a sensor than integers are, and a counter is least likely.
        let integers = numbers.into_iter().filter(|i| a[*i].parse::<u64>().is_ok() && b[*i].parse::<u64>().is_ok());
        let mut likely = if words.is_empty() { integers.collect() } else { words };
        likely.sort_by_key(|i| columns::is_count(&names[*i]));
        Ok(likely.into_iter().map(|i| names[i].clone()).collect())
    }

    fn new(path: &Path, options: Options, detects_own_formats: bool) -> Result<Self, LoggerError> {
        let missing = match &options.settings.times[..] {
            [] => "no row names a column of times: name it with --time COLUMN".to_owned(),
            requested => format!("no row names the column {}", requested.join(" and ")),
        };

        let sheet = options.sheet.as_deref();
        let (table, header) = Table::open(
            Input { path, encoding: options.encoding },
            sheet,
            options.is_legacy,
            |rows| header::locate(rows, &options, detects_own_formats),
            &missing,
        )?;

        let mut named = options.sensor_columns.iter().chain(&options.ignored_columns);
        if let Some(name) = named.find(|name| header::position(&header.names, name).is_none()) {
            return Err(LoggerError::UnknownColumn { name: name.to_owned(), known: header.names.join(", ") });
        }
        if let Some(column) = header.sensors.iter().find(|column| header.ignored.contains(column)) {
            return Err(LoggerError::IgnoredSensorColumn { name: header.names[*column].clone() });
        }

        let machine = options.machine_zone.unwrap_or_else(TimeZone::system);
        let unchecked_machine = (options.settings.zone.is_none() && !options.is_legacy).then(|| machine.clone());
        let stated_zone = zone::stated(&header, &machine);
        let zone = match (&options.settings.zone, &stated_zone) {
            (Some(zone), _) | (None, Stated::Zone(zone)) => zone.clone(),
            // Every local time exists at a fixed offset, so the survey cannot fail for it.
            (None, Stated::Seasonal(seasonal)) => TimeZone::fixed(seasonal.fixed),
            (None, Stated::Nothing | Stated::Unclear(_)) => machine,
        };
        let mut logger = Self {
            table,
            settings: options.settings,
            header,
            zone,
            stated_zone,
            unchecked_machine,
            period_ms: None,
            skipped: SkippedRows::default(),
            order: None,
            newest_first: false,
            has_day_numbers: false,
            has_unknown_zones: false,
            invalid_text: None,
            keeps_no_break_spaces: options.keeps_no_break_spaces,
            has_no_break_spaces: false,
            is_local: false,
            marks: Vec::new(),
            unnamed: BTreeSet::new(),
            percentages: BTreeSet::new(),
            names: Names::default(),
            devices: Vec::new(),
            device_names: BTreeMap::new(),
            spellings: Lookup::default(),
            origins: BTreeMap::new(),
            labels: Labels::default(),
            mixed_labels: None,
        };
        logger.learn(options.has_trailing_commas || options.is_legacy)?;
        logger.survey()?;

        if let (Some(machine), Some([first_ms, _])) = (logger.unchecked_machine.take(), logger.period_ms)
            && logger.is_local
        {
            zone::check_stated(&logger.header, first_ms, &machine)?;
        }
        if logger.is_local && logger.settings.zone.is_none() {
            match logger.stated_zone.clone() {
                Stated::Unclear(name) => return Err(LoggerError::AmbiguousZone { name }),
                Stated::Seasonal(seasonal) => {
                    logger.zone = logger.choose_zone(seasonal)?;
                    logger.stated_zone = Stated::Zone(logger.zone.clone());
                }
                Stated::Nothing | Stated::Zone(_) => {}
            }
        }
        Ok(logger)
    }

    /// Chooses between the two readings of a zone, after a survey with its fixed offset.
    fn choose_zone(&mut self, seasonal: Seasonal) -> Result<TimeZone, LoggerError> {
        let fixed = TimeZone::fixed(seasonal.fixed);
        let Some(period_ms) = self.period_ms else { return Ok(fixed) };
        if !zone::differ(&fixed, &seasonal.place, period_ms) {
            return Ok(fixed);
        }

        let mut changes = ClockChanges::new(&seasonal.place, seasonal.fixed, period_ms);
        let mut rows = LineCount::default();
        self.fields(|field| {
            if let Field::Cell { line, time_ms, .. } = field
                && rows.add(line)
            {
                changes.add(time_ms);
            }
            true
        })?;

        match changes.were_followed() {
            Some(true) => Ok(seasonal.place),
            Some(false) => Ok(fixed),
            None if seasonal.is_fixed_by_default => Ok(fixed),
            None => Err(LoggerError::DaylightSaving {
                name: seasonal.text,
                place: zone::name(&seasonal.place),
                fixed: zone::name(&fixed),
            }),
        }
    }

    fn series(&self) -> impl Iterator<Item = &Series> {
        self.device_names.values().flat_map(|index| &self.devices[*index].series)
    }

    /// Learns how dates and decimals are written, and which columns may hold labels.
    fn learn(&mut self, has_trailing_commas: bool) -> Result<(), LoggerError> {
        let Header { columns, names, sensors, .. } = &mut self.header;
        let mut rows = 0;
        let mut dates = Dates::default();
        let mut marks = vec![DecimalMarks::default(); names.len()];
        let mut census = Census::new(names.len());
        let mut row_ends = RowEnds::default();
        let mut rows_with_zone = 0;

        let is_wide = columns.values.iter().all(|value| !value.name.is_empty());
        // Assume spreadsheet day numbers only if the header mentions a date: under `Time`, they could be elapsed
        // seconds.
        let mut time_names = columns.times.iter().filter_map(|column| names.get(*column));
        let names_date = time_names.any(|name| ["date", "datum"].iter().any(|word| name.to_lowercase().contains(word)));
        self.has_day_numbers = !self.settings.times.is_empty() || names_date;

        self.table.rows(|line, cells| {
            if let Err(why) = cells.check_text() {
                self.invalid_text.get_or_insert((line, why));
                return true;
            }
            self.percentages.extend(&cells.percent.multiplied);

            // The first column often counts the rows.
            let unnamed = (1..cells.width()).filter(|i| names.get(*i).is_none_or(String::is_empty));
            let has_nothing_new = rows > LEARNED_ROWS
                && !dates.is_needed()
                && !columns.values.iter().any(|value| marks[value.column].may_learn_from(cells.bytes(value.column)))
                && unnamed.clone().next().is_none();
            if has_nothing_new {
                return true;
            }

            let text = time_text(columns, &cells);
            if !has_digit(&text) {
                return true;
            }
            rows += 1;
            let is_sampled = rows <= LEARNED_ROWS;

            let text = times::in_usual_order(text);
            if is_sampled || dates.is_needed() {
                dates.learn(times::split_unclear_zone(&text).0);
            }
            if is_sampled {
                self.has_day_numbers = self.has_day_numbers && times::day_number(&text).is_some();
                census.add(&cells, &columns.times);
                row_ends.add(&cells);
                rows_with_zone += u64::from(times::split_unclear_zone(&text).1.is_some());
            }
            if is_sampled && is_wide {
                // In a wide table, a column with decimals holds values whatever its name is.
                let with_decimals = columns.keys.extract_if(.., |key| {
                    let content = cell::read(&cells.text(key.column), DecimalMarks::default());
                    !sensors.contains(&key.column)
                        && matches!(content, Content::Number { value, .. } if value.fract() != 0.0)
                });
                columns.values.extend(with_decimals.map(|key| key.value));
            }

            if is_sampled || marks.iter().all(|marks| *marks == DecimalMarks::default()) {
                row_ends.find_whole_numbers(&columns.values, &cells);
            }
            for value in &columns.values {
                let marks = &mut marks[value.column];
                if marks.may_learn_from(cells.bytes(value.column)) {
                    marks.learn(&cells.text(value.column));
                }
            }
            self.unnamed.extend(unnamed.filter(|i| !columns.times.contains(i) && !cells.text(*i).is_empty()));
            true
        })?;

        if matches!(self.header.kind, Kind::Logger) {
            self.labels = Labels::new(&self.header, &census);
        }

        self.has_unknown_zones = 2 * rows_with_zone >= row_ends.rows();

        let of_all_columns =
            DecimalMarks { point: marks.iter().any(|of| of.point), comma: marks.iter().any(|of| of.comma) };
        if has_trailing_commas {
            self.table.allow_trailing_separators(usize::MAX);
        } else {
            let separators = row_ends.trailing_separators(&self.table, &self.header, &marks)?;
            self.table.allow_trailing_separators(separators);
        }
        self.marks = marks.into_iter().map(|marks| marks.or(of_all_columns)).collect();
        self.order = match self.settings.order.or(self.header.order.filter(|order| dates.allow(*order))) {
            None => dates.order().map_err(LoggerError::DateOrder)?,
            order => order,
        };
        Ok(())
    }

    /// Counts what each column holds and the rows that yield nothing, and detects the order of the rows.
    fn survey(&mut self) -> Result<(), LoggerError> {
        let mut last = None;
        let mut steps_forward = 0u64;
        let mut steps_back = 0u64;
        let mut period_ms = [i64::MAX, i64::MIN];
        let mut is_empty = true;
        let mut skipped = SkippedRows { above_header: self.header.readings_above, ..SkippedRows::default() };
        let mut rows = LineCount::default();
        let mut rows_with_value = LineCount::default();

        self.fields(|field| {
            match field {
                Field::Cell { line, series, content, time_ms, .. } => {
                    if rows.add(line) {
                        steps_forward += u64::from(last.is_some_and(|last| last < time_ms));
                        steps_back += u64::from(last.is_some_and(|last| last > time_ms));
                        last = Some(time_ms);
                        period_ms = [period_ms[0].min(time_ms), period_ms[1].max(time_ms)];
                    }
                    if !matches!(content, Content::Nothing(_) | Content::Text { .. }) {
                        rows_with_value.add(line);
                    }
                    series.count(content);
                }
                Field::ExportRow(_) | Field::Broken(_) => is_empty = false,
                Field::Heading => skipped.headings += 1,
                Field::Struck => skipped.struck += 1,
            }
            true
        })?;
        if is_empty && last.is_none() {
            return Err(LoggerError::NoRows);
        }

        // In a recording, a missing value is a reading of bad quality.
        if matches!(self.header.kind, Kind::Logger) {
            skipped.without_value = rows.count - rows_with_value.count;
            for series in self.devices.iter_mut().flat_map(|device| &mut device.series) {
                series.is_left_out = !series.is_read();
            }
        }
        self.skipped = skipped;
        self.period_ms = last.and(Some(period_ms));
        self.newest_first = steps_back > steps_forward;
        self.mixed_labels = std::mem::take(&mut self.labels).finish(&self.header.names);
        Ok(())
    }
}

/// Counts rows by the lines of their cells.
#[derive(Default)]
struct LineCount {
    count: u64,
    last: Option<u64>,
}

impl LineCount {
    /// Returns whether the line is a new one.
    #[inline]
    fn add(&mut self, line: u64) -> bool {
        let is_new = self.last.replace(line) != Some(line);
        self.count += u64::from(is_new);
        is_new
    }
}

/// A reading with the quality that its row has. A word that is not known makes it uncertain.
fn with_quality(mut reading: reading::Reading, word: &str) -> reading::Reading {
    if !word.is_empty() && reading.value.is_some() {
        reading.quality = columns::quality(word).unwrap_or(Quality::Uncertain);
        reading.note = (reading.quality != Quality::Good).then(|| format!("its quality in the table is {word:.40}"));
    }
    reading
}

/// The reading of a cell whose column has this unit.
fn reading_of(content: Content, unit: Option<String>, series: &Series) -> Result<reading::Reading, UnreadableCause> {
    let of = |value, unit| reading::Reading { unit, ..reading::Reading::new(value, Wall::from_millis(0)) };
    match content {
        Content::Number { value, unit: printed, .. } => {
            // A unit after the number overrides the column's unit if they differ.
            let known = printed.as_deref().and_then(columns::unit);
            let is_own = known.is_some() && known != unit.as_deref().and_then(columns::unit);
            Ok(of(value, if is_own { printed } else { unit.or(printed) }))
        }
        Content::Switch(is_on) if series.is_switch() => Ok(of(f64::from(is_on), unit)),
        Content::Switch(_) => Err(UnreadableCause::MixedSwitch { column: series.header.clone() }),
        Content::Nothing(word) => {
            let note = Some(format!("the recording says {word:?} in place of a value"));
            Ok(reading::Reading { value: None, quality: Quality::Bad, note, ..of(0.0, unit) })
        }
        Content::Ambiguous(why) | Content::Text { why, .. } => {
            Err(UnreadableCause::NotANumber { column: series.header.clone(), why })
        }
    }
}

#[cfg(test)]
mod tests;
