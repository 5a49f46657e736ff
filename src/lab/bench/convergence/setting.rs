//! The settings of a run, and all combinations that the command line asks for.

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::bench::convergence::ConvergenceArgs;
use crate::bench::convergence::cities::Cities;
use crate::bench::convergence::words;
use crate::bench::pool::plan::Schedule;
use crate::bench::pool::spreading::Spreading;
use sensorctl_cli::print::output::duration_ms;

/// How the gateways are connected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Transport {
    /// Real connections on loopback
    #[default]
    Tcp,
    /// The same gateways and frames in one process, without connections
    Memory,
    /// The same gateways, simulated in virtual time
    Sim,
    /// Only a model of how updates spread, for more gateways than fit in memory
    Model,
    /// The links of a running cluster
    #[value(skip)]
    Live,
}

impl Transport {
    /// Name on the command line and in results.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Memory => "memory",
            Self::Sim => "sim",
            Self::Model => "model",
            Self::Live => "live",
        }
    }

    /// Name in a sentence.
    pub(super) const fn words(self) -> &'static str {
        match self {
            Self::Tcp => "TCP",
            Self::Memory => "in memory",
            Self::Sim => "simulated",
            Self::Model => "model of push",
            Self::Live => "running cluster",
        }
    }

    /// True if time and links are simulated.
    pub(crate) const fn is_virtual(self) -> bool {
        matches!(self, Self::Sim | Self::Model)
    }
}

/// How a gateway fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Fault {
    /// Its process is killed, and its machine closes the connections
    Kill,
    /// It falls silent, as in a power cut
    Hang,
}

impl Fault {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Hang => "hang",
        }
    }
}

/// Which gateway fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Victim {
    /// The border gateway of the first region, which is the hub if there is one
    Border,
    /// The leader of that region
    Leader,
    /// Any gateway, drawn from the seed
    Random,
}

impl Victim {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Border => "border",
            Self::Leader => "leader",
            Self::Random => "random",
        }
    }

    pub(super) const fn words(self) -> &'static str {
        match self {
            Self::Border => "the border gateway",
            Self::Leader => "the leader",
            Self::Random => "a random gateway",
        }
    }
}

/// Settings of one run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Setting {
    /// How the gateways are connected.
    pub transport: Transport,
    /// Number of gateways.
    pub nodes: usize,
    /// Number of regions, among which the gateways are distributed evenly.
    pub regions: usize,
    /// With `sim`: true if all regions but the first have joined later, and only connect outwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hub: bool,
    /// With `sim`: true if all regions but the first have joined later, can dial each other, and want direct links.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub joined: bool,
    /// With `hub` or `joined`: true if the sites are filtered. Only they write, and only the hub's gateways are awaited.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
    /// With `sim`: number of places over which a flat cluster is spread, or of those of `--places` that are in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub places: Option<usize>,
    /// True if the delays between places are those of `--places`. Then `far_ms` is their mean.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub real_places: bool,
    /// With `tcp`: number of processes in which the gateways run; 0 for this process.
    pub processes: usize,
    /// Number of neighbours that a gateway keeps in its region.
    pub degree: usize,
    #[serde(flatten)]
    pub spreading: Spreading,
    /// Writes per second in the whole cluster.
    pub rate: f64,
    /// Size of an update's value in bytes; 0 is a reading without a note.
    pub payload: usize,
    /// In virtual time: mean latency between gateways of a region, in ms. This and the next three are 0 in real time.
    #[serde(default)]
    pub link_ms: f64,
    /// Mean latency between regions, in ms.
    #[serde(default)]
    pub far_ms: f64,
    /// Maximum extra delay of a message, as a fraction of its link's minimum latency.
    #[serde(default)]
    pub jitter: f64,
    /// Share of messages that are lost and sent again by TCP.
    #[serde(default)]
    pub loss: f64,
    /// With `--fault`: how a gateway fails, and which.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<Fault>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub victim: Option<Victim>,
}

/// The default of `--nodes`; with `--places`, for each region.
const DEFAULT_NODES: usize = 3;
/// The default of `--degree`, which the name of a run leaves out.
pub(super) const DEFAULT_DEGREE: usize = 6;

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} N={}", self.transport.as_str(), self.nodes)?;
        if self.regions > 1 {
            write!(f, " R={}", self.regions)?;
        }
        if self.hub {
            write!(f, " with a hub")?;
        }
        if self.joined {
            write!(f, " joined")?;
        }
        if self.filtered {
            write!(f, ", filtered")?;
        }
        // A run in a live cluster sets no degree.
        if self.degree != DEFAULT_DEGREE && self.degree > 0 {
            write!(f, " degree {}", self.degree)?;
        }
        if self.spreading.no_push {
            write!(f, " no push")?;
        }
        if let Some(interval_ms) = self.spreading.repair_interval_ms {
            write!(f, " repair every {}", duration_ms(interval_ms))?;
        }
        if self.payload > 0 {
            write!(f, " {} B", self.payload)?;
        }
        if self.loss > 0.0 {
            write!(f, " loss {}", self.loss_percent())?;
        }
        if let Some((fault, victim)) = self.fault.zip(self.victim) {
            write!(f, " {} {}", fault.as_str(), victim.as_str())?;
        }
        match self.transport {
            Transport::Model => Ok(()),
            _ => write!(f, " {}/s", self.rate),
        }
    }
}

/// Maximum regions of a sweep.
const SWEEP_REGIONS_MAX: usize = 10;

/// Why a run with some settings is not possible.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum SettingError {
    #[error("--transport model supports only one region")]
    ModelWithRegions,
    #[error("--transport model has no anti-entropy; use --transport sim with --no-push or --repair-interval")]
    ModelWithRepair,
    #[error("--{name} {value} is not between {lo} and {hi}")]
    OutOfRange { name: &'static str, value: f64, lo: f64, hi: f64 },
}

impl Setting {
    /// This flat setting with a region at each of its places, or else with its n gateways split into about sqrt(n)
    /// regions; `None` if they cannot have regions.
    pub(crate) fn in_regions(&self) -> Option<Self> {
        let regions = self.places.unwrap_or(((self.nodes as f64).sqrt().round() as usize).clamp(2, SWEEP_REGIONS_MAX));
        (self.nodes > 1 && self.transport != Transport::Model).then_some(Self { regions, ..*self })
    }

    /// This flat setting on the network of [`Setting::in_regions`].
    pub(super) fn at_places_of_regions(&self) -> Self {
        let places =
            if self.transport == Transport::Sim { self.in_regions().map(|setting| setting.regions) } else { None };
        Self { places, ..*self }
    }

    /// The number of simulated places. Each region has its own, also if it shares a city with others.
    pub(super) fn place_count(&self) -> usize {
        self.regions.max(self.places.unwrap_or(1))
    }

    /// True if the first region founds the cluster alone.
    pub(super) fn has_joined_regions(&self) -> bool {
        self.hub || self.joined
    }

    /// The number of gateways that may write.
    pub(super) fn possible_writers(&self) -> usize {
        if self.filtered { self.nodes - self.nodes.div_ceil(self.regions) } else { self.nodes }
    }

    /// The number of the gateway that has this number among those that may write.
    pub(super) fn gateway_of_writer(&self, writer: usize) -> usize {
        if self.filtered { writer + writer / (self.regions - 1) + 1 } else { writer }
    }

    /// The rounds within which random gossip reaches all of this many gateways: log2 N + ln N.
    pub(super) fn rounds_bound(&self) -> f64 {
        let nodes = self.nodes as f64;
        nodes.log2() + nodes.ln()
    }

    /// The same as its short name, in the words of the README.
    pub(super) fn words(&self) -> String {
        let layout = match self.regions {
            _ if self.hub => format!("in {} around a hub", words::regions(self.regions)),
            _ if self.joined => format!("in {} with direct links", words::regions(self.regions)),
            regions => format!("in {}", words::regions(regions)),
        };
        let interval = self.spreading.repair_interval_ms.map(duration_ms);
        let parts = [
            Some(format!("{} {layout}", words::gateways(self.nodes))),
            self.filtered.then(|| "filtered".to_owned()),
            Some(self.transport.words().to_owned()),
            (self.degree != DEFAULT_DEGREE && self.degree > 0).then(|| format!("degree {}", self.degree)),
            self.spreading.no_push.then(|| "no push".to_owned()),
            interval.map(|interval| format!("repair every {interval}")),
            (self.payload > 0).then(|| format!("{} B", self.payload)),
            (self.loss > 0.0).then(|| format!("{} loss", self.loss_percent())),
            (self.transport != Transport::Model).then(|| format!("{}/s", self.rate)),
            self.fault_words(),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }

    /// Such as `the leader hangs`; `None` without a fault.
    pub(super) fn fault_words(&self) -> Option<String> {
        let verb = match self.fault? {
            Fault::Kill => "is killed",
            Fault::Hang => "hangs",
        };
        Some(format!("{} {verb}", self.victim?.words()))
    }

    /// Says how far apart the places are.
    pub(super) fn distances(&self) -> String {
        if self.real_places {
            format!("real places {} ms apart on average", self.far_ms)
        } else {
            format!("places {} ms apart", self.far_ms)
        }
    }

    /// The share of lost messages, without the rounding error of a multiplication.
    pub(super) fn loss_percent(&self) -> String {
        format!("{}%", (self.loss * 1e8).round() / 1e6)
    }

    /// Number of voters of each region.
    pub(super) fn voters(&self) -> usize {
        if self.nodes / self.regions < 3 { 1 } else { 3 }
    }

    /// A schedule of the updates with these numbers, on gateways that are drawn from `seed`.
    pub(super) fn schedule(&self, begin_us: u64, updates: Range<u64>, seed: u64) -> Schedule {
        Schedule {
            begin_us,
            interval_ns: (1e9 / self.rate) as u64,
            first: updates.start,
            count: updates.end - updates.start,
            seed,
            in_turn: false,
            nodes: self.nodes,
            writer_step: 1,
            payload: self.payload,
        }
    }

    /// The next round rate below this one: 50 after 100, then 20 and 10. `None` once the rate is down to one write a
    /// second.
    pub(crate) fn lower_rate(&self) -> Option<f64> {
        let round = (0..7).flat_map(|power| [1.0, 2.0, 5.0].map(|digit| digit * 10f64.powi(power)));
        round.take_while(|rate| *rate <= self.rate / 2.0).last()
    }

    /// Checks that a run with these settings is possible.
    pub(super) fn check(&self) -> Result<(), SettingError> {
        if self.transport == Transport::Model && self.regions > 1 {
            return Err(SettingError::ModelWithRegions);
        }
        if self.transport == Transport::Model && self.spreading != Spreading::default() {
            return Err(SettingError::ModelWithRepair);
        }

        let nodes_max = match self.transport {
            Transport::Tcp | Transport::Memory | Transport::Sim => 10_000.0,
            Transport::Model | Transport::Live => 5_000_000.0,
        };
        let ranges = [
            ("nodes", self.nodes as f64, 1.0, nodes_max),
            ("loss", self.loss, 0.0, 0.5),
            ("link-ms", self.link_ms, 0.0, 10_000.0),
            ("far-ms", self.far_ms, 0.0, 10_000.0),
            ("jitter", self.jitter, 0.0, 100.0),
            ("regions", self.regions as f64, 1.0, self.nodes as f64),
            ("degree", self.degree as f64, 2.0, 64.0),
            ("rate", self.rate, 0.1, 1_000_000.0),
            ("payload", self.payload as f64, 0.0, 250.0),
            ("processes", self.processes as f64, 0.0, 64.0),
        ];
        for (name, value, lo, hi) in ranges {
            if !(lo..=hi).contains(&value) {
                return Err(SettingError::OutOfRange { name, value, lo, hi });
            }
        }
        Ok(())
    }
}

/// All combinations of the values, in the order in which they are measured.
pub(super) fn grid(args: &ConvergenceArgs, cities: Option<&Cities>) -> Vec<Setting> {
    let mut all = Vec::new();
    for &transport in &args.transport {
        let mut settings = vec![Setting { transport, ..Setting::default() }];
        settings = combine(&settings, &region_counts(args, cities), |it, regions| Setting {
            regions,
            hub: args.hub && regions > 1,
            joined: args.joined && regions > 1,
            filtered: args.filtered && regions > 1,
            ..it
        });
        settings = combine(&settings, &args.degree.0, |it, degree| Setting { degree, ..it });
        settings = combine(&settings, &spreadings(args), |it, spreading| Setting { spreading, ..it });
        if transport.is_virtual() {
            let ConvergenceArgs { link_ms, far_ms, jitter, .. } = *args;
            settings = combine(&settings, &args.loss.0, |it, loss| Setting { loss, link_ms, far_ms, jitter, ..it });
        }
        // The model counts messages and knows no bytes.
        if transport != Transport::Model {
            settings = combine(&settings, &args.payload.0, |it, payload| Setting { payload, ..it });
        }
        settings = combine(&settings, &args.rate.0, |it, rate| Setting { rate, ..it });

        for setting in settings {
            let default_nodes = [if cities.is_some() { DEFAULT_NODES * setting.regions } else { DEFAULT_NODES }];
            let nodes = args.nodes.as_ref().map_or(&default_nodes[..], |nodes| &nodes.0);
            all.extend(nodes.iter().map(|nodes| with_nodes(setting, *nodes, args, cities)));
        }
    }
    all
}

/// One for each value of `--repair-interval`, or for its default.
fn spreadings(args: &ConvergenceArgs) -> Vec<Spreading> {
    let spreading = |repair_interval_ms| Spreading { no_push: args.no_push, repair_interval_ms };
    if args.repair_interval.is_empty() {
        return vec![spreading(None)];
    }
    args.repair_interval.iter().copied().map(Some).map(spreading).collect()
}

/// The values of `--regions`, or their default.
fn region_counts(args: &ConvergenceArgs, cities: Option<&Cities>) -> Vec<usize> {
    match (&args.regions, cities) {
        (Some(regions), _) => regions.0.clone(),
        // A sweep begins with flat settings, and adds those with regions.
        (None, Some(cities)) if !args.sweep => vec![cities.count()],
        (None, _) => vec![1],
    }
}

/// Completes a setting with its number of gateways, and with all that depends on that.
fn with_nodes(mut setting: Setting, nodes: usize, args: &ConvergenceArgs, cities: Option<&Cities>) -> Setting {
    setting.nodes = nodes;
    setting.processes = match (setting.transport, args.processes) {
        (Transport::Tcp, Some(0)) => nodes,
        (Transport::Tcp, Some(processes)) => processes.min(nodes),
        _ => 0,
    };

    if let Some(cities) = cities {
        if args.regions.is_none() {
            setting.regions = setting.regions.min(nodes);
        }
        let is_flat = setting.regions == 1;
        let in_use = cities.count().min(if is_flat { nodes } else { setting.regions });
        setting.places = Some(in_use);
        setting.real_places = true;
        setting.far_ms = cities.mean_ms(in_use);
    }
    setting
}

/// Each setting with each value.
fn combine<T: Copy>(settings: &[Setting], values: &[T], with: impl Fn(Setting, T) -> Setting) -> Vec<Setting> {
    settings.iter().flat_map(|setting| values.iter().map(|value| with(*setting, *value))).collect()
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;
    use crate::bench::list::List;

    #[test]
    fn real_places_get_a_region_each_unless_there_are_more_regions_or_fewer_gateways() {
        let world = Cities::load("world".as_ref()).unwrap();
        let sizes = |flags: &[&str]| {
            let command = ConvergenceArgs::augment_args(clap::Command::new("bench"));
            let matches = command.get_matches_from([&["bench", "--places=world"], flags].concat());
            let setting = grid(&ConvergenceArgs::from_arg_matches(&matches).unwrap(), Some(&world))[0];
            (setting.nodes, setting.regions, setting.places, setting.place_count())
        };

        assert_eq!(sizes(&[]), (30, 10, Some(10), 10));
        assert_eq!(sizes(&["--nodes=4"]), (4, 4, Some(4), 4));
        assert_eq!(sizes(&["--regions=40"]), (120, 40, Some(10), 40));
        assert_eq!(sizes(&["--regions=1", "--nodes=50"]), (50, 1, Some(10), 10));
    }

    #[test]
    fn in_a_filtered_fleet_all_gateways_write_except_those_of_the_hub() {
        let writers = |filtered| {
            let setting = Setting { nodes: 7, regions: 3, filtered, ..Setting::default() };
            (0..setting.possible_writers()).map(|writer| setting.gateway_of_writer(writer)).collect::<Vec<_>>()
        };
        assert_eq!(writers(true), [1, 2, 4, 5]);
        assert_eq!(writers(false), [0, 1, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn rates_are_lowered_in_round_steps_and_not_for_ever() {
        let lower = |rate: &f64| Setting { rate: *rate, ..Setting::default() }.lower_rate();
        let rates: Vec<f64> = std::iter::successors(Some(130.0), lower).collect();
        assert_eq!(rates, [130.0, 50.0, 20.0, 10.0, 5.0, 2.0, 1.0]);
    }

    #[test]
    fn the_regions_of_a_sweep_grow_with_the_gateways() {
        let regions = |nodes| Some(Setting { nodes, ..Setting::default() }.in_regions()?.regions);
        assert_eq!([1, 3, 10, 30, 100, 1000].map(regions), [None, Some(2), Some(3), Some(5), Some(10), Some(10)]);
    }

    #[test]
    fn a_grid_is_every_combination() {
        let grid_of = |transport: &str| {
            let lists = ["--nodes=3,10", "--rate=100, 1_000", "--payload=0,200", "--processes", "--loss=0,0.1"];
            let command = ConvergenceArgs::augment_args(clap::Command::new("bench"));
            let matches = command.get_matches_from([&["bench", "--transport", transport], &lists[..]].concat());
            grid(&ConvergenceArgs::from_arg_matches(&matches).unwrap(), None)
        };
        let grid = grid_of("tcp,memory");
        assert_eq!(grid.len(), 16);
        assert_eq!((grid[1].nodes, grid[1].rate, grid[1].processes), (10, 100.0, 10));
        assert_eq!(grid[15].to_string(), "memory N=10 200 B 1000/s");
        assert_eq!(Setting { degree: 3, ..grid[0] }.to_string(), "tcp N=3 degree 3 100/s");
        let simulated = grid_of("sim");
        assert_eq!((simulated.len(), simulated[0].link_ms, grid[0].link_ms), (16, 1.0, 0.0), "only virtual links lose");
        let modelled = grid_of("model");
        assert!(modelled.len() == 8 && modelled.iter().all(|setting| setting.payload == 0), "a model has no bytes");
        assert_eq!(
            Setting { rate: 0.0, ..grid[0] }.check().unwrap_err().to_string(),
            "--rate 0 is not between 0.1 and 1000000"
        );
        assert!("3,x".parse::<List<usize>>().unwrap_err().to_string().contains("\"x\""));
    }
}
