//! The peer reference for a sensor: a level per group that stays stable when one of its sensors leaves or fails.
//!
//! The fused estimate is unsuitable as a reference. It follows a faulty sensor until that sensor becomes an outlier,
//! and it jumps by part of a sensor's offset whenever a sensor joins or leaves. The level is the median of the values,
//! each minus the offset of its [`Baseline`]. These offsets are used only to find faults, never in estimates.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::calibration::Record;
use crate::circle::shortest;
use crate::diagnosis::Peers;
use crate::diagnosis::baseline::{Baseline, Tolerance, Tracker};
use crate::diagnosis::nature::Nature;
use crate::groups::{GroupKey, Groups};
use crate::kind::Kind;
use crate::moments::Moments;
use crate::params::Rules;
use crate::partial::{Member, Sensor};
use crate::robust::{MAD_TO_SIGMA, median_of};
use crate::units::Conversion;
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::fault::Fault;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

/// Minimum group size for identifying a drifting sensor.
const SENSORS_MIN: usize = 3;
/// Maximum number of other gateways' sensors in the level of a large group.
const REMOTE_MAX: usize = 32;
/// A level is dropped when its group has had too few values for this long: 90 days.
const RETAINED_MS: i64 = 90 * 86_400_000;

/// A sensor's value beside that of its peers at the same moment, both as the sensor would read them: in its unit, and
/// with its calibration undone.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Comparison {
    /// The value.
    pub value: f64,
    /// When it was measured.
    pub time: Wall,
    /// The peers' level.
    pub peers: Peers,
    /// Identifies the group, and how many of its sensors have a value.
    pub group: (u64, usize),
    /// Changes with the group, its level's origin and the sensor's record: a change invalidates the learned state.
    pub basis: u64,
    /// Its baseline.
    pub baseline: Baseline,
}

/// The levels of the groups that have sensors of one gateway.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Levels(BTreeMap<String, Level>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Level {
    /// The unit of its numbers.
    unit: Option<String>,
    /// Since when it is known.
    since: Wall,
    /// When it was last computed.
    learned_at: Wall,
    /// By `NODE:CHANNEL`.
    sensors: BTreeMap<String, Tracked>,
}

/// What is known of one sensor of a group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Tracked {
    /// Identifies the calibration record that it was learned with.
    record: u64,
    /// The time of the last reading that was processed.
    time: Option<Wall>,
    /// Whether that reading is from before a reset, and says nothing about the sensor as it is now.
    is_reset: bool,
    tracker: Tracker,
    /// The state that 0.1.0 stored instead of `tracker`. It is migrated at the sensor's next reading.
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<Moments>,
}

/// A group at one moment.
struct Snapshot {
    id: u64,
    unit: Option<String>,
    since: Wall,
    voters: BTreeMap<Sensor, Voter>,
    /// The peers' level and the baseline for each sensor of this gateway, by sensor name.
    compared: BTreeMap<String, (Peers, Baseline)>,
}

/// A sensor with a fresh value.
struct Voter {
    name: String,
    value: f64,
    time: Wall,
    record: u64,
    /// Offset and gain of that record.
    correction: (f64, f64),
    mark: Option<Fault>,
    tolerance: Tolerance,
    /// Whether the sensor belongs to this gateway.
    is_own: bool,
    /// Whether another voter is the same device. A device has one vote, and each gateway that receives it diagnoses it.
    is_copy: bool,
}

/// What the voters of a group have in common.
struct Scope<'a> {
    rules: &'a Rules,
    region: &'a RegionId,
    /// This gateway.
    node: &'a NodeId,
    nature: Nature,
    drift_after_ms: u64,
    at: Wall,
}

impl Levels {
    /// Compares each sensor of one gateway, in its unit, with its peers; nothing for one that has none.
    pub fn compare(
        &mut self,
        groups: &Groups,
        sensors: &[(Sensor, Option<String>)],
        drift_after_ms: u64,
        at: Wall,
    ) -> Vec<Option<Comparison>> {
        self.0.retain(|_, level| at.millis_after(level.learned_at) < RETAINED_MS);

        let mut snapshots: BTreeMap<&GroupKey, Option<Snapshot>> = BTreeMap::new();
        let comparisons = sensors.iter().map(|(sensor, unit)| {
            let (key, region) = group_of(groups, sensor)?;
            let snapshot = snapshots
                .entry(key)
                .or_insert_with(|| self.snapshot(groups, (key, region), sensor, drift_after_ms, at));
            snapshot.as_ref()?.compare(sensor, unit.as_deref())
        });
        comparisons.collect()
    }

    /// Whether a sensor has any peer to be compared with.
    pub fn has_peers(groups: &Groups, sensor: &Sensor) -> bool {
        group_of(groups, sensor).is_some()
    }

    /// Drops the baseline of a sensor, which learns a new one from its next reading on.
    pub fn reset(&mut self, node: &NodeId, channel: &Channel) {
        let name = format!("{node}:{channel}");
        for tracked in self.0.values_mut().filter_map(|level| level.sensors.get_mut(&name)) {
            *tracked = Tracked { time: tracked.time, is_reset: true, ..Tracked::default() };
        }
    }

    /// Drops what is known of a sensor that is gone.
    pub fn remove(&mut self, node: &NodeId, channel: &Channel) {
        let name = format!("{node}:{channel}");
        for level in self.0.values_mut() {
            level.sensors.remove(&name);
        }
    }

    fn snapshot(
        &mut self,
        groups: &Groups,
        (key, region): (&GroupKey, &RegionId),
        own: &Sensor,
        drift_after_ms: u64,
        at: Wall,
    ) -> Option<Snapshot> {
        let name = name_of(key);
        let id = xxh3_64(name.as_bytes());
        let level = self.0.entry(name).or_insert_with(|| Level {
            unit: groups.unit_of(key, Some(region)),
            since: at,
            learned_at: at,
            sensors: BTreeMap::new(),
        });
        let nature = Nature::of(key.kind.unwrap_or_default(), own.channel.as_str(), level.unit.as_deref());
        let scope = Scope { rules: groups.rules(), region, node: &own.node, nature, drift_after_ms, at };

        let mut devices = BTreeSet::new();
        let mut voters = BTreeMap::new();
        for member in groups.members(key, region, level.unit.as_deref()) {
            let Some(voter) = Voter::of(&member, &scope) else { continue };
            let tracked = level.sensors.get(&voter.name);
            if tracked.is_some_and(|tracked| tracked.is_reset && tracked.time == Some(voter.time)) {
                continue;
            }
            let is_copy = member.device.is_some_and(|device| !devices.insert(device));
            voters.insert(member.sensor, Voter { is_copy, ..voter });
        }

        let all: Vec<&Voter> = voters.values().collect();
        let kind = key.kind.unwrap_or_else(|| Kind::by_values(all.iter().map(|voter| voter.value)));
        if all.iter().filter(|voter| !voter.is_copy).count() < 2 || kind == Kind::State {
            return None;
        }

        level.update_members(&all, &scope);
        let compared = level.compare(&all, &scope)?;
        Some(Snapshot { id, unit: level.unit.clone(), since: level.since, voters, compared })
    }
}

impl Level {
    /// Drops outdated baselines, and migrates those that 0.1.0 stored.
    fn update_members(&mut self, voters: &[&Voter], scope: &Scope<'_>) {
        for voter in voters {
            let Some(tracked) = self.sensors.get_mut(&voter.name) else { continue };
            let drifts = voter.mark == Some(Fault::Drift);
            if let Some(line) = tracked.line.take() {
                tracked.tracker = Tracker::migrated(&line, drifts.then_some(scope.at));
            }
            // A sensor's own gateway diagnoses it. Once that gateway accepts it again, its offset is relearned here.
            let has_left = !voter.is_own && (drifts || tracked.tracker.drifts());
            if has_left || tracked.is_reset || tracked.record != voter.record {
                self.sensors.remove(&voter.name);
            }
        }

        if self.remote(scope.node) >= REMOTE_MAX {
            let present: VecSet<&str> = voters.iter().map(|voter| &*voter.name).collect();
            self.sensors.retain(|name, _| is_of(name, scope.node) || present.contains(&**name));
        }
    }

    /// The number of baselines of other gateways' sensors.
    fn remote(&self, own: &NodeId) -> usize {
        self.sensors.keys().filter(|name| !is_of(name, own)).count()
    }

    /// The level of these sensors and their scatter around it. The scatter is the larger of the usual and the current
    /// one.
    fn peers(&mut self, voters: &[&Voter], scope: &Scope<'_>) -> Option<Peers> {
        let voting = voters.iter().filter(|voter| !voter.is_copy);
        let mut known: Vec<(&Voter, &Tracker)> =
            voting.clone().filter_map(|voter| Some((*voter, &self.sensors.get(&voter.name)?.tracker))).collect();
        // If all sensors are flagged they still vote, or none could ever recover.
        if known.iter().any(|(voter, _)| voter.mark.is_none()) {
            known.retain(|(voter, _)| voter.mark.is_none());
        }

        let typical = median_of(known.iter().map(|(_, tracker)| tracker.scatter()));
        let mut values: Vec<f64> = known.iter().map(|(voter, tracker)| voter.value - tracker.offset()).collect();
        if values.is_empty() {
            values = voting.map(|voter| voter.value).collect();
            self.since = scope.at;
            self.sensors.clear();
        }

        let turn = scope.nature.turn();
        let first = *values.first()?;
        let value = first + median_of(values.iter().map(|value| shortest(value - first, turn)))?;
        // The difference between just two sensors is not a scatter: one may be faulty.
        let off = values.iter().map(|other| shortest(other - value, turn).abs());
        let now = if values.len() >= SENSORS_MIN { MAD_TO_SIGMA * median_of(off)? } else { 0.0 };
        Some(Peers { value, sigma: typical.map_or(0.0, |typical| typical.max(now)) })
    }

    /// Passes each new reading to its sensor's tracker. Returns the peers' level and the baseline for each sensor of
    /// this gateway.
    fn compare(&mut self, voters: &[&Voter], scope: &Scope<'_>) -> Option<BTreeMap<String, (Peers, Baseline)>> {
        let peers = self.peers(voters, scope)?;
        self.learned_at = scope.at;

        let turn = scope.nature.turn();
        let sound = voters.iter().filter(|voter| voter.mark.is_none() && !voter.is_copy).count();
        let mut remote = self.remote(scope.node);
        let mut compared = BTreeMap::new();

        for voter in voters {
            if !voter.is_own && !self.sensors.contains_key(&voter.name) {
                if voter.mark.is_some() || remote >= REMOTE_MAX {
                    continue;
                }
                remote += 1;
            }

            let entry = self.sensors.entry(voter.name.clone());
            let Tracked { time, tracker, .. } =
                entry.or_insert_with(|| Tracked { record: voter.record, ..Tracked::default() });
            let off = |tracker: &Tracker| shortest(voter.value - peers.value - tracker.offset(), turn);
            let is_new_reading = time.replace(voter.time) != Some(voter.time);
            if is_new_reading && voter.mark != Some(Fault::Stuck) {
                let can_drift = voter.tolerance.can_drift && (sound >= SENSORS_MIN || tracker.drifts());
                let tolerance = Tolerance { can_drift, ..voter.tolerance };
                tracker.next(scope.at, tracker.offset() + off(tracker), peers, &tolerance);
            }

            if voter.is_own {
                // With two sensors the level lies halfway between them, so compare each with the other instead.
                let is_pair = sound == 2 && voter.mark.is_none();
                let value = if is_pair { peers.value - off(tracker) } else { peers.value };
                compared.insert(voter.name.clone(), (Peers { value, ..peers }, tracker.baseline(turn)));
            }
        }
        Some(compared)
    }
}

impl Snapshot {
    fn compare(&self, sensor: &Sensor, unit: Option<&str>) -> Option<Comparison> {
        let voter = self.voters.get(sensor)?;
        let (peers, baseline) = self.compared.get(&voter.name)?;
        let to_own = Conversion::between(self.unit.as_deref(), unit.unwrap_or_default()).ok()?;
        let basis = [self.id, self.since.as_millis(), voter.record].map(u64::to_le_bytes);
        let (offset, gain) = voter.correction;
        let raw = |value: f64| (to_own.value(value) - offset) / gain;
        Some(Comparison {
            value: raw(voter.value),
            time: voter.time,
            peers: Peers { value: raw(peers.value), sigma: to_own.sigma(peers.sigma) / gain.abs() },
            group: (self.id, self.voters.len()),
            basis: xxh3_64(basis.as_flattened()),
            baseline: baseline.converted(raw),
        })
    }
}

impl Voter {
    /// The voter for a member; `None` if its value is stale or says nothing about the sensor's level.
    fn of(member: &Member, scope: &Scope<'_>) -> Option<Self> {
        let Scope { rules, region, nature, drift_after_ms, at, .. } = *scope;
        let lasting = [Fault::Drift, Fault::Stuck, Fault::Noise, Fault::Battery];
        let mark = lasting.into_iter().find(|fault| member.fault.as_deref() == Some(fault.as_str()));
        let is_fresh = at.millis_after(member.time) <= member.ttl_ms.unwrap_or(rules.params().ttl_ms) as i64;
        let has_other_fault = mark.is_none() && member.fault.is_some();
        if !is_fresh || !member.is_computable() || has_other_fault {
            return None;
        }

        let Sensor { node, channel } = &member.sensor;
        let rule = rules.calibration(region, node, channel, member.time);
        let record = rule.map_or(0, |rule| {
            xxh3_64(&serde_json::to_vec(&(rule.offset, rule.gain, &rule.date)).expect("numbers and texts are JSON"))
        });
        let (offset, gain) = rule.map(Record::of).map_or((0.0, 1.0), |record| (record.offset, record.gain));

        let sigma = member.own_sigma().unwrap_or(gain.abs() * nature.ordinary_sigma().unwrap_or(0.0));
        // A reference never counts as drifting, since its peers may drift together. Nor do wind and light sensors,
        // which can differ for days because of their orientation.
        let can_drift = !member.reference && nature.is_smooth();
        let step = member.step.unwrap_or(0.0);
        Some(Self {
            name: format!("{node}:{channel}"),
            value: member.value?,
            time: member.time,
            record,
            correction: (offset, gain),
            mark,
            tolerance: Tolerance { sigma, step, spread: member.spread, drift_after_ms, can_drift, turn: nature.turn() },
            is_own: node == scope.node,
            is_copy: false,
        })
    }
}

/// Whether a sensor, `NODE:CHANNEL`, is of this gateway.
fn is_of(name: &str, node: &NodeId) -> bool {
    name.split(':').next() == Some(node.as_str())
}

/// The group in which a sensor is diagnosed: a pair only if there is no larger one. A rule's group is more reliable
/// than one formed by channel name.
fn group_of<'a>(groups: &'a Groups, sensor: &Sensor) -> Option<&'a (GroupKey, RegionId)> {
    let of_at_least = |size: usize| {
        groups.of(sensor).iter().rev().find(|(key, region)| {
            let is_derived = key.rule.as_deref().is_some_and(|name| groups.rules().is_derived(name));
            let has_mean = matches!(key.kind, None | Some(Kind::Amount | Kind::Direction));
            has_mean && !is_derived && groups.len_of(key, Some(region)) >= size
        })
    };
    of_at_least(SENSORS_MIN).or_else(|| of_at_least(2))
}

fn name_of(key: &GroupKey) -> String {
    let [rule, measures] = [&key.rule, &key.measures].map(|text| text.as_deref().unwrap_or_default());
    format!("{rule}:{}:{measures}", key.quantity)
}
