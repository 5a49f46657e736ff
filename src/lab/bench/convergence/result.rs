//! The result of the benchmark. Scripts rely on the names of its fields.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::bench::convergence::fault::Recovery;
use crate::bench::convergence::pairs::Pair;
use crate::bench::convergence::setting::Setting;
use crate::bench::convergence::times::{HeatMap, Times};
use crate::bench::pool::plan::Traffic;
use crate::figure;
use crate::figure::{Figure, count, measured, memory, micros, number, time};
use crate::host::Host;
use crate::stats::{Percentiles, integer_median, median};
use sensorctl_api::test_entries::TargetState;
use sensorctl_cli::print::output::NONE;
use sensorctl_sim::crowd::Crossings;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    /// `sensorctl/bench-convergence/v1`.
    pub schema: String,
    /// Seed from which the gateway of each update is drawn.
    pub seed: u64,
    /// Machine and program.
    pub host: Host,
    /// True if gateways with a process and a disk of their own kept a history.
    #[serde(default)]
    pub history: bool,
    /// True if the cluster was closed.
    #[serde(default)]
    pub closed: bool,
    /// True if each number of gateways was measured flat and in regions.
    #[serde(default)]
    pub sweep: bool,
    /// One run for each setting.
    pub runs: Vec<Run>,
}

/// Result of one setting. The figures are medians over its repetitions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Run {
    #[serde(flatten)]
    pub setting: Setting,
    /// Size of a frame that pushes one update, in bytes; 0 if there is none.
    pub frame_bytes: usize,
    /// Number of updates in each repetition.
    pub writes: u64,
    /// Number of repetitions, without the warm-up.
    pub repetitions: usize,
    /// Number of writes that began more than one interval late, in all repetitions.
    pub missed_sends: u64,
    /// False if more than 1% of the writes began late at `rate`. Then the figures are those of a lower rate.
    pub kept_schedule: bool,
    /// The rate actually used, if `rate` could not be sustained and a lower one could.
    #[serde(default)]
    pub lowered_rate: Option<f64>,
    /// Why there are no figures; `None` if there are.
    pub failed: Option<String>,
    /// Time from when an update was due until it reached all gateways.
    pub to_all: Percentiles,
    /// Time until it reached 99% of the gateways.
    pub to_99: Percentiles,
    /// Time until it reached 90% of them.
    pub to_90: Percentiles,
    /// Time until it reached half of them.
    pub to_50: Percentiles,
    /// Time from the writer accepting an update until it reached all other gateways.
    pub accepted_to_all: Percentiles,
    /// With several regions: time until it reached all gateways of the writer's region.
    pub own_region: Option<Percentiles>,
    /// With several regions: time until it reached all gateways of the other regions.
    pub other_regions: Option<Percentiles>,
    /// `to_all` of every repetition.
    pub each_to_all: Vec<Percentiles>,
    /// Number of SENSOR_UPDATE frames that a gateway received per update.
    pub data_messages_per_node_update: f64,
    /// Bytes that a gateway received per update, with heartbeats and repair.
    pub bytes_per_node_update: f64,
    /// Bytes that a gateway received per second while updates were written.
    #[serde(default)]
    pub bytes_per_node_second: f64,
    /// Frames and bytes that a gateway received per update, by message type.
    pub traffic: BTreeMap<String, PerNodeUpdate>,
    /// Processor time per gateway and update, in µs.
    pub cpu_us_per_node_update: Option<f64>,
    /// True if gateways used the shared tree, as they do when their machine is overloaded.
    #[serde(default)]
    pub shared_tree: bool,
    /// Memory per gateway, in KiB.
    pub rss_per_node_kib: Option<u64>,
    /// Plain TCP for comparison: one writer sends to the same number of receivers.
    pub raw_tcp: Option<Percentiles>,
    /// Number of plain TCP frames that were sent more than one interval late.
    pub raw_missed_sends: u64,
    /// Median of `accepted_to_all`, divided by that of plain TCP.
    pub ratio_p50: Option<f64>,
    /// Distribution over all repetitions: times in µs, each with the share of updates that had reached all gateways by
    /// then.
    pub cdf: Vec<(u64, f64)>,
    /// Mean times from each writer to each receiver, over all repetitions.
    pub heat: HeatMap,
    /// Additional results of a simulation with several places.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub between_places: Option<BetweenPlaces>,
    /// With `sim`: number of gateways that wrote, if they were a sample.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sampled_writers: Option<usize>,
    /// With `sim`: true if the gateways knew all members from their start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub members_known: bool,
    /// With `sim`: number of clusters that were drawn, one for all repetitions or one for each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlays: Option<usize>,
    /// Additional results of `--no-push`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rounds: Option<Rounds>,
    /// Additional results of `--partition`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healing: Option<Healing>,
    /// Additional results of `--fault`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Recovery>,
    /// Additional results of `--live`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live: Option<Live>,
}

/// What the distances between places cost. The figures are medians over the repetitions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct BetweenPlaces {
    /// The delay from each update's writer to its farthest place: a lower bound of `to_all`.
    pub direct: Percentiles,
    /// Bytes of all frames between places.
    pub bytes_per_update: f64,
    /// How often an update entered each other place. `None` with `filtered`, whose batches are not looked into.
    pub copies_per_place: Option<f64>,
    /// `direct` of every repetition.
    #[serde(default)]
    pub each_direct: Vec<Percentiles>,
    /// The pair of places that is furthest from its direct delay, over all repetitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worst_pair: Option<Pair>,
}

impl BetweenPlaces {
    /// `None` if all gateways are at one place.
    pub(super) fn of(setting: &Setting, repetitions: &[Repetition], worst_pair: Option<Pair>) -> Option<Self> {
        let other_places = setting.place_count() - 1;
        if other_places == 0 {
            return None;
        }

        let each_direct: Vec<Percentiles> =
            repetitions.iter().map(|repetition| Percentiles::of_values(repetition.direct_us.iter().copied())).collect();
        let per_update = |count: fn(&Crossings) -> u64| {
            median(repetitions.iter().map(|r| count(&r.crossings) as f64 / r.direct_us.len() as f64))
        };

        Some(Self {
            direct: Percentiles::median(&each_direct),
            bytes_per_update: per_update(|crossings| crossings.bytes)?,
            copies_per_place: (!setting.filtered).then_some(per_update(|it| it.readings)? / other_places as f64),
            each_direct,
            worst_pair,
        })
    }
}

/// `to_all` in rounds of anti-entropy. In a round, each gateway begins one repair on average.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Rounds {
    pub p50: f64,
    pub p99: f64,
    /// log2 N + ln N.
    pub bound: f64,
}

impl Rounds {
    /// `None` if readings are pushed.
    fn of(setting: &Setting, to_all: Percentiles) -> Option<Self> {
        let rounds = |us| Duration::from_micros(us).div_duration_f64(setting.spreading.repair_interval());
        let rounds = Self { p50: rounds(to_all.p50_us), p99: rounds(to_all.p99_us), bound: setting.rounds_bound() };
        setting.spreading.no_push.then_some(rounds)
    }
}

/// What it took to heal a partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Healing {
    /// For how long the cluster was split.
    pub partition_ms: u64,
    /// The median of each figure over the repetitions.
    #[serde(flatten)]
    pub median: Healed,
    /// The figures of every repetition.
    pub each: Vec<Healed>,
}

/// The figures from the end of one partition until all gateways held the same entries.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Healed {
    pub equal_us: u64,
    /// Bytes of all frames, and of those between places.
    pub bytes: u64,
    pub far_bytes: u64,
}

impl Healing {
    pub(super) fn of(partition: Duration, each: Vec<Healed>) -> Self {
        let median = Healed {
            equal_us: integer_median(each.iter().map(|healed| healed.equal_us)),
            bytes: integer_median(each.iter().map(|healed| healed.bytes)),
            far_bytes: integer_median(each.iter().map(|healed| healed.far_bytes)),
        };
        Self { partition_ms: partition.as_millis() as u64, median, each }
    }
}

/// Further results of test entries in a running cluster. All times of the run are of the gateways that answered.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Live {
    /// The gateway that wrote the test entries.
    pub writer: String,
    /// True if the writer's readings stay in its region, so only that region was measured.
    pub regional: bool,
    /// Metered and filtered regions, which get no readings of others and were left out.
    pub metered: Vec<String>,
    /// Those of them that are filtered.
    #[serde(default)]
    pub filtered: Vec<String>,
    /// How long each test entry waited for answers.
    pub timeout_ms: u64,
    /// The maximum error of each percentile of `to_all`.
    pub error: Percentiles,
    pub regions: Vec<RegionTimes>,
    pub slowest_link: Option<SlowLink>,
    /// Gateways that left at least one test entry unanswered.
    pub missing: Vec<Missing>,
    /// Regions whose list of gateways could not be fetched, with the reason.
    pub silent_regions: Vec<String>,
    /// Gateways that did not receive every test entry by push.
    pub repaired: Vec<Repaired>,
}

/// Time until the last gateway of one region received a test entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RegionTimes {
    pub region: String,
    /// Number of its gateways, and of those that answered every test entry.
    pub gateways: usize,
    pub answered: usize,
    /// `None` if no gateway of the region responded.
    pub to_all: Option<Percentiles>,
    /// The maximum error of each percentile.
    pub error: Option<Percentiles>,
}

/// The link on which test entries took longest.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SlowLink {
    pub from: String,
    pub to: String,
    /// Number of test entries that it carried.
    #[serde(rename = "probes")]
    pub test_entries: u64,
    /// Median time from a test entry's arrival at `from` to its arrival at `to`.
    pub p50_us: u64,
    pub round_trip_p50_us: u64,
}

/// A gateway that did not answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Missing {
    pub node: String,
    pub region: Option<String>,
    /// The gateway's state according to the cluster.
    pub state: TargetState,
    /// Number of test entries without its answer.
    pub unanswered: u64,
}

/// A gateway that got test entries by repair.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Repaired {
    pub node: String,
    /// Number of those test entries.
    #[serde(rename = "probes")]
    pub test_entries: u64,
}

/// Average traffic that a gateway received per update.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct PerNodeUpdate {
    /// Number of frames.
    pub messages: f64,
    /// Bytes of these frames.
    pub bytes: f64,
}

/// Measurements of one repetition.
#[derive(Default)]
pub(super) struct Repetition {
    /// Times of the updates.
    pub times: Times,
    /// Times of the plain TCP frames, in µs.
    pub raw: Vec<u64>,
    /// Number of writes that began late.
    pub missed: u64,
    /// Number of plain TCP frames that were sent late.
    pub raw_missed: u64,
    /// Traffic that all gateways together received.
    pub received: Traffic,
    /// The bytes of that which they received while updates were written, and the length of that time in µs.
    pub bytes_while_writing: u64,
    pub writing_us: u64,
    /// Processor time in µs, if it is known.
    pub cpu_us: Option<u64>,
    /// Memory in KiB, if it is known.
    pub rss_kib: Option<u64>,
    /// Whether gateways used the shared tree.
    pub used_shared_tree: bool,
    /// With several places: the delay from each update's writer to its farthest place, in µs.
    pub direct_us: Vec<u64>,
    /// Traffic between places.
    pub crossings: Crossings,
}

/// Above this utilization, updates wait noticeably for a processor.
const SATURATED: f64 = 0.7;

/// The figures of a run.
pub(crate) const FIGURES: &[Figure<Run>] = &[
    time("p50", |run| measured(run.to_all.p50_us)),
    time("p90", |run| measured(run.to_all.p90_us)),
    time("p99", |run| measured(run.to_all.p99_us)),
    time("max", |run| measured(run.to_all.max_us)),
    number("rounds_p50", "rounds", 1, |run| Some(run.rounds?.p50)),
    number("rounds_p99", "rounds", 1, |run| Some(run.rounds?.p99)),
    number("rounds_bound", "rounds", 1, |run| Some(run.rounds?.bound)),
    time("to_99_p99", |run| measured(run.to_99.p99_us)),
    time("to_50_p50", |run| measured(run.to_50.p50_us)),
    time("to_50_p99", |run| measured(run.to_50.p99_us)),
    time("accepted_p50", |run| measured(run.accepted_to_all.p50_us)),
    time("accepted_p99", |run| measured(run.accepted_to_all.p99_us)),
    time("own_p50", |run| measured(run.own_region?.p50_us)),
    time("own_p99", |run| measured(run.own_region?.p99_us)),
    time("others_p50", |run| measured(run.other_regions?.p50_us)),
    time("others_p99", |run| measured(run.other_regions?.p99_us)),
    time("error_p50", |run| measured(run.live.as_ref()?.error.p50_us)),
    time("error_p99", |run| measured(run.live.as_ref()?.error.p99_us)),
    time("raw_p50", |run| measured(run.raw_tcp?.p50_us)),
    number("ratio", "factor", 2, |run| run.ratio_p50),
    number("messages", "messages a reading", 3, |run| run.live.is_none().then_some(run.data_messages_per_node_update)),
    // The writer receives nothing.
    number("copies", "messages a reading", 2, |run| {
        let nodes = run.setting.nodes as f64;
        let is_pushed_to_all = run.live.is_none() && !run.setting.filtered && !run.setting.spreading.no_push;
        (nodes > 1.0 && is_pushed_to_all).then(|| run.data_messages_per_node_update * nodes / (nodes - 1.0))
    }),
    number("bytes", "bytes a reading", 0, |run| Some(run.bytes_per_node_update).filter(|bytes| *bytes > 0.0)),
    number("bytes_per_s", "bytes a second", 0, |run| Some(run.bytes_per_node_second).filter(|bytes| *bytes > 0.0)),
    time("worst_pair_p50", |run| measured(run.between_places.as_ref()?.worst_pair.as_ref()?.p50_us)),
    time("direct_p99", |run| measured(run.between_places.as_ref()?.direct.p99_us)),
    number("far_bytes", "bytes a reading", 0, |run| Some(run.between_places.as_ref()?.bytes_per_update)),
    number("far_copies", "messages a reading", 2, |run| run.between_places.as_ref()?.copies_per_place),
    time("heal", |run| measured(run.healing.as_ref()?.median.equal_us)),
    number("heal_bytes", "bytes", 0, |run| measured(run.healing.as_ref()?.median.bytes)),
    time("longest_wait", |run| measured(run.recovery.as_ref()?.longest_wait_us)),
    time("normal_after", |run| measured(run.recovery.as_ref()?.normal_after_us?)),
    count("taken_for_dead", |run| measured(run.recovery.as_ref()?.taken_for_dead as u64)),
    micros("cpu_us", |run| run.cpu_us_per_node_update),
    memory("rss_kib", |run| measured(run.rss_per_node_kib?)),
    count("missed", |run| if run.live.is_none() { measured(run.missed_sends) } else { None }),
];

/// True if at most 1% of all `writes` began late.
pub(crate) fn is_on_schedule(late: u64, writes: u64) -> bool {
    late * 100 <= writes
}

impl Run {
    /// A run without figures.
    pub(super) fn failed(setting: Setting, why: String) -> Self {
        Self { failed: Some(why), ..Self::of(setting, 0, 0, &[]) }
    }

    /// Medians over repetitions of `writes` updates each.
    pub(super) fn of(setting: Setting, frame_bytes: usize, writes: u64, repetitions: &[Repetition]) -> Self {
        let median_of = |pick: fn(&Repetition) -> &hdrhistogram::Histogram<u64>| {
            Percentiles::median(&repetitions.iter().map(|r| Percentiles::of(pick(r))).collect::<Vec<_>>())
        };
        let node_updates = (writes * setting.nodes as u64).max(1) as f64;
        let per_update = |count: fn(&Repetition) -> Option<u64>| {
            median(repetitions.iter().filter_map(count).map(|count| count as f64 / node_updates))
        };

        let bytes_per_second =
            repetitions.iter().map(|r| r.bytes_while_writing as f64 * 1e6 / r.writing_us.max(1) as f64);

        let missed_sends = repetitions.iter().map(|r| r.missed).sum();
        let all_writes = (writes * repetitions.len() as u64).max(1);
        let raw = raw_percentiles(repetitions);
        let to_all = median_of(|r| &r.times.to_all);
        let accepted_to_all = median_of(|r| &r.times.accepted_to_all);
        let regional = setting.regions > 1 && !setting.filtered && !repetitions.is_empty();

        let mut total = Times::default();
        for repetition in repetitions {
            total.add(&repetition.times);
        }

        Self {
            setting,
            frame_bytes: if setting.spreading.no_push { 0 } else { frame_bytes },
            writes,
            repetitions: repetitions.len(),
            missed_sends,
            kept_schedule: is_on_schedule(missed_sends, all_writes),
            lowered_rate: None,
            failed: None,
            to_all,
            to_99: median_of(|r| &r.times.to_99),
            to_90: median_of(|r| &r.times.to_90),
            to_50: median_of(|r| &r.times.to_50),
            accepted_to_all,
            own_region: regional.then(|| median_of(|r| &r.times.own_region)),
            other_regions: regional.then(|| median_of(|r| &r.times.other_regions)),
            each_to_all: repetitions.iter().map(|r| Percentiles::of(&r.times.to_all)).collect(),
            data_messages_per_node_update: per_update(|r| Some(r.received.of("SENSOR_UPDATE").0)).unwrap_or(0.0),
            bytes_per_node_update: per_update(|r| Some(r.received.bytes())).unwrap_or(0.0),
            bytes_per_node_second: median(bytes_per_second).unwrap_or(0.0) / setting.nodes.max(1) as f64,
            traffic: traffic(repetitions, node_updates),
            cpu_us_per_node_update: per_update(|r| r.cpu_us),
            shared_tree: repetitions.iter().any(|r| r.used_shared_tree),
            rss_per_node_kib: repetitions.iter().filter_map(|r| r.rss_kib).max().map(|kib| kib / setting.nodes as u64),
            raw_tcp: raw,
            raw_missed_sends: repetitions.iter().map(|r| r.raw_missed).sum(),
            ratio_p50: raw.map(|raw| accepted_to_all.p50_us as f64 / raw.p50_us.max(1) as f64),
            cdf: cdf(&total.to_all),
            heat: total.heat,
            between_places: None,
            sampled_writers: None,
            members_known: false,
            overlays: None,
            rounds: Rounds::of(&setting, to_all).filter(|_| !repetitions.is_empty()),
            healing: None,
            recovery: None,
            live: None,
        }
    }

    /// Marks the figures as measured at `rate`, since the setting's rate could not be sustained.
    pub(crate) fn lowered_to(self, rate: f64) -> Self {
        Self { kept_schedule: false, lowered_rate: self.kept_schedule.then_some(rate), ..self }
    }

    /// The setting with the rate that was used.
    pub(crate) fn as_run(&self) -> Setting {
        Setting { rate: self.lowered_rate.unwrap_or(self.setting.rate), ..self.setting }
    }

    /// Formats the named figure; a dash if it was not measured or is invalid for the setting.
    pub(super) fn render(&self, name: &str) -> String {
        if self.invalid_reason().is_some() { NONE.to_owned() } else { figure::render(FIGURES, name, self) }
    }

    /// Why there are no figures to show; `None` if there are.
    pub(crate) fn invalid_reason(&self) -> Option<String> {
        if let Some(why) = &self.failed {
            return Some(why.clone());
        }

        let writes = self.writes * self.repetitions as u64;
        let why = format!(
            "did not keep its schedule at any rate: {} of {writes} writes began late; \
             use fewer gateways or a less busy machine",
            self.missed_sends
        );
        (!self.kept_schedule && self.lowered_rate.is_none()).then_some(why)
    }

    /// Says how sharing one machine with this many processors has shaped the figures; `None` if it had room.
    pub(crate) fn overload(&self, cores: usize) -> Option<String> {
        let setting = self.as_run();
        let busy_us = self.cpu_us_per_node_update? * setting.rate * setting.nodes as f64;
        let utilization = (busy_us / 1e6 / cores.max(1) as f64).min(1.0);

        let mut causes = Vec::new();
        if utilization >= SATURATED {
            causes.push(format!("the processors were saturated ({:.0}% busy)", utilization * 100.0));
        }
        if self.shared_tree {
            causes.push("the gateways used the shared tree, which a fleet on separate machines does not".to_owned());
        }
        if causes.is_empty() {
            return None;
        }

        Some(format!(
            "{}: {}; `sensorctl bench convergence --transport sim --nodes {} --regions {}` simulates \
             separate machines",
            setting.words(),
            causes.join(", and "),
            setting.nodes,
            setting.regions
        ))
    }

    /// Why the figures are invalid for the requested setting; `None` if they are valid.
    pub(crate) fn caveat(&self) -> Option<String> {
        self.invalid_reason().or_else(|| {
            Some(format!("more than 1% of the writes began late, so it was measured at {}/s", self.lowered_rate?))
        })
    }
}

fn raw_percentiles(repetitions: &[Repetition]) -> Option<Percentiles> {
    let with_raw = repetitions.iter().filter(|r| !r.raw.is_empty());
    let measured: Vec<Percentiles> = with_raw.map(|r| Percentiles::of_values(r.raw.iter().copied())).collect();
    (!measured.is_empty()).then(|| Percentiles::median(&measured))
}

/// Mean traffic by message type. `node_updates` is the number of gateways times the updates of one repetition.
fn traffic(repetitions: &[Repetition], node_updates: f64) -> BTreeMap<String, PerNodeUpdate> {
    let sum = Traffic::sum(repetitions.iter().map(|r| &r.received));
    let count = node_updates * repetitions.len().max(1) as f64;
    let means = sum.0.into_iter().map(|(kind, (messages, bytes))| {
        (kind, PerNodeUpdate { messages: messages as f64 / count, bytes: bytes as f64 / count })
    });
    means.collect()
}

/// Points of a distribution. There are more of them for the longest times.
fn cdf(times: &hdrhistogram::Histogram<u64>) -> Vec<(u64, f64)> {
    if times.is_empty() {
        return Vec::new();
    }
    let body = (0..100).map(|percent| f64::from(percent) / 100.0);
    let tail = [0.992, 0.994, 0.996, 0.998, 0.999, 1.0];
    body.chain([0.99]).chain(tail).map(|share| (times.value_at_quantile(share), share)).collect()
}
