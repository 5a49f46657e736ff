//! One pass over the rows of a table: the time of each, its channels, and what its cells hold.

use std::borrow::Cow;

use super::cell::{self, Content, DecimalMarks};
use super::header::{self, Header, Kind};
use super::series::Series;
use super::zone::{self, LocalAbbreviation, Stated};
use super::{Logger, LoggerError, Row, export, row_ends};
use crate::columns::{self, Columns, Value};
use crate::logger::export::ExportError;
use crate::names::part;
use crate::table::{Cells, InvalidText};
use crate::times::{self, Moment, Passes};
use sensorctl_values::id::{Channel, NameError};

/// Maximum channels per table. More indicate that a column was wrongly taken for sensor names.
pub(super) const CHANNELS_MAX: usize = 10_000;

/// State shared by the rows with the same identifying names.
pub(super) struct Device {
    passes: Passes,
    /// The first values in the columns that must not vary.
    identifiers: Vec<String>,
    /// One for each column of values.
    pub series: Vec<Series>,
}

impl Device {
    /// Fails if a column that must not vary has another value than in the device's earlier rows.
    #[inline]
    fn check_identifiers(&mut self, header: &Header, cells: &Cells<'_>) -> Result<(), RowError> {
        for (column, first) in header.identifiers.iter().zip(&mut self.identifiers) {
            let here = cells.label(*column);
            // Some loggers write their serial number in one row only.
            if first.is_empty() {
                *first = here.into_owned();
            } else if !here.is_empty() && here != *first {
                let name = header.names[*column].clone();
                return Err(RowError::MixedSensors { name, here: here.into_owned(), first: first.clone() });
            }
        }
        Ok(())
    }
}

/// What a pass knows of the previous row.
#[derive(Default)]
struct Cursor {
    /// The columns with the identifying names.
    name_columns: Vec<usize>,
    /// Room for the names of a row.
    names: RawCells,
    /// Whether any row so far had a time.
    has_data: bool,
    time: RawCells,
    /// What `time` means.
    moment: Option<Moment>,
    /// The abbreviation that ends `time`, if it does not determine the zone.
    unclear_zone: Option<String>,
    /// The position of its names among the spellings.
    spelling: Option<usize>,
}

/// One way in which the file writes the names of a device.
pub(super) struct Spelling {
    device: usize,
    /// The position of the spelling that last followed it. Sensors mostly take turns, or come one after the other.
    next: usize,
}

/// Some cells of a row as the file has them. Comparing these is much faster than decoding them.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct RawCells(Vec<Vec<u8>>);

impl RawCells {
    fn set(&mut self, cells: &Cells<'_>, columns: &[usize]) {
        self.0.resize_with(columns.len(), Vec::new);
        for (raw, column) in self.0.iter_mut().zip(columns) {
            cells.bytes(*column).clone_into(raw);
        }
    }

    #[inline]
    fn are(&self, cells: &Cells<'_>, columns: &[usize]) -> bool {
        match (&self.0[..], columns) {
            ([raw], [column]) => raw == cells.bytes(*column),
            (all, _) => all.iter().map(Vec::as_slice).eq(columns.iter().map(|column| cells.bytes(*column))),
        }
    }
}

/// An item parsed from a row.
pub(super) enum Field<'a> {
    /// A cell of a column of values.
    Cell { line: u64, time_ms: i64, series: &'a mut Series, unit: Option<&'a str>, content: Content, quality: &'a str },
    /// A row of an export.
    ExportRow(&'a Row),
    /// A remark or a repeated header.
    Heading,
    /// A struck reading of an export.
    Struck,
    /// A parse error.
    Broken(UnreadableRow),
}

/// A row, or one cell of it, that yields no reading. The rest of the table can be read.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {cause}")]
pub struct UnreadableRow {
    pub(super) line: u64,
    pub(super) cause: UnreadableCause,
}

/// Why a row or a cell yields no reading.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnreadableCause {
    #[error(transparent)]
    InvalidText(InvalidText),
    #[error("{}", no_time(text))]
    NoTime { text: String },
    #[error("{text} is before 1970, the earliest time that can be stored")]
    BeforeEpoch { text: String },
    #[error(transparent)]
    SensorName(SensorNameError),
    #[error(transparent)]
    Export(ExportError),
    #[error("{column}: on or off is mixed with other values: write a number")]
    MixedSwitch { column: String },
    /// `why` is the reason of a [`Content`] that is no number.
    #[error("{column}: {why}")]
    NotANumber { column: String, why: String },
}

/// Why a row names no valid sensor. Only that row is skipped.
#[derive(Debug, thiserror::Error)]
pub(super) enum SensorNameError {
    #[error("its {column} is empty")]
    EmptyColumn { column: String },
    #[error("only a gateway itself writes {channel}")]
    SystemChannel { channel: Channel },
    #[error("it names no sensor")]
    Missing,
    #[error(transparent)]
    Channel(#[from] NameError),
}

/// Why a row makes the whole table unreadable.
#[derive(Debug, thiserror::Error)]
pub enum RowError {
    #[error("a quote is not closed, so the rows below it are part of one cell: close or remove it")]
    UnclosedQuote,
    #[error("a header with other columns begins here: import each table from a file of its own")]
    SecondHeader,
    #[error("{name} is {here:?} here and {first:?} above: import each table from a file of its own")]
    OtherLogger { name: String, here: String, first: String },
    #[error(
        "{name} is {here:?} here and {first:?} above, and both would go to one channel: \
         pass --sensor-column {name:?} to keep them apart, or --ignore-column {name:?} if they are one sensor"
    )]
    MixedSensors { name: String, here: String, first: String },
    #[error("{columns} would make more than {CHANNELS_MAX} channels: leave out the column if it names no sensors")]
    TooManyChannels { columns: String },
    #[error(transparent)]
    Channel(#[from] NameError),
    #[error("{name:?} does not name one time zone: {}", zone::advice(.name))]
    UnclearZone { name: String },
    #[error(transparent)]
    LocalAbbreviation(#[from] LocalAbbreviation),
    #[error("{0}")]
    LocalTime(String),
}

impl Logger {
    /// Visits all cells of all rows, until `each` returns false.
    pub(super) fn fields(&mut self, mut each: impl FnMut(Field<'_>) -> bool) -> Result<(), LoggerError> {
        for device in &mut self.devices {
            device.passes = Passes::default();
        }
        let name_columns = self.header.columns.keys.iter().map(|key| key.column).collect();
        let mut cursor = Cursor { name_columns, ..Cursor::default() };
        let mut fatal = None;
        self.table.clone().rows(|line, cells| {
            let outcome = self.row(line, &cells, &mut cursor, &mut each);
            outcome.unwrap_or_else(|why| {
                fatal = Some(LoggerError::Row { line, why });
                false
            })
        })?;
        fatal.map_or(Ok(()), Err)
    }

    /// Visits all cells of a row. Returns whether to continue.
    ///
    /// # Errors
    /// If the whole table must be read with different settings.
    fn row(
        &mut self,
        line: u64,
        cells: &Cells<'_>,
        cursor: &mut Cursor,
        each: &mut impl FnMut(Field<'_>) -> bool,
    ) -> Result<bool, RowError> {
        let broken = |cause| Field::Broken(UnreadableRow { line, cause });
        if cells.has_open_quote() {
            return Err(RowError::UnclosedQuote);
        }
        if let Err(why) = cells.check_text() {
            return Ok(each(broken(UnreadableCause::InvalidText(why))));
        }

        let Some(moment) = self.moment(cells, cursor)? else {
            let text = time_text(&self.header.columns, cells).into_owned();
            if !self.is_heading(cells, &text, cursor.has_data)? {
                return Ok(each(broken(UnreadableCause::NoTime { text })));
            }
            // Rows of units and the like are a part of the first header.
            let has_value = self.header.columns.values.iter().any(|value| cell::is_value(&cells.text(value.column)));
            let is_left_out = has_value || (cursor.has_data && !cells.is_empty());
            return Ok(!is_left_out || each(Field::Heading));
        };
        let moment = self.resolve_abbreviation(moment, cursor.unclear_zone.as_deref())?;
        cursor.has_data = true;

        let spelling = match self.known_spelling(cells, cursor) {
            Some(spelling) => spelling,
            None => {
                let names = self.names_in(cells, &cursor.name_columns);
                if let Err(why) = self.check_names(&names) {
                    return Ok(each(broken(UnreadableCause::SensorName(why))));
                }
                let device = self.device_named(&names, cells)?;
                let position = self.spellings.count();
                self.spellings.insert(cursor.names.clone(), Spelling { device, next: position });
                position
            }
        };
        if let Some(previous) = cursor.spelling.replace(spelling) {
            self.spellings.value_at(previous).next = spelling;
        }

        let device_index = self.spellings.value_at(spelling).device;
        let device = &mut self.devices[device_index];
        device.check_identifiers(&self.header, cells)?;

        let time_ms = match moment {
            Moment::Sure(time_ms) => {
                device.passes.note(time_ms);
                time_ms
            }
            Moment::Local(local) => {
                self.is_local = true;
                device.passes.moment(local, &self.zone, self.newest_first).map_err(RowError::LocalTime)?
            }
        };
        if time_ms < 0 {
            let text = time_text(&self.header.columns, cells).into_owned();
            return Ok(each(broken(UnreadableCause::BeforeEpoch { text })));
        }

        // A split number moves all later cells into the wrong columns.
        let may_be_moved = cells.is_too_wide() && !self.table.is_legacy();
        let first_split = if may_be_moved { row_ends::first_split(&self.header, cells) } else { None };
        let content = |column: usize| match cells.check_decimals(first_split.unwrap_or(column).min(column)) {
            Err(why) if cell::is_value(&cells.text(column)) => Content::Ambiguous(row_ends::advice(&why, cells)),
            _ if cells.percent.conditional.contains(&column) => Content::Ambiguous(format!(
                "the format of {} has a condition and a percent sign, so it may mean 100 times as much: give the cell \
                 a format without a condition",
                cells.text(column)
            )),
            _ => {
                if !self.marks[column].comma
                    && let Some(value) = cell::short_decimal(cells.bytes(column))
                {
                    return Content::Number { value, unit: None, rounded: None };
                }
                let text = cells.text(column);
                // Semicolon delimiters imply decimal commas.
                let default = DecimalMarks { point: false, comma: self.table.has_semicolons() && text.contains(',') };
                cell::read(&text, self.marks[column].or(default))
            }
        };

        if let Kind::Export(export) = self.header.kind {
            if export.is_struck(cells) {
                return Ok(each(Field::Struck));
            }
            return Ok(match export.reading(cells, content) {
                Ok(reading) => {
                    let channel = device.series[0].row.channel.clone();
                    each(Field::ExportRow(&Row { line, time_ms, channel, reading }))
                }
                Err(error) => each(broken(UnreadableCause::Export(error))),
            });
        }

        let columns = &self.header.columns;
        let unit = columns.unit.map(|column| cells.text(column)).filter(|unit| !unit.is_empty());
        let quality = &columns.quality.map(|column| cells.text(column)).unwrap_or_default();
        let goes_on = columns.values.iter().zip(&mut device.series).all(|(value, series)| {
            if series.is_left_out {
                return true;
            }
            let own = value.unit_column.map(|column| cells.text(column)).filter(|unit| !unit.is_empty());
            let unit = own.as_deref().or(unit.as_deref()).or(value.unit.as_deref());
            let point = if series.may_be_direction { cell::compass_point(&cells.text(value.column)) } else { None };
            let content = point.unwrap_or_else(|| content(value.column));
            self.labels.add_cell(&content);
            each(Field::Cell { line, time_ms, series, unit, content, quality })
        });
        self.labels.add_row(device_index, time_ms, cells);

        Ok(goes_on)
    }

    /// The identifying names of a row.
    fn names_in<'a>(&mut self, cells: &'a Cells<'_>, columns: &[usize]) -> Vec<Cow<'a, str>> {
        let as_written: Vec<_> = columns.iter().map(|column| cells.text(*column)).collect();
        let labels: Vec<_> = columns.iter().map(|column| cells.label(*column)).collect();
        self.has_no_break_spaces |= labels != as_written;
        if self.keeps_no_break_spaces { as_written } else { labels }
    }

    /// The position of a row's names among the spellings. If they are new, they are left in the cursor.
    #[inline]
    fn known_spelling(&self, cells: &Cells<'_>, cursor: &mut Cursor) -> Option<usize> {
        let all = self.spellings.items();
        if let Some(expected) = cursor.spelling.map(|previous| all[previous].1.next)
            && all[expected].0.are(cells, &cursor.name_columns)
        {
            return Some(expected);
        }
        cursor.names.set(cells, &cursor.name_columns);
        self.spellings.position(&cursor.names)
    }

    /// The time of a row. It is parsed once for neighbouring rows that share it.
    fn moment(&self, cells: &Cells<'_>, cursor: &mut Cursor) -> Result<Option<Moment>, RowError> {
        if !cursor.time.are(cells, &self.header.columns.times) {
            cursor.time.set(cells, &self.header.columns.times);
            let text = times::in_usual_order(time_text(&self.header.columns, cells));
            let (text, unclear_zone) = match times::split_unclear_zone(&text) {
                (_, Some(word)) if !self.has_unknown_zones && !times::is_zone(word) => (&*text, None),
                split => split,
            };
            cursor.unclear_zone = unclear_zone.map(str::to_owned);
            cursor.moment = if self.has_day_numbers { times::day_number(text) } else { self.read_time(text) };

            if let (Some(machine), Some(Moment::Sure(time_ms))) = (&self.unchecked_machine, cursor.moment) {
                zone::check_abbreviation(text, time_ms, machine, self.has_named_zone().then_some(&self.zone))?;
            }
        }
        Ok(cursor.moment)
    }

    /// The zone that the user or the table names knows best what its own abbreviations mean.
    fn read_time(&self, text: &str) -> Option<Moment> {
        if self.has_named_zone()
            && let Some(moment) = times::read_abbreviated_in(text, self.order, &self.zone)
        {
            return Some(moment);
        }
        times::read(text, self.order)
    }

    fn has_named_zone(&self) -> bool {
        self.settings.zone.is_some() || matches!(self.stated_zone, Stated::Zone(_))
    }

    /// Reads a time that ends in an abbreviation such as `CST` in the zone that the user or the table names.
    #[inline]
    fn resolve_abbreviation(&self, moment: Moment, name: Option<&str>) -> Result<Moment, RowError> {
        let (Moment::Local(local), Some(name)) = (moment, name) else { return Ok(moment) };

        match times::abbreviated_time_ms(local, name, &self.zone) {
            Some(time_ms) if self.has_named_zone() => Ok(Moment::Sure(time_ms)),
            // An offset has no abbreviation, and neither have many zones in the IANA database.
            None if self.settings.zone.is_some() => Ok(moment),
            _ => Err(RowError::UnclearZone { name: name.to_owned() }),
        }
    }

    /// Whether a row without a time has no readings: it is empty, a remark, or a part of the header.
    ///
    /// # Errors
    /// If it is the header of another table, or a part of it.
    fn is_heading(&self, cells: &Cells<'_>, time: &str, has_data: bool) -> Result<bool, RowError> {
        let row: Vec<String> = cells.texts().map(Cow::into_owned).collect();
        let columns = &self.header.columns;
        if has_data && self.header.above.iter().any(|above| above == header::filled(&row)) {
            return Ok(true);
        }
        if has_data && columns::find_times(&row, &self.settings.times, &[]).is_some() && header::filled(&row).len() > 1
        {
            return Err(RowError::SecondHeader);
        }
        if has_data
            && let [name, here] = header::filled(&row)
            && let Some(first) = self.header.identifying_setting(name)
        {
            return Err(RowError::OtherLogger { name: name.clone(), here: here.clone(), first: first.to_owned() });
        }

        // Rows such as `S/N,,1234` describe the columns.
        let is_label = cells.text(0).starts_with(|c: char| c.is_alphabetic() || c == '#')
            && columns.keys.iter().all(|key| key.column != 0);
        let has_value = columns.values.iter().any(|value| cell::is_value(&cells.text(value.column)));
        let has_no_readings =
            if has_data { !has_value && !row.iter().any(|cell| has_digit(cell)) } else { !has_value || is_label };
        Ok(!has_digit(time) && has_no_readings)
    }

    /// Fails if a row with these names belongs to no channel.
    fn check_names(&self, names: &[Cow<'_, str>]) -> Result<(), SensorNameError> {
        let Columns { keys, values, .. } = &self.header.columns;
        let empty = keys.iter().zip(names).find(|(_, name)| name.is_empty()).map(|(key, _)| &key.value.header);
        match (self.header.kind, empty) {
            (Kind::Recording | Kind::Export(_), Some(column)) => {
                Err(SensorNameError::EmptyColumn { column: column.to_owned() })
            }
            (Kind::Export(_), None) => match Channel::new(&self.channel_name(names, &values[0])) {
                Ok(channel) if channel.is_system() => Err(SensorNameError::SystemChannel { channel }),
                channel => channel.map(drop).map_err(SensorNameError::Channel),
            },
            _ if values[0].name.is_empty() && names.iter().all(|name| name.is_empty()) => Err(SensorNameError::Missing),
            _ => Ok(()),
        }
    }

    /// The index of the device with these names, which is added if it is new.
    fn device_named(&mut self, names: &[Cow<'_, str>], cells: &Cells<'_>) -> Result<usize, RowError> {
        let key = names.join("\n");
        if let Some(index) = self.device_names.get(&key) {
            return Ok(*index);
        }
        let device = self.device(&key, names, cells)?;
        self.device_names.insert(key, self.devices.len());
        self.devices.push(device);
        Ok(self.devices.len() - 1)
    }

    /// The channels of rows with these names.
    fn device(&mut self, key: &str, names: &[Cow<'_, str>], cells: &Cells<'_>) -> Result<Device, RowError> {
        let Header { kind, columns, identifiers, .. } = &self.header;
        if matches!(kind, Kind::Logger) && self.origins.len() + columns.values.len() > CHANNELS_MAX {
            let columns: Vec<&str> = columns.keys.iter().map(|key| key.value.header.as_str()).collect();
            return Err(RowError::TooManyChannels { columns: columns.join(" and ") });
        }

        let mut series = Vec::new();
        for value in &columns.values {
            let name = self.channel_name(names, value);
            let name = self.names.apart(&format!("{key}\n{}", value.column), name);
            let channel = Channel::new(&name)?;
            let header = match kind {
                Kind::Logger if value.name.is_empty() => names.join(" ").trim().to_owned(),
                Kind::Logger => value.header.clone(),
                Kind::Recording | Kind::Export(_) => name,
            };
            self.origins.insert(channel.clone(), header.clone());
            series.push(Series::new(channel, header));
        }

        let identifiers = identifiers.iter().map(|column| cells.label(*column).into_owned()).collect();
        Ok(Device { passes: Passes::default(), identifiers, series })
    }

    fn channel_name(&self, names: &[Cow<'_, str>], value: &Value) -> String {
        let all_names = names.iter().map(|name| &**name).chain([&*value.name]);
        let all_names: Vec<&str> = all_names.filter(|name| !name.is_empty()).collect();
        let parts: Vec<String> = match (self.header.kind, &all_names[..]) {
            (Kind::Export(_), [before @ .., channel]) => {
                before.iter().map(|name| part(name)).chain([export::unescaped(channel).to_owned()]).collect()
            }
            (_, [only]) => vec![columns::named(only)],
            _ => all_names.iter().map(|name| part(name)).collect(),
        };
        format!("{}{}", self.settings.prefix, parts.join("/"))
    }
}

pub(super) fn has_digit(text: &str) -> bool {
    text.contains(|c: char| c.is_ascii_digit())
}

/// The time of a row. If date and time of day are separate columns, the date may include a time of midnight.
pub(super) fn time_text<'a>(columns: &Columns, cells: &'a Cells<'_>) -> Cow<'a, str> {
    if columns.has_date_parts {
        return time_of_parts(&columns.times, cells).into();
    }

    match &columns.times[..] {
        [date, clock] => {
            let date = cells.text(*date);
            let clock = cells.text(*clock);
            match (times::is_time_of_day(&clock), date.find(':')) {
                (true, None) => format!("{date} {clock}").into(),
                (true, Some(_)) => format!("{} {clock}", date.split([' ', 'T']).next().unwrap_or_default()).into(),
                (false, _) if clock.is_empty() => date,
                (false, _) if times::read(&clock, None).is_some() => clock,
                // Do not default to midnight: an unparseable time of day must be rejected.
                (false, _) => format!("{date} {clock}").into(),
            }
        }
        all => all.first().map_or(Cow::Borrowed(""), |column| cells.text(*column)),
    }
}

/// The time of a row whose year, month, day and so on are in these columns.
fn time_of_parts(columns: &[usize], cells: &Cells<'_>) -> String {
    let part = |at: usize, default: &str| {
        let cell = columns.get(at).map_or(default.into(), |column| cells.text(*column));
        cell.trim_end_matches(".0").to_owned()
    };
    let year = part(0, "");
    if !has_digit(&year) {
        return year;
    }

    let mut clock = part(3, "0");
    if !clock.contains(':') {
        clock = format!("{clock}:{}:{}", part(4, "0"), part(5, "0"));
    }
    format!("{year}/{}/{} {clock}", part(1, ""), part(2, "1"))
}

fn no_time(text: &str) -> String {
    match text.parse::<f64>() {
        Ok(_) if times::day_number(text).is_some() => format!(
            "{text} is neither a date nor seconds since 1970: for a spreadsheet's day numbers, pass --time COLUMN"
        ),
        Ok(_) => format!("{text} is neither a date nor seconds since 1970: write 2026-01-09 06:05:00"),
        Err(_) if times::is_date(text) => {
            format!("{text:?} is not a date in the order of the others: see --date-order")
        }
        Err(_) => format!("{text:?} is not a date and time: write 2026-01-09 06:05:00"),
    }
}
