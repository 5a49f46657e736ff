//! Prints results: tables for people, JSON and CSV for programs. Data goes to stdout, messages to stderr.

use std::io::{self, Write};
use std::time::Duration;

use clap::ValueEnum;
use schemars::JsonSchema;
use serde::Serialize;

use crate::error::CliError;
pub(crate) use crate::print::escape::printable;
use crate::print::hints::in_context;
use crate::print::layout::{self, Cells};
use crate::print::{escape, fields, flat, wrap};
use sensorctl_api::text::duration;

/// Formats of `-o`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Columns that fit a screen.
    #[default]
    Table,
    /// All columns.
    Wide,
    /// One JSON document, with a versioned schema.
    Json,
    /// One JSON object per row.
    Ndjson,
    /// The same as comma-separated values with a header.
    Csv,
}

impl Format {
    /// True for the formats that people read.
    pub fn is_for_people(self) -> bool {
        matches!(self, Self::Table | Self::Wide)
    }
}

/// A column of a table: its name, and what it shows of a row.
pub struct Column<T: ?Sized> {
    name: &'static str,
    wide: bool,
    is_right_aligned: bool,
    cell: fn(&T) -> String,
}

// Not derived, since that would require `T: Clone`.
impl<T: ?Sized> Clone for Column<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T: ?Sized> Copy for Column<T> {}

/// A text column.
pub const fn text<T: ?Sized>(name: &'static str, cell: fn(&T) -> String) -> Column<T> {
    Column { name, wide: false, is_right_aligned: false, cell }
}

/// A column of numbers.
pub const fn number<T: ?Sized>(name: &'static str, cell: fn(&T) -> String) -> Column<T> {
    Column { name, wide: false, is_right_aligned: true, cell }
}

/// The same column, shown only with `-o wide`.
pub const fn wide<T: ?Sized>(mut column: Column<T>) -> Column<T> {
    column.wide = true;
    column
}

impl<T: ?Sized> Column<T> {
    /// The heading.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The cell text for a row.
    pub fn text(&self, row: &T) -> String {
        let text = (self.cell)(row);
        if text.contains(escape::is_terminal_control) { printable(&text) } else { text }
    }
}

/// Rows as a table, `wide` or not; without a line break at its end. On a terminal, it fits the width.
pub fn table<'a, T: 'a>(columns: &[Column<T>], rows: impl IntoIterator<Item = &'a T>, wide: bool) -> String {
    table_within(columns, rows, wide, wrap::width())
}

/// Like [`table`], for this width.
pub(crate) fn table_within<'a, T: 'a>(
    columns: &[Column<T>],
    rows: impl IntoIterator<Item = &'a T>,
    wide: bool,
    width: Option<usize>,
) -> String {
    let rows: Vec<&T> = rows.into_iter().collect();
    let listed = columns.iter().filter(|column| wide || !column.wide).map(|column| {
        let cells = rows.iter().map(|row| column.text(row)).collect();
        Cells::new(column.name.to_uppercase(), cells, column.is_right_aligned)
    });
    layout::render(listed.collect(), width)
}

/// Prints a result: `document` as JSON, `items` as its rows in NDJSON and CSV and as a table.
pub fn print<T: Serialize>(
    format: Format,
    document: &impl Serialize,
    items: &[T],
    columns: &[Column<T>],
) -> Result<(), CliError> {
    print_with(format, document, items, |wide| table(columns, items, wide))
}

/// Like `print`, for a list that is often empty. CSV then still has a header.
pub(crate) fn print_list<T: Serialize + JsonSchema>(
    format: Format,
    document: &impl Serialize,
    items: &[T],
    columns: &[Column<T>],
) -> Result<(), CliError> {
    if !items.is_empty() {
        return print(format, document, items, columns);
    }
    let header = fields::of::<T>("");
    let header: Vec<&str> = header.iter().map(String::as_str).collect();
    print_rows(format, document, (&header, items), |wide| table(columns, items, wide))
}

/// Like `print`, but CSV always has the given fields as columns, even without rows.
pub(crate) fn print_rows<T: Serialize>(
    format: Format,
    document: &impl Serialize,
    (fields, items): (&[&str], &[T]),
    people: impl FnOnce(bool) -> String,
) -> Result<(), CliError> {
    match format {
        Format::Csv => {
            let mut out = io::stdout().lock();
            flat::write_rows(&mut out, fields, items).map_err(csv_error)?;
            Ok(out.flush()?)
        }
        _ => print_with(format, document, items, people),
    }
}

/// Like [`print_rows`], with a CSV column for each field of the rows, after those of the `released` header.
pub(crate) fn print_all_fields<T: Serialize + JsonSchema>(
    format: Format,
    document: &impl Serialize,
    (released, items): (&str, &[T]),
    people: impl FnOnce(bool) -> String,
) -> Result<(), CliError> {
    let columns = fields::of::<T>(released);
    print_rows(format, document, (&columns.iter().map(String::as_str).collect::<Vec<_>>(), items), people)
}

/// Prints a result with a custom table. `people` renders the table; its argument is true for `-o wide`.
pub fn print_with<T: Serialize>(
    format: Format,
    document: &impl Serialize,
    items: &[T],
    people: impl FnOnce(bool) -> String,
) -> Result<(), CliError> {
    let mut out = io::stdout().lock();
    match format {
        Format::Table | Format::Wide => {
            let text = wrap::for_stream(&out, &people(format == Format::Wide));
            writeln!(out, "{text}")?;
        }
        Format::Json => {
            let json = serde_json::to_string_pretty(document).map_err(io::Error::from)?;
            writeln!(out, "{}", escape::json(&json))?;
        }
        Format::Ndjson => {
            for item in items {
                let json = serde_json::to_string(item).map_err(io::Error::from)?;
                writeln!(out, "{}", escape::json(&json))?;
            }
        }
        Format::Csv => flat::write_csv(&mut out, items).map_err(csv_error)?,
    }
    Ok(out.flush()?)
}

/// Prints what a command has done, for programs. People get a note instead, which the caller prints.
pub(crate) fn print_outcome(format: Format, document: &impl Serialize) -> Result<(), CliError> {
    if format.is_for_people() {
        return Ok(());
    }
    print(format, document, std::slice::from_ref(document), &[])
}

/// Keeps the kind of an I/O error, by which a closed pipe is recognized.
fn csv_error(error: csv::Error) -> io::Error {
    match error.kind() {
        csv::ErrorKind::Io(cause) => io::Error::new(cause.kind(), error),
        _ => error.into(),
    }
}

/// Prints a note to stderr. A closed terminal is not an error.
pub fn print_note(line: &str) {
    let _ = writeln!(io::stderr(), "{}", wrap::for_stream(&io::stderr(), &escape::lines(&in_context(line))));
}

/// Prints each of these notes to stderr.
pub(crate) fn print_notes(lines: impl IntoIterator<Item = impl AsRef<str>>) {
    for line in lines {
        print_note(line.as_ref());
    }
}

/// A line of a JSON stream. It has no enclosing document, so it carries its own schema name.
pub(crate) fn json_line<T: Serialize>(schema: &'static str, row: &T) -> String {
    #[derive(Serialize)]
    struct Line<'a, T> {
        schema: &'static str,
        #[serde(flatten)]
        row: &'a T,
    }
    escape::json(&serde_json::to_string(&Line { schema, row }).expect("a row serializes to JSON"))
}

/// A duration in milliseconds for people.
pub fn duration_ms(ms: u64) -> String {
    duration(Duration::from_millis(ms))
}

/// A duration in microseconds for people.
pub fn duration_us(us: u64) -> String {
    match us {
        0..1000 => format!("{us} µs"),
        1000..10_000 => format!("{:.2} ms", us as f64 / 1000.0),
        10_000..100_000 => format!("{:.1} ms", us as f64 / 1000.0),
        // Whole minutes would be too coarse for a measurement.
        60_000_000.. => format!("{:.0} s", us as f64 / 1e6),
        _ => duration_ms(us / 1000),
    }
}

/// Shown in place of an unknown value.
pub const NONE: &str = "-";

/// The value as text, or a dash.
pub fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| NONE.to_owned(), |value| value.to_string())
}

/// Formats a value to two significant digits of its uncertainty, or else to six digits. Very small or large values use
/// scientific notation.
pub(crate) fn value_text(value: f64, sigma: Option<f64>) -> String {
    let Some(sigma) = sigma.filter(|sigma| *sigma > 0.0 && sigma.is_finite()) else { return without_sigma(value) };
    let digits = decimals(sigma);
    if digits <= DECIMALS_MAX && value.abs().max(sigma) < LARGE {
        let digits = digits.max(0) as usize;
        return format!("{} ± {sigma:.digits$}", fixed_point(value, digits));
    }

    let sigma = if (SMALL..LARGE).contains(&sigma) { without_sigma(two_digits(sigma)) } else { format!("{sigma:.1e}") };
    // Decimal places of the mantissa, down to sigma's second significant digit.
    let places = if value == 0.0 { -1 } else { magnitude(value) + digits };
    match places {
        0..=15 if !(SMALL..LARGE).contains(&value.abs()) => format!("{value:.*e} ± {sigma}", places as usize),
        _ => format!("{} ± {sigma}", without_sigma(value)),
    }
}

/// Formats the bounds of a range to the precision of its uncertainty.
pub(crate) fn range_text((lo, hi): (f64, f64), sigma: f64) -> String {
    let digits = if sigma > 0.0 { decimals(sigma) } else { 6 };
    if digits <= DECIMALS_MAX && lo.abs().max(hi.abs()) < LARGE {
        let digits = digits.max(0) as usize;
        format!("[{}, {}]", fixed_point(lo, digits), fixed_point(hi, digits))
    } else {
        format!("[{}, {}]", without_sigma(lo), without_sigma(hi))
    }
}

/// Formats a number with this many decimal places. One that rounds to zero has no sign.
pub(crate) fn fixed_point(value: f64, places: usize) -> String {
    let text = format!("{value:.places$}");
    match text.strip_prefix('-') {
        Some(digits) if digits.bytes().all(|byte| matches!(byte, b'0' | b'.')) => digits.to_owned(),
        _ => text,
    }
}

/// Numbers at least this large, and those below [`SMALL`], use scientific notation.
const LARGE: f64 = 1e15;
const SMALL: f64 = 1e-4;
/// Maximum decimal places.
const DECIMALS_MAX: i32 = 9;

/// Formats a number to six digits. The integer part is never cut, and large numbers keep three decimals, as meters
/// have.
fn without_sigma(value: f64) -> String {
    if value == 0.0 {
        return "0".to_owned();
    }

    if (SMALL..LARGE).contains(&value.abs()) {
        let places = (5 - magnitude(value)).clamp(if value.abs() < 1e5 { 0 } else { 3 }, DECIMALS_MAX) as usize;
        // Most values need no rounding, and their shortest form takes a fraction of the time.
        let shortest = value.to_string();
        if value.abs() < 1e5 && shortest.split_once('.').is_none_or(|(_, decimals)| decimals.len() <= places) {
            return shortest;
        }
        return trimmed(&format!("{value:.places$}"));
    }

    let text = format!("{value:.5e}");
    let (digits, power) = text.split_once('e').unwrap_or((&text, "0"));
    format!("{}e{power}", trimmed(digits))
}

/// Removes the trailing zeros of a number's decimals.
fn trimmed(text: &str) -> String {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text.to_owned() }
}

/// The power of ten of the first digit.
fn magnitude(value: f64) -> i32 {
    value.abs().log10().floor() as i32
}

/// Decimal places needed to show two significant digits of `sigma`.
fn decimals(sigma: f64) -> i32 {
    1 - magnitude(sigma)
}

/// A number rounded to two digits.
pub(crate) fn two_digits(value: f64) -> f64 {
    format!("{value:.1e}").parse().unwrap_or(value)
}

/// Formats the time until the history is full.
pub(crate) fn until_full(days: u64) -> String {
    match days {
        0 => "today".to_owned(),
        1..100 => format!("in {days} days"),
        100..730 => format!("in {} months", days / 30),
        730..36_500 => format!("in {} years", days / 365),
        _ => "in more than 100 years".to_owned(),
    }
}

pub fn size(bytes: u64) -> String {
    match bytes {
        0..10_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        10_000_000..10_000_000_000 => format!("{} MB", bytes / 1_000_000),
        _ => format!("{} GB", bytes / 1_000_000_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: &[Column<(&str, f64)>] = &[
        text("node", |row| row.0.to_owned()),
        number("entries", |row| or_dash(Some(row.1).filter(|count| *count > 0.0))),
        wide(text("addr", |_| "127.0.0.1:7401".to_owned())),
    ];

    #[test]
    fn a_table_is_plain_columns() {
        let rows = [("gw-1", 7.0), ("gw-22", 12345.0), ("gw-3", 0.0)];
        let narrow = "NODE   ENTRIES\ngw-1         7\ngw-22    12345\ngw-3         -";
        assert_eq!(table(COLUMNS, &rows, false), narrow);
        assert!(table(COLUMNS, &rows, true).contains("127.0.0.1:7401"));
    }

    #[test]
    fn columns_are_as_wide_as_their_text_on_a_terminal() {
        const NOTES: &[Column<(&str, &str)>] = &[text("a", |row| row.0.to_owned()), text("b", |row| row.1.to_owned())];
        let rows = [("温室", "x"), ("°C", ""), ("", "y")];
        assert_eq!(table(NOTES, &rows, false), "A     B\n温室  x\n°C\n      y");
    }

    #[test]
    fn untrusted_text_cannot_move_the_cursor() {
        let text = table(COLUMNS, &[("\x1b[2Jgw\n", 1.0)], false);
        assert_eq!(text.lines().nth(1).unwrap().split(' ').next().unwrap(), "\\u{1b}[2Jgw\\n");
    }

    #[test]
    fn numbers_show_their_significant_digits() {
        assert_eq!(value_text(21.456_78, Some(0.25)), "21.46 ± 0.25");
        assert_eq!(value_text(21.5, None), "21.5");
        assert_eq!(value_text(8_123_456_789.0, None), "8123456789");
        assert_eq!(value_text(1_234_567.891, None), "1234567.891");
        assert_eq!(value_text(0.0, None), "0");
        assert_eq!([100.0, -21.4567, 21.45678].map(|value| value_text(value, None)), ["100", "-21.4567", "21.4568"]);
        assert_eq!(value_text(1234.0, Some(100.0)), "1234 ± 100");
        assert_eq!(value_text(0.000_123_456_7, None), "0.000123457");
        assert_eq!(duration_ms(1500), "1.5 s");
        assert_eq!([1500, 6_300_000, 168_400_000].map(duration_us), ["1.50 ms", "6.3 s", "168 s"]);
    }

    #[test]
    fn a_number_that_rounds_to_zero_has_no_sign_and_any_other_keeps_it() {
        let texts = [-0.004, -0.0, -0.006, -10.0].map(|value| value_text(value, Some(0.25)));
        assert_eq!(texts, ["0.00 ± 0.25", "0.00 ± 0.25", "-0.01 ± 0.25", "-10.00 ± 0.25"]);
        assert_eq!(range_text((-0.5, -0.001), 0.25), "[-0.50, 0.00]");
    }

    #[test]
    fn tiny_and_huge_numbers_show_their_first_digits_and_are_short() {
        for (value, sigma, expected) in [
            (4.2e-10, None, "4.2e-10"),
            (-3.1e250, None, "-3.1e250"),
            (9.999_999_9e-5, None, "1e-4"),
            (1.0e-12, Some(5.8e-15), "1.0000e-12 ± 5.8e-15"),
            (3.1e250, Some(0.2), "3.1e250 ± 0.2"),
            (5.0, Some(1e249), "5 ± 1.0e249"),
            (21.5, Some(1e-12), "21.5 ± 1.0e-12"),
            (0.0, Some(1e-12), "0 ± 1.0e-12"),
            (4.2e-10, Some(1e-300), "4.2e-10 ± 1.0e-300"),
        ] {
            assert_eq!(value_text(value, sigma), expected);
        }
        assert_eq!(range_text((22.1, 22.7), 0.08), "[22.100, 22.700]");
        assert_eq!(range_text((-3e250, 4.2e-10), 1e249), "[-3e250, 4.2e-10]");
    }
}
