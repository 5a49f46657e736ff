//! What the peers of a sensor say: a level for each group that stays put when one of its sensors leaves or goes wrong.
//!
//! An estimate cannot serve for that. It moves with a faulty sensor until that is an outlier, and jumps by a part of a
//! sensor's offset whenever one comes or goes. The level is the median of the values, each less its usual distance.
//! These distances are used for finding faults only, and never in estimates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::fusion::calibration::Record;
use crate::fusion::circle::shortest;
use crate::fusion::diagnosis::{Fault, Peers};
use crate::fusion::groups::{GroupKey, Groups};
use crate::fusion::kind::{Kind, Measure};
use crate::fusion::moments::Moments;
use crate::fusion::params::Rules;
use crate::fusion::partial::{Member, Sensor};
use crate::fusion::robust::median_of;
use crate::fusion::units::Conversion;
use crate::id::RegionId;
use crate::time::Wall;

/// Sensors that a group needs to judge one of them.
const SENSORS_MIN: usize = 3;
/// Sensors that make the level of a large group.
const SENSORS_MAX: usize = 32;
/// Distances are learned this often in `drift_after`, ...
const SAMPLES: u64 = 24;
/// ... and for so many times `drift_after`.
const LEARNED_FOR: u64 = 4;
/// A level is dropped when its group has had too few values for this long: 90 days.
const KEPT_MS: i64 = 90 * 86_400_000;

/// A sensor's value beside that of its peers at the same moment, both as the sensor would read them: in its unit, and
/// with its calibration undone.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Comparison {
    /// The value.
    pub value: f64,
    /// When it was measured.
    pub time: Wall,
    /// What the peers say.
    pub peers: Peers,
    /// Identifies the group, and how many of its sensors have a value.
    pub group: (u64, usize),
    /// Changes with the group, its level's origin and the sensor's record: what was learned before holds no longer.
    pub basis: u64,
    /// Whether it is a reference instrument. Its peers may drift together, so they cannot say that it does.
    pub is_reference: bool,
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
    /// When distances were last due to be learned.
    learned_at: Wall,
    /// By `NODE:CHANNEL`.
    sensors: BTreeMap<String, Usual>,
}

/// A sensor's usual distance from the level.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Usual {
    /// Identifies the calibration record that it was learned with.
    record: u64,
    /// Of the sensor's value and its distance.
    line: Moments,
}

/// A group at one moment.
struct Snapshot {
    id: u64,
    unit: Option<String>,
    since: Wall,
    voters: BTreeMap<Sensor, Voter>,
    peers: Peers,
    /// How many of the voters are not marked.
    sound: usize,
}

/// A sensor with a fresh value.
struct Voter {
    name: String,
    value: f64,
    time: Wall,
    record: u64,
    /// Offset and gain of that record.
    correction: (f64, f64),
    is_marked: bool,
    is_reference: bool,
    device: Option<Arc<str>>,
}

impl Levels {
    /// Compares each sensor, in its unit, with its peers; nothing for one that has too few.
    pub fn compare(
        &mut self,
        groups: &Groups,
        sensors: &[(Sensor, Option<String>)],
        drift_after_ms: u64,
        at: Wall,
    ) -> Vec<Option<Comparison>> {
        self.0.retain(|_, level| at.millis_after(level.learned_at) < KEPT_MS);
        let mut seen: BTreeMap<&GroupKey, Option<Snapshot>> = BTreeMap::new();
        let mut compare = |(sensor, unit): &(Sensor, Option<String>)| {
            let (key, region) = group_of(groups, sensor)?;
            let look = || self.look(groups, (key, region), drift_after_ms, at);
            seen.entry(key).or_insert_with(look).as_ref()?.compare(sensor, unit.as_deref())
        };
        sensors.iter().map(&mut compare).collect()
    }

    fn look(
        &mut self,
        groups: &Groups,
        (key, region): (&GroupKey, &RegionId),
        drift_after_ms: u64,
        at: Wall,
    ) -> Option<Snapshot> {
        let name = name_of(key);
        let id = xxh3_64(name.as_bytes());
        let new =
            || Level { unit: groups.unit_of(key, Some(region)), since: at, learned_at: at, sensors: BTreeMap::new() };
        let level = self.0.entry(name).or_insert_with(new);
        let members = groups.members(key, region, level.unit.as_deref());
        let voters: BTreeMap<Sensor, Voter> = members
            .iter()
            .filter_map(|member| Some((member.sensor.clone(), Voter::of(member, groups.rules(), region, at)?)))
            .collect();
        // A device that several gateways hear has one vote, and each of them judges it.
        let mut devices = BTreeSet::new();
        let all: Vec<&Voter> =
            voters.values().filter(|voter| voter.device.as_ref().is_none_or(|device| devices.insert(device))).collect();
        let kind = key.kind.unwrap_or_else(|| Kind::by_values(all.iter().map(|voter| voter.value)));
        if all.len() < SENSORS_MIN || kind == Kind::State {
            return None;
        }
        let turn = Measure::of(key.kind, level.unit.as_deref()).turn.filter(|_| key.kind == Some(Kind::Direction));
        let peers = level.next(&all, turn, drift_after_ms, at)?;
        let sound = all.iter().filter(|voter| !voter.is_marked).count();
        Some(Snapshot { id, unit: level.unit.clone(), since: level.since, voters, peers, sound })
    }
}

impl Level {
    /// The level of these values, from which it learns.
    fn next(&mut self, voters: &[&Voter], turn: Option<f64>, drift_after_ms: u64, at: Wall) -> Option<Peers> {
        for voter in voters {
            if self.sensors.get(&voter.name).is_some_and(|usual| usual.record != voter.record) {
                self.sensors.remove(&voter.name);
            }
        }
        let known: Vec<(&Voter, &Usual)> =
            voters.iter().filter_map(|voter| Some((*voter, self.sensors.get(&voter.name)?))).collect();
        // With fewer than two that are not marked, the marked ones vote too: else none could ever be found right again.
        let is_enough = known.iter().filter(|(voter, _)| !voter.is_marked).count() >= 2;
        let counted: Vec<_> = known.into_iter().filter(|(voter, _)| !voter.is_marked || !is_enough).collect();
        let mut values: Vec<f64> = counted.iter().map(|(voter, usual)| voter.value - usual.offset()).collect();
        let sigma = median_of(counted.iter().map(|(_, usual)| usual.line.scatter())).unwrap_or(0.0);
        if values.is_empty() {
            values = voters.iter().map(|voter| voter.value).collect();
            (self.since, self.sensors) = (at, BTreeMap::new());
        }
        let first = *values.first()?;
        let value = first + median_of(values.iter().map(|value| shortest(value - first, turn)))?;
        let is_due = at.millis_after(self.learned_at).unsigned_abs() >= drift_after_ms / SAMPLES;
        if is_due {
            self.learned_at = at;
        }
        let present: BTreeSet<&str> = voters.iter().map(|voter| &*voter.name).collect();
        let mut absent: Vec<String> = self.sensors.keys().filter(|name| !present.contains(&***name)).cloned().collect();
        for voter in voters.iter().filter(|voter| !voter.is_marked) {
            let Some(usual) = self.usual_of(voter, &mut absent) else { continue };
            if usual.line.count() == 0 || is_due && u64::from(usual.line.count()) < LEARNED_FOR * SAMPLES {
                let (x, before) = (if turn.is_some() { 0.0 } else { voter.value }, usual.offset());
                usual.line.add(x, before + shortest(voter.value - value - before, turn));
            }
        }
        Some(Peers { value, sigma })
    }

    /// What is known of a voter, if there is room for it. One that is `absent` makes room.
    fn usual_of(&mut self, voter: &Voter, absent: &mut Vec<String>) -> Option<&mut Usual> {
        if !self.sensors.contains_key(&voter.name) {
            if self.sensors.len() >= SENSORS_MAX {
                self.sensors.remove(&absent.pop()?);
            }
            self.sensors.insert(voter.name.clone(), Usual { record: voter.record, line: Moments::default() });
        }
        self.sensors.get_mut(&voter.name)
    }
}

impl Usual {
    /// The mean distance. The slope of the line only serves to tell its scatter.
    fn offset(&self) -> f64 {
        self.line.means().1
    }
}

impl Snapshot {
    fn compare(&self, sensor: &Sensor, unit: Option<&str>) -> Option<Comparison> {
        // Two cannot tell which of them is wrong.
        let voter = self.voters.get(sensor).filter(|voter| voter.is_marked || self.sound >= SENSORS_MIN)?;
        let to_own = Conversion::between(self.unit.as_deref(), unit.unwrap_or_default()).ok()?;
        let basis = [self.id, self.since.as_millis(), voter.record].map(u64::to_le_bytes);
        let (offset, gain) = voter.correction;
        let raw = |value: f64| (to_own.value(value) - offset) / gain;
        Some(Comparison {
            value: raw(voter.value),
            time: voter.time,
            peers: Peers { value: raw(self.peers.value), sigma: to_own.sigma(self.peers.sigma) / gain.abs() },
            group: (self.id, self.voters.len()),
            basis: xxh3_64(basis.as_flattened()),
            is_reference: voter.is_reference,
        })
    }
}

impl Voter {
    /// Nothing for a member whose value is old or says nothing about the sensor's level.
    fn of(member: &Member, rules: &Rules, region: &RegionId, at: Wall) -> Option<Self> {
        let lasting = [Fault::Drift, Fault::Stuck, Fault::Noise, Fault::Battery].map(Fault::as_str);
        let has_level = member.fault.as_deref().is_none_or(|fault| lasting.contains(&fault));
        let is_fresh = at.millis_after(member.time) <= member.ttl_ms.unwrap_or(rules.params().ttl_ms) as i64;
        let Sensor { node, channel } = &member.sensor;
        let value = member.value.filter(|_| has_level && is_fresh && member.is_sound())?;
        let rule = rules.calibration(region, node, channel);
        let record = rule.map(|rule| (rule.offset, rule.gain, &rule.date));
        let text = |record| serde_json::to_vec(&record).expect("numbers and texts are JSON");
        Some(Self {
            name: format!("{node}:{channel}"),
            value,
            time: member.time,
            record: record.map_or(0, |record| xxh3_64(&text(record))),
            correction: rule.map(Record::of).map_or((0.0, 1.0), |record| (record.offset, record.gain)),
            is_marked: member.fault.is_some(),
            is_reference: member.reference,
            device: member.device.clone(),
        })
    }
}

/// The group in which a sensor is judged. What a rule puts together belongs together more surely than what has the same name.
fn group_of<'a>(groups: &'a Groups, sensor: &Sensor) -> Option<&'a (GroupKey, RegionId)> {
    groups.of(sensor).iter().rev().find(|(key, region)| {
        let is_derived = key.rule.as_deref().is_some_and(|name| groups.rules().is_derived(name));
        let has_mean = matches!(key.kind, None | Some(Kind::Amount | Kind::Direction));
        has_mean && !is_derived && groups.len_of(key, Some(region)) >= SENSORS_MIN
    })
}

fn name_of(key: &GroupKey) -> String {
    let [rule, measures] = [&key.rule, &key.measures].map(|text| text.as_deref().unwrap_or_default());
    format!("{rule}:{}:{measures}", key.quantity)
}
