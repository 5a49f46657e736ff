//! The cities of `--places`, with the round trips between them: ten built-in ones, or a user's table.

use std::path::Path;
use std::sync::Arc;

use crate::stats::whole_us;
use sensorctl_cli::error::CliError;
use sensorctl_formats::table::{Cells, Located, Table};

/// The value of `--places` for the built-in cities.
const WORLD: &str = "world";
/// Maximum cities of a table.
const CITIES_MAX: usize = 1000;
/// The longest round trip, in ms. It matches the limit of `--far-ms`.
const ROUND_TRIP_MS_MAX: f64 = 20_000.0;

/// Round trips in ms from each city to the others, in the same order.
///
/// Source: the averages that IBM Cloud measured between its regions from 27 July to 25 August 2024
/// (github.com/ibm-cloud-docs/vpc, `_include-segments/network-latency.md`).
const WORLD_ROUND_TRIPS: [(&str, [u16; 10]); 10] = [
    ("Dallas", [0, 34, 31, 123, 113, 119, 150, 186, 143, 146]),
    ("Toronto", [34, 0, 19, 93, 82, 108, 168, 215, 162, 129]),
    ("Washington", [31, 19, 0, 91, 75, 87, 172, 214, 164, 118]),
    ("Frankfurt", [123, 93, 91, 0, 13, 29, 232, 250, 233, 198]),
    ("London", [113, 83, 75, 13, 0, 27, 244, 261, 243, 188]),
    ("Madrid", [122, 106, 88, 29, 27, 0, 257, 275, 258, 209]),
    ("Osaka", [150, 169, 172, 231, 243, 257, 0, 122, 9, 293]),
    ("Sydney", [186, 214, 214, 249, 261, 275, 122, 0, 115, 328]),
    ("Tokyo", [143, 162, 166, 233, 244, 256, 9, 115, 0, 284]),
    ("Sao Paulo", [144, 128, 119, 196, 187, 208, 291, 328, 283, 0]),
];

/// Round trips in ms, a row for each city. A table may leave out one direction.
type RoundTrips = Vec<Vec<Option<f64>>>;

/// At least two cities. Regions are distributed among them in turn.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Cities {
    names: Vec<String>,
    /// One-way delays in µs, the same in both directions.
    pub delays_us: Arc<[Vec<u64>]>,
}

impl Cities {
    /// The built-in cities, or those of a file.
    pub(super) fn load(source: &Path) -> Result<Self, CliError> {
        let cities = if source == Path::new(WORLD) { Self::world() } else { Self::read(source) };
        cities.map_err(|why| {
            CliError::usage(format!("{}: {why}", source.display())).hint(
                "use `--places world`, or a table of round trips in ms with a row and a column for each place:\n\
                 place,Berlin,Lima\nBerlin,,210\nLima,210,",
            )
        })
    }

    pub(super) fn count(&self) -> usize {
        self.names.len()
    }

    /// The name of the city in which a region is.
    pub(super) fn name_of(&self, region: usize) -> &str {
        &self.names[region % self.count()]
    }

    /// The mean one-way delay between two cities, in whole ms.
    pub(super) fn mean_ms(&self) -> f64 {
        let sum_us: u64 = self.delays_us.iter().flatten().sum();
        let pairs = self.count() * (self.count() - 1);
        (sum_us as f64 / pairs as f64 / 1000.0).round()
    }

    fn world() -> Result<Self, String> {
        let names = WORLD_ROUND_TRIPS.iter().map(|(name, _)| (*name).to_owned()).collect();
        let rows = WORLD_ROUND_TRIPS.iter().map(|(_, row)| row.map(|ms| Some(f64::from(ms))).to_vec());
        Self::of(names, &rows.collect())
    }

    fn read(path: &Path) -> Result<Self, String> {
        let missing = "no row names two or more places, with a row for one of them below it";
        let (table, names) = Table::open(path, None, locate_header, missing).map_err(|error| error.to_string())?;
        if names.len() > CITIES_MAX {
            return Err(format!("it has {} places; at most {CITIES_MAX} are allowed", names.len()));
        }
        if let Some((_, twice)) = names.iter().enumerate().find(|(column, name)| names[..*column].contains(name)) {
            return Err(format!("{twice:?} has two columns"));
        }

        let mut round_trips: RoundTrips = vec![Vec::new(); names.len()];
        let mut outcome = Ok(());
        let read = table.rows(|line, cells| {
            outcome = add_row(&names, &cells, &mut round_trips).map_err(|why| format!("line {line}: {why}"));
            outcome.is_ok()
        });
        read.map_err(|error| error.to_string())?;
        outcome?;

        Self::of(names, &round_trips)
    }

    /// Takes half the mean of the two directions as the delay, since a round trip does not show which way is slower.
    fn of(names: Vec<String>, round_trips: &RoundTrips) -> Result<Self, String> {
        let measured = |from: usize, to: usize| round_trips[from].get(to).copied().flatten();

        let mut delays_us = vec![vec![0; names.len()]; names.len()];
        for (one, other) in (0..names.len()).flat_map(|one| (0..one).map(move |other| (one, other))) {
            let round_trip_ms = match (measured(one, other), measured(other, one)) {
                (Some(there), Some(back)) => f64::midpoint(there, back),
                (Some(only), None) | (None, Some(only)) => only,
                (None, None) => {
                    return Err(format!("it has no round trip between {:?} and {:?}", names[other], names[one]));
                }
            };
            delays_us[one][other] = whole_us(round_trip_ms / 2.0);
            delays_us[other][one] = delays_us[one][other];
        }
        Ok(Self { names, delays_us: delays_us.into() })
    }
}

/// Finds the row that names the places: the next row that has a text begins with one of those names.
fn locate_header(rows: &[Vec<String>]) -> Option<Located<Vec<String>>> {
    rows.iter().enumerate().find_map(|(i, row)| {
        let names: Vec<String> = row.iter().skip(1).take_while(|name| !name.is_empty()).cloned().collect();
        let next = rows[i + 1..].iter().find(|next| next.iter().any(|cell| !cell.is_empty()))?;

        let is_header = names.len() >= 2 && names.contains(next.first()?);
        is_header.then_some(Located { rows: i + 1, width: row.len(), is_named: true, header: names })
    })
}

/// Adds the round trips from the place that a row names.
fn add_row(names: &[String], cells: &Cells<'_>, round_trips: &mut RoundTrips) -> Result<(), String> {
    if cells.is_empty() {
        return Ok(());
    }
    let name = cells.text(0);
    let from = names.iter().position(|known| *known == name).ok_or(format!("{name:?} has no column"))?;
    if !round_trips[from].is_empty() {
        return Err(format!("{name:?} has two rows"));
    }

    for to in 0..names.len() {
        // Tables have all sorts of things on their diagonal, such as a dash.
        if to == from || cells.text(to + 1).is_empty() {
            round_trips[from].push(None);
            continue;
        }

        let text = cells.number(to + 1)?;
        let ms = text.parse().ok().filter(|ms| (0.0..=ROUND_TRIP_MS_MAX).contains(ms));
        let ms = ms.ok_or(format!("{text:?} is not a number of ms between 0 and {ROUND_TRIP_MS_MAX}"))?;
        round_trips[from].push(Some(ms));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Cities, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        Cities::read(file.path())
    }

    #[test]
    fn a_delay_is_half_of_the_mean_round_trip() {
        let world = Cities::load(Path::new("world")).unwrap();
        assert_eq!((world.name_of(18), world.name_of(6)), ("Tokyo", "Osaka"));
        assert_eq!((world.delays_us[8][6], world.delays_us[3][6], world.delays_us[6][3]), (4_500, 115_750, 115_750));
    }

    #[test]
    fn a_table_may_be_written_in_several_ways() {
        let expected = read("place,A,B,C\nA,,10,21\nB,10,,5.5\nC,19,5.5,\n").unwrap();
        assert_eq!(expected.delays_us[2], [10_000, 2_750, 0]);

        for text in [
            "\u{feff}Round trips\r\n\r\n;A;B;C\r\nA;-;10;20\r\nB;10;-;5,5\r\nC;20;5,5;-\r\n;;;\r\n",
            "place,A,B,C\nC,20,5.5\nB,10\n",
        ] {
            assert_eq!(read(text), Ok(expected.clone()), "{text}");
        }
    }

    #[test]
    fn a_wrong_table_is_refused_with_the_cause() {
        for (text, cause) in [
            ("place,A\nA,\n", "no row names two or more places"),
            ("place,A,B,C\nA,,1,2\n", r#"no round trip between "B" and "C""#),
            ("place,A,B\nA,,fast\n", r#"line 2: "fast" is not a number"#),
            ("place,A,B\nA,,-1\n", r#"line 2: "-1" is not a number"#),
            ("place,A,B\nA,,NaN\n", r#"line 2: "NaN" is not a number"#),
            ("place,A,B\nA,,1\nC,1,\n", r#"line 3: "C" has no column"#),
            ("place,A,B\nA,,1\nA,,2\n", r#"line 3: "A" has two rows"#),
            ("place,A,A\nA,,1\n", r#""A" has two columns"#),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
