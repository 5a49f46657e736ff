//! Diagnosis of this gateway's own sensors: readings are checked on intake, and those of faulty sensors are marked.
//!
//! Each arriving reading is checked against its sensor's past. The comparison with peers, the sensors that measure the
//! same thing, runs in the background every two seconds, once per changed group, so that no reading waits for it. [`store`]
//! persists the learned state across restarts.

mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Mutex as AsyncMutex;

use crate::fusion::Fuser;
use crate::intake::diagnosis::store::{Saved, Store};
use crate::offload::offload;
use sensorctl_config::fusion::FusionConfig;
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::node::Node;
use sensorctl_fusion::diagnosis::{Baseline, Comparison, Diagnosis, Levels, Limits, Observation, SensorModel, Verdict};
use sensorctl_fusion::groups::quantity;
use sensorctl_fusion::kind::Kind;
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::partial;
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_runtime::task;
use sensorctl_runtime::telemetry::fusion::StandingFault;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::fault::Fault;
use sensorctl_values::reading::note::Note;
use sensorctl_values::reading::{NOTE_BYTES_MAX, Quality, Reading};
use sensorctl_values::time::{Mono, Now, Wall};

/// Interval between peer comparisons. It is shortened if too few would fit into `drift_after`.
const COMPARE_INTERVAL: Duration = Duration::from_secs(2);
/// The least number of comparisons within `drift_after`.
const COMPARISONS_MIN: u32 = 24;
/// How long after a start a stored sensor is kept although the node lacks its channel, as happens when a crash has lost
/// the sensor's last readings.
const RESTORE_GRACE: Duration = Duration::from_secs(6 * 3600);

/// Checks the readings of local sensors. Cheap to clone.
#[derive(Clone)]
pub struct Diagnoser(Arc<Shared>);

/// State shared by the intake and the comparison task.
struct Shared {
    node: NodeHandle,
    fuser: Fuser,
    config: FusionConfig,
    sensors: Mutex<Sensors>,
    /// What the peer comparison has learned. Where both locks are held, `sensors` is taken first.
    levels: Mutex<Levels>,
    /// Absent without a data directory.
    store: Option<AsyncMutex<Store>>,
}

/// The local sensors under diagnosis.
#[derive(Default)]
struct Sensors {
    by_channel: BTreeMap<Channel, Box<Sensor>>,
    /// Restored state of sensors that have not reported since the start.
    restored: BTreeMap<Channel, SensorModel>,
    /// Restored sensors whose channels the node does not have yet, each with the end of its [`RESTORE_GRACE`].
    grace_until: BTreeMap<Channel, Mono>,
    /// Whether a lasting fault has begun or ended, or a sensor has gone, since the last save.
    has_changes: bool,
    is_comparison_running: bool,
    /// When the last of the sensors falls silent, unless another reading comes.
    reporting_until: Mono,
    /// The replica's count of removals when the node was last found to have all sensors. `None` after a new one.
    checked_removals: Option<u64>,
    /// The rules by which the sensors were set up.
    rules: Option<Arc<Rules>>,
}

/// The diagnosis of one sensor, and what it needs between readings.
struct Sensor {
    diagnosis: Diagnosis,
    /// The uncertainty that its last reading stated.
    sigma: Option<f64>,
    /// Derived from the rules, its name and its unit.
    setup: Setup,
    /// When its last reading arrived.
    read_at: Mono,
    /// The time of the last reading that was compared with its peers.
    last_compared: Option<Wall>,
    /// The id of the sensor's group, and how many of its sensors had a value at the last comparison.
    group: Option<(u64, usize)>,
    /// The sensor's lasting fault at the last comparison.
    fault: Option<Fault>,
}

/// Kind and limits of a sensor. They are kept between readings, since they change only with its unit and the rules.
#[derive(Clone, Copy)]
struct Setup {
    kind: Kind,
    /// The limits for readings that state no uncertainty of their own.
    limits: Limits,
    is_battery: bool,
    is_excluded: bool,
    interval_s: Option<u32>,
}

impl Diagnoser {
    /// Diagnoses the sensors of `node`, without persisting the learned state.
    pub fn new(node: NodeHandle, fuser: Fuser, config: FusionConfig) -> Self {
        Self::open(node, fuser, config, None)
    }

    /// Like `new`, but persists the learned state in the data directory, if there is one.
    pub(crate) fn open(node: NodeHandle, fuser: Fuser, config: FusionConfig, dir: Option<&Path>) -> Self {
        let now = node.clock().now().mono;
        let dir = if config.diagnose { dir } else { None };
        let (store, saved) = dir.map(|dir| Store::open(dir, now)).unzip();
        let Saved { sensors: restored, levels } = saved.unwrap_or_default();

        let grace_until = restored.keys().map(|channel| (channel.clone(), now + RESTORE_GRACE)).collect();
        let sensors = Mutex::new(Sensors { restored, grace_until, ..Sensors::default() });
        let levels = Mutex::new(levels);
        Self(Arc::new(Shared { node, fuser, config, sensors, levels, store: store.map(AsyncMutex::new) }))
    }

    /// Downgrades readings of faulty sensors, with the reason in their notes. Also sets the resolution of sensors that
    /// state no uncertainty.
    pub(crate) fn mark(&self, readings: &mut [(Channel, Reading)]) {
        let shared = &self.0;
        if !shared.config.diagnose {
            return;
        }

        let rules = shared.node.rules().get();
        let now = shared.node.clock().now();
        let mut sensors = shared.sensors();
        shared.apply_rules(&mut sensors, &rules);

        let mut spikes = Vec::new();
        for (index, (channel, reading)) in readings.iter_mut().enumerate() {
            let Some(value) = reading.value else {
                // Fill in a failed reading's unit, or it would form a separate group.
                if reading.unit.is_none() {
                    reading.unit = sensors.unit_of(channel);
                }
                continue;
            };

            // Alarms use a value that is uncertain only because it was queued or cached, so it must not be an impossible one.
            // Any other mark would replace the note by which all-clears distrust a cached value.
            let is_queued = (reading.quality == Quality::Uncertain && reading.queued_s.is_some())
                || (reading.quality != Quality::Bad && reading.may_be_cached());
            if !reading.quality.is_good() && !is_queued {
                continue;
            }

            let sensor = match sensors.by_channel.get_mut(channel) {
                Some(sensor) if sensor.is_set_up_for(reading) => sensor,
                _ if channel.is_system() || rules.excludes(channel) => continue,
                _ => shared.set_up_sensor(&mut sensors, channel, reading, value, now),
            };
            match sensor.observe(channel, reading, value, now) {
                // A queued value is marked only if it is impossible.
                Some(verdict) if is_queued && verdict.fault != Fault::Range => {}
                // The rest of the batch may show that the sensor's peers have jumped too.
                Some(verdict) if verdict.fault == Fault::Spike => spikes.push((index, verdict)),
                Some(verdict) => mark_faulty(reading, &verdict),
                None => {}
            }

            // A sensor without peers can have a lasting fault too.
            let (has_fault_changed, silent_at) = (sensor.compare(None), sensor.silent_at());
            sensors.has_changes |= has_fault_changed;
            sensors.reporting_until = sensors.reporting_until.max(silent_at);
            if !sensors.is_comparison_running {
                sensors.is_comparison_running = true;
                task::spawn(keep_comparing(Arc::downgrade(shared), shared.config.drift_after));
            }
        }

        sensors.mark_spikes(readings, spikes, now.mono);
    }

    /// Persists the learned state.
    pub(crate) async fn save(&self) {
        self.0.save_if(|_, _| true).await;
    }

    /// Drops what was learned of a sensor, and with that its marks.
    pub(crate) async fn reset(&self, channels: &[Channel]) {
        let mut had_model = false;
        for channel in channels {
            let mut sensors = self.0.sensors();
            self.0.levels().reset(&self.0.node.params().node, channel);
            let learned = sensors.by_channel.remove(channel).and_then(|sensor| sensor.diagnosis.learned());
            had_model |= sensors.restored.remove(channel).or(learned).is_some();
            sensors.has_changes |= had_model;
        }

        // Otherwise a restart would restore the model from the file.
        if had_model {
            self.0.save_if(|_, has_changes| has_changes).await;
        }
    }

    /// The baseline of a sensor that has peers.
    pub(crate) fn baseline(&self, channel: &Channel) -> Option<Baseline> {
        self.0.sensors().by_channel.get(channel)?.diagnosis.baseline()
    }

    /// Drops the sensors whose channels the node has dropped.
    pub(crate) async fn drop_gone(&self) {
        // An error only means that the node has stopped, in which case there is nothing to drop.
        let _ = self.0.drop_gone().await;
    }

    /// The active faults, by channel.
    pub fn standing(&self) -> Vec<StandingFault> {
        let now = self.0.node.clock().now().wall;
        let mut sensors = self.0.sensors();
        let active = sensors.by_channel.iter_mut().filter_map(|(channel, sensor)| {
            sensor.diagnosis.look(now, &sensor.limits());
            Some(StandingFault { channel: channel.clone(), verdict: sensor.diagnosis.standing()? })
        });
        active.collect()
    }
}

/// Compares sensors with their peers until every one has fallen silent; the next reading starts it again.
async fn keep_comparing(shared: Weak<Shared>, drift_after: Duration) {
    let interval = (drift_after / COMPARISONS_MIN).clamp(Duration::from_millis(1), COMPARE_INTERVAL);
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        ticks.tick().await;
        let Some(shared) = shared.upgrade() else { return };
        // A stopped node answers no requests and receives no readings.
        if shared.drop_gone().await.is_err() {
            return;
        }

        if !shared.continues_comparing() {
            return;
        }
        let worker = shared.clone();
        if offload(async move { worker.compare().await }).await.is_err() {
            return;
        }

        let now = shared.node.clock().now().mono;
        shared.save_if(|store, has_changes| store.is_due(now, has_changes, drift_after)).await;
    }
}

impl Sensors {
    /// The unit of a sensor, if it has reported one since the start.
    fn unit_of(&self, channel: &Channel) -> Option<String> {
        self.by_channel.get(channel)?.diagnosis.unit().map(str::to_owned)
    }

    /// Marks the `spikes`, given by their indexes in `readings`. A jump that most of a group shares is no spike.
    fn mark_spikes(&mut self, readings: &mut [(Channel, Reading)], spikes: Vec<(usize, Verdict)>, now: Mono) {
        // Counting jumps visits every sensor, so it is done only if one of these has jumped within a group.
        let any_in_group = spikes.iter().any(|(index, _)| self.by_channel[&readings[*index].0].jump().is_some());
        let shared_jumps = if any_in_group { self.shared_jumps(now) } else { Vec::new() };

        for (index, spike) in spikes {
            let (channel, reading) = &mut readings[index];
            let sensor = self.by_channel.get_mut(channel).expect("the sensor was just diagnosed");
            // A sensor may have several readings in this batch. Only the last one's jump is known to be shared by its
            // group.
            let is_shared = sensor.diagnosis.is_suspect(reading.value)
                && sensor.jump().is_some_and(|jump| shared_jumps.contains(&jump));

            let verdict = if is_shared { sensor.diagnosis.share_jump() } else { Some(spike) };
            if let Some(verdict) = verdict {
                mark_faulty(reading, &verdict);
            }
        }
    }

    /// The groups and directions in which most sensors have just jumped.
    fn shared_jumps(&self, now: Mono) -> Vec<Jump> {
        let reporting = self.by_channel.values().filter(|sensor| sensor.is_reporting(now));
        let mut counts: BTreeMap<Jump, usize> = BTreeMap::new();
        for jump in reporting.filter_map(|sensor| sensor.jump()) {
            *counts.entry(jump).or_default() += 1;
        }

        counts.into_iter().filter(|(jump, count)| 2 * count > jump.group_size).map(|(jump, _)| jump).collect()
    }

    /// The models to persist: those of reporting sensors, and the restored ones that are still unused.
    fn models(&self) -> BTreeMap<Channel, SensorModel> {
        self.by_channel
            .iter()
            .filter_map(|(channel, sensor)| Some((channel.clone(), sensor.diagnosis.learned()?)))
            .chain(self.restored.clone())
            .collect()
    }
}

/// A suspect jump within a group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Jump {
    group: u64,
    group_size: usize,
    is_up: bool,
}

impl Setup {
    fn observation<'a>(&self, channel: &'a Channel, reading: &'a Reading, value: f64, now: Now) -> Observation<'a> {
        Observation {
            channel: channel.as_str(),
            kind: self.kind,
            unit: reading.unit.as_deref(),
            value,
            time: reading.time,
            arrived: now.wall,
        }
    }
}

impl Sensor {
    /// Whether [`Sensor::observe`] is all that this reading needs.
    fn is_set_up_for(&self, reading: &Reading) -> bool {
        // A battery reading also updates the sibling sensors, which `Shared::set_up_sensor` does.
        !self.setup.is_battery && !self.setup.is_excluded && self.has_unit_and_interval_of(reading)
    }

    fn has_unit_and_interval_of(&self, reading: &Reading) -> bool {
        self.diagnosis.unit() == reading.unit.as_deref() && self.setup.interval_s == reading.interval_s
    }

    /// Checks a reading against the sensor's past. A reading without an uncertainty gets the learned resolution.
    fn observe(&mut self, channel: &Channel, reading: &mut Reading, value: f64, now: Now) -> Option<Verdict> {
        self.sigma = reading.sigma.filter(|sigma| *sigma > 0.0);
        self.read_at = now.mono;

        let observation = self.setup.observation(channel, reading, value, now);
        let verdict = self.diagnosis.observe(&observation, &self.limits(), None);

        if reading.sigma.is_none() {
            reading.step = reading.step.or_else(|| self.diagnosis.step());
        }
        verdict
    }

    /// The limits of the rules, where the last reading's own uncertainty takes precedence.
    fn limits(&self) -> Limits {
        Limits { sigma: self.sigma.or(self.setup.limits.sigma), ..self.setup.limits }
    }

    fn silent_at(&self) -> Mono {
        self.read_at + Duration::from_millis(self.setup.limits.silent_after_ms)
    }

    fn is_reporting(&self, now: Mono) -> bool {
        now <= self.silent_at()
    }

    /// Its suspect jump, if it has one and belongs to a group.
    fn jump(&self) -> Option<Jump> {
        let change = self.diagnosis.suspect_jump()?;
        let (group, group_size) = self.group?;
        Some(Jump { group, group_size, is_up: change > 0.0 })
    }

    /// Applies a comparison, once per reading. Returns whether the lasting fault has changed.
    fn compare(&mut self, comparison: Option<Comparison>) -> bool {
        if let Some(comparison) = comparison
            && self.last_compared != Some(comparison.time)
        {
            self.last_compared = Some(comparison.time);
            self.group = Some(comparison.group);
            self.diagnosis.compare(&comparison, &self.limits());
        }

        let before = self.fault;
        self.fault = self.diagnosis.lasting_fault();
        self.fault != before
    }
}

impl Shared {
    fn sensors(&self) -> MutexGuard<'_, Sensors> {
        self.sensors.lock()
    }

    fn levels(&self) -> MutexGuard<'_, Levels> {
        self.levels.lock()
    }

    /// Sets all sensors up again if the rules have changed since the last batch.
    fn apply_rules(&self, sensors: &mut Sensors, rules: &Arc<Rules>) {
        let before = sensors.rules.replace(rules.clone());
        if before.is_some_and(|before| !Arc::ptr_eq(&before, rules)) {
            for (channel, sensor) in &mut sensors.by_channel {
                sensor.setup = self.setup(channel, sensor.diagnosis.unit(), sensor.setup.interval_s);
                sensors.reporting_until = sensors.reporting_until.max(sensor.silent_at());
            }
        }
    }

    /// Drops the sensors whose channels the node has dropped, since they were forgotten or not written for long.
    async fn drop_gone(&self) -> Result<(), AskError> {
        let removals = self.node.inspect(|node, _| node.replica().removals()).await?;
        let channels: Vec<Channel> = {
            let mut sensors = self.sensors();
            // None can have gone unless the node has removed an entry, or has not had the channel of a sensor yet.
            if sensors.checked_removals.replace(removals) == Some(removals) && sensors.grace_until.is_empty() {
                return Ok(());
            }
            sensors.by_channel.keys().chain(sensors.restored.keys()).cloned().collect()
        };
        let gone: BTreeSet<Channel> = self
            .node
            .inspect(move |node, _| channels.into_iter().filter(|channel| is_gone(node, channel)).collect())
            .await?;

        // A restored sensor's grace ends when its channel appears, or its time is up.
        let now = self.node.clock().now().mono;
        let sensors = &mut *self.sensors();
        sensors.grace_until.retain(|channel, until| gone.contains(channel) && now < *until);

        for channel in gone.iter().filter(|channel| !sensors.grace_until.contains_key(*channel)) {
            let was_compared = sensors.by_channel.remove(channel).is_some_and(|sensor| sensor.last_compared.is_some());
            let was_restored = sensors.restored.remove(channel).is_some();
            sensors.has_changes |= was_restored || was_compared;
            self.levels().remove(&self.node.params().node, channel);
        }
        Ok(())
    }

    /// False if all sensors have fallen silent. The comparison task must then end.
    fn continues_comparing(&self) -> bool {
        let now = self.node.clock().now().mono;
        let mut sensors = self.sensors();

        // Cleared under the same lock, so that the next reading starts a new task.
        sensors.is_comparison_running = now <= sensors.reporting_until && !sensors.by_channel.is_empty();
        sensors.is_comparison_running
    }

    /// Compares each reporting sensor that has peers with them, and updates its diagnosis.
    async fn compare(&self) -> Result<(), AskError> {
        let drift_after_ms = self.config.drift_after.as_millis() as u64;
        let mono = self.node.clock().now().mono;
        let comparisons = self.fuser.with_changed_groups(|groups, last_revision, now| {
            // A reading is compared only once, so a group without a new one has nothing to say.
            let own = groups.sensors_sharing_a_group(&self.node.params().node, last_revision).into_iter();
            let with_peers: Vec<_> = own
                .filter(|sensor| Levels::has_peers(groups, sensor))
                .filter_map(|sensor| self.with_unit(sensor, mono))
                .collect();
            let comparisons = self.levels().compare(groups, &with_peers, drift_after_ms, now);
            with_peers.into_iter().zip(comparisons)
        });
        let comparisons = comparisons.await?;

        let sensors = &mut *self.sensors();
        for ((compared, _unit), comparison) in comparisons {
            if let Some(sensor) = sensors.by_channel.get_mut(&compared.channel) {
                sensors.has_changes |= sensor.compare(comparison);
            }
        }
        Ok(())
    }

    /// Pairs a sensor with its unit. `None` unless the sensor is under diagnosis, and reporting.
    fn with_unit(&self, sensor: &partial::Sensor, now: Mono) -> Option<(partial::Sensor, Option<String>)> {
        let sensors = self.sensors();
        let known = sensors.by_channel.get(&sensor.channel).filter(|known| known.is_reporting(now))?;
        Some((sensor.clone(), known.diagnosis.unit().map(str::to_owned)))
    }

    /// Persists the learned state if `is_due`, which gets the store and whether there are unsaved changes.
    async fn save_if(&self, is_due: impl FnOnce(&Store, bool) -> bool) {
        let Some(store) = &self.store else { return };
        let mut store = store.lock().await;

        let models = {
            let mut sensors = self.sensors();
            if !is_due(&store, sensors.has_changes) {
                return;
            }
            sensors.has_changes = false;
            sensors.models()
        };
        let levels = self.levels().clone();

        store.write(Saved { sensors: models, levels }, self.node.clock().now().mono).await;
    }

    /// Sets up a sensor for its first reading, a changed unit or interval, or a battery reading.
    fn set_up_sensor<'a>(
        &self,
        sensors: &'a mut Sensors,
        channel: &Channel,
        reading: &Reading,
        value: f64,
        now: Now,
    ) -> &'a mut Sensor {
        let setup = match sensors.by_channel.get(channel) {
            Some(sensor) if sensor.has_unit_and_interval_of(reading) => sensor.setup,
            _ => self.setup(channel, reading.unit.as_deref(), reading.interval_s),
        };
        if setup.is_battery {
            note_battery(&mut sensors.by_channel, channel, reading, value < self.config.battery_min);
        }

        let first = setup.observation(channel, reading, value, now);
        let sensor = sensors.by_channel.entry(channel.clone()).or_insert_with(|| {
            sensors.checked_removals = None;
            let diagnosis = match sensors.restored.remove(channel) {
                Some(model) => Diagnosis::resume(&first, model),
                None => Diagnosis::new(&first),
            };
            let fault = diagnosis.lasting_fault();
            Box::new(Sensor {
                diagnosis,
                sigma: None,
                setup,
                read_at: now.mono,
                last_compared: None,
                group: None,
                fault,
            })
        });
        sensor.setup = setup;
        sensor
    }

    /// Derives a sensor's kind and limits from the current rules.
    #[inline(never)]
    fn setup(&self, channel: &Channel, unit: Option<&str>, interval_s: Option<u32>) -> Setup {
        let params = self.node.params();
        let rules = self.node.rules().get();

        let rule = rules.sensor(&params.region, &params.node, channel);
        let limits = Limits {
            sigma: rule.and_then(|rule| rule.sigma),
            spread: rule.and_then(|rule| rule.spread).unwrap_or(0.0),
            min: rule.and_then(|rule| rule.min),
            max: rule.and_then(|rule| rule.max),
            drift_after_ms: self.config.drift_after.as_millis() as u64,
            silent_after_ms: rules.ttl_of(&params.region, &params.node, channel, interval_s).saturating_mul(3),
        };

        let is_battery = self.config.battery_min > 0.0 && quantity(channel) == self.config.battery_quantity;
        Setup {
            kind: rules.kind(&params.region, &params.node, channel, unit),
            limits,
            is_battery,
            is_excluded: rules.excludes(channel),
            interval_s,
        }
    }
}

/// Whether the node has no reading of this local channel.
fn is_gone(node: &Node, channel: &Channel) -> bool {
    node.replica().get(&Key::new(node.params().node.clone(), channel.clone())).is_none()
}

/// Propagates a battery's low-voltage state to its sibling sensors.
fn note_battery(sensors: &mut BTreeMap<Channel, Box<Sensor>>, battery: &Channel, reading: &Reading, is_low: bool) {
    let name = battery.as_str();
    let parent = &name[..name.rfind('/').map_or(0, |slash| slash + 1)];

    // Channels with the same parent path are contiguous, interleaved with those of nested paths.
    for (channel, sensor) in sensors.range_mut::<str, _>((Bound::Included(parent), Bound::Unbounded)) {
        let Some(rest) = channel.as_str().strip_prefix(parent) else { break };
        let is_sibling = channel != battery && !rest.contains('/');
        if is_sibling {
            sensor.diagnosis.note_battery(reading.time, is_low);
        }
    }
}

/// Makes a reading uncertain, with the verdict as its note. The note starts with the fault's name, which estimates use
/// as the reason for rejecting the reading.
fn mark_faulty(reading: &mut Reading, verdict: &Verdict) {
    let mut note = Note::Diagnosed(verdict.fault, &verdict.why).to_string();
    while note.len() > NOTE_BYTES_MAX {
        note.pop();
    }

    reading.quality = Quality::Uncertain;
    reading.note = Some(note);
}

#[cfg(test)]
mod tests {
    use super::*;

    use sensorctl_core::interface::event::{Ack, Command, Reply};
    use sensorctl_core::interface::params::Params;
    use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
    use sensorctl_runtime::clock::Clock;
    use sensorctl_runtime::runner;
    use sensorctl_runtime::runner::Start;
    use sensorctl_runtime::storage::Storage;
    use sensorctl_runtime::transport::{Listener, listen};
    use sensorctl_values::id::{NodeId, RegionId};
    use sensorctl_values::time::Wall;

    const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

    const SECOND: Duration = Duration::from_secs(1);

    /// A gateway without sources, alone in its cluster.
    async fn node(groups: &[GroupRule]) -> NodeHandle {
        let tcp = listen("peer", "127.0.0.1:0").await.unwrap();
        let (node, region) = (NodeId::new("gw-1").unwrap(), RegionId::new("main").unwrap());
        let addr = tcp.local_addr().unwrap().to_string().as_str().into();
        let mut params = Params::new("lab", node.clone(), region.clone(), addr);
        let fusion = FusionParams { groups: groups.to_vec(), ..FusionParams::default() };
        params.fusion = Rules::new(fusion).unwrap();
        params.initial_voters = BTreeMap::from([(region, vec![node])]);

        let listener = Listener { tcp: Some(tcp), memory: None };
        let (clock, opened) = (Clock::default(), Storage::in_memory());
        let (node, _) = runner::start(Start {
            params,
            clock,
            listener,
            keyring: None,
            opened,
            history: None,
            seed: 1,
            notifier: None,
            observer: None,
        });

        crate::test_poll::until(async || node.view().await.unwrap().cluster).await;
        node
    }

    fn reading(name: &str, value: f64, unit: &str, at: Wall) -> (Channel, Reading) {
        let unit = Some(unit.to_owned()).filter(|unit| !unit.is_empty());
        (Channel::new(name).unwrap(), Reading { unit, ..Reading::new(value, at) })
    }

    async fn put(node: &NodeHandle, values: &[(&str, f64, &str)]) {
        let now = node.clock().now().wall;
        let readings = values.iter().map(|(name, value, unit)| reading(name, *value, unit, now)).collect();
        let reply = node.ask(Command::Put { readings, ack: Ack::Memory }, ANSWER_TIMEOUT).await.unwrap();
        assert!(matches!(reply, Reply::Put { .. }), "{reply:?}");
    }

    #[tokio::test]
    async fn a_reading_is_diagnosed_without_waiting_for_the_node() {
        let node = node(&[]).await;
        let diagnoser = Diagnoser::new(node.clone(), Fuser::new(node.clone(), 0.0), FusionConfig::default());
        node.stop().await;

        let now = node.clock().now().wall;
        let mut readings = vec![reading("a/temp", 20.0, "°C", now), reading("b/temp", -127.0, "°C", now)];
        diagnoser.mark(&mut readings);

        assert!(readings[0].1.quality.is_good());
        assert!(diagnoser.0.sensors().by_channel.contains_key(&readings[0].0));
        let note = readings[1].1.note.as_deref().unwrap();
        assert_eq!(note, "range: -127 °C means that nothing was measured: a DS18B20 that does not answer");
    }

    #[tokio::test]
    async fn a_jump_keeps_the_note_of_a_bridges_cache() {
        let node = node(&[]).await;
        let diagnoser = Diagnoser::new(node.clone(), Fuser::new(node.clone(), 0.0), FusionConfig::default());
        let began = node.clock().now().wall;
        let note_after = |name: &str, ms: u32, value: f64, note: Option<&str>| {
            let mut readings = [reading(name, value, "%", began + Duration::from_millis(ms.into()))];
            readings[0].1.note = note.map(str::to_owned);
            diagnoser.mark(&mut readings);
            readings[0].1.note.take()
        };

        let cached = sensorctl_values::reading::note::CACHED;
        for (name, note, expected) in [("a/humidity", None, "spike"), ("b/humidity", Some(cached), cached)] {
            for i in 0..40 {
                assert_eq!(note_after(name, i, 50.0 + 0.1 * f64::from(i % 2), None), None);
            }
            assert!(note_after(name, 40, 95.0, note).unwrap().starts_with(expected));
        }
        node.stop().await;
    }

    #[tokio::test]
    async fn a_jump_that_most_of_a_group_share_is_not_marked() {
        let bath = GroupRule { name: "bath".into(), channels: vec!["*/humidity".into()], ..GroupRule::default() };
        let node = node(&[bath]).await;
        let diagnoser = Diagnoser::new(node.clone(), Fuser::new(node.clone(), 0.0), FusionConfig::default());
        let (names, began) = (["a/humidity", "b/humidity", "c/humidity"], node.clock().now().wall);
        put(&node, &names.map(|name| (name, 50.0, "%"))).await;
        let marked = |ms: u32, values: [f64; 3]| {
            let at = began + Duration::from_millis(ms.into());
            let mut readings = [0, 1, 2].map(|i| reading(names[i], values[i], "%", at));
            diagnoser.mark(&mut readings);
            readings.map(|(_, reading)| !reading.quality.is_good())
        };

        for i in 0..40 {
            assert_eq!(marked(i, [50.0 + 0.1 * f64::from(i % 2); 3]), [false; 3]);
        }
        diagnoser.0.compare().await.unwrap();

        assert_eq!(marked(40, [70.0, 71.0, 69.5]), [false; 3]);
        assert_eq!(marked(41, [70.1, 71.1, 95.0]), [false, false, true]);
        node.stop().await;
    }

    #[tokio::test]
    async fn a_sensor_is_dropped_once_its_channel_is_forgotten_and_the_others_stay() {
        let node = node(&[]).await;
        let diagnoser = Diagnoser::new(node.clone(), Fuser::new(node.clone(), 0.0), FusionConfig::default());
        let names = ["a/temp", "b/temp"];
        put(&node, &names.map(|name| (name, 20.0, "°C"))).await;
        diagnoser.mark(&mut names.map(|name| reading(name, 20.0, "°C", node.clock().now().wall)));
        diagnoser.drop_gone().await;
        assert_eq!(diagnoser.0.sensors().by_channel.len(), 2);

        let key = Key::new(node.params().node.clone(), Channel::new("a/temp").unwrap());
        node.ask(Command::ForgetChannels { keys: vec![key] }, ANSWER_TIMEOUT).await.unwrap();
        diagnoser.drop_gone().await;

        assert_eq!(Vec::from_iter(diagnoser.0.sensors().by_channel.keys().map(Channel::to_string)), ["b/temp"]);
        node.stop().await;
    }

    #[tokio::test]
    async fn a_low_battery_affects_the_sensors_with_its_prefix() {
        let node = node(&[]).await;
        let (now, config) = (node.clock().now().wall, FusionConfig { battery_min: 2.4, ..FusionConfig::default() });
        for prefix in ["", "a/", "a/b/"] {
            let diagnoser = Diagnoser::new(node.clone(), Fuser::new(node.clone(), 0.0), config.clone());
            diagnoser.mark(&mut ["temp", "a/temp", "a/b/temp", "ab/temp"].map(|name| reading(name, 20.0, "°C", now)));
            let (voltage, low) = reading(&format!("{prefix}{}", config.battery_quantity), 2.0, "V", now);
            diagnoser.mark(&mut vec![(voltage, low); 50]);
            let faults = diagnoser.standing().into_iter().filter(|fault| fault.verdict.fault.as_str() == "battery");
            assert_eq!(faults.map(|fault| fault.channel.to_string()).collect::<Vec<_>>(), [format!("{prefix}temp")]);
        }
        node.stop().await;
    }

    #[tokio::test]
    async fn a_sensor_without_sigma_reports_its_resolution() {
        let node = node(&[]).await;
        let diagnoser = Diagnoser::new(node.clone(), Fuser::new(node.clone(), 0.0), FusionConfig::default());
        let now = node.clock().now().wall;
        let reported = |sigma: Option<f64>| {
            let name = if sigma.is_some() { "a/temp" } else { "b/temp" };
            let values = [21.0, 21.0625, 21.125, 21.0625, 21.0625];
            let mut readings: Vec<_> =
                (1..).zip(values).map(|(s, v)| reading(name, v, "°C", now + SECOND * s)).collect();
            for (_, reading) in &mut readings {
                reading.sigma = sigma;
            }
            diagnoser.mark(&mut readings);
            readings.last().unwrap().1.step
        };

        assert_eq!((reported(None), reported(Some(0.5))), (Some(0.0625), None));
        node.stop().await;
    }
}
