//! Sums up the answers to test entries: times with their error bounds, the slowest link, and who is missing.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::bench::convergence::result::{Live, Missing, RegionTimes, Repaired, Repetition, Run, SlowLink};
use crate::bench::convergence::setting::{Setting, Transport};
use crate::bench::convergence::times::Times;
use crate::stats::{Percentiles, histogram, record};
use sensorctl_api::test_entries::{TargetState, TestEntryArrival, TestEntryTargets};
use sensorctl_values::vec_map::VecMap;

/// Times are capped at an hour, far beyond any timeout.
const US_MAX: u64 = 3_600_000_000;

pub(super) struct Tally {
    writer: String,
    regional: bool,
    metered: Vec<String>,
    filtered: Vec<String>,
    silent_regions: Vec<String>,
    test_entries: u64,
    /// The gateways that should answer. One that joins meanwhile counts in the times, and is never reported as missing.
    gateways: BTreeMap<String, Gateway>,
    times: Times,
    all: Bounded,
    regions: BTreeMap<String, Bounded>,
    /// By sender and receiver.
    links: BTreeMap<(String, String), Link>,
}

struct Gateway {
    region: Option<String>,
    state: TargetState,
    answered: u64,
    repaired: u64,
}

/// For each test entry that crossed a link: the time from one gateway to the next, and the round trip.
#[derive(Default)]
struct Link {
    times: Vec<u64>,
    round_trips: Vec<u64>,
}

/// Times to reach the last gateway of a set: the estimate, and its lower and upper bounds.
struct Bounded {
    estimated: Histogram<u64>,
    least: Histogram<u64>,
    greatest: Histogram<u64>,
}

impl Tally {
    pub(super) fn new(targets: &TestEntryTargets) -> Self {
        let gateways = targets.gateways.iter().map(|target| {
            (
                target.node.clone(),
                Gateway { region: target.region.clone(), state: target.state, answered: 0, repaired: 0 },
            )
        });
        Self {
            writer: targets.writer.clone(),
            regional: targets.regional,
            metered: targets.metered.clone(),
            filtered: targets.filtered.clone(),
            silent_regions: targets.silent.clone(),
            test_entries: 0,
            gateways: gateways.collect(),
            times: Times::default(),
            all: Bounded::default(),
            regions: BTreeMap::new(),
            links: BTreeMap::new(),
        }
    }

    /// Adds the answers to one test entry.
    pub(super) fn add(&mut self, arrivals: &[TestEntryArrival]) {
        self.test_entries += 1;
        let by_name: VecMap<&str, &TestEntryArrival> =
            arrivals.iter().map(|arrival| (arrival.node.as_str(), arrival)).collect();

        let mut by_region: BTreeMap<&str, Vec<&TestEntryArrival>> = BTreeMap::new();
        for &arrival in by_name.values() {
            by_region.entry(&arrival.region).or_default().push(arrival);
            if let Some(gateway) = self.gateways.get_mut(&arrival.node) {
                gateway.answered += 1;
                gateway.repaired += u64::from(arrival.repaired);
                gateway.region.get_or_insert_with(|| arrival.region.clone());
            }
            if let Some(sender) = arrival.from.as_deref().and_then(|from| by_name.get(from)) {
                let link = self.links.entry((sender.node.clone(), arrival.node.clone())).or_default();
                link.times.push(arrival.after_us.saturating_sub(sender.after_us).min(US_MAX));
                link.round_trips.push(arrival.round_trip_us.min(US_MAX));
            }
        }

        self.all.add(arrivals.iter());
        for (region, in_region) in by_region {
            self.regions.entry(region.to_owned()).or_default().add(in_region.into_iter());
        }
        self.add_times(arrivals, by_name.get(self.writer.as_str()).map(|writer| &writer.region));
    }

    /// Records the figures that every run has.
    fn add_times(&mut self, arrivals: &[TestEntryArrival], home: Option<&String>) {
        let mut sorted: Vec<u64> = arrivals.iter().map(|arrival| arrival.after_us).collect();
        sorted.sort_unstable();
        let reached =
            |share: f64| sorted.get(((sorted.len() as f64 * share).ceil() as usize).saturating_sub(1)).copied();

        let times = &mut self.times;
        record_any(&mut times.to_all, reached(1.0));
        record_any(&mut times.accepted_to_all, reached(1.0));
        record_any(&mut times.to_99, reached(0.99));
        record_any(&mut times.to_90, reached(0.9));
        record_any(&mut times.to_50, reached(0.5));

        let (own, others): (Vec<_>, Vec<_>) = arrivals.iter().partition(|arrival| Some(&arrival.region) == home);
        record_any(&mut times.own_region, own.iter().map(|arrival| arrival.after_us).max());
        record_any(&mut times.other_regions, others.iter().map(|arrival| arrival.after_us).max());
    }

    /// True if a gateway has left a test entry unanswered.
    pub(crate) fn has_missing(&self) -> bool {
        self.gateways.values().any(|gateway| gateway.answered < self.test_entries)
    }

    /// Updates the states of the gateways that were online.
    pub(crate) fn update_states(&mut self, now: &TestEntryTargets) {
        for target in &now.gateways {
            if let Some(gateway) = self.gateways.get_mut(&target.node)
                && gateway.state == TargetState::Online
            {
                gateway.state = target.state;
            }
        }
    }

    pub(crate) fn into_run(self, rate: f64, timeout: Duration) -> Run {
        let regions = self.region_times();
        let slowest_link = self.slowest_link();
        let missing = self.gateways.iter().filter(|(_, gateway)| gateway.answered < self.test_entries);
        let missing = missing.map(|(node, gateway)| Missing {
            node: node.clone(),
            region: gateway.region.clone(),
            state: gateway.state,
            unanswered: self.test_entries - gateway.answered,
        });
        let repaired = self.gateways.iter().filter(|(_, gateway)| gateway.repaired > 0);
        let live = Live {
            writer: self.writer,
            regional: self.regional,
            metered: self.metered,
            filtered: self.filtered,
            timeout_ms: timeout.as_millis() as u64,
            error: self.all.error(),
            slowest_link,
            missing: missing.collect(),
            silent_regions: self.silent_regions,
            repaired: repaired
                .map(|(node, gateway)| Repaired { node: node.clone(), test_entries: gateway.repaired })
                .collect(),
            regions,
        };

        let nodes = self.gateways.len();
        let regions = live.regions.len();
        let setting = Setting { transport: Transport::Live, nodes, regions, rate, ..Setting::default() };
        let reaches_other_regions = !self.times.other_regions.is_empty();
        let run = Run::of(setting, 0, self.test_entries, &[Repetition { times: self.times, ..Repetition::default() }]);
        Run { live: Some(live), other_regions: if reaches_other_regions { run.other_regions } else { None }, ..run }
    }

    fn region_times(&self) -> Vec<RegionTimes> {
        let mut counts: BTreeMap<&String, (usize, usize)> = self.regions.keys().map(|name| (name, (0, 0))).collect();
        for gateway in self.gateways.values() {
            if let Some(region) = &gateway.region {
                let (all, answered) = counts.entry(region).or_default();
                *all += 1;
                *answered += usize::from(gateway.answered == self.test_entries);
            }
        }

        let rows = counts.into_iter().map(|(region, (gateways, answered))| {
            let times = self.regions.get(region);
            let to_all = times.map(|times| Percentiles::of(&times.estimated));
            let error = times.map(Bounded::error);
            RegionTimes { region: region.clone(), gateways, answered, to_all, error }
        });
        rows.collect()
    }

    /// The link with the greatest median.
    fn slowest_link(&self) -> Option<SlowLink> {
        let links = self.links.iter().map(|((from, to), link)| SlowLink {
            from: from.clone(),
            to: to.clone(),
            test_entries: link.times.len() as u64,
            p50_us: Percentiles::of_values(link.times.iter().copied()).p50_us,
            round_trip_p50_us: Percentiles::of_values(link.round_trips.iter().copied()).p50_us,
        });
        links.max_by_key(|link| link.p50_us)
    }
}

impl Default for Bounded {
    fn default() -> Self {
        Self { estimated: histogram(), least: histogram(), greatest: histogram() }
    }
}

impl Bounded {
    fn add<'a>(&mut self, arrivals: impl Iterator<Item = &'a TestEntryArrival> + Clone) {
        let last = |time: fn(&TestEntryArrival) -> u64| arrivals.clone().map(time).max();
        record_any(&mut self.estimated, last(|arrival| arrival.after_us));
        record_any(&mut self.least, last(|arrival| arrival.after_us.saturating_sub(arrival.error_us)));
        record_any(&mut self.greatest, last(|arrival| arrival.after_us.saturating_add(arrival.error_us)));
    }

    /// The maximum error of each percentile: the true value lies between the percentiles of the two bounds.
    fn error(&self) -> Percentiles {
        let [estimated, least, greatest] = [&self.estimated, &self.least, &self.greatest].map(Percentiles::of);
        let error = |pick: fn(Percentiles) -> u64| {
            pick(estimated).abs_diff(pick(least)).max(pick(estimated).abs_diff(pick(greatest)))
        };
        Percentiles {
            p50_us: error(|p| p.p50_us),
            p90_us: error(|p| p.p90_us),
            p99_us: error(|p| p.p99_us),
            max_us: error(|p| p.max_us),
        }
    }
}

fn record_any(times: &mut Histogram<u64>, us: Option<u64>) {
    if let Some(us) = us {
        record(times, us.min(US_MAX));
    }
}

#[cfg(test)]
pub(in crate::bench::convergence) mod tests {
    use super::*;
    use sensorctl_api::test_entries::TestEntryTarget;

    fn arrival(node: &str, from: Option<&str>, after_us: u64, error_us: u64) -> TestEntryArrival {
        let region = node[..1].to_owned();
        let from = from.map(str::to_owned);
        TestEntryArrival {
            node: node.into(),
            region,
            from,
            round_trip_us: 2 * error_us,
            after_us,
            error_us,
            repaired: false,
        }
    }

    /// Three test entries from `a1`. `b2` gets one by repair and misses the last, and `c<1>` is offline.
    pub(crate) fn example() -> Run {
        let target = |node: &str| {
            let state = if node == "c<1>" { TargetState::Offline } else { TargetState::Online };
            TestEntryTarget { node: node.into(), region: Some(node[..1].into()), state }
        };
        let gateways = ["a1", "a2", "b1", "b2", "c<1>"].map(target).to_vec();
        let mut tally = Tally::new(&TestEntryTargets { writer: "a1".into(), gateways, ..TestEntryTargets::default() });
        let near =
            [arrival("a1", None, 0, 0), arrival("a2", Some("a1"), 100, 100), arrival("b1", Some("a2"), 900, 500)];
        let far = arrival("b2", Some("b1"), 1000, 600);
        tally.add(&[&near[..], std::slice::from_ref(&far)].concat());
        tally.add(&[&near[..], &[TestEntryArrival { repaired: true, after_us: 1400, ..far }]].concat());
        tally.add(&near);
        tally.into_run(10.0, Duration::from_secs(5))
    }

    #[test]
    fn regions_have_the_time_of_their_last_gateway_and_its_error() {
        let run = example();
        let live = run.live.as_ref().unwrap();
        assert_eq!((run.to_all.p50_us, run.to_all.p99_us, live.error.p50_us), (1000, 1400, 600));
        let row = |it: &RegionTimes| (it.gateways, it.answered, it.to_all.map(|times| times.p50_us));
        assert_eq!(
            live.regions.iter().map(row).collect::<Vec<_>>(),
            [(2, 2, Some(100)), (2, 1, Some(1000)), (1, 0, None)]
        );
        let link = live.slowest_link.as_ref().unwrap();
        assert_eq!((link.from.as_str(), link.to.as_str(), link.p50_us), ("a2", "b1", 800));
    }

    #[test]
    fn a_link_that_is_the_whole_path_has_its_median() {
        let target = |node: &str| TestEntryTarget { node: node.into(), region: None, state: TargetState::Online };
        let gateways = ["a1", "a2"].map(target).to_vec();
        let mut tally = Tally::new(&TestEntryTargets { writer: "a1".into(), gateways, ..TestEntryTargets::default() });
        for after_us in [400, 900] {
            tally.add(&[arrival("a1", None, 0, 0), arrival("a2", Some("a1"), after_us, 100)]);
        }

        let run = tally.into_run(10.0, Duration::from_secs(5));
        assert_eq!(run.live.unwrap().slowest_link.unwrap().p50_us, run.to_all.p50_us);
    }

    #[test]
    fn one_unanswered_test_entry_is_enough_to_be_named() {
        let live = example().live.unwrap();
        let missing: Vec<_> = live.missing.iter().map(|it| (it.node.as_str(), it.unanswered)).collect();
        assert_eq!(missing, [("b2", 1), ("c<1>", 3)]);
        assert_eq!((live.repaired.len(), live.repaired[0].node.as_str()), (1, "b2"));
    }

    #[test]
    fn absurd_answers_cause_no_panic() {
        let mut tally = Tally::new(&TestEntryTargets::default());
        tally.add(&[]);
        tally.add(&[TestEntryArrival { after_us: u64::MAX, error_us: u64::MAX, ..TestEntryArrival::default() }]);
        assert!(tally.into_run(1.0, Duration::ZERO).to_all.max_us >= US_MAX);
    }
}
