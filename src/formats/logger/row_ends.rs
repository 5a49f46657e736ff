//! Tells a separator at the end of each row from the extra field that a decimal comma makes.
//!
//! Under the header `time,temp,remark`, the row `12:00,21,5,` may be either. So the whole table decides.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::LoggerError;
use super::cell::DecimalMarks;
use super::header::Header;
use crate::columns::{self, Value};
use crate::table::{Cells, SplitDecimals, Table};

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
        if count > 0 {
            let last = cells.text((cells.width() - count).saturating_sub(1));
            self.ending_in_number += u64::from(last.parse::<f64>().is_ok());
        }
    }

    /// Looks for two cells that could be one number. Any row may have them, not only the first ones.
    pub(super) fn find_whole_numbers(&mut self, values: &[Value], cells: &Cells<'_>) {
        if !cells.is_too_wide() || cells.trailing_separators().is_none() {
            return;
        }

        for &Value { column, .. } in values {
            if let Entry::Vacant(entry) = self.whole_numbers.entry(column)
                && let Err(SplitDecimals { whole, decimals }) = cells.check_decimals(column)
                && whole.parse::<i64>().is_ok()
            {
                entry.insert([whole, decimals]);
            }
        }
    }

    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    /// The number of separators that end the rows. `marks` are the decimal marks within the cells of each column.
    ///
    /// # Errors
    /// If the rows end in a comma, and nothing shows whether two of their cells are one number.
    pub(super) fn trailing_separators(
        &self,
        table: &Table,
        header: &Header,
        marks: &[DecimalMarks],
    ) -> Result<usize, LoggerError> {
        if !table.has_commas() {
            return Ok(usize::MAX);
        }
        let Some((count, rows)) = self.by_count.iter().max_by_key(|(_, rows)| **rows) else { return Ok(0) };

        // Numbers among the remarks were pushed there, and the empty cell is the remark.
        let last_header = header.names.last().map(|name| columns::words(name)).unwrap_or_default();
        if last_header.split(' ').any(|word| REMARKS.contains(&word)) && 2 * self.ending_in_number > *rows {
            return Ok(0);
        }

        // Without any decimals in the table, a comma that only some rows end in is the sign of a split number.
        let has_decimals = |column: usize| marks[column] != DecimalMarks::default();
        if *count == 0 || (*rows < self.rows && !(0..marks.len()).any(has_decimals)) {
            return Ok(0);
        }

        // A program that keeps its decimals in their cells splits none, but another may have written the next column.
        let doubtful = self.whole_numbers.iter().find(|(column, _)| !has_decimals(**column));
        let Some((column, [whole, decimals])) = doubtful else { return Ok(*count) };
        let [column, whole, decimals] = [&header.names[*column], whole, decimals].map(String::clone);
        Err(LoggerError::TrailingComma { column, whole, decimals })
    }
}

/// The first column of values whose decimals may be in the next cell.
pub(super) fn first_split(header: &Header, cells: &Cells<'_>) -> Option<usize> {
    let columns = header.columns.values.iter().map(|value| value.column);
    columns.filter(|column| cells.check_decimals(*column).is_err_and(|split| split.whole.parse::<i64>().is_ok())).min()
}

/// Why a cell of this row is not read, with the way out.
pub(super) fn advice(split: &SplitDecimals, cells: &Cells<'_>) -> String {
    match cells.trailing_separators() {
        Some(_) => format!("{split}; if the row has two values here and ends in a comma, pass --trailing-comma"),
        None => split.to_string(),
    }
}
