//! Computes how long updates took, from when each one reached each gateway.
//!
//! An update has reached a gateway when the gateway holds it, or a newer one of the same writer. A gateway that has the
//! newer one does not need the older one.

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use crate::bench::pool::orders::ArrivalLog;
use crate::bench::pool::plan::Schedule;
use crate::stats::{first_arrival, histogram, record};
use sensorctl_cli::error::CliError;
use sensorctl_values::vec_map::VecMap;

/// Times in µs of one repetition.
#[derive(Clone)]
pub(crate) struct Times {
    /// Time from when an update was due until it reached the last gateway.
    pub to_all: Histogram<u64>,
    /// Time until it reached 99% of the gateways.
    pub to_99: Histogram<u64>,
    /// Time until it reached 90% of them.
    pub to_90: Histogram<u64>,
    /// Time until it reached half of them.
    pub to_50: Histogram<u64>,
    /// Time from the writer accepting an update until it reached the last gateway.
    pub accepted_to_all: Histogram<u64>,
    /// With several regions: time until it reached the last gateway of the writer's region.
    pub own_region: Histogram<u64>,
    /// With several regions: time until it reached the last gateway of the other regions.
    pub other_regions: Histogram<u64>,
    /// Mean times from each writer to each receiver.
    pub heat: HeatMap,
}

impl Default for Times {
    fn default() -> Self {
        let [to_all, to_99, to_90, to_50, accepted_to_all, own_region, other_regions] =
            std::array::from_fn(|_| histogram());
        Self { to_all, to_99, to_90, to_50, accepted_to_all, own_region, other_regions, heat: HeatMap::default() }
    }
}

impl Times {
    /// Adds the times of another part of the same repetition.
    pub(crate) fn add(&mut self, other: &Self) {
        let pairs = [
            (&mut self.to_all, &other.to_all),
            (&mut self.to_99, &other.to_99),
            (&mut self.to_90, &other.to_90),
            (&mut self.to_50, &other.to_50),
            (&mut self.accepted_to_all, &other.accepted_to_all),
            (&mut self.own_region, &other.own_region),
            (&mut self.other_regions, &other.other_regions),
        ];
        for (own, other) in pairs {
            own.add(other).expect("histograms of one kind add up");
        }
        self.heat.add(&other.heat);
    }

    /// Computes the times from a schedule and from what each gateway recorded.
    pub(crate) fn of(
        schedule: Schedule,
        logs: &[ArrivalLog],
        region_of: impl Fn(usize) -> usize,
    ) -> Result<Self, NotReceived> {
        Self::of_each(schedule.updates(), schedule.nodes, logs, region_of, |_, _| {})
    }

    /// Like [`Times::of`], for [updates](Schedule::updates) in a cluster of `nodes` gateways. Also calls `on_update` with
    /// each update's writer, and its delay at each gateway that has a log.
    pub(super) fn of_each(
        updates: impl IntoIterator<Item = (u64, usize, u64)>,
        nodes: usize,
        logs: &[ArrivalLog],
        region_of: impl Fn(usize) -> usize,
        mut on_update: impl FnMut(usize, &[(usize, u64)]),
    ) -> Result<Self, NotReceived> {
        let received: Vec<(usize, ByWriter)> = logs.iter().map(|log| (log.node_index, by_writer(log))).collect();
        let mut times = Self { heat: HeatMap::new(nodes), ..Self::default() };
        let mut delays = Vec::with_capacity(received.len());

        for (update, writer, due) in updates {
            delays.clear();
            let mut accepted = 0;
            let mut last_in_region = 0;
            let mut last_elsewhere = 0;

            for &(node_index, ref received) in &received {
                let seen = received.get(&writer).map(Vec::as_slice).unwrap_or_default();
                let delay = first_arrival(seen, update).ok_or(NotReceived { update, node_index })?.saturating_sub(due);
                times.heat.record(writer, node_index, delay);
                delays.push((node_index, delay));

                if region_of(node_index) == region_of(writer) {
                    last_in_region = last_in_region.max(delay);
                } else {
                    last_elsewhere = last_elsewhere.max(delay);
                }
                if node_index == writer {
                    accepted = delay;
                }
            }
            on_update(writer, &delays);

            delays.sort_unstable_by_key(|(_, delay)| *delay);
            let reached = |share: f64| delays[((delays.len() as f64 * share).ceil() as usize).max(1) - 1].1;
            record(&mut times.to_all, reached(1.0));
            record(&mut times.to_99, reached(0.99));
            record(&mut times.to_90, reached(0.9));
            record(&mut times.to_50, reached(0.5));
            record(&mut times.accepted_to_all, reached(1.0) - accepted);
            record(&mut times.own_region, last_in_region);
            record(&mut times.other_regions, last_elsewhere);
        }
        Ok(times)
    }
}

/// The first update that did not reach a gateway.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("gateway {node_index} did not receive reading {update}")]
pub(crate) struct NotReceived {
    update: u64,
    node_index: usize,
}

impl From<NotReceived> for CliError {
    fn from(error: NotReceived) -> Self {
        Self::unreachable(error.to_string())
    }
}

/// For each writer, its updates with their times of arrival.
type ByWriter = VecMap<usize, Vec<(u64, u64)>>;

/// For each writer, its updates in their order of arrival. Leaves out updates that arrived after a newer one.
fn by_writer(log: &ArrivalLog) -> ByWriter {
    let mut by_writer = ByWriter::new();
    for (update, writer, at) in &log.arrivals {
        let seen = by_writer.entry(*writer).or_default();
        if seen.last().is_none_or(|(newest, _)| newest < update) {
            seen.push((*update, *at));
        }
    }
    by_writer
}

/// Mean time from each writer to each receiver. With many gateways, several share a row and a column.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct HeatMap {
    /// Number of gateways.
    pub nodes: usize,
    /// Number of rows, and of columns.
    pub bins: usize,
    /// Sum of times in µs and number of times, row by row. Each row is a writer, each column a receiver.
    cells: Vec<(u64, u64)>,
}

/// Maximum rows of the heat map.
const BINS_MAX: usize = 32;

impl HeatMap {
    fn new(nodes: usize) -> Self {
        let bins = nodes.min(BINS_MAX);
        Self { nodes, bins, cells: vec![(0, 0); bins * bins] }
    }

    fn record(&mut self, writer: usize, receiver: usize, us: u64) {
        let row = writer * self.bins / self.nodes;
        let column = receiver * self.bins / self.nodes;
        let (sum, count) = &mut self.cells[row * self.bins + column];
        *sum += us;
        *count += 1;
    }

    fn add(&mut self, other: &Self) {
        if self.bins == 0 {
            *self = other.clone();
            return;
        }
        for (own, other) in self.cells.iter_mut().zip(&other.cells) {
            *own = (own.0 + other.0, own.1 + other.1);
        }
    }

    /// Mean times in µs, row by row; `None` where nothing was written.
    pub(crate) fn means(&self) -> Vec<Option<f64>> {
        self.cells.iter().map(|(sum, count)| (*count > 0).then(|| *sum as f64 / *count as f64)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(count: u64) -> Schedule {
        Schedule {
            begin_us: 1000,
            interval_ns: 10_000_000,
            first: 0,
            count,
            seed: 3,
            in_turn: false,
            nodes: 2,
            writer_step: 1,
            payload: 0,
        }
    }

    #[test]
    fn latency_counts_from_when_an_update_was_due() {
        let (update, writer, due) = schedule(1).updates().next().unwrap();
        let notes = [
            ArrivalLog { node_index: writer, arrivals: vec![(update, writer, due + 300)] },
            ArrivalLog { node_index: 1 - writer, arrivals: vec![(update, writer, due + 750)] },
        ];
        let times = Times::of(schedule(1), &notes, |node_index| node_index).unwrap();
        assert_eq!((times.to_all.max(), times.to_50.max(), times.accepted_to_all.max()), (750, 300, 450));
        assert_eq!((times.own_region.max(), times.other_regions.max()), (300, 750));
        assert_eq!(times.heat.means().into_iter().flatten().sum::<f64>(), 1050.0);
    }

    #[test]
    fn a_newer_update_counts_as_arrival_of_the_older() {
        let one = Schedule { nodes: 1, interval_ns: 1_000_000, ..schedule(2) };
        let newest = one.begin_us + 1_000;
        let notes = [ArrivalLog { node_index: 0, arrivals: vec![(1, 0, newest + 40)] }];
        let times = Times::of(one, &notes, |_| 0).unwrap();
        assert_eq!((times.to_all.min(), times.to_all.max()), (40, 1_040));
        let missing = Times::of(one, &[ArrivalLog::default()], |_| 0).err();
        assert_eq!(missing, Some(NotReceived { update: 0, node_index: 0 }), "what is missing is named");
    }
}
