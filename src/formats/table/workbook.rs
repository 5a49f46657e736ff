//! The sheets of an `.xlsx` file as rows of text, one row at a time.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use calamine::{DataRef, ExcelDateTime, Reader, SheetType, Style, Xlsx};
use csv::ByteRecord;
use flate2::bufread::DeflateDecoder;
use jiff::SignedDuration;
use jiff::civil::date;

use super::error::TableError;
use crate::lines::LINE_BYTES_MAX;

/// Maximum file size, and maximum total size of its decompressed parts.
const FILE_BYTES_MAX: u64 = 64 << 20;
const UNPACKED_BYTES_MAX: u64 = 256 << 20;
/// Maximum entries in the zip file.
const PARTS_MAX: usize = 10_000;
/// Columns that a sheet can have.
const COLUMNS_MAX: usize = 16_384;
const DAY_MS: i64 = 86_400_000;

pub(super) struct Workbook {
    xlsx: Xlsx<BufReader<File>>,
    /// Whether a cell that shows `45%` is read as the 0.45 that it holds.
    keeps_fractions: bool,
}

/// The columns in which a row has a number whose format has a percent sign.
#[derive(Default)]
pub(crate) struct PercentCells {
    /// Those that are read in percent.
    pub multiplied: Vec<usize>,
    /// Those whose format also has a condition, which decides whether the sign applies.
    pub conditional: Vec<usize>,
}

/// How a style shows a number.
#[derive(Clone, Copy, PartialEq)]
enum Scale {
    Plain,
    Percent,
    /// Either, as in `[<1]0.0%;0.0`.
    Conditional,
}

impl Workbook {
    /// Opens a file that has passed [`check_size`].
    pub(super) fn open(path: &Path, keeps_fractions: bool) -> Result<Self, TableError> {
        Ok(Self { xlsx: calamine::open_workbook(path).map_err(TableError::Xlsx)?, keeps_fractions })
    }

    /// The names of the sheets that have cells.
    pub(super) fn sheets(&self) -> Vec<String> {
        let sheets = self.xlsx.sheets_metadata().iter().filter(|sheet| sheet.typ == SheetType::WorkSheet);
        sheets.map(|sheet| sheet.name.clone()).collect()
    }

    /// Reads the non-empty rows with their numbers and their columns of percentages, until `take` returns false.
    pub(super) fn rows(
        &mut self,
        sheet: &str,
        mut take: impl FnMut(u64, &ByteRecord, &PercentCells) -> bool,
    ) -> Result<(), TableError> {
        let is_1904 = self.xlsx.has_1904_epoch();
        let mut cells = self.xlsx.worksheet_cells_reader(sheet).map_err(TableError::Xlsx)?;
        let scales = if self.keeps_fractions { Vec::new() } else { cells.styles().iter().map(scale).collect() };

        let mut record = ByteRecord::new();
        let mut percent = PercentCells::default();
        let mut line = 0;
        while let Some((cell, style)) = cells.next_cell_with_style_id().map_err(TableError::Xlsx)? {
            let value = cell.get_value();
            let is_number = matches!(value, DataRef::Int(_) | DataRef::Float(_));
            let scale = if is_number { scales.get(style).copied().unwrap_or(Scale::Plain) } else { Scale::Plain };
            let text = if scale == Scale::Percent { percentage(value) } else { text(value, is_1904) };
            let Some(text) = text else { continue };
            let row = u64::from(cell.get_position().0) + 1;
            let column = cell.get_position().1 as usize;

            if row != line {
                if !record.is_empty() && !take(line, &record, &percent) {
                    return Ok(());
                }
                record.clear();
                percent.multiplied.clear();
                percent.conditional.clear();
                line = row;
            }

            if !(record.len()..COLUMNS_MAX).contains(&column) {
                return Err(TableError::CellsOutOfOrder { row });
            }
            if record.as_slice().len() + text.len() > LINE_BYTES_MAX {
                return Err(TableError::RowTooLong { row });
            }

            while record.len() < column {
                record.push_field(b"");
            }
            record.push_field(text.as_bytes());
            match scale {
                Scale::Plain => {}
                Scale::Percent => percent.multiplied.push(column),
                Scale::Conditional => percent.conditional.push(column),
            }
        }

        if !record.is_empty() {
            take(line, &record, &percent);
        }
        Ok(())
    }
}

/// Refuses a file that is too large, packed or unpacked.
pub(crate) fn check_size(path: &Path) -> Result<(), TableError> {
    if path.metadata()?.len() > FILE_BYTES_MAX {
        return Err(TableError::TooLarge { max_mib: FILE_BYTES_MAX >> 20 });
    }
    let bytes = std::fs::read(path)?;
    if unpacks_within(&bytes, UNPACKED_BYTES_MAX) {
        Ok(())
    } else {
        Err(TableError::UnpacksTooLarge { max_mib: UNPACKED_BYTES_MAX >> 20 })
    }
}

/// Whether the parts of a zip file unpack to at most so many bytes. The sizes that it states may be wrong, so each part is
/// unpacked and counted.
///
/// Source: the local file header in PKWARE's APPNOTE.TXT, 4.3.7.
fn unpacks_within(zip: &[u8], mut left: u64) -> bool {
    let headers = zip.windows(30).enumerate().filter(|(_, header)| header.starts_with(super::ZIP));
    for (count, (at, header)) in headers.enumerate() {
        let field = |at: usize| usize::from(u16::from_le_bytes([header[at], header[at + 1]]));
        let data = zip.get(at + 30 + field(26) + field(28)..).unwrap_or_default();
        let mut part = DeflateDecoder::new(data);
        if field(8) == 8 {
            // A damaged part is reported when it is read.
            let _ = io::copy(&mut part.by_ref().take(left + 1), &mut io::sink());
        }
        match left.checked_sub(part.total_out().max(part.total_in())) {
            Some(rest) if count < PARTS_MAX => left = rest,
            _ => return false,
        }
    }
    true
}

/// Whether a style shows numbers multiplied by 100. A percent sign that is quoted, escaped or in brackets is only printed.
///
/// Source: the number format codes of ECMA-376, part 1, 18.8.31.
fn scale(style: &Style) -> Scale {
    let mut code = style.number_format.iter().flat_map(|format| format.format_code.chars()).peekable();
    let mut has_percent = false;
    let mut has_condition = false;
    while let Some(c) = code.next() {
        has_percent |= c == '%';
        has_condition |= c == '[' && matches!(code.peek(), Some('<' | '>' | '='));
        match c {
            '"' => code.find(|c| *c == '"'),
            '[' => code.find(|c| *c == ']'),
            '\\' | '_' | '*' => code.next(),
            _ => None,
        };
    }

    if !has_percent {
        Scale::Plain
    } else if has_condition {
        Scale::Conditional
    } else {
        Scale::Percent
    }
}

/// A number in percent, with all its digits. Moving the decimal point keeps 0.07 from becoming 7.000000000000001.
fn percentage(cell: &DataRef<'_>) -> Option<String> {
    let shifted = match cell {
        DataRef::Int(number) => format!("{number}e2"),
        DataRef::Float(number) => format!("{number}e2"),
        _ => return None,
    };
    shifted.parse::<f64>().ok().map(|number| format!("{number}%"))
}

/// A cell as CSV would have it; none if it is empty.
fn text(cell: &DataRef<'_>, is_1904: bool) -> Option<String> {
    let text = match cell {
        DataRef::Empty => return None,
        DataRef::Int(number) => number.to_string(),
        DataRef::Float(number) => number.to_string(),
        DataRef::Bool(is_on) => is_on.to_string(),
        DataRef::SharedString(text) => (*text).to_owned(),
        DataRef::String(text) | DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => text.clone(),
        DataRef::DateTime(time) => date_time(time, is_1904).unwrap_or_else(|| time.as_f64().to_string()),
        DataRef::Error(error) => error.to_string(),
    };
    Some(text).filter(|text| !text.is_empty())
}

/// A number of days as a date and time, or as a time of day if it is no more than one.
fn date_time(time: &ExcelDateTime, is_1904: bool) -> Option<String> {
    let ms = Some((time.as_f64() * DAY_MS as f64).round() as i64).filter(|ms| *ms >= 0)?;
    if ms <= DAY_MS || time.is_duration() {
        return Some(format!("{:02}:{:02}:{:02}.{:03}", ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60, ms % 1000));
    }
    let epoch = if is_1904 { date(1904, 1, 1) } else { date(1899, 12, 30) };
    Some(epoch.at(0, 0, 0, 0).checked_add(SignedDuration::from_millis(ms)).ok()?.to_string())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::write::DeflateEncoder;
    use flate2::{Compression, Crc};

    use super::*;
    use crate::logger::{Logger, Options};

    const HEADER: &str = r#"<row r="2"><c r="B2" t="inlineStr"><is><t>Time (UTC)</t></is></c>
        <c r="C2" t="inlineStr"><is><t>Temp (°C)</t></is></c><c r="D2" t="inlineStr"><is><t>Door</t></is></c></row>"#;
    const ROWS: &str = r#"<row r="3"><c r="B3" s="1"><v>45355.5</v></c><c r="C3"><v>1.125</v></c></row>
        <row r="5"><c r="B5" s="1"><v>45355.999999999993</v></c><c r="C5" t="e"><v>#N/A</v></c>
        <c r="D5" t="b"><v>1</v></c></row>"#;

    #[test]
    fn a_sheet_is_read_with_its_dates_and_gaps() {
        let table = format!("{HEADER}{ROWS}");
        assert_eq!(
            read(&workbook(&["", &table], false), None).unwrap(),
            ["3 2024-03-04T12:00:00Z Temp 1.125", "5 2024-03-05T00:00:00Z Door 1"]
        );
        assert_eq!(read(&workbook(&[&table], true), None).unwrap()[0], "3 2028-03-05T12:00:00Z Temp 1.125");
    }

    /// The styles from 4 on. Those before are the built-in general, date, `0%` and `0.00%`.
    const FORMATS: [&str; 8] = [
        r"[Red]0.0\ %;-0.0\ %",
        "0&quot; %&quot;",
        r"0\%",
        "0_%",
        "0[$%-407]",
        "[&lt;1]0.0&quot;%&quot;;0",
        "[&lt;1]0.0%;0.0",
        "0%;[Red][&gt;=2]0",
    ];

    #[test]
    fn a_cell_is_multiplied_by_100_if_it_is_shown_so() {
        for (style, held, shown) in [
            (2, "0.45678", "45.678"),
            (2, "7.0000000000000007E-2", "7"),
            (2, "1", "100"),
            (3, "-0.01234", "-1.234"),
            (4, "0.29", "29"),
            (0, "0.45", "0.45"),
            (5, "45", "45"),
            (6, "45", "45"),
            (7, "45", "45"),
            (8, "45", "45"),
            (9, "45", "45"),
        ] {
            let row = format!(
                r#"<row r="3"><c r="B3" s="1"><v>45355.5</v></c><c r="D3" s="{style}"><v>{held}</v></c></row>"#
            );
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), workbook(&[&format!("{}{row}", HEADER.replace("Door", "Влага"))], false))
                .unwrap();
            let value_and_notes = |is_legacy| {
                let mut logger = Logger::open_with(file.path(), Options { is_legacy, ..Options::default() }).unwrap();
                let mut value = None;
                let first = logger.read_rows(|row| {
                    value = row.unwrap().reading.value;
                    false
                });
                first.map(|()| (value, logger.percent_columns().join(""))).unwrap()
            };

            let noted = if held == shown { "" } else { "Влага" };
            assert_eq!(value_and_notes(false), (shown.parse().ok(), noted.to_owned()), "style {style}");
            assert_eq!(value_and_notes(true).0, held.parse().ok());
        }
    }

    #[test]
    fn a_cell_whose_format_has_a_condition_and_a_percent_sign_is_unreadable_and_its_neighbour_is_read() {
        for style in [10, 11] {
            let cells = format!(r#"<c r="C3"><v>4</v></c><c r="D3" s="{style}"><v>45.5</v></c>"#);
            let sheet = format!(r#"{HEADER}<row r="3"><c r="B3" s="1"><v>45355.5</v></c>{cells}</row>"#);
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), workbook(&[&sheet], false)).unwrap();

            let mut read = Vec::new();
            let take = |row: Result<crate::logger::Reading, String>| {
                read.push(row.map(|row| row.value));
                true
            };
            Logger::open_with(file.path(), Options::default()).unwrap().read(take).unwrap();
            assert!(matches!(&read[..], [Ok(4.0), Err(why)] if why.contains("without a condition")), "{read:?}");
        }
    }

    #[test]
    fn of_two_sheets_with_tables_the_user_names_one() {
        let (first, second) = (format!("{HEADER}{ROWS}"), format!("{HEADER}{}", ROWS.replace("1.125", "7")));
        let file = workbook(&[&first, &second], false);
        assert!(
            read(&file, None).unwrap_err().contains(r#"["s0", "s1"] all have tables: say which to read with --sheet"#)
        );
        assert_eq!(read(&file, Some("s1")).unwrap()[0], "3 2024-03-04T12:00:00Z Temp 7");
        assert!(read(&file, Some("s2")).unwrap_err().contains("no sheet"));
    }

    #[test]
    fn oversized_files_and_other_zip_files_are_refused() {
        let file = zip(&[("a".into(), "0".repeat(6000)), ("b".into(), "0".repeat(6000))]);
        assert!(unpacks_within(&file, 12_000) && !unpacks_within(&file, 11_999));
        assert!(read(&file, None).unwrap_err().contains("cannot be read as .xlsx"));
        let large = tempfile::NamedTempFile::new().unwrap();
        large.as_file().set_len(FILE_BYTES_MAX + 1).unwrap();
        assert!(check_size(large.path()).unwrap_err().to_string().contains("more than 64 MiB"));
    }

    fn read(bytes: &[u8], sheet: Option<&str>) -> Result<Vec<String>, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        let mut read = Vec::new();
        let options = Options { sheet: sheet.map(Into::into), ..Options::default() };
        Logger::open_with(file.path(), options).map_err(|error| error.to_string())?.read(|row| {
            let row = row.unwrap();
            let time = jiff::Timestamp::from_millisecond(row.time_ms).unwrap();
            read.push(format!("{} {time} {} {}", row.line, row.channel, row.value));
            true
        })?;
        Ok(read)
    }

    fn workbook(sheets: &[&str], is_1904: bool) -> Vec<u8> {
        let kind = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";
        let (mut names, mut links, mut parts) = (String::new(), String::new(), Vec::new());
        for (i, rows) in sheets.iter().enumerate() {
            names += &format!(r#"<sheet name="s{i}" sheetId="{}" r:id="r{i}"/>"#, i + 1);
            links += &format!(r#"<Relationship Id="r{i}" Type="{kind}/worksheet" Target="worksheets/{i}.xml"/>"#);
            parts.push((
                format!("xl/worksheets/{i}.xml"),
                format!("<worksheet><sheetData>{rows}</sheetData></worksheet>"),
            ));
        }
        let root = format!(r#"<Relationship Id="r" Type="{kind}/officeDocument" Target="xl/workbook.xml"/>"#);
        let book = format!(r#"<workbookPr date1904="{}"/><sheets>{names}</sheets>"#, u8::from(is_1904));
        let codes =
            FORMATS.iter().zip(164..).map(|(code, id)| format!("<numFmt numFmtId='{id}' formatCode='{code}'/>"));
        let ids = [0, 22, 9, 10].into_iter().chain(164..164 + FORMATS.len()).map(|id| format!("<xf numFmtId='{id}'/>"));
        let (codes, ids) = (String::from_iter(codes), String::from_iter(ids));
        let styles = format!("<styleSheet><numFmts>{codes}</numFmts><cellXfs>{ids}</cellXfs></styleSheet>");
        parts.push(("_rels/.rels".into(), format!("<Relationships>{root}</Relationships>")));
        parts.push(("xl/workbook.xml".into(), format!(r#"<workbook xmlns:r="{kind}">{book}</workbook>"#)));
        parts.push(("xl/_rels/workbook.xml.rels".into(), format!("<Relationships>{links}</Relationships>")));
        parts.push(("xl/styles.xml".into(), styles));
        zip(&parts)
    }

    fn zip(parts: &[(String, String)]) -> Vec<u8> {
        let (mut file, mut directory) = (Vec::new(), Vec::new());
        let long = |number: usize| (number as u32).to_le_bytes();
        for (name, text) in parts {
            let (mut packer, mut crc) = (DeflateEncoder::new(Vec::new(), Compression::fast()), Crc::new());
            packer.write_all(text.as_bytes()).unwrap();
            crc.update(text.as_bytes());
            let packed = packer.finish().unwrap();
            let sizes = [crc.sum().to_le_bytes(), long(packed.len()), long(text.len()), long(name.len())].concat();
            let fields = [&[20, 0, 0, 0, 8, 0, 0, 0, 33, 0], &*sizes].concat();
            directory.extend([b"PK\x01\x02\x14\0", &*fields, &[0; 10], &long(file.len()), name.as_bytes()].concat());
            file.extend([b"PK\x03\x04", &*fields, name.as_bytes(), &packed].concat());
        }
        let count = parts.len() as u8;
        let end =
            [&b"PK\x05\x06\0\0\0\0"[..], &[count, 0, count, 0], &long(directory.len()), &long(file.len()), &[0; 2]];
        [file.clone(), directory.clone(), end.concat()].concat()
    }
}
