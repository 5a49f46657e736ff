//! What devices and their bridges announce once, and leave out of their messages: Home Assistant's discovery, Homie's
//! attributes, zigbee2mqtt's list of devices, Tasmota's discovery, and the unit of a Shelly H&T.

mod home_assistant;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::description::{meaning_of, stated_interval};
use crate::profile::{Content, Envelope, Origin, Profiles, Transport};
use crate::{Readings, path, payload, text, topics};
use sensorctl_fusion::groups::{is_meant, quantity};
use sensorctl_values::id::Channel;
use sensorctl_values::reading::{Meaning, Reading, SeriesKind, UNIT_BYTES_MAX};
use sensorctl_values::time::Wall;

/// Where zigbee2mqtt lists its devices, and where ESPHome and others tell Home Assistant of each sensor.
pub const TOPICS: [&str; 2] = ["zigbee2mqtt/bridge/devices", "homeassistant/sensor/+/+/config"];
/// The other topic patterns of Home Assistant's discovery, and those of Tasmota's.
pub const MORE_TOPICS: [&str; 7] = [
    "homeassistant/sensor/+/config",
    "homeassistant/binary_sensor/+/config",
    "homeassistant/binary_sensor/+/+/config",
    "homeassistant/device/+/config",
    "homeassistant/device/+/+/config",
    "tasmota/discovery/+/config",
    "tasmota/discovery/+/sensors",
];
/// Maximum nesting depth of feature lists.
const DEPTH_MAX: usize = 4;
/// Sensors and topics that are remembered.
const ENTRIES_MAX: usize = 50_000;
/// The interval that is assumed for a device in deep sleep, which does not announce its own.
const SLEEP_INTERVAL: Duration = Duration::from_secs(3600);
/// Values that have the class `temperature` for their unit only. No announcement tells them from a thermometer's.
const NO_TEMPERATURES: [&str; 9] = [
    "dewpoint",
    "windchill",
    "humidex",
    "heatindex",
    "apparent",
    "feelslike",
    "setpoint",
    "target",
    "temperatureinput",
];

/// What was announced. A source stores it, since devices may say it only once.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Announced {
    /// The profiles that read the messages.
    #[serde(skip)]
    pub profiles: Profiles,
    /// The topic filters of the source.
    #[serde(skip)]
    pub filters: Vec<String>,
    sensors: BTreeMap<Channel, Details>,
    state_topics: BTreeSet<String>,
    /// The channel prefixes of the announced Zigbee devices.
    #[serde(skip)]
    bridged: BTreeSet<String>,
    /// The topics whose fields were announced, and whether all of those announcements were understood.
    listed_topics: BTreeMap<String, bool>,
    /// The devices that disconnect between their reports.
    sleepers: BTreeSet<String>,
    /// The intervals of those that a profile has recognized by one of their messages.
    sleep_intervals: BTreeMap<String, Duration>,
    /// The last retained value of each sensor that reports changes.
    retained: BTreeMap<Channel, Option<f64>>,
    /// The last message on each availability topic.
    #[serde(skip)]
    availability: BTreeMap<String, Value>,
    availability_topics: BTreeSet<String>,
    /// The topic of each Zigbee device and each Tasmota, by its address.
    addresses: BTreeMap<String, String>,
    /// Former topics of Zigbee devices, until the caller takes them.
    #[serde(skip)]
    pub abandoned: Vec<String>,
    #[serde(skip)]
    is_changed: bool,
}

/// One sensor.
struct Announcement {
    topic: String,
    /// A sample message with a number at the position of the sensor's value.
    message: Value,
    details: Details,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Details {
    #[serde(default)]
    topic: String,
    unit: Option<String>,
    quantity: Option<String>,
    interval: Option<Duration>,
    kind: Option<SeriesKind>,
    meaning: Option<Meaning>,
    /// Absent if the announcement does not say.
    role: Option<Role>,
    availability: Vec<AvailabilityTopic>,
    /// Whether the sensor is offline only if all its availability topics say so.
    needs_one_online: bool,
}

/// What a value is to its device.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Role {
    Sensor,
    /// The state of something that the user operates, such as a switch or a setpoint.
    Control,
    Setting,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct AvailabilityTopic {
    topic: String,
    /// The path of the state within the topic's messages.
    path: String,
    offline: String,
    /// The words that a template makes of a true and of a false state.
    #[serde(default)]
    words: Option<[String; 2]>,
}

/// What an announced availability topic reports as offline.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Offline {
    Device,
    Bridge,
}

impl Details {
    /// Several announcements may describe one field, some of them with little more than its unit.
    fn merged_with(self, before: Self) -> Self {
        let unit = self.unit.clone().or(before.unit.clone());
        let meaning = self.meaning.or(before.meaning);
        match (self.role, before.role) {
            (None, _) | (Some(Role::Control), Some(Role::Sensor)) => {
                Self { topic: self.topic, unit, meaning, ..before }
            }
            _ => Self { unit, meaning, quantity: self.quantity.or(before.quantity), ..self },
        }
    }

    /// What the field of this name measures. The class of anything but a sensor says only which unit it has.
    fn quantity_of(&self, name: &str) -> Option<String> {
        if matches!(self.role, Some(Role::Control | Role::Setting)) {
            // Without a quantity, rooms would take it by its name.
            let is_like_climate = ["temperature", "humidity", "co2"].iter().any(|climate| is_meant(climate, name));
            return is_like_climate.then(|| format!("{name}_setting"));
        }
        let class = self.quantity.as_deref()?;
        let letters = name.to_lowercase().replace(['_', '-'], "");
        let other = NO_TEMPERATURES.into_iter().find(|word| class == "temperature" && letters.contains(word));
        Some(other.unwrap_or(class).to_owned())
    }
}

impl AvailabilityTopic {
    fn reports_offline(&self, message: &Value) -> bool {
        let Some(state) = path::find(message, &self.path) else { return false };
        let word = match &self.words {
            Some([if_true, _]) if home_assistant::is_true(state) => if_true.clone(),
            Some([_, if_false]) => if_false.clone(),
            None => home_assistant::word(state),
        };
        word.eq_ignore_ascii_case(&self.offline)
    }
}

impl Announced {
    pub fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// The serialized state, if it has changed since the last call.
    pub fn take_changed(&mut self) -> Option<Vec<u8>> {
        std::mem::take(&mut self.is_changed).then(|| serde_json::to_vec(self).expect("the value serializes to JSON"))
    }

    /// Records a message if it is an announcement, and returns whether it was.
    pub fn hear(&mut self, topic: &str, payload: &[u8]) -> bool {
        // An empty message retracts an announcement, which still applies to readings that arrive later.
        let json = || serde_json::from_slice::<Value>(payload).unwrap_or_default();

        if let Some(base) = topic.strip_suffix("/bridge/devices") {
            for device in json().as_array().into_iter().flatten() {
                self.device(base, device);
            }
        } else if topic.starts_with("homeassistant/") && topic.ends_with("/config") {
            let platform = topic.split('/').nth(1).unwrap_or_default();
            for sensor in home_assistant::sensors(platform, &json()) {
                self.discovered(sensor);
            }
        } else if let Some(rest) = topic.strip_prefix("tasmota/discovery/") {
            match rest.split_once('/') {
                Some((mac, "config")) => self.tasmota(mac, &json()),
                Some((mac, "sensors")) => self.tasmota_sensors(mac, &json()["sn"]),
                _ => return false,
            }
        } else if let Some(property) = topic.strip_suffix("/$unit") {
            self.learn_unit(property, json!(0), text::decode(payload).trim());
        } else if let Some(device) = topic.strip_suffix("/$description") {
            self.homie_device(device, &json());
        } else {
            // The status of a Shelly names its unit, but does not count as an announcement.
            if let Some(device) = topic.strip_suffix("/info").filter(|device| device.starts_with("shellies/"))
                && let Some(unit @ ("C" | "F")) = json()["tmp"]["units"].as_str()
            {
                self.learn_unit(&format!("{device}/sensor/temperature"), json!(0), &format!("°{unit}"));
            }
            return false;
        }
        true
    }

    /// Gives readings the units that were announced for them.
    pub fn complete(&self, readings: &mut Readings) {
        for (channel, reading) in readings {
            self.complete_one(channel, reading);
        }
    }

    /// Adds to a reading what was announced for it.
    pub fn complete_one(&self, channel: &Channel, reading: &mut Reading) {
        let Some(details) = self.sensors.get(channel) else { return };
        reading.unit = details.unit.clone().or(reading.unit.take());
        reading.quantity = reading.quantity.take().or_else(|| details.quantity.as_deref().map(Into::into));
        reading.kind = reading.kind.or(details.kind);
        reading.meaning = details.meaning.or(reading.meaning).or(details.kind.map(meaning_of));
        reading.interval_s = details.interval.map_or(reading.interval_s, stated_interval);
    }

    /// Whether all measurements on a topic were announced.
    pub fn lists_all_of(&self, topic: &str) -> bool {
        self.listed_topics.get(topic) == Some(&true)
    }

    pub fn lists(&self, channel: &Channel) -> bool {
        self.sensors.contains_key(channel)
    }

    pub fn is_setting(&self, channel: &Channel) -> bool {
        self.sensors.get(channel).is_some_and(|details| details.role == Some(Role::Setting))
    }

    /// Whether a channel is announced, or belongs to a Zigbee device that is. Its lights and thermostats name no fields.
    pub fn covers(&self, channel: &Channel) -> bool {
        self.lists(channel)
            || channel.as_str().rsplit_once('/').is_some_and(|(device, _)| self.bridged.contains(device))
    }

    /// The announced sensors on the source's topics that have a quantity, whether they have reported or not.
    pub fn quantities(&self) -> impl Iterator<Item = (&Channel, &str)> {
        // Gateways announce what they publish themselves, and no source reads that.
        let read = self.sensors.iter().filter(|(_, Details { topic, .. })| {
            !topic.starts_with("sensorctl/")
                && self.filters.iter().any(|filter| topics::matched(filter, topic).is_some())
        });
        read.filter_map(|(channel, details)| Some((channel, details.quantity.as_deref()?)))
    }

    /// The time between the reports of a device that disconnects meanwhile.
    pub fn sleep_interval(&self, device: &str) -> Option<Duration> {
        let mut names = device.match_indices('/').map(|(end, _)| &device[..end]).chain([device]);
        let recognized = names.find_map(|name| self.sleep_intervals.get(name).copied());
        recognized.or(self.sleepers.contains(device).then_some(SLEEP_INTERVAL))
    }

    /// The interval of a sensor that is announced without an availability topic, if that means deep sleep.
    pub fn interval_without_will(&self, channel: &Channel) -> Option<Duration> {
        let details = self.sensors.get(channel).filter(|details| details.availability.is_empty())?;
        Some(details.interval.unwrap_or(SLEEP_INTERVAL))
    }

    /// Records that a device sleeps, if this message of it shows that.
    pub fn record_sleeper(&mut self, origin: &Origin<'_>) {
        let interval = origin.interval.unwrap_or(SLEEP_INTERVAL);
        if let Some(name) = &origin.sleeper
            && self.sleep_intervals.get(name).is_none_or(|known| *known < interval)
            && self.sleep_intervals.len() < ENTRIES_MAX
        {
            self.sleep_intervals.insert(name.clone(), interval);
            self.is_changed = true;
        }
    }

    /// Records a retained value, and returns whether the broker had another one before, or none.
    pub fn record_retained(&mut self, channel: &Channel, value: Option<f64>) -> bool {
        let is_new = self.retained.len() < ENTRIES_MAX && self.retained.insert(channel.clone(), value) != Some(value);
        self.is_changed |= is_new;
        is_new
    }

    pub fn is_state_topic(&self, topic: &str) -> bool {
        self.state_topics.contains(topic)
    }

    /// The topics that say whether a sensor is online.
    pub fn availability_topics(&self, channel: &Channel) -> impl Iterator<Item = &String> {
        self.sensors.get(channel).into_iter().flat_map(|details| &details.availability).map(|source| &source.topic)
    }

    /// Records a message if it is on an availability topic, and returns whether it was.
    pub fn record_availability(&mut self, topic: &str, message: &Value) -> bool {
        let is_availability = self.availability_topics.contains(topic);
        if is_availability {
            self.availability.insert(topic.to_owned(), message.clone());
        }
        is_availability
    }

    /// Whether a sensor's announced topics report it as offline. Of several topics, one that does not lie beside its
    /// state topic is its bridge's.
    pub fn offline(&self, channel: &Channel) -> Option<Offline> {
        let Details { topic, availability, needs_one_online, .. } = self.sensors.get(channel)?;
        let offline = availability
            .iter()
            .filter(|source| self.availability.get(&source.topic).is_some_and(|last| source.reports_offline(last)));
        if *needs_one_online && offline.clone().count() < availability.len() {
            return None;
        }

        let subjects = offline.map(|source| {
            let is_beside = source.topic.rsplit_once('/').is_some_and(|(device, _)| topic.starts_with(device));
            if is_beside || availability.len() == 1 { Offline::Device } else { Offline::Bridge }
        });
        subjects.min()
    }

    /// A sensor of Home Assistant's discovery.
    fn discovered(&mut self, sensor: Announcement) {
        // zigbee2mqtt has a list of its own, which includes the switches.
        let is_bridged =
            origin(&self.profiles, &sensor.topic, &sensor.message).is_some_and(|origin| origin.bridge.is_some());
        if !is_bridged {
            self.list_topic(&sensor.topic, sensor.message.is_object());
        }
        self.learn(sensor);
    }

    fn list_topic(&mut self, topic: &str, is_understood: bool) {
        let before = self.listed_topics.get(topic).copied();
        let after = is_understood && before != Some(false);
        let has_room = before.is_some() || self.listed_topics.len() < ENTRIES_MAX;
        if before != Some(after) && has_room {
            self.listed_topics.insert(topic.to_owned(), after);
            self.is_changed = true;
        }
    }

    /// A device as Tasmota describes it. `dslp` is 1 if deep sleep is configured.
    fn tasmota(&mut self, mac: &str, config: &Value) {
        let (Some(name), Some(layout)) = (config["t"].as_str(), config["ft"].as_str()) else { return };
        let prefix = config["tp"][2].as_str().unwrap_or("tele");
        let [name, layout, prefix] = [name, layout, prefix].map(|text| &text[..text.floor_char_boundary(200)]);
        let base = layout.replace("%prefix%", prefix).replace("%topic%", name);
        let topic = format!("{}/SENSOR", base.trim_end_matches('/'));
        let Some(Origin { device, .. }) = origin(&self.profiles, &topic, &json!({})) else { return };

        if self.addresses.len() < ENTRIES_MAX {
            self.addresses.insert(mac.to_owned(), topic);
        }
        self.is_changed |= if config["dslp"] == 1 {
            self.sleepers.len() < ENTRIES_MAX && self.sleepers.insert(device)
        } else {
            self.sleepers.remove(&device)
        };
    }

    /// The sensors of a Tasmota, from a copy of one of its messages. That may be old, and is no reading.
    fn tasmota_sensors(&mut self, mac: &str, message: &Value) {
        let Some(origin) = self.addresses.get(mac).and_then(|topic| origin(&self.profiles, topic, message)) else {
            return;
        };
        for value in payload::all(&origin, message, Wall::default()).values {
            if self.sensors.len() < ENTRIES_MAX && !self.sensors.contains_key(&value.channel) {
                let quantity = value.reading.quantity.as_deref().map(str::to_owned);
                self.sensors
                    .insert(value.channel, Details { topic: origin.topic.clone(), quantity, ..Details::default() });
                self.is_changed = true;
            }
        }
    }

    /// A device as zigbee2mqtt lists it.
    fn device(&mut self, base: &str, device: &Value) {
        let name = device.get("friendly_name").and_then(Value::as_str);
        if let Some((address, name)) = device["ieee_address"].as_str().zip(name)
            && self.addresses.len() < ENTRIES_MAX
        {
            let topic = format!("{base}/{name}");
            let before = self.addresses.insert(format!("{base}/{address}"), topic.clone());
            if before.as_ref() != Some(&topic) {
                self.is_changed = true;
                self.abandoned.extend(before);
            }
        }

        let exposes = device.pointer("/definition/exposes").and_then(Value::as_array);
        if let Some((name, exposes)) = name.zip(exposes) {
            let topic = format!("{base}/{name}");
            self.features(&topic, exposes, &|number| number, 0);
            self.list_topic(&topic, !exposes.is_empty());
        }
    }

    /// Records a device's features. `within` nests a value as the device's messages do.
    fn features(&mut self, topic: &str, features: &[Value], within: &dyn Fn(Value) -> Value, depth: usize) {
        if depth >= DEPTH_MAX {
            return;
        }

        for feature in features {
            let property = feature["property"].as_str();
            let at_path = |value: Value| within(property.map_or(value.clone(), |property| json!({ property: value })));
            if let Some(inner) = feature["features"].as_array() {
                self.features(topic, inner, &at_path, depth + 1);
            } else if property.is_some() {
                let is_contact = feature["name"] == "contact";
                let details = Details {
                    unit: feature["unit"].as_str().map(str::to_owned),
                    meaning: if is_contact { home_assistant::meaning("door", &feature["value_on"]) } else { None },
                    role: (feature["category"] == "config").then_some(Role::Setting),
                    ..Details::default()
                };
                self.learn(Announcement { topic: topic.to_owned(), message: at_path(json!(0)), details });
            }
        }
    }

    /// A device as Homie 5 describes it.
    fn homie_device(&mut self, device: &str, description: &Value) {
        for (node, attributes) in description["nodes"].as_object().into_iter().flatten() {
            for (property, attributes) in attributes["properties"].as_object().into_iter().flatten() {
                let unit = attributes["unit"].as_str().unwrap_or_default();
                self.learn_unit(&format!("{device}/{node}/{property}"), json!(0), unit);
            }
        }
    }

    fn learn_unit(&mut self, topic: &str, message: Value, unit: &str) {
        let details = Details { unit: Some(unit.to_owned()), ..Details::default() };
        self.learn(Announcement { topic: topic.to_owned(), message, details });
    }

    /// Determines the channel by parsing a sample message.
    fn learn(&mut self, Announcement { topic, message, mut details }: Announcement) {
        if self.sensors.len().max(self.state_topics.len()).max(self.availability_topics.len()) >= ENTRIES_MAX {
            return;
        }

        let Some(origin) = origin(&self.profiles, &topic, &message) else { return };
        self.is_changed |= self.state_topics.insert(topic.clone());
        let values = payload::numbers(&origin, &message, Wall::default(), &()).values;
        let Some(value) = values.into_iter().find(|value| value.reading.value.is_some() || !message.is_null()) else {
            return;
        };

        for text in [&mut details.quantity, &mut details.unit] {
            text.take_if(|text| text.is_empty() || text.len() > UNIT_BYTES_MAX);
        }
        details.topic = topic;
        if let Some(before) = self.sensors.get(&value.channel) {
            details = details.merged_with(before.clone());
        }
        let of_profile = value.reading.quantity.as_deref().map(str::to_owned);
        details.quantity = of_profile.or_else(|| details.quantity_of(quantity(&value.channel)));

        // Ignore the announced availability topics of a bridged device: the bridge reports it online only after its
        // first message, and the bridge's profile already covers those topics.
        if origin.bridge.is_some() {
            details.availability.clear();
            if message.is_object() {
                self.bridged.extend(value.channel.as_str().rsplit_once('/').map(|(device, _)| device.to_owned()));
            }
        }

        for source in &details.availability {
            self.availability_topics.insert(source.topic.clone());
        }
        self.is_changed |= self.sensors.get(&value.channel) != Some(&details);
        self.sensors.insert(value.channel, details);
    }
}

/// The device that would send a message on a topic.
fn origin<'a>(profiles: &'a Profiles, topic: &str, message: &Value) -> Option<Origin<'a>> {
    match profiles.classify(&Envelope::new(Transport::Mqtt, topic), message) {
        (_, Content::Data(origin)) => Some(origin),
        (_, Content::Ignored(..) | Content::Nothing) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topics::tests::{self as messages, Message};

    /// The readings of a message, with their units.
    fn read(announced: &Announced, topic: &str, payload: &str) -> Vec<String> {
        let message = messages::read(topic, payload.as_bytes(), Wall::from_millis(1));
        let Ok(Message::Readings(_, mut readings)) = message else { panic!("{message:?}") };
        announced.complete(&mut readings);
        let rendered = readings.iter().map(|(channel, reading)| (channel, reading.unit.as_deref().unwrap_or("-")));
        rendered.map(|(channel, unit)| format!("{channel} {unit}")).collect()
    }

    #[test]
    fn zigbee2mqtt_lists_units_with_its_devices() {
        let mut announced = Announced::default();
        let devices = br#"[{"friendly_name":"Coordinator","definition":null},
            {"friendly_name":"Hall 1/plug","definition":{"exposes":[
                {"type":"numeric","property":"voltage","unit":"mV","access":1},
                {"type":"numeric","property":"flow","unit":"l/min"},
                {"type":"climate","features":[{"type":"numeric","property":"local_temperature","unit":"\u00b0F"}]},
                {"type":"composite","property":"peak","features":[{"type":"numeric","property":"load","unit":"VA"}]},
                {"type":"numeric","property":"linkquality"}]}}]"#;
        assert!(announced.hear("zigbee2mqtt/bridge/devices", devices));
        assert!(!announced.hear("zigbee2mqtt/Hall 1/plug", b"{}"));
        let payload = r#"{"flow":2,"linkquality":80,"local_temperature":70,"peak":{"load":5},"voltage":231}"#;
        let [flow, link, temp, peak, voltage] =
            ["flow l/min", "linkquality -", "local_temperature °F", "peak/load VA", "voltage mV"]
                .map(|rest| format!("Hall_1/plug/{rest}"));
        assert_eq!(read(&announced, "zigbee2mqtt/Hall 1/plug", payload), [flow, link, temp, peak, voltage]);
    }

    #[test]
    fn a_template_that_only_selects_a_number_gives_it_the_unit() {
        for (template, unit) in [
            ("{{ value_json.a.t }}", "K"),
            ("{{value_json['a']['t'] | float(0) | round(1)}}", "K"),
            ("{{ value_json.a.t / 10 }}", "-"),
            ("{{ value_json.a.t | float(0) * (10) }}", "-"),
        ] {
            let mut announced = Announced::default();
            let config = json!({"stat_t": "lab", "unit_of_meas": "K", "val_tpl": template}).to_string();
            assert!(announced.hear("homeassistant/sensor/lab/t/config", config.as_bytes()));
            assert_eq!(read(&announced, "lab", r#"{"a":{"t":3}}"#), [format!("lab/a/t {unit}")], "{template}");
        }
    }

    #[test]
    fn esphome_tells_home_assistant_the_unit_of_each_sensor() {
        let mut announced = Announced::default();
        let topic = "homeassistant/sensor/pool/water/config";
        assert!(announced.hear(topic, br#"{"stat_t":"pool/sensor/water/state","unit_of_meas":"\u00b0C"}"#));
        assert!(announced.hear(topic, br#"{"~":"pool","state_topic":"~/sensor/ph/state","unit_of_measurement":"pH"}"#));
        assert!(
            announced
                .hear(topic, br#"{"stat_t":"pool/sensor/x/state","unit_of_meas":"V","val_tpl":"{{ value_json.x }}"}"#)
        );
        assert!(announced.hear(topic, b""));
        assert_eq!(read(&announced, "pool/sensor/water/state", "21.4"), ["pool/water °C"]);
        assert_eq!(read(&announced, "pool/sensor/ph/state", "7.2"), ["pool/ph pH"]);
        assert_eq!(read(&announced, "pool/sensor/x/state", "7.2"), ["pool/x -"]);
    }
}
