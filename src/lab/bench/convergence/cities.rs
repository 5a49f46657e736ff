//! The cities of `--places`, with the round trips between them: ten built-in ones, or a user's table.

use std::path::Path;
use std::sync::Arc;

use crate::bench::convergence::round_trips::{RoundTrips, RoundTripsError};
use crate::stats::whole_us;
use sensorctl_cli::error::CliError;

/// The value of `--places` for the built-in cities.
const WORLD: &str = "world";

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
        let round_trips = if source == Path::new(WORLD) { Ok(world()) } else { RoundTrips::read(source) };
        round_trips.and_then(Self::of).map_err(|why| {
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

    /// The mean one-way delay between two of the first `count` cities, in whole ms.
    pub(super) fn mean_ms(&self, count: usize) -> f64 {
        let sum_us: u64 = self.delays_us.iter().take(count).flat_map(|row| row.iter().take(count)).sum();
        let pairs = count * count.saturating_sub(1);
        (sum_us as f64 / pairs.max(1) as f64 / 1000.0).round()
    }

    /// Takes half a round trip as the delay, since it does not show which way is slower.
    fn of(round_trips: RoundTrips) -> Result<Self, RoundTripsError> {
        let means = round_trips.means()?;
        let delays_us = means.iter().map(|row| row.iter().map(|ms| whole_us(ms / 2.0)).collect()).collect();
        Ok(Self { names: round_trips.names, delays_us })
    }
}

fn world() -> RoundTrips {
    RoundTrips {
        names: WORLD_ROUND_TRIPS.iter().map(|(name, _)| (*name).to_owned()).collect(),
        rows: WORLD_ROUND_TRIPS.iter().map(|(_, row)| row.map(|ms| Some(f64::from(ms))).to_vec()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_is_half_of_the_mean_round_trip() {
        let world = Cities::load(Path::new("world")).unwrap();
        assert_eq!((world.name_of(18), world.name_of(6)), ("Tokyo", "Osaka"));
        assert_eq!((world.delays_us[8][6], world.delays_us[3][6], world.delays_us[6][3]), (4_500, 115_750, 115_750));
    }

    #[test]
    fn the_mean_delay_is_that_of_the_cities_in_use() {
        let world = Cities::load(Path::new("world")).unwrap();
        assert_eq!([1, 2, 3, 10].map(|count| world.mean_ms(count)), [0.0, 17.0, 14.0, 78.0]);
    }
}
