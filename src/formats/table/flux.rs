//! InfluxDB's annotated CSV, in which each further table has annotations and a header of its own.

use csv::ByteRecord;

/// Brings the rows of all tables into the columns of the first.
pub(super) struct Tables {
    first: ByteRecord,
    current: ByteRecord,
}

impl Tables {
    /// `None` unless this is such a header.
    pub(super) fn of(header: &ByteRecord) -> Option<Self> {
        is_header(header).then(|| Self { first: header.clone(), current: header.clone() })
    }

    /// Returns false for annotations and headers. Tags that the first table lacks are appended to the name of the field.
    pub(super) fn align(&mut self, row: &mut ByteRecord) -> bool {
        if matches!(row.get(0), Some(b"#group" | b"#datatype" | b"#default")) {
            return false;
        }
        if is_header(row) {
            self.current.clone_from(row);
            return false;
        }
        if self.current != self.first && row.len() == self.current.len() {
            *row = self.first.iter().map(|name| self.cell(row, name)).collect();
        }
        true
    }

    fn cell(&self, row: &ByteRecord, name: &[u8]) -> Vec<u8> {
        let cells = self.current.iter().zip(row);
        let new_tags = cells.clone().filter(|(column, _)| {
            name == b"_field" && !column.starts_with(b"_") && self.first.iter().all(|known| known != *column)
        });
        cells
            .filter(|(column, _)| *column == name)
            .chain(new_tags)
            .map(|(_, cell)| cell)
            .collect::<Vec<_>>()
            .join(&b'_')
    }
}

fn is_header(row: &ByteRecord) -> bool {
    ["table", "_time", "_value", "_field"].iter().all(|name| row.iter().any(|cell| cell == name.as_bytes()))
}
