//! Diagnosis of this gateway's own sensors: their readings are judged on their way in, and those of a faulty one marked.
//!
//! A sensor is judged by its own past and by its peers, the sensors that measure the same. What the peers say is estimated
//! beside the readings, every two seconds and once for each group of sensors, so that no reading waits for it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use tokio::time::MissedTickBehavior;

use crate::config::fusion::FusionConfig;
use crate::fusion::Fuser;
use crate::offload::offload;
use sensorctl_core::fusion::diagnosis::{Diagnosis, Limits, Observation, Peers, Verdict};
use sensorctl_core::fusion::groups::quantity;
use sensorctl_core::fusion::kind::Kind;
use sensorctl_core::fusion::params::Rules;
use sensorctl_core::id::Channel;
use sensorctl_core::node::Node;
use sensorctl_core::reading::{NOTE_BYTES_MAX, Quality, Reading};
use sensorctl_core::state::entry::Key;
use sensorctl_core::time::{Mono, Now};
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_runtime::task;
use sensorctl_runtime::telemetry::fusion::StandingFault;

/// Time between two estimates of what the peers say.
const PEERS_INTERVAL: Duration = Duration::from_secs(2);

/// Judges readings of own sensors. Cheap to clone.
#[derive(Clone)]
pub struct Diagnoser(Arc<Shared>);

struct Shared {
    node: NodeHandle,
    fuser: Fuser,
    config: FusionConfig,
    sensors: Mutex<Sensors>,
}

#[derive(Default)]
struct Sensors {
    by_channel: BTreeMap<Channel, Sensor>,
    /// Whether a task estimates what the peers say.
    peers_are_asked: bool,
    /// The rules by which the sensors were set up.
    rules: Option<Arc<Rules>>,
}

struct Sensor {
    diagnosis: Diagnosis,
    limits: Limits,
    /// What rules, name and unit say of it.
    setup: Setup,
    /// When its last reading came.
    read_at: Mono,
    /// What its peers say, if there are enough of them.
    peers: Option<Peers>,
}

/// Kind and limits of a sensor. They are kept between readings, since they change only with its unit and the rules.
#[derive(Clone, Copy)]
struct Setup {
    kind: Kind,
    /// The limits for readings that state no uncertainty of their own.
    limits: Limits,
    is_battery: bool,
}

impl Diagnoser {
    /// Judges the sensors of `node`.
    pub fn new(node: NodeHandle, fuser: Fuser, config: FusionConfig) -> Self {
        Self(Arc::new(Shared { node, fuser, config, sensors: Mutex::default() }))
    }

    /// Takes the good quality from readings of faulty sensors, whose notes say why; and says in which steps sensors
    /// measure that state no uncertainty.
    pub fn mark(&self, readings: &mut [(Channel, Reading)]) {
        if !self.0.config.diagnose {
            return;
        }
        let rules = self.0.node.rules().get();
        let excludes = |channel: &Channel| channel.is_system() || rules.excludes(channel);
        let now = self.0.node.clock().now();
        let mut sensors = self.0.sensors();
        if sensors.rules.replace(rules.clone()).is_some_and(|before| !Arc::ptr_eq(&before, &rules)) {
            for (channel, sensor) in &mut sensors.by_channel {
                sensor.setup = self.0.setup(channel, sensor.diagnosis.unit());
            }
        }
        for (channel, reading) in readings {
            let Some(value) = reading.value.filter(|_| reading.quality.is_good() && !excludes(channel)) else {
                continue;
            };
            if let Some(verdict) = self.0.judge(&mut sensors.by_channel, channel, reading, value, now) {
                reading.quality = Quality::Uncertain;
                reading.note = Some(note(&verdict));
            }
            if !sensors.peers_are_asked {
                sensors.peers_are_asked = true;
                task::spawn(ask_peers(Arc::downgrade(&self.0)));
            }
        }
    }

    /// Drops the sensors whose channels the node has dropped.
    pub async fn drop_gone(&self) {
        // A node that has stopped has dropped none.
        let _ = self.0.drop_gone().await;
    }

    /// The faults that stand, by channel.
    pub fn standing(&self) -> Vec<StandingFault> {
        let now = self.0.node.clock().now().wall;
        let mut sensors = self.0.sensors();
        let stands = sensors.by_channel.iter_mut().filter_map(|(channel, sensor)| {
            sensor.diagnosis.look(now, &sensor.limits);
            Some(StandingFault { channel: channel.clone(), verdict: sensor.diagnosis.standing()? })
        });
        stands.collect()
    }
}

/// Estimates what the peers say until every sensor has fallen silent; the next reading starts it again.
async fn ask_peers(shared: Weak<Shared>) {
    let mut ticks = tokio::time::interval(PEERS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(shared) = shared.upgrade() else { return };
        // A node that has stopped answers nobody, and is sent no readings either.
        if shared.drop_gone().await.is_err() {
            return;
        }
        let Some(heard) = shared.heard() else { return };
        let fuser = shared.fuser.clone();
        let (Ok(peers), heard) = offload(async move { (fuser.peers_of(&heard).await, heard) }).await else { return };
        let mut sensors = shared.sensors();
        for ((channel, _), peers) in heard.iter().zip(peers) {
            if let Some(sensor) = sensors.by_channel.get_mut(channel) {
                sensor.peers = peers;
            }
        }
    }
}

impl Shared {
    fn sensors(&self) -> MutexGuard<'_, Sensors> {
        self.sensors.lock().expect("no holder panics")
    }

    /// Drops the sensors whose channels the node has dropped, since they were forgotten or not written for long.
    async fn drop_gone(&self) -> Result<(), AskError> {
        let channels: Vec<Channel> = self.sensors().by_channel.keys().cloned().collect();
        let is_gone = |node: &Node, channel: &Channel| {
            node.replica().get(&Key::new(node.params().node.clone(), channel.clone())).is_none()
        };
        let gone = move |node: &Node, _| channels.into_iter().filter(|c| is_gone(node, c)).collect::<Vec<_>>();
        let gone = self.node.inspect(gone).await?;
        let mut sensors = self.sensors();
        gone.iter().for_each(|channel| drop(sensors.by_channel.remove(channel)));
        Ok(())
    }

    /// The sensors that have not fallen silent, with their units. Without any, the task that asks ends.
    fn heard(&self) -> Option<Vec<(Channel, Option<String>)>> {
        let now = self.node.clock().now().mono;
        let mut sensors = self.sensors();
        let is_heard =
            |sensor: &Sensor| now.since(sensor.read_at).as_millis() <= u128::from(sensor.limits.silent_after_ms);
        let heard = sensors.by_channel.iter().filter(|(_, sensor)| is_heard(sensor));
        let unit = |sensor: &Sensor| sensor.diagnosis.unit().map(str::to_owned);
        let heard: Vec<_> = heard.map(|(channel, sensor)| (channel.clone(), unit(sensor))).collect();
        sensors.peers_are_asked = !heard.is_empty();
        sensors.peers_are_asked.then_some(heard)
    }

    fn judge(
        &self,
        sensors: &mut BTreeMap<Channel, Sensor>,
        channel: &Channel,
        reading: &mut Reading,
        value: f64,
        now: Now,
    ) -> Option<Verdict> {
        let known = sensors.get(channel).filter(|sensor| sensor.diagnosis.unit() == reading.unit.as_deref());
        let setup = known.map_or_else(|| self.setup(channel, reading.unit.as_deref()), |sensor| sensor.setup);
        if setup.is_battery {
            note_battery(sensors, channel, reading, value < self.config.battery_min);
        }
        let limits =
            Limits { sigma: reading.sigma.filter(|sigma| *sigma > 0.0).or(setup.limits.sigma), ..setup.limits };
        let heard = Observation {
            channel: channel.as_str(),
            kind: setup.kind,
            unit: reading.unit.as_deref(),
            value,
            time: reading.time,
            arrived: now.wall,
        };
        let sensor = sensors.entry(channel.clone()).or_insert_with(|| {
            let diagnosis = Diagnosis::new(&heard);
            Sensor { diagnosis, limits, setup, read_at: now.mono, peers: None }
        });
        (sensor.limits, sensor.setup, sensor.read_at) = (limits, setup, now.mono);
        let verdict = sensor.diagnosis.observe(&heard, &limits, sensor.peers);
        if reading.sigma.is_none() {
            reading.step = reading.step.or_else(|| sensor.diagnosis.step());
        }
        verdict
    }

    #[inline(never)]
    fn setup(&self, channel: &Channel, unit: Option<&str>) -> Setup {
        let (params, rules) = (self.node.params(), self.node.rules().get());
        let known = rules.sensor(&params.region, &params.node, channel);
        let limits = Limits {
            sigma: known.and_then(|rule| rule.sigma),
            spread: known.and_then(|rule| rule.spread).unwrap_or(0.0),
            min: known.and_then(|rule| rule.min),
            max: known.and_then(|rule| rule.max),
            drift_after_ms: self.config.drift_after.as_millis() as u64,
            silent_after_ms: rules.params().ttl_ms.saturating_mul(3),
        };
        let is_battery = self.config.battery_min > 0.0 && quantity(channel) == self.config.battery_quantity;
        Setup { kind: rules.kind(&params.region, &params.node, channel, unit), limits, is_battery }
    }
}

/// Tells the sensors beside a battery's voltage whether that is low.
fn note_battery(sensors: &mut BTreeMap<Channel, Sensor>, voltage: &Channel, reading: &Reading, is_low: bool) {
    let place = &voltage.as_str()[..voltage.as_str().rfind('/').map_or(0, |slash| slash + 1)];
    // The channels of a place stand together, among those of the places within it.
    let within = sensors.range_mut::<str, _>((Bound::Included(place), Bound::Unbounded));
    let within = within.take_while(|(other, _)| other.as_str().starts_with(place));
    for (_, sensor) in within.filter(|(other, _)| *other != voltage && !other.as_str()[place.len()..].contains('/')) {
        sensor.diagnosis.note_battery(reading.time, is_low);
    }
}

/// The fault's word first: estimates give it as the reason why they do not use a reading.
fn note(verdict: &Verdict) -> String {
    let mut note = format!("{}: {}", verdict.fault.as_str(), verdict.why);
    while note.len() > NOTE_BYTES_MAX {
        note.pop();
    }
    note
}

#[cfg(test)]
mod tests {
    use super::*;

    use sensorctl_core::event::{Ack, Command, Reply};
    use sensorctl_core::fusion::params::{FusionParams, GroupRule, Rules};
    use sensorctl_core::id::{NodeId, RegionId};
    use sensorctl_core::params::Params;
    use sensorctl_core::time::Wall;
    use sensorctl_runtime::clock::Clock;
    use sensorctl_runtime::runner;
    use sensorctl_runtime::runner::Start;
    use sensorctl_runtime::storage::Storage;
    use sensorctl_runtime::transport::{Listener, listen};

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
        while node.view().await.unwrap().cluster.is_none() {
            tokio::task::yield_now().await;
        }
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
    async fn sensors_of_one_group_are_told_of_their_peers_each_in_its_own_unit() {
        let rooms = GroupRule { name: "rooms".into(), channels: vec!["*/temp".into()], ..GroupRule::default() };
        let node = node(&[rooms]).await;
        let fuser = Fuser::new(node.clone(), 0.0);
        put(&node, &[("a/temp", 20.0, "°C"), ("b/temp", 68.36, "°F"), ("c/temp", 19.8, "°C"), ("d/temp", 20.1, "°C")])
            .await;
        put(&node, &[("a/wind", 3.0, "m/s")]).await;
        let own = [("a/temp", "°C"), ("b/temp", "°F"), ("a/wind", "m/s"), ("e/temp", "°C")];
        let own = own.map(|(name, unit)| (Channel::new(name).unwrap(), Some(unit.to_owned())));
        let peers = fuser.peers_of(&own).await.unwrap();
        assert!(peers[0].is_some_and(|peers| (peers.value - 20.0).abs() < 0.2), "{peers:?}");
        assert!(peers[1].is_some_and(|peers| (peers.value - 68.0).abs() < 0.4), "{peers:?}");
        assert_eq!((peers[2], peers[3]), (None, None), "one wind alone, and one that never spoke");
        node.stop().await;
    }

    #[tokio::test]
    async fn a_reading_is_judged_without_an_answer_of_the_node() {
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
    async fn a_low_battery_concerns_the_sensors_of_its_own_place() {
        let node = node(&[]).await;
        let (now, config) = (node.clock().now().wall, FusionConfig { battery_min: 2.4, ..FusionConfig::default() });
        for place in ["", "a/", "a/b/"] {
            let diagnoser = Diagnoser::new(node.clone(), Fuser::new(node.clone(), 0.0), config.clone());
            diagnoser.mark(&mut ["temp", "a/temp", "a/b/temp", "ab/temp"].map(|name| reading(name, 20.0, "°C", now)));
            let (voltage, low) = reading(&format!("{place}{}", config.battery_quantity), 2.0, "V", now);
            diagnoser.mark(&mut vec![(voltage, low); 50]);
            let faults = diagnoser.standing().into_iter().filter(|fault| fault.verdict.fault.as_str() == "battery");
            assert_eq!(faults.map(|fault| fault.channel.to_string()).collect::<Vec<_>>(), [format!("{place}temp")]);
        }
        node.stop().await;
    }

    #[tokio::test]
    async fn a_sensor_that_states_no_uncertainty_says_in_which_steps_it_measures() {
        let node = node(&[]).await;
        let diagnoser = Diagnoser::new(node.clone(), Fuser::new(node.clone(), 0.0), FusionConfig::default());
        let now = node.clock().now().wall;
        let said = |sigma: Option<f64>| {
            let name = if sigma.is_some() { "a/temp" } else { "b/temp" };
            let values = [21.0, 21.0625, 21.125, 21.0625, 21.0625];
            let mut readings: Vec<_> =
                (1..).zip(values).map(|(s, v)| reading(name, v, "°C", now + SECOND * s)).collect();
            readings.iter_mut().for_each(|(_, reading)| reading.sigma = sigma);
            diagnoser.mark(&mut readings);
            readings.last().unwrap().1.step
        };
        assert_eq!((said(None), said(Some(0.5))), (Some(0.0625), None));
        node.stop().await;
    }
}
