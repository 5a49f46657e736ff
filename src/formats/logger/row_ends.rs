//! Tells a separator at the end of each row from the extra field that a decimal comma makes.
//!
//! Under the header `time,temp,remark`, the row `12:00,21,5,` may be either. So the whole table decides.

use std::collections::BTreeMap;

use super::cell::DecimalMarks;
use super::header::Header;
use crate::columns;
use crate::table::{Cells, Table};

/// Words in the headers of columns that are usually empty, and hold text otherwise.
const REMARKS: [&str; 8] = ["remark", "remarks", "comment", "comments", "note", "notes", "bemerkung", "kommentar"];

/// How the first rows of a table end.
#[derive(Default)]
pub(super) struct RowEnds {
    rows: u64,
    /// The number of rows, by their number of empty cells beyond the header's.
    by_count: BTreeMap<usize, u64>,
    /// The number of rows with such cells whose last cell under the header holds a number.
    ending_in_number: u64,
    /// By column: the first whole number in such a row that has digits in the next cell, and these digits.
    whole_numbers: BTreeMap<usize, [String; 2]>,
}

impl RowEnds {
    pub(super) fn add(&mut self, cells: &Cells<'_>) {
        self.rows += 1;
        let Some(count) = cells.trailing_separators() else { return };
        *self.by_count.entry(count).or_default() += 1;
        if count == 0 {
            return;
        }

        let texts = Vec::from_iter(cells.texts());
        let texts = &texts[..texts.len().saturating_sub(count)];
        self.ending_in_number += u64::from(texts.last().is_some_and(|text| text.parse::<f64>().is_ok()));
        for (column, pair) in texts.windows(2).enumerate() {
            if pair[0].parse::<i64>().is_ok() && pair[1].parse::<u64>().is_ok() {
                self.whole_numbers.entry(column).or_insert_with(|| [pair[0].to_string(), pair[1].to_string()]);
            }
        }
    }

    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    /// What to tell the user if the rows are read as ending in separators, although a column may have split decimals.
    /// `marks` has those of each column.
    pub(super) fn doubt(&self, header: &Header, marks: &[DecimalMarks]) -> Option<String> {
        let mut without_decimals =
            header.columns.values.iter().filter(|value| marks[value.column] == DecimalMarks::default());
        without_decimals.find_map(|value| {
            let [whole, next] = self.whole_numbers.get(&value.column)?;
            Some(format!(
                "{}: the rows end in a comma, and {whole},{next} is read as two values; if it means {whole}.{next}, \
                 write decimals with a point",
                value.header
            ))
        })
    }

    /// The number of separators that end the rows. `marks` are the decimal marks that were found within cells.
    pub(super) fn trailing_separators(&self, table: &Table, header: &Header, marks: DecimalMarks) -> usize {
        if !table.has_commas() {
            return usize::MAX;
        }
        let Some((count, rows)) = self.by_count.iter().max_by_key(|(_, rows)| **rows) else { return 0 };

        // Numbers among the remarks were pushed there, and the empty cell is the remark.
        let last_header = header.names.last().map(|name| columns::words(name)).unwrap_or_default();
        if last_header.split(' ').any(|word| REMARKS.contains(&word)) && 2 * self.ending_in_number > *rows {
            return 0;
        }

        // A program that keeps its decimals in their cells splits none.
        let has_whole_decimals = marks.point || marks.comma;
        // Split decimals leave the last cell empty only if the last column is, as one of remarks may be.
        let ends_with_measurement =
            header.columns.values.iter().any(|value| value.column + 1 == header.names.len() && value.unit.is_some());
        let are_separators = has_whole_decimals || (ends_with_measurement && *rows == self.rows);
        if are_separators { *count } else { 0 }
    }
}
