//! Lays out the cells of a table within a width. Nothing is left out, and no number is broken.
//!
//! A table that is too wide gives way in this order:
//! 1. Columns of sentences are wrapped.
//! 2. A last column of sentences goes below its row.
//! 3. Columns that say the same in all rows become a line below the table.
//! 4. The last columns go below their row, each with its heading.

use crate::print::wrap::{columns, hanging, width_min, wrap_lines};

const GAP: usize = 2;
/// Text is not wrapped to fewer columns than this.
const WRAPPED_MIN: usize = 24;
/// The indentation of what goes below a row.
const INDENT: &str = "    ";

/// The texts of one column.
pub(super) struct Cells {
    heading: String,
    cells: Vec<String>,
    is_right_aligned: bool,
    width: usize,
}

impl Cells {
    pub(super) fn new(heading: String, cells: Vec<String>, is_right_aligned: bool) -> Self {
        let width = cells.iter().chain([&heading]).map(|cell| columns(cell)).max().unwrap_or(0).max(1);
        Self { heading, cells, is_right_aligned, width }
    }

    /// The width to which it can be wrapped.
    fn width_min(&self) -> usize {
        if self.is_right_aligned || self.width <= WRAPPED_MIN {
            return self.width;
        }
        self.cells.iter().map(|cell| width_min(cell)).fold(WRAPPED_MIN.max(columns(&self.heading)), usize::max)
    }

    fn has_sentences(&self) -> bool {
        self.width_min() < self.width
    }

    fn is_constant(&self) -> bool {
        self.cells.iter().all(|cell| *cell == self.cells[0])
    }

    fn is_empty(&self) -> bool {
        self.cells.iter().all(String::is_empty)
    }

    /// The cell of a row with its heading; `None` if it is empty.
    fn labelled(&self, row: usize) -> Option<String> {
        let cell = self.cells.get(row).filter(|cell| !cell.is_empty())?;
        Some(format!("{} {cell}", self.heading.trim_start()))
    }
}

/// The table as text, without a line break at its end. Without a `width`, each row is one line.
pub(super) fn render(mut kept: Vec<Cells>, width: Option<usize>) -> String {
    let width = width.unwrap_or(usize::MAX);
    let mut below: Vec<Cells> = Vec::new();
    let mut constant: Vec<Cells> = Vec::new();

    if total(kept.iter().map(|column| column.width)) > width {
        let mut minimums: Vec<usize> = kept.iter().map(Cells::width_min).collect();
        while kept.len() > 1 && total(minimums.iter().copied()) > width {
            let last = kept.len() - 1;
            let same = (1..kept.len()).rfind(|at| kept[*at].is_constant());
            let (at, place) = match same {
                Some(at) if !kept[last].has_sentences() => (at, &mut constant),
                _ => (last, &mut below),
            };
            minimums.remove(at);
            place.insert(0, kept.remove(at));
        }
        narrow(&mut kept, &minimums, width);
    }

    let mut lines = row_lines(&kept, |column| &column.heading);
    let rows = kept.first().map_or(0, |column| column.cells.len());
    for row in 0..rows {
        lines.extend(row_lines(&kept, |column| &column.cells[row]));
        lines.extend(listed(INDENT, below.iter().filter_map(|column| column.labelled(row)), width));
    }

    let label = if rows > 1 { "in all rows: " } else { INDENT };
    let shared = constant.iter().filter(|column| !column.is_empty()).filter_map(|column| column.labelled(0));
    lines.extend(listed(label, shared, width));
    lines.join("\n")
}

fn total(widths: impl Iterator<Item = usize>) -> usize {
    widths.map(|width| width + GAP).sum::<usize>().saturating_sub(GAP)
}

/// Narrows the widest columns that can be wrapped, until all fit.
fn narrow(kept: &mut [Cells], minimums: &[usize], width: usize) {
    while total(kept.iter().map(|column| column.width)) > width {
        let wrappable = kept.iter_mut().zip(minimums).filter(|(column, minimum)| column.width > **minimum);
        let Some((widest, _)) = wrappable.max_by_key(|(column, _)| column.width) else { return };
        widest.width -= 1;
    }
}

/// The lines of one row.
fn row_lines<'a>(kept: &'a [Cells], cell_of: impl Fn(&'a Cells) -> &'a String) -> Vec<String> {
    let mut lines = vec![String::new()];
    let mut start = 0;
    for column in kept {
        let cell = cell_of(column);
        if columns(cell) <= column.width {
            place(&mut lines[0], start, column, cell);
        } else {
            let parts = wrap_lines(cell, column.width);
            lines.resize(lines.len().max(parts.len()), String::new());
            for (line, part) in lines.iter_mut().zip(&parts) {
                place(line, start, column, part);
            }
        }
        start += column.width + GAP;
    }
    lines
}

/// Appends a text of the column that begins at `start`. Spaces come only before text, so that no line ends with them.
fn place(line: &mut String, start: usize, column: &Cells, text: &str) {
    if text.is_empty() {
        return;
    }
    let padding = if column.is_right_aligned { column.width.saturating_sub(columns(text)) } else { 0 };
    let spaces = (start + padding).saturating_sub(columns(line));
    line.extend(std::iter::repeat_n(' ', spaces));
    line.push_str(text);
}

/// Cells with their headings after a label, broken between cells where possible. Empty if there are none.
fn listed(label: &str, cells: impl Iterator<Item = String>, width: usize) -> Vec<String> {
    let room = width.saturating_sub(columns(label));
    let mut groups: Vec<String> = Vec::new();
    for cell in cells {
        match groups.last_mut() {
            Some(group) if columns(group) + GAP + columns(&cell) <= room => *group += &format!("  {cell}"),
            _ => groups.push(cell),
        }
    }

    if groups.is_empty() { Vec::new() } else { vec![hanging(label, &groups.join("\n"), width)] }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A table from rows whose cells are separated by `|`. Columns that begin with a digit are right-aligned.
    fn table(rows: &[&str], width: Option<usize>) -> String {
        let rows: Vec<Vec<&str>> = rows.iter().map(|row| row.split('|').collect()).collect();
        let column = |at: usize| {
            let cells = rows[1..].iter().map(|row| row[at].to_owned()).collect();
            Cells::new(rows[0][at].to_owned(), cells, rows[1][at].starts_with(|c: char| c.is_ascii_digit()))
        };
        render((0..rows[0].len()).map(column).collect(), width)
    }

    const ROOMS: [&str; 3] = [
        "ROOM|UNIT|ESTIMATE|USED|NOTES",
        "hall|°C|21.50 ± 0.12|3 of 4|one sensor is rejected, 2.5 °C above the others",
        "cellar|°C|9.0 ± 0.3|2 of 2|",
    ];

    #[test]
    fn sentences_are_wrapped_in_their_column_or_else_go_below_their_row() {
        let wrapped = table(&ROOMS, Some(64));
        assert!(
            wrapped.contains(&format!("rejected,\n{}2.5 °C above the others\ncellar", " ".repeat(36))),
            "{wrapped}"
        );

        let below = table(&ROOMS, Some(56));
        assert!(below.contains("3 of 4\n    NOTES one sensor is rejected,"), "{below}");
    }

    #[test]
    fn a_column_that_is_the_same_in_all_rows_gives_way_before_one_that_differs() {
        let narrow = table(&ROOMS, Some(30));
        assert!(
            narrow.starts_with("ROOM        ESTIMATE    USED\n") && narrow.ends_with("\nin all rows: UNIT °C"),
            "{narrow}"
        );
    }

    #[test]
    fn at_every_width_all_lines_fit_and_all_numbers_are_whole() {
        for width in 26..100 {
            let text = table(&ROOMS, Some(width));
            assert!(text.lines().all(|line| columns(line) <= width && !line.ends_with(' ')), "{width}:\n{text}");
            for part in ["21.50 ± 0.12", "9.0 ± 0.3", "3 of 4", "2 of 2", "2.5 °C", "others"] {
                assert!(text.contains(part), "{part} at {width}:\n{text}");
            }
        }
    }

    #[test]
    fn without_a_terminal_each_row_is_one_line_with_all_columns() {
        assert_eq!(table(&ROOMS, None).lines().count(), 3);
        assert_eq!(table(&ROOMS, None), table(&ROOMS, Some(200)));
    }
}
