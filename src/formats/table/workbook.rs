//! The sheets of an `.xlsx` file as rows of text, one row at a time.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use calamine::{DataRef, ExcelDateTime, Reader, SheetType, Xlsx};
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

pub(super) struct Workbook(Xlsx<BufReader<File>>);

impl Workbook {
    /// Opens a file that has passed [`check_size`].
    pub(super) fn open(path: &Path) -> Result<Self, TableError> {
        calamine::open_workbook(path).map(Self).map_err(TableError::Xlsx)
    }

    /// The names of the sheets that have cells.
    pub(super) fn sheets(&self) -> Vec<String> {
        let sheets = self.0.sheets_metadata().iter().filter(|sheet| sheet.typ == SheetType::WorkSheet);
        sheets.map(|sheet| sheet.name.clone()).collect()
    }

    /// Reads the non-empty rows with their numbers, until `take` returns false.
    pub(super) fn rows(
        &mut self,
        sheet: &str,
        mut take: impl FnMut(u64, &ByteRecord) -> bool,
    ) -> Result<(), TableError> {
        let is_1904 = self.0.has_1904_epoch();
        let mut cells = self.0.worksheet_cells_reader(sheet).map_err(TableError::Xlsx)?;

        let mut record = ByteRecord::new();
        let mut line = 0;
        while let Some(cell) = cells.next_cell().map_err(TableError::Xlsx)? {
            let Some(text) = text(cell.get_value(), is_1904) else { continue };
            let row = u64::from(cell.get_position().0) + 1;
            let column = cell.get_position().1 as usize;

            if row != line {
                if !record.is_empty() && !take(line, &record) {
                    return Ok(());
                }
                record.clear();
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
        }

        if !record.is_empty() {
            take(line, &record);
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
        let styles = r#"<styleSheet><cellXfs><xf numFmtId="0"/><xf numFmtId="22"/></cellXfs></styleSheet>"#;
        parts.push(("_rels/.rels".into(), format!("<Relationships>{root}</Relationships>")));
        parts.push(("xl/workbook.xml".into(), format!(r#"<workbook xmlns:r="{kind}">{book}</workbook>"#)));
        parts.push(("xl/_rels/workbook.xml.rels".into(), format!("<Relationships>{links}</Relationships>")));
        parts.push(("xl/styles.xml".into(), styles.into()));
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
