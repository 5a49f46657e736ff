use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::*;

/// The cells of the columns `time` and `unit`.
fn rows_of(bytes: &[u8]) -> Result<Vec<String>, String> {
    rows_in("utf-8", bytes)
}

/// The same in this encoding. A row that is not valid gives its line.
fn rows_in(label: &str, bytes: &[u8]) -> Result<Vec<String>, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), bytes).unwrap();
    let mut rows = Vec::new();
    read(Input { path: file.path(), encoding: label.parse().unwrap() }, ["time", "unit"], |line, row| {
        rows.push(if row.check_text().is_ok() { row.cells().join(" ") } else { format!("line {line}") });
        true
    })?;
    Ok(rows)
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn a_table_is_utf_8_unless_its_encoding_is_named() {
    let table = b"time,unit\n1,\x89\n2,K\n3,\xB5S/cm\n";
    assert_eq!(rows_of(table).unwrap(), ["line 2", "2 K", "line 4"]);
    assert_eq!(rows_in("Latin1", table).unwrap(), ["1 ‰", "2 K", "3 µS/cm"]);
    assert_eq!(rows_in("windows-1252", &gzip(table)).unwrap(), ["1 ‰", "2 K", "3 µS/cm"]);
    assert_eq!(rows_in("shift_jis", b"time,unit\n1,\x81\x8E\n2,\x81\n").unwrap(), ["1 ℃", "line 3"]);

    // The two halves of a character are in different cells, and U+FFFD is valid.
    assert_eq!(rows_of(b"time,unit\n\xC2,\xB0\n2,\xEF\xBF\xBD\n").unwrap(), ["line 2", "2 \u{FFFD}"]);
    assert_eq!(rows_in("windows-1252", "\u{FEFF}time,unit\n1,°C\n".as_bytes()).unwrap(), ["1 °C"]);
    assert!("ansi".parse::<Encoding>().is_err() && "iso-2022-kr".parse::<Encoding>().is_err());
}

#[test]
fn a_header_that_is_not_valid_names_its_line_and_the_way_out() {
    for end in ["\n", "\r\n", "\r"] {
        let table = [&b"Logger"[..], b"", b"time,unit,K\xFChlung", b"1,K,2", b""].join(end.as_bytes());
        let why = rows_of(&table).unwrap_err();
        assert!(why.starts_with("line 3: ") && why.contains(r#"encoding = "windows-1252""#), "{why}");

        let marked = rows_in("windows-1252", &[b"\xEF\xBB\xBF", &*table].concat()).unwrap_err();
        assert!(marked.contains("byte order mark"), "{marked}");
    }
    assert!(rows_in("windows-1252", b"\xD0\xCF\x11\xE0\0\0a").unwrap_err().contains(".xls"));
}

#[test]
fn utf_16_needs_a_mark_or_its_name() {
    let unit = format!("°{}", "🌡".repeat(10_000));
    for (label, encode) in [("utf-16le", u16::to_le_bytes as fn(u16) -> [u8; 2]), ("utf-16be", u16::to_be_bytes)] {
        let table = |mark| Vec::from_iter(format!("{mark}time\tunit\r\n1\t{unit}\r\n").encode_utf16().flat_map(encode));
        for (label, table) in [("utf-8", table("\u{FEFF}")), (label, table("\u{FEFF}")), (label, table(""))] {
            assert!(rows_in(label, &table).unwrap() == [format!("1 {unit}")]);
            assert!(rows_in(label, &gzip(&table)).unwrap() == [format!("1 {unit}")]);
        }

        let why = rows_of(&table("")).unwrap_err();
        assert!(why.starts_with("line 1: ") && why.contains("utf-16le"), "{why}");
    }
}

#[test]
fn all_members_of_a_gzip_file_are_read_and_a_padded_or_torn_one_is_refused() {
    let file = [gzip(b"time,unit\n1,K\n"), gzip(b"2,m\n")].concat();
    assert_eq!(rows_of(&file).unwrap(), ["1 K", "2 m"]);

    for damaged in [[&*file, &[0; 3]].concat(), [&*file, &[0; 512]].concat(), file[..file.len() - 9].to_vec()] {
        let why = rows_of(&damaged).unwrap_err();
        assert!(why.ends_with("unpack it first"), "{why}");
    }
}

#[test]
fn a_message_is_decoded_as_its_mark_says_and_else_as_its_source_does() {
    let windows: Encoding = "windows-1252".parse().unwrap();
    for payload in [&b"3 \x89"[..], "\u{FEFF}3 ‰".as_bytes(), b"\xFF\xFE3\0 \0\x30\x20"] {
        assert_eq!(&*windows.decode(payload), "3 ‰");
    }
}
