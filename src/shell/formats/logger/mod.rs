//! Tables that loggers and spreadsheets have written, each row a time and one or more values.
//!
//! A table is read more than once, since only a whole column tells what it is: whether its dates begin with the day, or
//! whether it holds numbers at all. What is remembered grows with the number of channels, and not with that of the rows.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use jiff::tz::TimeZone;

use crate::formats::columns::Columns;
use crate::formats::names::{Names, part};
use crate::formats::table::Cells;
use crate::formats::times::{Dates, Moment, Order, Passes};
use crate::formats::value::ParsedValue;
use crate::formats::{columns, table, times, value};
use sensorctl_core::id::Channel;

/// Rows from which a habit is learned, such as how decimals are written.
const LEARNED_ROWS: u64 = 1000;
/// More channels than this come from a column that names no sensors.
const CHANNELS_MAX: usize = 10_000;

/// What the user says of a table.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The column of times, or those of date and time of day; none if their names tell.
    pub times: Vec<String>,
    /// The zone of times that name none.
    pub zone: Option<TimeZone>,
    /// What comes first in dates.
    pub order: Option<Order>,
    /// What stands before each channel.
    pub prefix: String,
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

/// A table whose columns are known.
pub struct Logger {
    path: PathBuf,
    settings: Settings,
    columns: Columns,
    zone: TimeZone,
    /// What comes first in dates that may begin with the day or the month.
    order: Option<Order>,
    /// Whether the newest row stands first.
    newest_first: bool,
    /// Whether a time named no zone.
    is_local: bool,
    /// Whether commas stand before decimals.
    has_commas: bool,
    names: Names,
    /// By the names in a row.
    devices: BTreeMap<String, Device>,
    channels: usize,
}

/// What rows with the same names have in common.
#[derive(Default)]
struct Device {
    passes: Passes,
    /// One for each column of values.
    series: Vec<Series>,
}

/// The values of one channel.
struct Series {
    channel: Channel,
    header: String,
    numbers: u64,
    words: u64,
    /// The first text that is no number, and why.
    odd: Option<String>,
}

impl Series {
    /// Why these are no readings, if they are not.
    fn fault(&self) -> Option<String> {
        match &self.odd {
            _ if self.is_read() => None,
            Some(odd) => Some(odd.clone()),
            None => Some("it is empty".to_owned()),
        }
    }

    fn is_read(&self) -> bool {
        self.numbers > 0 && self.words <= self.numbers
    }
}

impl Logger {
    /// Looks through a table.
    ///
    /// # Errors
    /// If it cannot be read, or in more than one way. The text names the way out.
    pub fn open(path: &Path, settings: Settings) -> Result<Self, String> {
        let mut logger = Self {
            path: path.to_owned(),
            columns: Columns::default(),
            zone: settings.zone.clone().unwrap_or_else(TimeZone::system),
            order: None,
            newest_first: false,
            is_local: false,
            has_commas: false,
            names: Names::default(),
            devices: BTreeMap::new(),
            channels: 0,
            settings,
        };
        logger.learn()?;
        logger.survey()?;
        Ok(logger)
    }

    /// The zone that was taken for that of the logger, if a time named none and neither did the user.
    pub fn assumed_zone(&self) -> Option<String> {
        let is_assumed = self.is_local && self.settings.zone.is_none() && self.columns.offset.is_none();
        is_assumed.then(|| self.zone.iana_name().unwrap_or("UTC").to_owned())
    }

    /// What is in no channel.
    pub fn left_out(&self) -> Vec<LeftOut> {
        let others = self.columns.others.iter();
        let others = others.map(|name| LeftOut { name: name.clone(), why: "it holds no values of sensors".to_owned() });
        let series = self.devices.values().flat_map(|device| &device.series);
        let series = series.filter_map(|series| Some(LeftOut { name: series.header.clone(), why: series.fault()? }));
        others.chain(series).collect()
    }

    /// The column or sensor whose values a channel has.
    pub fn origin(&self, channel: &Channel) -> Option<&str> {
        let mut series = self.devices.values().flat_map(|device| &device.series);
        series.find(|series| series.channel == *channel).map(|series| series.header.as_str())
    }

    /// Gives each reading to `take` until that says enough, and what cannot be read as an error.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn read(&mut self, mut take: impl FnMut(Result<Reading, String>) -> bool) -> Result<(), String> {
        self.rows(|seen| match seen {
            Field::Cell { series, said: Ok(ParsedValue::Value(value, printed)), line, time_ms, unit, .. }
                if series.is_read() =>
            {
                take(Ok(Reading { line, time_ms, channel: series.channel.clone(), value, unit: unit.or(printed) }))
            }
            Field::Cell { series, said: Err(why), line, .. } if series.is_read() => {
                take(Err(format!("line {line}: {}: {why}", series.header)))
            }
            Field::Cell { .. } => true,
            Field::Broken(why) => take(Err(why)),
        })
    }

    /// Learns from the first rows how times and decimals are written; from all, if dates need it.
    fn learn(&mut self) -> Result<(), String> {
        let (mut columns, mut dates) = (None, Dates::default());
        let (mut rows, mut commas, mut points) = (0, false, false);
        self.table(|found, _, cells| {
            let columns: &mut Columns = columns.get_or_insert_with(|| found.clone());
            let text = time_text(columns, &cells);
            if rows == 0 && !has_digit(&text) {
                // Some loggers write units below the header.
                columns.values.iter_mut().for_each(|value| {
                    value.unit = value.unit.take().or_else(|| columns::unit(&cells.text(value.column)));
                });
                return true;
            }
            rows += 1;
            dates.learn(&text);
            for value in &columns.values {
                let text = cells.text(value.column);
                points |= text.contains('.');
                commas |= text.split_once(',').is_some_and(|(_, decimals)| decimals.len() != 3);
            }
            // In a wide table, a column with decimals holds values whatever its name is.
            let is_value =
                |column| matches!(value::read(&cells.text(column)), Ok(ParsedValue::Value(v, _)) if v.fract() != 0.0);
            if columns.values.iter().all(|value| !value.name.is_empty()) {
                let values = columns.keys.extract_if(.., |key| is_value(key.column)).map(|key| key.value);
                columns.values.extend(values);
            }
            rows < LEARNED_ROWS || dates.is_needed()
        })?;
        self.columns = columns.ok_or("it has a header and no rows")?;
        self.has_commas = commas && !points;
        self.order = match self.settings.order {
            None => dates.order()?,
            order => order,
        };
        if let (None, Some(offset)) = (&self.settings.zone, self.columns.offset) {
            self.zone = TimeZone::fixed(offset);
        }
        Ok(())
    }

    /// Counts what each column holds, and finds out in which order the rows stand.
    fn survey(&mut self) -> Result<(), String> {
        let (mut last, mut later, mut earlier) = (None, 0u64, 0u64);
        self.rows(|seen| {
            let Field::Cell { series, said, time_ms, is_word, .. } = seen else { return true };
            later += u64::from(last.is_some_and(|last| last < time_ms));
            earlier += u64::from(last.is_some_and(|last| last > time_ms));
            last = Some(time_ms);
            match said {
                Ok(ParsedValue::Value(..)) => series.numbers += 1,
                Ok(ParsedValue::Nothing(_)) => {}
                Err(why) => {
                    series.words += u64::from(is_word);
                    series.odd.get_or_insert(why);
                }
            }
            true
        })?;
        self.newest_first = earlier > later;
        Ok(())
    }

    fn table(&self, take: impl FnMut(&Columns, u64, Cells<'_>) -> bool) -> Result<(), String> {
        let asked = &self.settings.times;
        let missing = match asked.is_empty() {
            true => "no row names a column of times: say which it is with --time COLUMN".to_owned(),
            false => format!("no row names the column {}", asked.join(" and ")),
        };
        table::read_known(&self.path, |header| columns::find(header, asked), &missing, take)
    }

    fn rows(&mut self, mut each: impl FnMut(Field<'_>) -> bool) -> Result<(), String> {
        self.devices.values_mut().for_each(|device| device.passes = Passes::default());
        let (path, asked) = (self.path.clone(), self.settings.times.clone());
        let (mut begun, mut fatal) = (false, None);
        let find = |header: &[Cow<'_, str>]| columns::find(header, &asked);
        table::read_known(&path, find, "its header has changed", |_, line, cells| {
            let went = self.row(line, &cells, &mut begun, &mut each);
            went.unwrap_or_else(|why| {
                fatal = Some(format!("line {line}: {why}"));
                false
            })
        })?;
        fatal.map_or(Ok(()), Err)
    }

    /// Shows all cells of a row. Returns whether more are wanted.
    ///
    /// # Errors
    /// If the table as a whole is to be read in another way.
    fn row(
        &mut self,
        line: u64,
        cells: &Cells<'_>,
        begun: &mut bool,
        each: &mut impl FnMut(Field<'_>) -> bool,
    ) -> Result<bool, String> {
        let text = time_text(&self.columns, cells);
        let Some(moment) = times::read(&text, self.order) else {
            // Units below the header, and the header again after a restart.
            let is_heading = !*begun && !has_digit(&text) || columns::is_time(&text);
            return Ok(cells.is_empty()
                || is_heading
                || each(Field::Broken(format!("line {line}: {}", no_time(&text)))));
        };
        *begun = true;
        let names: Vec<Cow<'_, str>> = self.columns.keys.iter().map(|key| cells.text(key.column)).collect();
        let key = names.join("\n");
        if !self.devices.contains_key(&key) {
            if self.columns.values.iter().any(|value| value.name.is_empty()) && names.iter().all(|name| name.is_empty())
            {
                return Ok(each(Field::Broken(format!("line {line}: it names no sensor"))));
            }
            let device = self.device(&key, &names)?;
            self.devices.insert(key.clone(), device);
        }
        let device = self.devices.get_mut(&key).expect("it was there or has been added");
        let time_ms = match moment {
            Moment::Sure(time_ms) => {
                device.passes.note(time_ms);
                time_ms
            }
            Moment::Local(local) => {
                self.is_local = true;
                device.passes.moment(local, &self.zone, self.newest_first)?
            }
        };
        if time_ms < 0 {
            return Ok(each(Field::Broken(format!("line {line}: {text} is before 1970"))));
        }
        let unit = self.columns.unit.map(|column| cells.text(column).into_owned()).filter(|unit| !unit.is_empty());
        for (value, series) in self.columns.values.iter().zip(&mut device.series) {
            let said = cells.number(value.column).and_then(|text| {
                let text = if self.has_commas { text.replacen(',', ".", 1) } else { text };
                value::read(&text).map_err(|why| format!("{text:?}: {why}"))
            });
            let is_word = said.is_err() && cells.text(value.column).starts_with(char::is_alphabetic);
            let unit = unit.clone().or_else(|| value.unit.clone());
            if !each(Field::Cell { line, time_ms, series, unit, said, is_word }) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The channels of rows with these names.
    fn device(&mut self, key: &str, names: &[Cow<'_, str>]) -> Result<Device, String> {
        self.channels += self.columns.values.len();
        if self.channels > CHANNELS_MAX {
            let columns: Vec<&str> = self.columns.keys.iter().map(|key| key.value.header.as_str()).collect();
            return Err(format!(
                "{} would make more than {CHANNELS_MAX} channels: leave out the column if it names no sensors",
                columns.join(" and ")
            ));
        }
        let mut series = Vec::new();
        for value in &self.columns.values {
            let said: Vec<&str> = names.iter().map(|name| &**name).chain([&*value.name]).collect();
            let said: Vec<&str> = said.into_iter().filter(|name| !name.is_empty()).collect();
            let name = match said[..] {
                [only] => columns::named(only),
                _ => said.iter().map(|name| part(name)).collect::<Vec<_>>().join("/"),
            };
            let name = self.names.apart(&format!("{key}\n{}", value.column), format!("{}{name}", self.settings.prefix));
            let channel = Channel::new(&name).map_err(|error| error.to_string())?;
            let header = if value.name.is_empty() { said.join(" ") } else { value.header.clone() };
            series.push(Series { channel, header, numbers: 0, words: 0, odd: None });
        }
        Ok(Device { passes: Passes::default(), series })
    }
}

/// What a row has.
enum Field<'a> {
    /// A cell of a column of values.
    Cell {
        line: u64,
        time_ms: i64,
        series: &'a mut Series,
        unit: Option<String>,
        said: Result<ParsedValue, String>,
        /// Whether it is a text in place of a number, and not a number that cannot be read.
        is_word: bool,
    },
    /// Nothing that can be read, and why.
    Broken(String),
}

fn has_digit(text: &str) -> bool {
    text.contains(|c: char| c.is_ascii_digit())
}

/// The time of a row. If date and time of day stand apart, the date may have a time of its own, which is midnight.
fn time_text<'a>(columns: &Columns, cells: &'a Cells<'_>) -> Cow<'a, str> {
    let text = |column: &usize| cells.text(*column);
    match &columns.times[..] {
        [date, clock] => {
            let (date, clock) = (text(date), text(clock));
            match (times::is_time_of_day(&clock), date.find(':')) {
                (true, None) => format!("{date} {clock}").into(),
                (true, Some(_)) => format!("{} {clock}", date.split([' ', 'T']).next().unwrap_or_default()).into(),
                (false, _) if clock.is_empty() => date,
                (false, _) if times::read(&clock, None).is_some() => clock,
                // Not midnight: what cannot be read is refused.
                (false, _) => format!("{date} {clock}").into(),
            }
        }
        all => all.first().map_or(Cow::Borrowed(""), text),
    }
}

fn no_time(text: &str) -> String {
    match text.parse::<f64>() {
        Ok(_) => format!("{text} is neither a date nor seconds since 1970: write 2026-01-09 06:05:00"),
        Err(_) => format!("{text:?} is no date and time: write 2026-01-09 06:05:00"),
    }
}

#[cfg(test)]
mod tests;
