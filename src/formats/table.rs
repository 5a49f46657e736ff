//! Tables in files, as spreadsheets and loggers write them: with commas, semicolons or tabs, title rows and further
//! columns; in any encoding that the user names; plain, gzip or `.xlsx`.

mod flux;
mod fridge_tag;
mod error;
mod encoding;
mod workbook;

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use csv::{ByteRecord, ReaderBuilder};
use flate2::bufread::MultiGzDecoder;

use crate::lines::{LINE_BYTES_MAX, LimitLines, is_line_end};
use crate::names::composed;
use crate::text::Encoding;
pub(crate) use error::SplitDecimals;
pub use error::{InvalidText, TableError};

use encoding::Decoding;
use workbook::{PercentCells, Workbook};

/// The header and the first row must lie within this many bytes.
const HEAD_BYTES: usize = 4 * LINE_BYTES_MAX;
/// Maximum bytes of a row whose cells have line breaks.
const ROW_BYTES_MAX: u64 = 1 << 20;
/// Maximum rows searched for the header, which may follow a title or a logger's settings.
const HEAD_ROWS: usize = 100;
/// Possible column delimiters.
const DELIMITERS: [u8; 4] = *b",;\t|";
/// Formats that are no text, by their first bytes.
const FORMATS: [(&[u8], &str); 6] = [
    (ZIP, "a zip file, as .xlsx files are: save the table as CSV"),
    (b"\xD0\xCF\x11\xE0", "an .xls file, or a workbook with a password: save the table as CSV"),
    (b"\xFD7zXZ", "an xz file: unpack it first"),
    (b"\x28\xB5\x2F\xFD", "a zstd file: unpack it first"),
    (b"BZh", "a bzip2 file: unpack it first"),
    (b"PAR1", "a Parquet file: save the table as CSV"),
];

const ZIP: &[u8] = b"PK\x03\x04";

/// The no-break space, the figure space and the narrow no-break space.
const NO_BREAK_SPACES: [char; 3] = ['\u{A0}', '\u{2007}', '\u{202F}'];

/// A file, and its encoding unless it has a byte order mark. A bare path is of a file in UTF-8.
#[derive(Clone, Copy)]
pub struct Input<'a> {
    pub path: &'a Path,
    pub encoding: Encoding,
}

impl<'a> From<&'a Path> for Input<'a> {
    fn from(path: &'a Path) -> Self {
        Self { path, encoding: Encoding::default() }
    }
}

/// The raw cells of a row.
pub struct Cells<'a> {
    record: &'a ByteRecord,
    layout: &'a Layout,
    /// Whether a cell has several lines.
    has_line_breaks: bool,
    pub(crate) percent: &'a PercentCells,
}

impl Cells<'_> {
    /// Fails if the row has a byte that is not valid in the table's encoding. Its cells then have U+FFFD for it.
    #[inline]
    pub(crate) fn check_text(&self) -> Result<(), InvalidText> {
        self.layout.decoding.check_row(self.record)
    }

    /// The text of a cell, empty if the row is shorter.
    pub fn text(&self, column: usize) -> Cow<'_, str> {
        text(self.record.get(column).unwrap_or_default())
    }

    /// The text of a cell that may name a sensor. A no-break space is read as a space, since they look alike.
    pub(crate) fn label(&self, column: usize) -> Cow<'_, str> {
        let text = self.text(column);
        if text.is_ascii() || !text.contains(NO_BREAK_SPACES) {
            text
        } else {
            text.replace(NO_BREAK_SPACES, " ").into()
        }
    }

    /// A cell as the file has it.
    #[inline]
    pub fn bytes(&self, column: usize) -> &[u8] {
        self.record.get(column).unwrap_or_default()
    }

    /// The text of a cell with the blanks around it.
    pub(crate) fn verbatim(&self, column: usize) -> Cow<'_, str> {
        String::from_utf8_lossy(self.record.get(column).unwrap_or_default())
    }

    /// The texts of all cells.
    pub(crate) fn texts(&self) -> impl Iterator<Item = Cow<'_, str>> {
        self.record.iter().map(text)
    }

    /// The number of cells, also of empty ones.
    pub fn width(&self) -> usize {
        self.record.len()
    }

    /// Whether a quote that is never closed has made one cell of the rows below it.
    pub(crate) fn has_open_quote(&self) -> bool {
        if !self.has_line_breaks {
            return false;
        }

        let mut later_lines = self.record.iter().flat_map(|cell| cell.split(is_line_end).skip(1));
        later_lines.any(|line| {
            line.split(|byte| *byte == self.layout.delimiter).count() >= self.layout.width
                && line.iter().any(u8::is_ascii_digit)
        })
    }

    /// Whether no cell has a text.
    pub fn is_empty(&self) -> bool {
        self.record.iter().all(|cell| text(cell).is_empty())
    }

    /// A cell that holds a number, with a point before the decimals.
    ///
    /// # Errors
    /// If the decimals may have been split into the next cell.
    pub fn number(&self, column: usize) -> Result<String, String> {
        self.check_decimals(column).map_err(|error| error.to_string())?;
        let content = self.text(column);
        // Semicolon delimiters imply decimal commas.
        Ok(if self.layout.delimiter == b';' && !content.contains('.') {
            content.replacen(',', ".", 1)
        } else {
            content.into_owned()
        })
    }

    /// The number of cells beyond the header's, if all of these are empty.
    pub(crate) fn trailing_separators(&self) -> Option<usize> {
        let mut extra = self.record.iter().skip(self.layout.width);
        extra.all(|cell| text(cell).is_empty()).then(|| self.record.len().saturating_sub(self.layout.width))
    }

    /// Whether the row has more cells than the header, other than those that separators at its end make.
    #[inline]
    pub(crate) fn is_too_wide(&self) -> bool {
        self.record.len() > self.layout.width
            && self.trailing_separators().is_none_or(|count| count > self.layout.trailing_separators)
    }

    /// Fails if the row has an extra field and the cell after `column` is all digits. The extra field could then be
    /// either a remark or this cell's decimals, split off at a decimal comma.
    pub(crate) fn check_decimals(&self, column: usize) -> Result<(), SplitDecimals> {
        if !self.is_too_wide() {
            return Ok(());
        }

        let next = self.record.get(column + 1).unwrap_or_default().trim_ascii();
        if !next.is_empty() && next.iter().all(u8::is_ascii_digit) {
            return Err(SplitDecimals { whole: self.text(column).into_owned(), decimals: text(next).into_owned() });
        }
        Ok(())
    }
}

/// A row, reduced to `N` requested columns.
pub struct Row<'a, const N: usize> {
    cells: Cells<'a>,
    /// The indices of the wanted columns.
    columns: &'a [usize; N],
}

impl<const N: usize> Row<'_, N> {
    /// Checks that the row is valid in the table's encoding.
    ///
    /// # Errors
    /// If it has a stray byte.
    pub fn check_text(&self) -> Result<(), InvalidText> {
        self.cells.check_text()
    }

    /// The requested cells, in the requested order.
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
#[derive(Clone, Copy)]
struct Layout {
    delimiter: u8,
    /// Rows up to the header.
    rows: usize,
    /// Fields of the header.
    width: usize,
    /// Separators that end each row, and not the header.
    trailing_separators: usize,
    /// How lines end.
    end: LineEnd,
    decoding: Decoding,
}

/// A table's line ending, needed to compute a row's line number.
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

    /// The line on which the last record began. The reader reports only where it stopped: after a `\n` or a `\r`.
    /// `inside` counts the line feeds in its cells.
    fn line<R: Read>(self, csv: &csv::Reader<R>, inside: u64, rows: usize) -> u64 {
        match self {
            Self::Lf => csv.position().line() - inside - 1,
            Self::CrLf => csv.position().line() - inside,
            Self::Cr => rows as u64,
        }
    }
}

/// Reads rows with their line numbers, until `take` returns false.
///
/// # Errors
/// If the file cannot be read or has no header with these columns.
pub fn read<'a, const N: usize>(
    input: impl Into<Input<'a>>,
    columns: [&str; N],
    mut take: impl FnMut(u64, Row<'_, N>) -> bool,
) -> Result<(), String> {
    let find = |header: &[Cow<'_, str>]| {
        let found = columns.map(|name| header.iter().position(|field| field.eq_ignore_ascii_case(name)));
        if found.contains(&None) { None } else { Some(found.map(Option::unwrap_or_default)) }
    };
    let missing = format!("no row names the columns {}", columns.join(","));
    read_known(input.into(), find, &missing, |columns, line, cells| take(line, Row { cells, columns }))
}

/// Reads the rows below a header that `find` recognizes, along with its result. `missing` is the error if there is
/// none.
///
/// # Errors
/// If the file cannot be read or has no such header.
pub(crate) fn read_known<T>(
    input: Input<'_>,
    find: impl Fn(&[Cow<'_, str>]) -> Option<T>,
    missing: &str,
    mut take: impl FnMut(&T, u64, Cells<'_>) -> bool,
) -> Result<(), String> {
    let locate = |rows: &[Vec<String>]| {
        rows.iter().enumerate().find_map(|(i, row)| {
            let fields: Vec<Cow<'_, str>> = row.iter().map(|field| field.as_str().into()).collect();
            Some(Located { rows: i + 1, width: row.len(), is_named: true, header: find(&fields)? })
        })
    };
    let (table, found) = Table::of_text(input, false, locate, missing).map_err(|error| match error {
        TableError::InvalidHeader { line, why } => format!("line {line}: {}", why.for_source()),
        other => other.to_string(),
    })?;
    table.rows(|line, cells| take(&found, line, cells)).map_err(|error| error.to_string())
}

/// Where in its first rows a table begins.
pub struct Located<T> {
    /// Rows above the first one with readings.
    pub rows: usize,
    /// Fields of a row.
    pub width: usize,
    /// Whether the header was recognized by its names, which is more reliable than by the rows below it.
    pub is_named: bool,
    pub header: T,
}

/// A table whose beginning is known, and which can be read any number of times.
#[derive(Clone)]
pub struct Table {
    path: PathBuf,
    /// Its sheet, if the file is a workbook.
    sheet: Option<String>,
    is_legacy: bool,
    layout: Layout,
}

impl Table {
    /// Finds the table in a text file or a workbook. `locate` gets the first rows; `missing` is the error if it finds
    /// nothing. With `is_legacy`, cells are read as 0.1.7 read them, with percentages as fractions.
    pub fn open<'a, T>(
        input: impl Into<Input<'a>>,
        sheet: Option<&str>,
        is_legacy: bool,
        locate: impl Fn(&[Vec<String>]) -> Option<Located<T>>,
        missing: &str,
    ) -> Result<(Self, T), TableError> {
        let input @ Input { path, .. } = input.into();
        if !path.metadata()?.is_file() {
            return Err(TableError::NotRegularFile);
        }
        let mut magic = Vec::new();
        File::open(path).and_then(|file| file.take(4).read_to_end(&mut magic))?;
        match sheet {
            _ if magic == ZIP => Self::of_workbook(path, sheet, is_legacy, locate, missing),
            Some(_) => Err(TableError::NotWorkbook),
            None => Self::of_text(input, is_legacy, locate, missing),
        }
    }

    /// Whether the delimiter is a semicolon.
    pub(crate) fn has_semicolons(&self) -> bool {
        self.layout.delimiter == b';'
    }

    /// Whether it is read as 0.1.7 read it.
    pub(crate) fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    /// Whether a decimal comma would end a cell.
    pub(crate) fn has_commas(&self) -> bool {
        self.layout.delimiter == b','
    }

    /// Accepts so many empty cells beyond the header's, which would otherwise suggest that a value was split.
    pub(crate) fn allow_trailing_separators(&mut self, count: usize) {
        self.layout.trailing_separators = count;
    }

    /// Reads the rows below the header with their line numbers, until `take` returns false.
    pub fn rows(&self, mut take: impl FnMut(u64, Cells<'_>) -> bool) -> Result<(), TableError> {
        let layout = &self.layout;
        let mut rows = 0;
        if let Some(sheet) = &self.sheet {
            return Workbook::open(&self.path, self.is_legacy)?.rows(sheet, |line, record, percent| {
                rows += 1;
                let has_line_breaks = has_line_breaks(record);
                rows <= layout.rows || take(line, Cells { record, layout, has_line_breaks, percent })
            });
        }

        let (input, _) = open(&self.path, layout.decoding.encoding)?;
        // The last line may be unterminated.
        let end: &[u8] = if layout.end == LineEnd::Lf { b"\n" } else { b"" };
        let mut csv = reader(layout.delimiter, QuoteWatch::new(input.chain(end)).take(ROW_BYTES_MAX));
        let mut record = ByteRecord::new();
        let mut flux = None;
        let percent = PercentCells::default();

        loop {
            csv.get_mut().set_limit(ROW_BYTES_MAX);
            match csv.read_byte_record(&mut record) {
                Ok(_) if csv.get_ref().limit() == 0 => {
                    let inside = line_feeds(&record);
                    let line = if layout.end == LineEnd::Cr { rows as u64 + 1 } else { csv.position().line() - inside };
                    return Err(TableError::EndlessRow { line });
                }
                Ok(true) => rows += 1,
                Ok(false) => return Ok(()),
                Err(error) => return Err(TableError::Csv { line: csv.position().line(), error }),
            }

            if rows <= layout.rows {
                flux = flux::Tables::of(&record);
                continue;
            }

            let has_line_breaks = csv.get_ref().get_ref().has_quotes && has_line_breaks(&record);
            let line = layout.end.line(&csv, if has_line_breaks { line_feeds(&record) } else { 0 }, rows);
            let is_data = flux.as_mut().is_none_or(|flux| flux.align(&mut record));
            if is_data && !take(line, Cells { record: &record, layout, has_line_breaks, percent: &percent }) {
                return Ok(());
            }
        }
    }

    /// If several delimiters yield a header, picks the one that gives the next row the same number of fields.
    fn of_text<T>(
        Input { path, encoding }: Input<'_>,
        is_legacy: bool,
        locate: impl Fn(&[Vec<String>]) -> Option<Located<T>>,
        missing: &str,
    ) -> Result<(Self, T), TableError> {
        let (input, decoding) = open(path, encoding)?;
        let mut head = Vec::new();
        // An error below the header is reported with its line, when the rows are read.
        let read = input.take(HEAD_BYTES as u64).read_to_end(&mut head);
        if read.is_err() || head.len() == HEAD_BYTES {
            head.truncate(head.iter().rposition(is_line_end).map_or(0, |last| last + 1));
        }

        let end = LineEnd::of(&head);
        let candidates = DELIMITERS.iter().rev().filter_map(|delimiter| {
            let rows = reader(*delimiter, &*head).into_byte_records().take(HEAD_ROWS).map_while(Result::ok);
            let rows: Vec<Vec<String>> = rows.map(|row| texts(&row)).collect();
            let located = locate(&rows)?;
            let fits = rows.get(located.rows).is_some_and(|next| next.len() == located.width);
            Some((*delimiter, fits, located))
        });
        let best = candidates.max_by_key(|(_, fits, located)| (located.is_named, *fits, located.width));

        let Some((delimiter, _, Located { rows, width, header, .. })) = best else {
            read?;
            decoding.check_without_header(&head, end)?;
            let first = head.split(is_line_end).find(|line| !line.trim_ascii().is_empty());
            let first: String = text(first.unwrap_or_default()).chars().take(80).collect();
            return Err(TableError::NoHeader { missing: missing.to_owned(), first });
        };
        let header_bytes = first_rows(&head, delimiter, rows);
        let decoding = decoding.with_header(header_bytes);
        decoding.check_header(header_bytes, end)?;

        let layout = Layout { delimiter, rows, width, trailing_separators: 0, end, decoding };
        Ok((Self { path: path.to_owned(), sheet: None, is_legacy, layout }, header))
    }

    fn of_workbook<T>(
        path: &Path,
        sheet: Option<&str>,
        is_legacy: bool,
        locate: impl Fn(&[Vec<String>]) -> Option<Located<T>>,
        missing: &str,
    ) -> Result<(Self, T), TableError> {
        workbook::check_size(path)?;
        let mut workbook = Workbook::open(path, is_legacy)?;
        let sheets = workbook.sheets();
        if let Some(sheet) = sheet.filter(|sheet| !sheets.iter().any(|name| name == sheet)) {
            return Err(TableError::UnknownSheet { sheet: sheet.to_owned(), sheets });
        }

        let mut tables = Vec::new();
        for name in sheets.into_iter().filter(|name| sheet.is_none_or(|sheet| sheet == name)) {
            let mut rows = Vec::new();
            workbook.rows(&name, |_, record, _| {
                rows.push(texts(record));
                rows.len() < HEAD_ROWS
            })?;
            tables.extend(locate(&rows).map(|located| (name, located)));
        }

        if tables.len() > 1 {
            let names = tables.into_iter().map(|(name, _)| name).collect();
            return Err(TableError::SeveralSheets { names });
        }
        let (name, Located { rows, header, .. }) =
            tables.pop().ok_or_else(|| TableError::NoSheetWithHeader { missing: missing.to_owned() })?;
        // No delimiter can cut a cell of a workbook in two, so no row is too wide.
        let layout = Layout {
            delimiter: b',',
            rows,
            width: usize::MAX,
            trailing_separators: 0,
            end: LineEnd::Lf,
            decoding: Decoding::default(),
        };
        Ok((Self { path: path.to_owned(), sheet: Some(name), is_legacy, layout }, header))
    }
}

/// Notes whether a quote has been read. Until then no cell has a line break, which saves a search in each row.
struct QuoteWatch<R> {
    input: R,
    has_quotes: bool,
}

impl<R> QuoteWatch<R> {
    fn new(input: R) -> Self {
        Self { input, has_quotes: false }
    }
}

impl<R: Read> Read for QuoteWatch<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(bytes)?;
        self.has_quotes = self.has_quotes || memchr::memchr(b'"', &bytes[..count]).is_some();
        Ok(count)
    }
}

/// Adds the way out to the errors of a gzip file. Unlike gzip(1), the decoder takes no zeros after the last member.
struct Gzip<R>(MultiGzDecoder<R>);

impl<R: BufRead> Read for Gzip<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.read(bytes).map_err(|error| {
            let why = format!("the gzip file is damaged, or padded with zeros ({error}): unpack it first");
            io::Error::new(error.kind(), why)
        })
    }
}

/// Opens a file as text, decompressing it and transcoding it to UTF-8.
fn open(path: &Path, encoding: Encoding) -> Result<(impl Read, Decoding), TableError> {
    let mut file = BufReader::with_capacity(64 * 1024, File::open(path)?);
    let mut bytes: Box<dyn BufRead> = if file.fill_buf()?.starts_with(&[0x1F, 0x8B]) {
        Box::new(BufReader::new(Gzip(MultiGzDecoder::new(file))))
    } else {
        Box::new(file)
    };
    let head = bytes.fill_buf()?;
    if let Some((_, what)) = FORMATS.iter().find(|(magic, _)| head.starts_with(magic)) {
        return Err(TableError::UnsupportedFormat { what });
    }
    let is_report = fridge_tag::is_report(head);
    let decoding = Decoding::of(head, encoding);

    let text = decoding.encoding.transcode(bytes);
    let text: Box<dyn Read> =
        if is_report { Box::new(io::Cursor::new(fridge_tag::to_csv(text)?)) } else { Box::new(text) };
    Ok((LimitLines::new(text), decoding))
}

/// The bytes of the first rows of a table.
fn first_rows(head: &[u8], delimiter: u8, count: usize) -> &[u8] {
    let mut csv = reader(delimiter, head);
    csv.byte_records().take(count).for_each(drop);
    head.get(..csv.position().byte() as usize).unwrap_or(head)
}

fn reader<R: Read>(delimiter: u8, input: R) -> csv::Reader<R> {
    ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(input)
}

fn has_line_breaks(record: &ByteRecord) -> bool {
    memchr::memchr2(b'\r', b'\n', record.as_slice()).is_some()
}

fn line_feeds(record: &ByteRecord) -> u64 {
    memchr::memchr_iter(b'\n', record.as_slice()).count() as u64
}

fn texts(record: &ByteRecord) -> Vec<String> {
    record.iter().map(|field| text(field).into_owned()).collect()
}

/// A field's text without the blanks and control bytes around it: loggers pad with zero bytes, or with Ctrl-Z.
fn text(field: &[u8]) -> Cow<'_, str> {
    let is_text = |byte: &u8| *byte != b' ' && !byte.is_ascii_control();
    let start = field.iter().position(is_text).unwrap_or(0);
    let end = field.iter().rposition(is_text).map_or(0, |last| last + 1);
    match String::from_utf8_lossy(&field[start..end]) {
        Cow::Borrowed(text) => composed(text.trim()),
        Cow::Owned(text) => text.trim().to_owned().into(),
    }
}

#[cfg(test)]
mod tests;
