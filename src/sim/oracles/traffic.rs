//! Traffic sent by observers, by the top's leader, and between regions.

use std::collections::BTreeMap;
use std::time::Duration;

use sensorctl_core::interface::message::bytes_on_the_line;
use sensorctl_values::id::RegionId;

const DAY: Duration = Duration::from_secs(86_400);

/// One end of a link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Party<'a> {
    pub region: &'a RegionId,
    pub is_metered: bool,
    pub is_observer: bool,
    pub leads_top: bool,
}

/// The byte counts of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Traffic {
    /// Frames that observers have sent, and the number of observers at the end.
    of_observers: u64,
    pub(crate) observers: u64,
    /// Frames between the top's leader and other regions.
    of_top: u64,
    /// For each region, whether it is metered, and its bytes to and from others with packet headers.
    uplinks: BTreeMap<RegionId, (bool, u64)>,
}

impl Traffic {
    /// Counts a frame with this much content.
    pub(crate) fn add(&mut self, from: Party<'_>, to: Party<'_>, content: usize) {
        let frame = content as u64 + 4;
        self.of_observers += if from.is_observer { frame } else { 0 };
        if from.region != to.region {
            for end in [from, to].iter() {
                self.of_top += if end.leads_top { frame } else { 0 };
                self.uplinks.entry(end.region.clone()).or_insert((end.is_metered, 0)).1 += bytes_on_the_line(content);
            }
        }
    }

    /// Adds another run of the same scenario.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.of_observers += other.of_observers;
        self.of_top += other.of_top;
        self.observers = self.observers.max(other.observers);
        for (region, (is_metered, bytes)) in &other.uplinks {
            self.uplinks.entry(region.clone()).or_insert((*is_metered, 0)).1 += bytes;
        }
    }

    /// Bytes that an observer has sent per second.
    pub fn observer_bytes_per_s(&self, counted: Duration) -> Option<f64> {
        (self.observers > 0).then(|| self.of_observers as f64 / self.observers as f64 / counted.as_secs_f64())
    }

    /// Bytes of the top's leader per second and region.
    pub fn top_bytes_per_s(&self, counted: Duration) -> Option<f64> {
        (self.of_top > 0).then(|| self.of_top as f64 / self.uplinks.len() as f64 / counted.as_secs_f64())
    }

    /// Megabytes a day of the median region, of the metered ones if there are any.
    pub fn uplink_mb_per_day(&self, counted: Duration) -> Option<f64> {
        let any_metered = self.uplinks.values().any(|(is_metered, _)| *is_metered);
        let selected = self.uplinks.values().filter(|(is_metered, _)| *is_metered == any_metered);
        let mut all: Vec<u64> = selected.map(|(_, bytes)| *bytes).collect();
        all.sort_unstable();
        all.get(all.len() / 2).map(|bytes| *bytes as f64 / 1e6 * DAY.div_duration_f64(counted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frames_between_regions_count_for_an_uplink() {
        let [hub, site] = ["hub", "site"].map(|name| RegionId::new(name).unwrap());
        let party = |region, is_metered| Party { region, is_metered, is_observer: false, leads_top: false };
        let mut traffic = Traffic::default();
        traffic.add(party(&site, true), party(&site, true), 5000);
        assert_eq!(traffic.uplink_mb_per_day(DAY), None);
        traffic.add(party(&site, true), party(&hub, false), 5000);
        traffic.add(party(&hub, false), party(&site, true), 5000);
        assert_eq!(traffic.uplink_mb_per_day(DAY), Some(2.0 * bytes_on_the_line(5000) as f64 / 1e6));
    }
}
