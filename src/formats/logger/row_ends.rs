//! Tells a separator at the end of each row from the extra field that a decimal comma makes.
//!
//! Under the header `time,temp,remark`, the row `12:00,21,5,` may be either. So the whole table decides.

use std::collections::BTreeMap;

use super::cell::DecimalMarks;
use super::header::Header;
use crate::table::{Cells, Table};

/// How the first rows of a table end.
#[derive(Default)]
pub(super) struct RowEnds {
    rows: u64,
    /// The number of rows, by their number of empty cells beyond the header's.
    by_count: BTreeMap<usize, u64>,
}

impl RowEnds {
    pub(super) fn add(&mut self, cells: &Cells<'_>) {
        self.rows += 1;
        if let Some(count) = cells.trailing_separators() {
            *self.by_count.entry(count).or_default() += 1;
        }
    }

    /// The number of separators that end the rows. `marks` are the decimal marks that were found within cells.
    pub(super) fn trailing_separators(&self, table: &Table, header: &Header, marks: DecimalMarks) -> usize {
        if !table.has_commas() {
            return usize::MAX;
        }
        let Some((count, rows)) = self.by_count.iter().max_by_key(|(_, rows)| **rows) else { return 0 };

        // A program that keeps its decimals in their cells splits none.
        let has_whole_decimals = marks.point || marks.comma;
        // Split decimals leave the last cell empty only if the last column is, as one of remarks may be.
        let ends_with_measurement =
            header.columns.values.iter().any(|value| value.column + 1 == header.names.len() && value.unit.is_some());
        let are_separators = has_whole_decimals || (ends_with_measurement && *rows == self.rows);
        if are_separators { *count } else { 0 }
    }
}
