//! Finds the header in the first rows of a table: by its names, or else as the row above the first dates.
//!
//! A header may take several rows, or be missing. What each name means is left to [`columns`].

use jiff::tz::Offset;

use crate::columns::{self, Columns, Key, Value};
use crate::logger::Options;
use crate::logger::cell::{self, Content, DecimalMarks};
use crate::logger::export::Export;
use crate::table::Located;
use crate::times::{self, Order};

/// The columns of a recording.
const RECORDING: [&str; 4] = ["timestamp", "node", "sensor", "value"];
/// Columns that are no part of a channel's name unless the user says so, and that tell sensors apart if they vary.
const IDENTIFIERS: &[&str] = &["topic", "statistic id", "register", "obis", "serial", "serial number", "mac"];
/// Settings that have another value if the table of another logger follows.
const IDENTIFYING_SETTINGS: &[&str] =
    &["logger", "probe", "sensor", "device", "serial", "serial number", "time zone", "timezone"];
/// Column types that SMA exports list in a header row between the column names and their units.
const SMA_TYPES: &[&str] = &["", "Counter", "Analog", "Status"];
/// Headers of the only column beside the times in a table of a logger's notes.
const NOTES: &[&str] = &["note", "notes", "comment", "comments", "event", "events", "message", "messages"];
/// Numbers below this, the year 2001 in Unix seconds, count as times only if their header says so.
const SECONDS_MIN: f64 = 1e9;

/// What a table is.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// A logger's or spreadsheet's table.
    Logger,
    /// One with the columns `timestamp`, `node`, `sensor` and `value`, whose times are in UTC.
    Recording,
    /// What `get -o csv` wrote.
    Export(Export),
}

/// What the first rows of a table say.
pub(super) struct Header {
    pub kind: Kind,
    /// The name of each column.
    pub names: Vec<String>,
    pub columns: Columns,
    /// The columns that the user declared to name sensors.
    pub sensors: Vec<usize>,
    /// The columns that the user wants left out.
    pub ignored: Vec<usize>,
    /// Columns that must not vary within a channel.
    pub identifiers: Vec<usize>,
    /// The date order, if a column name specifies it.
    pub order: Option<Order>,
    /// The rows above the readings, without empty cells at their ends. A logger may repeat them after a restart.
    pub above: Vec<Vec<String>>,
    /// The rows above the readings, other than the one with the names: a title, settings, units.
    pub preamble: Vec<Vec<String>>,
    /// The number of rows above the header that have a time and a value.
    pub readings_above: u64,
}

/// Finds the header. Recordings and exports are known only if `detects_own_formats` is set.
pub(super) fn locate(rows: &[Vec<String>], options: &Options, detects_own_formats: bool) -> Option<Located<Header>> {
    let head = Head { rows, options, detects_own_formats };
    let mut located = head.by_names().or_else(|| head.by_dates())?;

    let header = &mut located.header;
    let has_names = !header.above.is_empty();
    let title = &rows[..located.rows - usize::from(has_names)];
    header.readings_above = title.iter().filter(|row| is_readings(row)).count() as u64;
    header.preamble = title.iter().map(|row| filled(row).to_vec()).collect();
    header.preamble.extend(header.above.iter().skip(located.rows).cloned());
    Some(located)
}

impl Header {
    /// The value of a setting above the header, if it says which logger has written the table, or in which zone.
    pub(super) fn identifying_setting(&self, name: &str) -> Option<&str> {
        if !IDENTIFYING_SETTINGS.contains(&&*columns::words(name)) {
            return None;
        }
        self.preamble.iter().find(|row| row.len() == 2 && row[0] == name).map(|row| row[1].as_str())
    }
}

/// A row without the empty cells at its end.
pub(super) fn filled(row: &[String]) -> &[String] {
    &row[..row.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1)]
}

/// The column that an option names: by its header, or by its number if that is empty.
pub(super) fn position(names: &[String], name: &str) -> Option<usize> {
    let is_unnamed = |column: &usize| names[*column].is_empty() && numbered(*column) == name;
    columns::position(names, name).or_else(|| (0..names.len()).find(is_unnamed))
}

/// What a column without a header is called.
pub(super) fn numbered(column: usize) -> String {
    format!("column{}", column + 1)
}

/// The first rows of a table.
struct Head<'a> {
    rows: &'a [Vec<String>],
    options: &'a Options,
    detects_own_formats: bool,
}

impl Head<'_> {
    /// Finds the header by its names: the first row that names a time column, preferring one as wide as the data rows.
    fn by_names(&self) -> Option<Located<Header>> {
        let requested = &self.options.settings.times;
        let mut narrow = None;
        for (at, row) in self.rows.iter().enumerate() {
            if columns::find_times(row, requested, &[]).is_none() || self.begins_notes(at) {
                continue;
            }

            let mut below = at + 1..self.rows.len();
            let first = below.clone().find(|i| has_date(&self.rows[*i]));
            // If no cell is a date, as with times split over columns or day numbers, take the first row with a value.
            let first = first.or_else(|| below.find(|i| has_value(&self.rows[*i])));
            let sample = first.map_or(&[][..], |first| &self.rows[first]);
            let times = self.time_columns(row, sample)?;

            let is_below_readings = self.rows[..at].iter().any(|above| {
                filled(above).len() == filled(sample).len()
                    && is_readings(above)
                    && date_columns(above).as_ref() == Some(&times)
            });
            if is_below_readings {
                break;
            }

            let Some(header) = self.header(Some(at), first.unwrap_or(at + 1), times) else { continue };
            let located = Located { rows: at + 1, width: row.len(), is_named: true, header };
            if filled(row).len() >= filled(sample).len() {
                return Some(located);
            }
            narrow.get_or_insert(located);
        }
        narrow
    }

    /// Whether row `at` is the header of a logger's notes, which In-Situ writes above the header of the readings.
    fn begins_notes(&self, at: usize) -> bool {
        let [_, name] = filled(&self.rows[at]) else { return false };
        let is_other_header = |row: &Vec<String>| {
            let names_times = columns::find_times(filled(row), &self.options.settings.times, &[]).is_some();
            names_times && *row != self.rows[at]
        };
        NOTES.contains(&&*columns::words(name)) && self.rows[at + 1..].iter().any(is_other_header)
    }

    /// The columns of times by their names. A sample row may show that date and time of day have a column each.
    fn time_columns(&self, names: &[String], sample: &[String]) -> Option<Vec<usize>> {
        let requested = &self.options.settings.times;
        let times = columns::find_times(names, requested, sample)?;

        if let Some(pair) = date_columns(sample).filter(|pair| requested.is_empty() && pair.len() > times.len())
            && pair.contains(&times[0])
            && pair.iter().all(|column| *column < names.len())
            && (pair[1] == times[0] || !sample[times[0]].contains(':'))
        {
            return Some(pair);
        }
        Some(times)
    }

    /// Finds the header as the row above the first readings. If that row is not a header, the columns get numbers as
    /// names.
    fn by_dates(&self) -> Option<Located<Header>> {
        let rows = self.rows;
        let first = self.first_readings()?;
        let sample = &rows[first];
        let width = filled(sample).len();

        // Treat malformed data rows as data, so that they are reported instead of being skipped as a title.
        let begin = (0..first).rev().take_while(|i| may_be_data(&rows[*i], width)).last().unwrap_or(first);
        let header_above = |below: usize| {
            let at = below.checked_sub(1)?;
            (filled(&rows[at]).len() >= width && rows[at].get(1).is_none_or(|name| !name.is_empty())).then_some(at)
        };
        let at = header_above(begin);
        // A row of units stands below the names.
        let at = at.filter(|at| is_units(&rows[*at])).and_then(header_above).or(at);

        let names = self.names(at, first);
        let times = match &self.options.settings.times[..] {
            [] => date_columns(sample)?,
            requested => requested.iter().map(|name| columns::position(&names, name)).collect::<Option<_>>()?,
        };
        let header = self.header(at, first, times)?;
        Some(Located { rows: at.map_or(begin, |at| at + 1), width: names.len(), is_named: false, header })
    }

    /// The first row of readings.
    fn first_readings(&self) -> Option<usize> {
        let rows = self.rows;
        let followed_by_dates = (0..rows.len()).find(|i| {
            let next = rows[i + 1..].iter().find(|row| !filled(row).is_empty());
            is_readings(&rows[*i]) && next.is_none_or(|next| has_date(next))
        });
        if let Some(row) = followed_by_dates {
            return Some(self.earlier_readings(row).unwrap_or(row));
        }

        // A single row with a date may be a logger's setting.
        self.earlier_readings(rows.iter().rposition(|row| is_readings(row))?)
    }

    /// The first row of readings like those of row `known`, if only remarks and repeated headers stand between them.
    /// Some scripts write a header each time they start.
    fn earlier_readings(&self, known: usize) -> Option<usize> {
        let sample = filled(&self.rows[known]);
        let times = dates(sample);
        let mut first = None;
        for (at, row) in self.rows[..known].iter().enumerate().rev() {
            let is_like_sample = filled(row).len() == sample.len() && is_readings(row) && dates(row) == times;
            // A setting such as `Start,2024-03-01 10:00,5` begins with its name.
            let is_setting = || times[0] > 0 && !cell::is_value(&row[0]) && cell::is_value(&sample[0]);
            if is_like_sample && !is_setting() {
                first = Some(at);
            } else if filled(row).len() >= sample.len() && !self.rows[..at].contains(row) {
                break;
            }
        }
        first
    }

    fn names(&self, at: Option<usize>, first: usize) -> Vec<String> {
        match at {
            Some(at) => self.rows[at].clone(),
            None => (0..self.rows[first..].iter().map(Vec::len).max().unwrap_or_default()).map(numbered).collect(),
        }
    }

    /// The header in row `at`, if there is one, of readings that begin in row `first`.
    fn header(&self, at: Option<usize>, first: usize, times: Vec<usize>) -> Option<Header> {
        let sample = self.rows.get(first).map_or(&[][..], Vec::as_slice);
        let names = at.and_then(|at| self.joined(at, &times)).unwrap_or_else(|| self.names(at, first));
        let positions = |wanted: &[String]| Vec::from_iter(wanted.iter().filter_map(|name| position(&names, name)));
        let mut ignored = positions(&self.options.ignored_columns);
        ignored.retain(|column| !times.contains(column));

        let mut sensors = positions(&self.options.sensor_columns);
        if at.is_none() && sensors.is_empty() {
            // Without a header, the text columns before the first value column identify the sensor.
            let others = (0..sample.len()).filter(|i| !times.contains(i) && !times::is_date(&sample[*i]));
            let leading = others.take_while(|i| {
                !self.rows[first..].iter().filter_map(|row| row.get(*i)).any(|text| cell::is_value(text))
            });
            let words =
                leading.filter(|i| matches!(cell::read(&sample[*i], DecimalMarks::default()), Content::Text { .. }));
            sensors.extend(words.filter(|i| !ignored.contains(i)));
        }

        let order = times.iter().find_map(|column| columns::order_of(&names[*column]));
        let (kind, mut columns) = match self.own(&names, &sensors, sample) {
            Some(own) => own,
            None => (Kind::Logger, classify_without(&ignored, &names, times, &sensors, sample)?),
        };
        if let Some(at) = at {
            for value in columns.values.iter_mut().filter(|value| value.unit.is_none()) {
                value.unit = self.unit(at, first, value).or_else(|| spelled_unit(&value.header));
            }
        }

        let identifiers = (0..names.len()).filter(|i| match kind {
            Kind::Export(export) => *i == export.node,
            Kind::Logger | Kind::Recording => match &*columns::words(&names[*i]) {
                // A meter's `register` column may hold its reading rather than an identifier.
                "register" => sample.get(*i).is_some_and(|cell| !cell::is_value(cell)),
                name => IDENTIFIERS.contains(&name),
            },
        });
        let identifiers: Vec<usize> = identifiers.filter(|i| !sensors.contains(i) && !ignored.contains(i)).collect();
        if columns.values.iter().any(|value| !identifiers.contains(&value.column)) {
            let serials = columns.values.extract_if(.., |value| columns::words(&value.header) == "serial number");
            columns.others.extend(serials.map(|value| value.header));
        }

        let above = &self.rows[..if at.is_some() { first.min(self.rows.len()) } else { 0 }];
        let above = above.iter().map(|row| filled(row).to_vec()).collect();
        Some(Header {
            kind,
            names,
            columns,
            sensors,
            ignored,
            identifiers,
            order,
            above,
            preamble: Vec::new(),
            readings_above: 0,
        })
    }

    /// The columns of an export or a recording.
    fn own(&self, names: &[String], sensors: &[usize], sample: &[String]) -> Option<(Kind, Columns)> {
        let settings = &self.options.settings;
        if !self.detects_own_formats || !settings.times.is_empty() {
            return None;
        }

        let column = |column: usize| Value {
            column,
            header: names[column].clone(),
            name: String::new(),
            unit: None,
            unit_column: None,
        };
        let columns = |time, keys: &[usize], value| {
            let keys = sensors.iter().filter(|i| !keys.contains(i)).chain(keys);
            let keys = keys.map(|i| Key { column: *i, value: column(*i) }).collect();
            Columns { times: vec![time], keys, values: vec![column(value)], ..Columns::default() }
        };
        if let Some(export) = Export::of(names) {
            return Some((Kind::Export(export), columns(export.time, &[export.channel], export.value)));
        }

        let [time, node, sensor, value] = RECORDING.map(|name| columns::position(names, name));
        let mut columns = columns(time?, &[node?, sensor?], value?);
        let year = sample.get(time?).map_or(Some("1970"), |time| time.get(..4))?;
        if settings.zone.is_some() || settings.order.is_some() || year.parse::<u16>().is_err() {
            return None;
        }

        columns.offset = Some(Offset::UTC);
        columns.unit = columns::position(names, "unit");
        columns.quality = columns::position(names, "quality")
            .filter(|i| sample.get(*i).is_some_and(|cell| columns::quality(cell).is_some()));

        let used = [time, node, sensor, value, columns.unit, columns.quality];
        let others =
            (0..names.len()).filter(|i| !used.contains(&Some(*i)) && !sensors.contains(i) && !names[*i].is_empty());
        columns.others = others.map(|i| names[i].clone()).collect();
        Some((Kind::Recording, columns))
    }

    /// Column names of a multi-row header. Its rows above `at` are empty in the time columns.
    fn joined(&self, at: usize, times: &[usize]) -> Option<Vec<String>> {
        let mut names = self.rows[at].clone();
        let values: Vec<usize> = (0..names.len()).filter(|i| !times.contains(i) && !names[*i].is_empty()).collect();
        let mut upper = self.rows[..at].iter().rev().take_while(|row| {
            let count = values.iter().filter(|i| !cell_at(row, **i).is_empty()).count();
            cell_at(row, 0).is_empty()
                && times.iter().all(|i| cell_at(row, *i).is_empty())
                && count * 2 >= values.len().max(3)
        });

        if !values.iter().all(|i| columns::unit(&names[*i]).is_some()) {
            let row = upper.next()?;
            for i in values {
                names[i] = format!("{} {}", cell_at(row, i), names[i]).trim().to_owned();
            }
            return Some(names);
        }

        // The last row has only units. Above it stand the quantities, and above those the devices.
        let mut upper = upper.filter(|row| !row.iter().all(|cell| SMA_TYPES.contains(&cell.as_str())));
        let quantities = upper.next()?;
        let devices = upper.next().map_or(&[][..], Vec::as_slice);
        for i in values {
            names[i] = format!("{} {} ({})", cell_at(devices, i), cell_at(quantities, i), names[i]).trim().to_owned();
        }
        Some(names)
    }

    /// The unit of a column from the row below the header, or from a line above it such as `Humidity = %rh`.
    fn unit(&self, at: usize, first: usize, value: &Value) -> Option<String> {
        let below = self.rows.get(at + 1..first)?.iter().find(|row| !filled(row).is_empty());
        let below = below.and_then(|row| columns::unit(row.get(value.column)?.trim_matches(['(', ')', '[', ']'])));
        below.or_else(|| {
            let mut settings = self.rows[..at].iter().filter_map(|row| row.first()?.split_once('='));
            columns::unit(settings.find(|(name, _)| name.trim() == value.header)?.1)
        })
    }
}

/// Like [`columns::classify`], and leaves out the `ignored` columns whatever they are called.
fn classify_without(
    ignored: &[usize],
    names: &[String],
    times: Vec<usize>,
    sensors: &[usize],
    sample: &[String],
) -> Option<Columns> {
    let mut remaining = names.to_vec();
    let left_out: Vec<String> = ignored.iter().map(|column| std::mem::take(&mut remaining[*column])).collect();

    let mut columns = columns::classify(&remaining, times, sensors, sample)?;
    columns.others.extend(left_out.into_iter().filter(|name| !name.is_empty()));
    Some(columns)
}

/// The unit that a name ends with, as `Temperature_Fahrenheit` does. It stays a part of the channel's name.
fn spelled_unit(name: &str) -> Option<String> {
    let words = columns::words(name);
    columns::unit(["celsius", "fahrenheit", "kelvin", "percent"].into_iter().find(|unit| words.ends_with(unit))?)
}

/// A cell of a row; empty if the row is shorter.
fn cell_at(row: &[String], column: usize) -> &str {
    row.get(column).map_or("", String::as_str)
}

fn has_date(row: &[String]) -> bool {
    row.iter().any(|cell| times::is_date(cell))
}

fn has_value(row: &[String]) -> bool {
    row.iter().any(|cell| cell::is_value(cell))
}

/// Whether a row is empty, or like a row of readings with this many cells.
fn may_be_data(row: &[String], width: usize) -> bool {
    let is_dated = row.len() > 1 && has_date(row) && !row[0].starts_with(char::is_alphabetic);
    let is_wide_with_value = row.len() >= width && has_value(row);
    filled(row).is_empty() || is_dated || is_wide_with_value
}

/// Whether a row has nothing but units behind its first cell.
fn is_units(row: &[String]) -> bool {
    row.iter().skip(1).all(|cell| cell.is_empty() || columns::unit(cell).is_some())
}

/// Whether a row has a date and a value.
fn is_readings(row: &[String]) -> bool {
    let dates = dates(row);
    !dates.is_empty() && row.iter().enumerate().any(|(i, cell)| !dates.contains(&i) && cell::is_value(cell))
}

/// The cells of a row that are dates. Numbers count only if nothing else is a date, and then only the first.
fn dates(row: &[String]) -> Vec<usize> {
    let all = (0..row.len()).filter(|i| times::is_date(&row[*i]));
    let (numbers, dates): (Vec<usize>, Vec<usize>) = all.partition(|i| row[*i].parse::<f64>().is_ok());
    if !dates.is_empty() {
        return dates;
    }

    let likely = numbers.into_iter().find(|i| match times::read(&row[*i], None) {
        Some(moment @ times::Moment::Sure(ms)) => ms as f64 >= SECONDS_MIN * 1000.0 && !moment.is_future(),
        moment => moment.is_some(),
    });
    Vec::from_iter(likely)
}

/// The one column of a row that has a date, and that of a time of day beside it.
fn date_columns(row: &[String]) -> Option<Vec<usize>> {
    let [date] = dates(row)[..] else { return None };
    let is_midnight = !row[date].contains(':') || row[date].ends_with("00:00:00");
    let mut beside = [date + 1, date.wrapping_sub(1)].into_iter();
    let clock = beside.find(|i| is_midnight && row.get(*i).is_some_and(|cell| times::is_time_of_day(cell)));
    Some([date].into_iter().chain(clock).collect())
}
