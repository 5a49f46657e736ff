//! What the parts of a simulation record while it runs: the output database, queries, and the ground truth of long scenarios.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::oracles::OracleResult;
use crate::oracles::answers::Measurements;
use crate::oracles::history::Times;
use crate::oracles::inbox::{Inbox, Measured};
use crate::oracles::progress::{Limits, Progress};
use sensorctl_core::data::alarm::about::About;
use sensorctl_core::data::alarm::silence::Silence;
use sensorctl_core::data::roster::Role;
use sensorctl_core::services::delivery::Delivery;
use sensorctl_runtime::history::SimulatedFolder;
use sensorctl_series::Source;
use sensorctl_values::id::{Index, RegionId};
use sensorctl_values::time::Wall;

/// The output database, and the gateways' deliveries to it.
#[derive(Debug, Default)]
pub(super) struct Target {
    /// The readings that the database has accepted.
    pub has: Times,
    /// Those that a hub has sent for its sites.
    pub from_hub: Times,
    /// When a hub last had more blocks of a site than it could send at once.
    pub hub_backlog_at: u64,
    /// When the database last received each reading, and the estimates of each checkpoint.
    pub arrivals: BTreeMap<(Source, Wall), u64>,
    pub estimates: BTreeMap<(RegionId, Index), u64>,
    /// Until when the database is down for one gateway, or for all.
    pub down: BTreeMap<Option<usize>, u64>,
    pub deliveries: BTreeMap<usize, Delivery>,
}

impl Target {
    pub(super) fn is_down(&self, member: usize, now: u64) -> bool {
        [None, Some(member)].iter().any(|whom| self.down.get(whom).is_some_and(|until| now < *until))
    }

    pub(super) fn fail(&mut self, member: Option<usize>, until: u64) {
        self.down.insert(member, until);
    }
}

/// All queries of a run.
#[derive(Default)]
pub(super) struct QueryLog {
    /// By id: the requester, the target and the role.
    pub sent: Vec<(usize, usize, Role)>,
    /// The first id after all faults were healed.
    pub healed_from: Option<u64>,
    /// The first outcome of each query that has one.
    pub outcomes: BTreeMap<u64, OracleResult>,
}

/// The ground truth of a week.
#[derive(Debug, Default)]
pub(super) struct Week {
    /// When a fault last began or ended.
    pub changed: u64,
    /// The last time of a fault that excuses duplicates: any but an orderly restart.
    pub disturbed: u64,
    pub duty_down_until: u64,
    /// Whether that outage includes the manager, so that nothing reaches anybody outside office hours.
    pub is_manager_down_too: bool,
    /// The downtime of each gracefully stopped gateway, until it restarts.
    pub stopped: BTreeMap<usize, u64>,
    /// The gateways whose scheduled shutdown has begun, until they restart.
    pub leaving: BTreeSet<usize>,
    /// The gateways that have announced their stop, and have not reached their whole region since.
    pub announced: BTreeSet<usize>,
    /// The removal time of each removed gateway that still runs with its old key.
    pub removed: BTreeMap<usize, u64>,
    /// The office hours state last reported to each gateway's process.
    pub off_hours: BTreeMap<usize, (u32, bool)>,
    /// Since when each gateway of the hub has sent no heartbeat although all was well.
    pub without_heartbeat: BTreeMap<usize, u64>,
    /// When each gateway was killed, or lost its power or its disk.
    pub killed: BTreeMap<usize, Vec<u64>>,
    /// When a gateway last queried one of another region, and the id of that query.
    pub queried: Option<(u64, u64)>,
    /// The gateways that have had a wrong clock.
    pub wrong_clocks: BTreeSet<usize>,
    /// The two gateways of a site that read the same device. Empty if no site has two.
    pub readers: Vec<usize>,
    pub is_cold: BTreeMap<usize, Alternating>,
    /// When each sensor that reports only changes last did so, to which process, and whether it was too warm.
    pub reported: BTreeMap<usize, (u64, (u32, bool))>,
    pub probe_works: BTreeMap<usize, Alternating>,
    pub measured: Measured,
    pub probes: BTreeMap<usize, ProbeRun>,
    pub silences: Vec<RequestedSilence>,
    /// When an alarm about each gateway's temperature may last have been acknowledged.
    pub acknowledged: BTreeMap<usize, u64>,
    pub inboxes: BTreeMap<&'static str, Inbox>,
    /// For each subject, when the first and the last of a run of long-delayed notifications about it arrived.
    pub backlog: BTreeMap<About, Range<u64>>,
}

/// Which of two states something is in, and until when.
#[derive(Debug, Default)]
pub(super) struct Alternating {
    pub is_on: bool,
    pub until: u64,
}

/// The start and end times of a probe's latest uninterrupted run of readings.
#[derive(Debug, Default)]
pub(super) struct ProbeRun {
    pub first: u64,
    pub last: u64,
}

/// A silence that an operator has asked for. It may not have been agreed on.
#[derive(Debug)]
pub(super) struct RequestedSilence {
    pub member: usize,
    pub times: Range<u64>,
    pub silence: Silence,
    /// Since when every gateway must know it: it is agreed, and the whole fleet has been connected for a while.
    pub known_since: Option<u64>,
}

/// The ground truth of a year.
#[derive(Default)]
pub(super) struct Year {
    pub measured: Measurements,
    /// When each gateway last reported.
    pub reported: BTreeMap<usize, u64>,
    /// The gateway that is off because it has lost its power.
    pub without_power: Option<usize>,
    /// The histories at the last query, by gateway.
    pub backups: BTreeMap<usize, SimulatedFolder>,
    pub queried: u64,
}

/// The state of a scenario with a slowdown.
#[derive(Debug, Default)]
pub(super) struct SlowdownRun {
    pub has_begun: bool,
    /// The only slow gateway, at which no write is checked.
    pub victim: Option<usize>,
    pub limits: Limits,
    pub write_due: u64,
    /// When a leader is killed, if all disks are slow.
    pub crash_at: Option<u64>,
    /// Number of channels that its writes have added.
    pub channels: usize,
    /// The newest checkpoint of each region that the oracle has seen.
    pub seen: BTreeMap<RegionId, Index>,
    pub progress: Progress,
}
