//! Tables in files, as spreadsheets and loggers write them: with commas, semicolons or tabs, title rows and further
//! columns, plain or gzip.

use std::borrow::Cow;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::Path;

use csv::{ByteRecord, ReaderBuilder, Trim};

use crate::formats::gunzip::Gunzip;
use crate::formats::lines::LimitLines;
use crate::formats::names::composed;

/// Bytes of a file in which the header must stand.
const HEAD_BYTES: usize = 16 * 1024;
/// Rows before the header, such as a title.
const TITLE_ROWS_MAX: usize = 20;
/// What may stand between columns.
const DELIMITERS: [u8; 4] = *b",;\t|";
/// Formats that are no text, by their first bytes.
const FORMATS: [(&[u8], &str); 7] = [
    (b"\xFF\xFE", "UTF-16 text: save it as UTF-8"),
    (b"\xFE\xFF", "UTF-16 text: save it as UTF-8"),
    (b"PK\x03\x04", "a zip file, as .xlsx files are: save the table as CSV"),
    (b"\xFD7zXZ", "an xz file: unpack it first"),
    (b"\x28\xB5\x2F\xFD", "a zstd file: unpack it first"),
    (b"BZh", "a bzip2 file: unpack it first"),
    (b"PAR1", "a Parquet file: save the table as CSV"),
];

/// A row as it stands in its table.
pub struct Cells<'a> {
    record: &'a ByteRecord,
    layout: &'a Layout,
}

impl Cells<'_> {
    /// The text of a cell, empty if the row is shorter.
    pub fn text(&self, column: usize) -> Cow<'_, str> {
        text(self.record.get(column).unwrap_or_default())
    }

    /// Whether no cell has a text.
    pub fn is_empty(&self) -> bool {
        self.record.iter().all(<[u8]>::is_empty)
    }

    /// A cell that holds a number, with a point before the decimals.
    ///
    /// # Errors
    /// If the decimals may stand in a cell of their own.
    pub fn number(&self, column: usize) -> Result<String, String> {
        let said = self.text(column);
        // One field too many may be a remark, or the decimals of this value.
        let next = self.record.get(column + 1).unwrap_or_default();
        if self.record.len() > self.layout.width && !next.is_empty() && next.iter().all(u8::is_ascii_digit) {
            let next = text(next);
            return Err(format!("value {said} may be {said}.{next}: write decimals with a point, or quote the value"));
        }
        // Semicolons stand between columns where commas stand before decimals.
        Ok(match self.layout.delimiter == b';' && !said.contains('.') {
            true => said.replacen(',', ".", 1),
            false => said.into_owned(),
        })
    }
}

/// A row, of which `N` columns are asked for.
pub struct Row<'a, const N: usize> {
    cells: Cells<'a>,
    /// The indices of the wanted columns.
    columns: &'a [usize; N],
}

impl<const N: usize> Row<'_, N> {
    /// The cells that are asked for, in that order.
    pub fn cells(&self) -> [Cow<'_, str>; N] {
        self.columns.map(|column| self.cells.text(column))
    }

    /// Whether no cell has a text.
    pub fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    /// See [`Cells::number`].
    ///
    /// # Errors
    /// If the cell holds no number.
    pub fn number(&self, column: usize) -> Result<String, String> {
        self.cells.number(self.columns[column])
    }
}

/// Where the table begins, and how it is written.
struct Layout {
    delimiter: u8,
    /// Rows up to the header.
    rows: usize,
    /// Fields of the header.
    width: usize,
    /// How lines end.
    end: LineEnd,
}

/// How the lines of a table end, from which follows where a row stands.
#[derive(Clone, Copy, PartialEq)]
enum LineEnd {
    Lf,
    CrLf,
    Cr,
}

impl LineEnd {
    fn of(head: &[u8]) -> Self {
        match head.iter().position(|byte| *byte == b'\n') {
            None => Self::Cr,
            Some(i) if i > 0 && head[i - 1] == b'\r' => Self::CrLf,
            Some(_) => Self::Lf,
        }
    }

    /// The line on which the last record began. The reader says only where it has stopped: behind a `\n` or a `\r`.
    fn line<R: Read>(self, csv: &csv::Reader<R>, record: &ByteRecord, rows: usize) -> u64 {
        let inside = record.iter().flatten().filter(|byte| **byte == b'\n').count() as u64;
        match self {
            Self::Lf => csv.position().line() - inside - 1,
            Self::CrLf => csv.position().line() - inside,
            Self::Cr => rows as u64,
        }
    }
}

/// Reads rows, each with the number of its line, until `take` says enough.
///
/// # Errors
/// If the file cannot be read or has no header with these columns.
pub fn read<const N: usize>(
    path: &Path,
    columns: [&str; N],
    mut take: impl FnMut(u64, Row<'_, N>) -> bool,
) -> Result<(), String> {
    let find = |header: &[Cow<'_, str>]| {
        let column = |name: &str| header.iter().position(|field| field.eq_ignore_ascii_case(name));
        let found = columns.map(column);
        if found.contains(&None) { None } else { Some(found.map(Option::unwrap_or_default)) }
    };
    let missing = format!("no row names the columns {}", columns.join(","));
    read_known(path, find, &missing, |columns, line, cells| take(line, Row { cells, columns }))
}

/// Reads the rows below a header that `find` knows, with what it has found there; `missing` says that it found none.
///
/// # Errors
/// If the file cannot be read or has no such header.
pub fn read_known<T>(
    path: &Path,
    find: impl Fn(&[Cow<'_, str>]) -> Option<T>,
    missing: &str,
    mut take: impl FnMut(&T, u64, Cells<'_>) -> bool,
) -> Result<(), String> {
    let mut input = open(path).map_err(|error| error.to_string())?;
    let (layout, found) = layout(input.fill_buf().map_err(|error| error.to_string())?, find, missing)?;
    // The last line may have no end.
    let end: &[u8] = if layout.end == LineEnd::Lf { b"\n" } else { b"" };
    let mut csv = reader(layout.delimiter, input.chain(end));
    let mut record = ByteRecord::new();
    let mut rows = 0;
    loop {
        match csv.read_byte_record(&mut record) {
            Ok(true) => rows += 1,
            Ok(false) => return Ok(()),
            Err(error) => return Err(format!("line {}: {error}", csv.position().line())),
        }
        if rows > layout.rows {
            let line = layout.end.line(&csv, &record, rows);
            if !take(&found, line, Cells { record: &record, layout: &layout }) {
                return Ok(());
            }
        }
    }
}

fn open(path: &Path) -> std::io::Result<Box<dyn BufRead + Send>> {
    let mut file = File::open(path)?;
    let mut magic = [0; 2];
    let read = file.read(&mut magic)?;
    file.seek(SeekFrom::Start(0))?;
    let input = BufReader::with_capacity(64 * 1024, file);
    Ok(match read == 2 && magic == [0x1F, 0x8B] {
        true => Box::new(BufReader::with_capacity(HEAD_BYTES, LimitLines::new(Gunzip::new(input)))),
        false => Box::new(BufReader::with_capacity(HEAD_BYTES, LimitLines::new(input))),
    })
}

fn reader<R: Read>(delimiter: u8, input: R) -> csv::Reader<R> {
    ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).trim(Trim::All).from_reader(input)
}

/// Finds the header in the first bytes of a file. Of several delimiters that give one, that counts which gives the row
/// below it as many fields.
fn layout<T>(head: &[u8], find: impl Fn(&[Cow<'_, str>]) -> Option<T>, missing: &str) -> Result<(Layout, T), String> {
    if let Some((_, what)) = FORMATS.iter().find(|(magic, _)| head.starts_with(magic)) {
        return Err(format!("it is {what}"));
    }
    let end = LineEnd::of(head);
    let candidates = DELIMITERS.iter().rev().filter_map(|delimiter| {
        let rows = reader(*delimiter, head).into_byte_records().take(TITLE_ROWS_MAX + 1).map_while(Result::ok);
        let rows: Vec<ByteRecord> = rows.collect();
        let (i, found) = rows.iter().take(TITLE_ROWS_MAX).enumerate().find_map(|(i, row)| {
            let fields: Vec<Cow<'_, str>> = row.iter().map(text).collect();
            Some((i, find(&fields)?))
        })?;
        let width = rows[i].len();
        let fits = rows.get(i + 1).is_some_and(|next| next.len() == width);
        Some((fits, Layout { delimiter: *delimiter, rows: i + 1, width, end }, found))
    });
    let best = candidates.max_by_key(|(fits, layout, _)| (*fits, layout.width));
    best.map(|(_, layout, found)| (layout, found)).ok_or_else(|| {
        let first = head.split(|byte| matches!(byte, b'\r' | b'\n')).find(|line| !line.trim_ascii().is_empty());
        let first: String = text(first.unwrap_or_default()).chars().take(80).collect();
        format!("{missing}; the first is {first:?}")
    })
}

/// A field's text. What is no UTF-8 is taken for Latin-1, in which many loggers write. Fields of a fixed width may end with
/// zero bytes.
fn text(field: &[u8]) -> Cow<'_, str> {
    let end = field.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let field = &field[..end];
    match std::str::from_utf8(field) {
        Ok(text) => composed(text),
        Err(_) => field.iter().map(|byte| char::from(*byte)).collect::<String>().into(),
    }
}
