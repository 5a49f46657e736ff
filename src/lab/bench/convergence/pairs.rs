//! The pair of places whose readings lose most against their direct delay. The time to all gateways hides that: a
//! detour between two neighbours may still be shorter than the way to the farthest place.

use serde::{Deserialize, Serialize};

use crate::stats::integer_median;

/// Times in µs from a write until the last gateway of another place had it, for each ordered pair of places.
pub(super) struct PairTimes {
    places: usize,
    /// Row by row. Each row is a writer's place.
    times_us: Vec<Vec<u64>>,
}

/// Two places, and how long readings take from the first to all gateways of the second.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Pair {
    pub from: String,
    pub to: String,
    pub p50_us: u64,
    /// The network delay between them.
    pub direct_us: u64,
}

impl PairTimes {
    pub(super) fn new(places: usize) -> Self {
        Self { places, times_us: vec![Vec::new(); places * places] }
    }

    /// Records one write, with its delay at each gateway.
    pub(super) fn record(&mut self, writer: usize, delays_us: &[(usize, u64)]) {
        let mut last_us = vec![0; self.places];
        for (node, delay_us) in delays_us {
            let last_us = &mut last_us[node % self.places];
            *last_us = (*delay_us).max(*last_us);
        }

        let row = &mut self.times_us[writer % self.places * self.places..][..self.places];
        for (times_us, last_us) in row.iter_mut().zip(last_us) {
            times_us.push(last_us);
        }
    }

    /// [`worst_of`] all pairs with a write.
    pub(super) fn worst(
        &self,
        jitter: f64,
        direct_us: impl Fn(usize, usize) -> Option<u64>,
        name: impl Fn(usize) -> String,
    ) -> Option<Pair> {
        let mut pairs = Vec::new();
        for (cell, times_us) in self.times_us.iter().enumerate().filter(|(_, times_us)| !times_us.is_empty()) {
            let from = cell / self.places;
            let to = cell % self.places;
            if let Some(direct_us) = direct_us(from, to) {
                let p50_us = integer_median(times_us.iter().copied());
                pairs.push(Pair { from: name(from), to: name(to), p50_us, direct_us });
            }
        }
        worst_of(pairs, jitter)
    }
}

/// The pair whose median is furthest above its direct delay with the full `jitter`. Without the jitter, the longest
/// link would always be the worst.
pub(super) fn worst_of(pairs: Vec<Pair>, jitter: f64) -> Option<Pair> {
    let excess_us = |pair: &Pair| pair.p50_us as f64 - pair.direct_us as f64 * (1.0 + jitter);
    pairs.into_iter().max_by(|one, other| excess_us(one).total_cmp(&excess_us(other)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_detour_between_neighbours_is_worse_than_a_long_link() {
        // Places 1 and 2 are neighbours, and 0 is far away. Gateways 2 and 5 are at place 2.
        let direct_us = |from, to| (from != to).then_some(if from == 0 || to == 0 { 300_000 } else { 5_000 });
        let mut times = PairTimes::new(3);
        times.record(1, &[(0, 325_000), (1, 0), (2, 6_000), (5, 20_000)]);

        let worst = times.worst(0.1, direct_us, |place| place.to_string());
        assert_eq!(worst, Some(Pair { from: "1".into(), to: "2".into(), p50_us: 20_000, direct_us: 5_000 }));
    }
}
