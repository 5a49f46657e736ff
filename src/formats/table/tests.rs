use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::*;

/// The cells of the columns `time` and `unit`.
fn rows_of(bytes: &[u8]) -> Result<Vec<String>, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), bytes).unwrap();
    let mut rows = Vec::new();
    read(file.path(), ["time", "unit"], |_, row| {
        rows.push(row.cells().join(" "));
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
fn each_cell_that_is_not_utf_8_is_windows_1252() {
    for mark in [&b""[..], b"\xEF\xBB\xBF"] {
        let table = [mark, b"time,unit\n1,\x89\n2,\x80/kWh\n3,\xB5S/cm\n\xB0,\xC2\xB5g/m\xC2\xB3\n"].concat();
        assert_eq!(rows_of(&table).unwrap(), ["1 ‰", "2 €/kWh", "3 µS/cm", "° µg/m³"]);
    }
}

#[test]
fn utf_16_is_read_in_both_byte_orders_with_and_without_a_mark() {
    let unit = format!("°{}", "🌡".repeat(10_000));
    for mark in ["", "\u{FEFF}"] {
        for encode in [u16::to_le_bytes, u16::to_be_bytes] {
            let table = Vec::from_iter(format!("{mark}time\tunit\r\n1\t{unit}\r\n").encode_utf16().flat_map(encode));
            assert!(rows_of(&table).unwrap() == [format!("1 {unit}")]);
            assert!(rows_of(&gzip(&table)).unwrap() == [format!("1 {unit}")]);
        }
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
fn a_payload_is_decoded_as_its_mark_says_and_else_as_a_cell_is() {
    for payload in [&b"3 \x89"[..], "3 ‰".as_bytes(), "\u{FEFF}3 ‰".as_bytes(), b"\xFF\xFE3\0 \0\x30\x20"] {
        assert_eq!(crate::topics::parse("salinity", payload).unwrap(), "3 ‰");
    }
}
