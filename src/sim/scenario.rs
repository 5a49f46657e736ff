//! A scenario: how many gateways, with what load and which faults, for how long. The caller reads it from a file.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::fault::Fault;
use sensorctl_core::data::state::entry::Scope;

/// Everything that defines a run, except the seed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Scenario {
    /// Name of the scenario: the file name without `.toml`.
    pub name: String,
    /// What the scenario tests, in a sentence.
    pub about: String,
    /// Number of regions. With one, there is no top.
    pub regions: usize,
    /// Initial voters of each region.
    pub voters: usize,
    /// Gateways of each region that do not vote at first.
    pub observers: usize,
    /// Number of regions, the last ones, whose uplinks are metered.
    pub metered: usize,
    /// The voters' disks already belong to the cluster, and their settings name the first three regions, as in a fleet that has
    /// grown. Otherwise all voters must meet first, which takes a link between any two.
    pub founded: bool,
    /// Distance between the gateways of a region. The distance between regions is always that of a WAN.
    pub distance: Distance,
    /// Length of the phase with faults, in virtual seconds.
    pub duration_s: f64,
    /// Each seed draws which faults are on and how strong they are. Otherwise all are on, as strong as written here.
    pub swarm: bool,
    /// After the phase with faults, a quorum must commit while the other gateways stay broken.
    pub broken_rest: bool,
    /// A process that restarts is of the next release, which speaks one more version of the protocol.
    pub upgrade: bool,
    /// Gateways keep a history, which is sealed every few seconds instead of every hour.
    pub history: bool,
    /// Whether gateways send queries to each other over their links.
    pub queries: bool,
    /// One gateway has alarm rules, and three send notifications.
    pub alarms: bool,
    /// The cluster is closed: gateways authenticate with keys, and new ones join by token.
    pub closed: bool,
    /// The cluster begins open, and is closed and opened while it runs.
    pub begins_open: bool,
    /// The last region may lose any number of disks, and an operator has the top recover it.
    pub recovery: bool,
    /// A fleet that runs for days: the first region is the hub, most seeds draw the kinds of site, and faults last long.
    pub week: bool,
    /// A site that runs for months, with histories that are full, gateways that stay off, corrections and restores.
    pub year: bool,
    /// Limits on what is measured, beside the rules of the protocol.
    pub expect: Expect,
    /// Whether readings go to all regions or stay in their own.
    pub scope: Scope,
    /// Shortest and longest round trip between regions, in milliseconds.
    pub wan_ms: (u64, u64),
    /// Bandwidth of each link of the last gateway, in kbit/s and each direction. With 0 it is unlimited, like all others.
    pub slow_link_kbit: u64,
    /// What becomes slow after 20 s, while writes must still be committed in time.
    pub slowdown: Option<Slowdown>,
    /// What sensors and clients do.
    pub load: Load,
    /// Consensus timing within a region.
    pub timing: Timing,
    /// Consensus timing at the top.
    pub top: TopTiming,
    /// Rate or probability of each fault; [`Fault`] says which of the two.
    pub faults: BTreeMap<Fault, f64>,
}

/// The length of a round in `week`, which is shorter than a link's idle timeout, and in `year`.
pub(crate) const WEEK_ROUND_US: u64 = 200_000_000;
pub(crate) const YEAR_ROUND_US: u64 = 6 * 3_600_000_000;

/// What becomes slow in a scenario. The seed draws the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Slowdown {
    /// The disk or the links of one gateway, in any role.
    OneGateway,
    /// The disks of all gateways, or of most.
    AllDisks,
}

/// Distance between two gateways.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Distance {
    /// On one host: tens of microseconds.
    Host,
    /// In one network: some hundred microseconds, rarely milliseconds.
    #[default]
    Lan,
    /// Between sites: tens of milliseconds.
    Wan,
}

/// What sensors and clients do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Load {
    /// Number of channels with sensor readings on each gateway.
    pub channels: usize,
    /// Mean time between two reports of a gateway's sensors, in milliseconds.
    pub period_ms: u64,
    /// Client writes per second, each with a random ack level.
    pub puts_per_s: f64,
    /// Linearizable reads of the newest checkpoint per second.
    pub reads_per_s: f64,
    /// How often per second an operator tells a random gateway to take over its region, or the top.
    pub leader_moves_per_s: f64,
    /// Time that a message takes on one processor that all gateways share, in microseconds. With 0 nothing takes time.
    pub message_us: u64,
}

/// Limits on how updates and news of deaths spread. A limit that is not set is not checked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Expect {
    /// Measuring begins after this many virtual seconds, and ends with the phase with faults.
    pub warm_up_s: f64,
    /// Maximum copies of an update that reach a gateway by push, on average. Fewer than 0.95 fail as well.
    pub copies_max: Option<f64>,
    /// Maximum push messages per update and gateway, on average.
    pub messages_max: Option<f64>,
    /// Maximum entries that arrive half a second or more after they were written. The first readings of an origin do
    /// not count, since they build its broadcast tree.
    pub late_max: Option<u64>,
    /// Maximum bytes that a gateway sends per second, without heartbeats.
    pub bytes_per_s_max: Option<f64>,
    /// Maximum bytes that a gateway without a vote sends per second, on average.
    pub observer_bytes_per_s_max: Option<f64>,
    /// Maximum megabytes a day between the median region and all others, with packet headers. Only metered regions
    /// count, if there are any.
    pub uplink_mb_per_day_max: Option<f64>,
    /// Maximum bytes that the top's leader sends to other regions and gets from them, per second and region.
    pub top_bytes_per_s_max: Option<f64>,
    /// Time within which 99 of 100 gateways notice a death, in milliseconds.
    pub dead_within_ms: Option<f64>,
    /// Longest time between two commits of a region, in milliseconds.
    pub commit_gap_max_ms: Option<f64>,
    /// Longest time between two commits of the top, in milliseconds.
    pub global_gap_max_ms: Option<f64>,
    /// Time within which an update reaches 99 of 100 gateways of its region, in milliseconds.
    pub near_within_ms: Option<f64>,
    /// Time within which a global update reaches 99 of 100 gateways of other regions, in milliseconds.
    pub far_within_ms: Option<f64>,
    /// No gateway may be declared dead while its process runs.
    pub no_false_death: bool,
    /// Time within which all gateways converge after faults are healed and writes stop, in milliseconds.
    pub equal_within_ms: Option<f64>,
}

/// Consensus timing within a region, in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Timing {
    /// Time between two heartbeats of a leader.
    pub heartbeat_ms: u64,
    /// Shortest election timeout.
    pub election_timeout_ms: u64,
    /// Time between checkpoints.
    pub checkpoint_ms: u64,
    /// A voter that has been dead for this long is replaced.
    pub voter_replace_after_ms: u64,
    /// Maximum voters of a region.
    pub voters_max: usize,
    /// Number of checkpoints whose bodies are kept.
    pub bodies_kept: usize,
}

/// Consensus timing at the top, in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TopTiming {
    /// Time between two heartbeats of the top's leader.
    pub heartbeat_ms: u64,
    /// Shortest election timeout.
    pub election_timeout_ms: u64,
    /// Time between global checkpoints.
    pub checkpoint_ms: u64,
    /// Global checkpoints are this many times rarer while no region has new readings.
    pub idle_factor: u32,
}

impl Default for TopTiming {
    fn default() -> Self {
        Self { heartbeat_ms: 500, election_timeout_ms: 3_000, checkpoint_ms: 3_000, idle_factor: 2 }
    }
}

impl Default for Scenario {
    fn default() -> Self {
        Self {
            name: "unnamed".to_owned(),
            about: String::new(),
            regions: 1,
            voters: 3,
            observers: 0,
            metered: 0,
            founded: false,
            distance: Distance::Lan,
            scope: Scope::Global,
            wan_ms: (30, 110),
            slow_link_kbit: 0,
            slowdown: None,
            duration_s: 20.0,
            swarm: true,
            broken_rest: true,
            upgrade: false,
            history: false,
            queries: false,
            alarms: false,
            closed: false,
            begins_open: false,
            recovery: false,
            week: false,
            year: false,
            expect: Expect::default(),
            load: Load::default(),
            timing: Timing::default(),
            top: TopTiming::default(),
            faults: BTreeMap::new(),
        }
    }
}

impl Default for Load {
    fn default() -> Self {
        Self { channels: 3, period_ms: 400, puts_per_s: 4.0, reads_per_s: 4.0, leader_moves_per_s: 0.0, message_us: 0 }
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_timeout_ms: 500,
            checkpoint_ms: 1000,
            voter_replace_after_ms: 4000,
            voters_max: 5,
            bodies_kept: 10,
        }
    }
}

/// Why a scenario cannot be run. Its author must correct it.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ScenarioError {
    #[error("{field} is {value}; it must be {range}")]
    Range { field: &'static str, value: f64, range: &'static str },
}

impl Scenario {
    /// Number of gateways at the start. Most seeds of `week` draw another number.
    pub fn nodes(&self) -> usize {
        (1..=self.regions).map(|region| self.region_size(region)).sum()
    }

    /// Number of gateways at the start in a region, counted from 1, unless the seed draws it.
    pub(crate) fn region_size(&self, region: usize) -> usize {
        if self.week && region > 2 { 1 } else { self.voters + self.observers }
    }

    /// In a long scenario, timers fire together in rounds of this many microseconds.
    pub(crate) fn round_us(&self) -> Option<u64> {
        self.week.then_some(WEEK_ROUND_US).or(self.year.then_some(YEAR_ROUND_US))
    }

    /// Checks that the scenario can be run.
    pub fn check(&self) -> Result<(), ScenarioError> {
        let ranges = [
            ("regions", self.regions as f64, 1.0, 1000.0, "1 to 1000"),
            ("voters", self.voters as f64, 1.0, 9.0, "1 to 9"),
            ("observers", self.observers as f64, 0.0, 20_000.0, "0 to 20000"),
            ("metered", self.metered as f64, 0.0, self.regions as f64 - 1.0, "0 to one less than regions"),
            ("top.idle_factor", self.top.idle_factor.into(), 1.0, 100.0, "1 to 100"),
            ("duration_s", self.duration_s, 0.0, 31_622_400.0, "0 to 31622400"),
            ("expect.warm_up_s", self.expect.warm_up_s, 0.0, self.duration_s, "0 to duration_s"),
            ("load.channels", self.load.channels as f64, 0.0, 1000.0, "0 to 1000"),
            ("load.period_ms", self.load.period_ms as f64, 1.0, 3.6e6, "1 to 3600000"),
            ("load.puts_per_s", self.load.puts_per_s, 0.0, 1e4, "0 to 10000"),
            ("load.reads_per_s", self.load.reads_per_s, 0.0, 1e4, "0 to 10000"),
            ("load.message_us", self.load.message_us as f64, 0.0, 1e5, "0 to 100000"),
            ("timing.heartbeat_ms", self.timing.heartbeat_ms as f64, 1.0, 6e5, "1 to 600000"),
            ("timing.election_timeout_ms", self.timing.election_timeout_ms as f64, 5.0, 6e5, "5 to 600000"),
            ("timing.checkpoint_ms", self.timing.checkpoint_ms as f64, 10.0, 3.6e6, "10 to 3600000"),
            ("timing.voters_max", self.timing.voters_max as f64, 1.0, 9.0, "1 to 9"),
            ("wan_ms", self.wan_ms.0 as f64, 0.0, self.wan_ms.1 as f64, "the shorter of two, in milliseconds"),
            ("wan_ms", self.wan_ms.1 as f64, 0.0, 1e4, "0 to 10000"),
            ("slow_link_kbit", self.slow_link_kbit as f64, 0.0, 1e7, "0 to 10000000"),
            ("top.heartbeat_ms", self.top.heartbeat_ms as f64, 1.0, 6e5, "1 to 600000"),
            ("top.election_timeout_ms", self.top.election_timeout_ms as f64, 5.0, 6e5, "5 to 600000"),
            ("top.checkpoint_ms", self.top.checkpoint_ms as f64, 10.0, 3.6e6, "10 to 3600000"),
            ("timing.bodies_kept", self.timing.bodies_kept as f64, 1.0, 1e6, "1 to 1000000"),
        ];

        let is_fleet = self.regions > 1 && self.voters > 1 && self.closed && self.founded && self.history;
        if self.week && !is_fleet {
            let range = "false without several regions and voters, closed, founded and history";
            return Err(ScenarioError::Range { field: "week", value: 1.0, range });
        }
        if self.year && (self.week || self.regions > 1 || !self.history || !self.faults.is_empty()) {
            let range = "false without history, and with week, regions or faults";
            return Err(ScenarioError::Range { field: "year", value: 1.0, range });
        }
        if self.slowdown.is_some() && (self.week || self.year || !self.faults.is_empty()) {
            return Err(ScenarioError::Range {
                field: "slowdown",
                value: 1.0,
                range: "absent with week, year or faults",
            });
        }

        for (field, value, lo, hi, range) in ranges {
            if !(lo..=hi).contains(&value) {
                return Err(ScenarioError::Range { field, value, range });
            }
        }
        for (fault, value) in &self.faults {
            let hi = match fault {
                Fault::Drift => 100_000.0,
                _ if fault.is_rate() || *fault == Fault::Skew => 1000.0,
                _ => 1.0,
            };
            if !(0.0..=hi).contains(value) {
                let range = "0 to 1000 as a rate, 0 to 1 as a probability, 0 to 100000 as a drift";
                return Err(ScenarioError::Range { field: fault.as_str(), value: *value, range });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_out_of_range_is_refused_by_field() {
        assert_eq!(Scenario::default().check(), Ok(()));
        let none = Scenario { voters: 0, ..Scenario::default() };
        assert_eq!(none.check().unwrap_err().to_string(), "voters is 0; it must be 1 to 9");
        let sure = Scenario { faults: BTreeMap::from([(Fault::Loss, 1.5)]), ..Scenario::default() };
        assert!(matches!(sure.check(), Err(ScenarioError::Range { field: "loss", .. })));
    }
}
