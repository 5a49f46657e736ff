//! Reads the table of `--places FILE`: round trips in ms, with a named row and column for each place.

use std::path::Path;

use sensorctl_formats::table::{Cells, Located, Table, TableError};

/// Maximum places of a table.
const PLACES_MAX: usize = 1000;
/// The longest round trip, in ms. It matches the limit of `--far-ms`.
const ROUND_TRIP_MS_MAX: f64 = 20_000.0;
/// What tables have in a cell without a measurement, in lower case.
const BLANKS: [&str; 8] = ["", "-", "--", "–", "—", "na", "n/a", "#n/a"];

/// The round trips between places, as a table has them.
pub(super) struct RoundTrips {
    pub names: Vec<String>,
    /// In ms, a row for each place. A table may leave out one direction, and so a whole row.
    pub rows: Vec<Vec<Option<f64>>>,
}

/// Why a file is not a table of round trips.
#[derive(Debug, thiserror::Error)]
pub(super) enum RoundTripsError {
    #[error(transparent)]
    Table(#[from] TableError),
    #[error("it has only numbers; add a first row and a first column with the names of the places")]
    Unnamed,
    #[error("it has {count} places; at most {PLACES_MAX} are allowed")]
    TooMany { count: usize },
    #[error("{name:?} has two columns")]
    TwoColumns { name: String },
    #[error("line {line}: {name:?} has two rows")]
    TwoRows { line: u64, name: String },
    #[error("line {line}: {name:?} has no column")]
    NoColumn { line: u64, name: String },
    #[error("line {line}: there are more round trips than places; write decimals with a point")]
    LongRow { line: u64 },
    #[error("line {line}: {why}")]
    SplitDecimals { line: u64, why: String },
    #[error("line {line}: {text:?} is not a number of ms between 0 and {ROUND_TRIP_MS_MAX}")]
    NoRoundTrip { line: u64, text: String },
    #[error("it has no round trip between {one:?} and {other:?}")]
    MissingPair { one: String, other: String },
}

/// The row that names the places.
struct Header {
    names: Vec<String>,
    /// True if it is rather a row of round trips, in a table without names.
    is_data: bool,
}

impl RoundTrips {
    pub(super) fn read(path: &Path) -> Result<Self, RoundTripsError> {
        let missing = "no row names two or more places, with a row for one of them below it";
        let (table, Header { names, is_data }) = Table::open(path, None, false, locate_header, missing)?;
        if is_data {
            return Err(RoundTripsError::Unnamed);
        }
        if names.len() > PLACES_MAX {
            return Err(RoundTripsError::TooMany { count: names.len() });
        }
        if let Some((_, name)) = names.iter().enumerate().find(|(column, name)| names[..*column].contains(name)) {
            return Err(RoundTripsError::TwoColumns { name: name.clone() });
        }

        let mut round_trips = Self { rows: vec![Vec::new(); names.len()], names };
        let mut outcome = Ok(());
        table.rows(|line, cells| {
            outcome = round_trips.add_row(line, &cells);
            outcome.is_ok()
        })?;
        outcome.map(|()| round_trips)
    }

    /// For each two places, the mean of the directions that were measured. The diagonal is zero.
    pub(super) fn means(&self) -> Result<Vec<Vec<f64>>, RoundTripsError> {
        let count = self.names.len();
        let pairs = || (0..count).flat_map(|one| (0..one).map(move |other| (one, other)));
        let directions = |(one, other): (usize, usize)| [self.cell(one, other), self.cell(other, one)];

        // A round trip cannot be zero in only one direction. Such a table has zeros in place of empty cells.
        let has_zeros_as_blanks = pairs().map(directions).any(|directions| match directions {
            [Some(there), Some(back)] => (there == 0.0) != (back == 0.0),
            _ => false,
        });

        let mut means = vec![vec![0.0; count]; count];
        for (one, other) in pairs() {
            let mean = match directions((one, other)) {
                [Some(0.0), Some(only)] | [Some(only), Some(0.0)] => only,
                [Some(there), Some(back)] => f64::midpoint(there, back),
                [Some(only), None] | [None, Some(only)] if only > 0.0 || !has_zeros_as_blanks => only,
                _ => {
                    let [one, other] = [other, one].map(|place| self.names[place].clone());
                    return Err(RoundTripsError::MissingPair { one, other });
                }
            };
            means[one][other] = mean;
            means[other][one] = mean;
        }
        Ok(means)
    }

    fn cell(&self, from: usize, to: usize) -> Option<f64> {
        self.rows[from].get(to).copied().flatten()
    }

    /// Adds the round trips from the place that a row names.
    fn add_row(&mut self, line: u64, cells: &Cells<'_>) -> Result<(), RoundTripsError> {
        if cells.is_empty() {
            return Ok(());
        }

        let name = cells.text(0).into_owned();
        let Some(from) = self.names.iter().position(|known| *known == name) else {
            return Err(RoundTripsError::NoColumn { line, name });
        };
        if !self.rows[from].is_empty() {
            return Err(RoundTripsError::TwoRows { line, name });
        }

        // A decimal comma makes two cells of `5,5ms`. `Cells::number` notices that only without a unit.
        let surplus = cells.text(self.names.len() + 1);
        if surplus.ends_with("ms") && milliseconds(&surplus).is_some() {
            return Err(RoundTripsError::LongRow { line });
        }

        for to in 0..self.names.len() {
            // Tables have all sorts of things on their diagonal.
            if to == from || is_blank(&cells.text(to + 1)) {
                self.rows[from].push(None);
                continue;
            }

            let text = cells.number(to + 1).map_err(|why| RoundTripsError::SplitDecimals { line, why })?;
            let ms = milliseconds(&text).filter(|ms| (0.0..=ROUND_TRIP_MS_MAX).contains(ms));
            self.rows[from].push(Some(ms.ok_or(RoundTripsError::NoRoundTrip { line, text })?));
        }
        Ok(())
    }
}

/// Finds the row that names the places: the next row that has a text begins with one of those names.
fn locate_header(rows: &[Vec<String>]) -> Option<Located<Header>> {
    rows.iter().enumerate().find_map(|(i, row)| {
        let names: Vec<String> = row.iter().skip(1).take_while(|name| !name.is_empty()).cloned().collect();
        let next = rows[i + 1..].iter().find(|next| next.iter().any(|cell| !cell.is_empty()))?;
        let column = 1 + names.iter().position(|name| Some(name) == next.first())?;
        if names.len() < 2 {
            return None;
        }

        // Places may be numbered. But a row of a table without names begins with a round trip, or with its diagonal.
        let is_number = |cell: &str| milliseconds(&cell.replace(',', ".")).is_some();
        let diagonal = next.get(column).map_or("", String::as_str);
        let begins_like_data = is_number(&row[0]) || row[0] == diagonal;
        let is_data = begins_like_data && is_number(&row[column]);

        Some(Located { rows: i + 1, width: row.len(), is_named: true, header: Header { names, is_data } })
    })
}

fn is_blank(text: &str) -> bool {
    BLANKS.contains(&text.to_lowercase().as_str())
}

/// Parses `12`, `12ms` or `12 ms`.
fn milliseconds(text: &str) -> Option<f64> {
    text.trim_suffix("ms").trim_end().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<Vec<f64>>, RoundTripsError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        RoundTrips::read(file.path())?.means()
    }

    #[test]
    fn a_table_may_be_written_in_several_ways() {
        for text in [
            "place,A,B,C\nA,,10,21\nB,10,,5.5\nC,19,5.5,\n",
            "\u{feff}Round trips\r\n\r\n;A;B;C\r\nA;-;10;20\r\nB;10;-;5,5\r\nC;20;5,5;-\r\n;;;\r\n",
            "place,A,B,C\nC,20,5.5\nB,10\n",
            "place,A,B,C\nA,0,10,20\nB,0,0,5.5\nC,0,0,0\n",
            "place,A,B,C\nA,0,0.0,0ms\nB,10,0,0\nC,20,5.5,0\n",
            "place,A,B,C\nA,-,10ms,20 ms\nB,-,-,5.5ms\nC,NA,n/a,-\n",
            "place;A;B;C\nA;;10 ms;20 ms\nB;–;;5,5 ms\n",
            "place,1,2,3\n1,,10,20\n2,,,5.5\n",
            ",0,1,2\n0,0,10,20\n1,10,0,5.5\n2,20,5.5,0\n",
        ] {
            assert_eq!(read(text).unwrap(), [[0.0, 10.0, 20.0], [10.0, 0.0, 5.5], [20.0, 5.5, 0.0]], "{text}");
        }
    }

    #[test]
    fn two_places_may_have_no_delay_between_them() {
        for text in [
            "place,A,B,C\nA,,0,20\nB,0,,20\nC,20,20,\n",
            "place,A,B,C\nA,,0,20\nB,,,20\n",
            "place,A,B,C\nA,0,0,20\nB,0,0,20\nC,0,0,0\n",
        ] {
            assert_eq!(read(text).unwrap()[0], [0.0, 0.0, 20.0], "{text}");
        }
    }

    #[test]
    fn a_wrong_table_is_refused_with_the_cause() {
        for (text, cause) in [
            ("place,A\nA,\n", "no row names two or more places"),
            ("0,10,20\n10,0,5\n20,5,0\n", "only numbers"),
            (",10,20\n10,,5\n20,5,\n", "only numbers"),
            ("-;10,5;20\n10,5;-;5\n20;5;-\n", "only numbers"),
            ("x,10ms,20ms\n10ms,x,5ms\n20ms,5ms,x\n", "only numbers"),
            ("0,10,20\n0,0,5\n0,0,0\n", "only numbers"),
            ("place,A,B,C\nA,,1,2\n", r#"no round trip between "B" and "C""#),
            ("place,A,B,C\nA,0,1,2\nB,0,0,NA\nC,0,0,0\n", r#"no round trip between "B" and "C""#),
            ("place,A,B\nA,,-\nB,NA,\n", r#"no round trip between "A" and "B""#),
            ("place,A,B\nA,,fast\n", r#"line 2: "fast" is not a number"#),
            ("place,A,B\nA,,2s\n", r#"line 2: "2s" is not a number"#),
            ("place,A,B\nA,,-1\n", r#"line 2: "-1" is not a number"#),
            ("place,A,B\nA,,NaN\n", r#"line 2: "NaN" is not a number"#),
            ("place,A,B\nA,,5,5ms\n", "line 2: there are more round trips than places"),
            ("place,A,B\nA,,1\nC,1,\n", r#"line 3: "C" has no column"#),
            ("place,A,B\nA,,1\nA,,2\n", r#"line 3: "A" has two rows"#),
            ("place,A,A\nA,,1\n", r#""A" has two columns"#),
        ] {
            let error = read(text).unwrap_err().to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
