//! Units that devices and their bridges announce once, and leave out of their messages.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::formats::topics::Message;
use crate::formats::{Readings, topics};
use sensorctl_core::id::Channel;
use sensorctl_core::reading::{Reading, UNIT_BYTES_MAX};
use sensorctl_core::time::Wall;

/// Where zigbee2mqtt lists its devices, and where ESPHome and others tell Home Assistant of each sensor.
pub const TOPICS: [&str; 2] = ["zigbee2mqtt/bridge/devices", "homeassistant/sensor/+/+/config"];
/// Deepest list of features that is looked into.
const DEPTH_MAX: usize = 4;

/// The units that are known.
#[derive(Default)]
pub struct Announced {
    units: BTreeMap<Channel, String>,
}

impl Announced {
    /// Takes note of a message if it is an announcement, and says whether it is.
    pub fn hear(&mut self, topic: &str, payload: &[u8]) -> bool {
        let base = topic.strip_suffix("/bridge/devices");
        let is_sensor = topic.starts_with("homeassistant/sensor/") && topic.ends_with("/config");
        if base.is_none() && !is_sensor {
            return false;
        }
        match serde_json::from_slice(payload) {
            Ok(Value::Array(devices)) => {
                devices.iter().for_each(|device| self.device(base.unwrap_or_default(), device))
            }
            Ok(Value::Object(sensor)) => self.sensor(&sensor),
            // An empty message takes an announcement back: what it said stays true of readings that still come.
            _ => {}
        }
        true
    }

    /// Gives readings the units that were announced for them.
    pub fn complete(&self, readings: &mut Readings) {
        for (channel, reading) in readings {
            self.complete_one(channel, reading);
        }
    }

    /// Gives one reading the unit that was announced for it.
    pub(crate) fn complete_one(&self, channel: &Channel, reading: &mut Reading) {
        if let Some(unit) = self.units.get(channel) {
            reading.unit = Some(unit.clone());
        }
    }

    /// A device as zigbee2mqtt lists it.
    fn device(&mut self, base: &str, device: &Value) {
        let name = device.get("friendly_name").and_then(Value::as_str);
        let exposes = device.pointer("/definition/exposes").and_then(Value::as_array);
        if let Some((name, exposes)) = name.zip(exposes) {
            self.features(&format!("{base}/{name}"), exposes, &|number| number, 0);
        }
    }

    /// Features of a device. `within` puts a value where the device does.
    fn features(&mut self, topic: &str, features: &[Value], within: &dyn Fn(Value) -> Value, depth: usize) {
        for feature in features.iter().filter(|_| depth < DEPTH_MAX) {
            let text = |key: &str| feature.get(key).and_then(Value::as_str);
            let property = text("property");
            let placed = |value: Value| within(property.map_or(value.clone(), |property| json!({ property: value })));
            if let Some(inner) = feature.get("features").and_then(Value::as_array) {
                self.features(topic, inner, &placed, depth + 1);
            } else if let Some(unit) = text("unit").filter(|_| property.is_some()) {
                self.learn(topic, &placed(json!(0)), unit);
            }
        }
    }

    /// A sensor as Home Assistant is told of it, with long names of keys or short ones.
    fn sensor(&mut self, sensor: &Map<String, Value>) {
        let text = |names: [&str; 2]| names.iter().find_map(|name| sensor.get(*name)?.as_str());
        let message = text(["value_template", "val_tpl"]).map_or(Some(json!(0)), message_for);
        let told = text(["state_topic", "stat_t"]).zip(text(["unit_of_measurement", "unit_of_meas"]));
        if let Some(((topic, unit), message)) = told.zip(message) {
            let topic = topic.replace('~', text(["~", "~"]).unwrap_or("~"));
            self.learn(&topic, &message, unit);
        }
    }

    /// Finds the channel by reading a message as it will come.
    fn learn(&mut self, topic: &str, message: &Value, unit: &str) {
        if unit.is_empty() || unit.len() > UNIT_BYTES_MAX {
            return;
        }
        let read = topics::read(topic, message.to_string().as_bytes(), Wall::from_millis(1));
        let Ok(Message::Readings(_, readings)) = read else { return };
        self.units.extend(readings.into_iter().map(|(channel, _)| (channel, unit.to_owned())));
    }
}

/// A message with a number where a template of Home Assistant looks for it. `None` if the template computes: then the unit is
/// not that of the number in the message.
fn message_for(template: &str) -> Option<Value> {
    let mut steps = template.trim().strip_prefix("{{")?.strip_suffix("}}")?.split('|').map(str::trim);
    let path = steps.next()?;
    let keeps_value = |filter: &str| {
        let (name, arguments) = filter.split_once('(').unwrap_or((filter, ")"));
        let ends = arguments.find(')') == Some(arguments.len().saturating_sub(1));
        ends && ["float", "int", "round", "default", "is_defined"].contains(&name.trim())
    };
    if !steps.all(keeps_value) {
        return None;
    }
    if path == "value" {
        return Some(json!(0));
    }
    let keys = path.strip_prefix("value_json")?.split(['.', '[', ']', '\'', '"']).filter(|key| !key.is_empty());
    let is_key = |key: &str| key.chars().all(|c| c.is_alphanumeric() || c == '_' || c == '-' && path.ends_with(']'));
    keys.rev().try_fold(json!(0), |inner, key| is_key(key).then(|| json!({ key: inner })))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The readings of a message, with their units.
    fn read(announced: &Announced, topic: &str, payload: &str) -> Vec<String> {
        let message = topics::read(topic, payload.as_bytes(), Wall::from_millis(1));
        let Ok(Message::Readings(_, mut readings)) = message else { panic!("{message:?}") };
        announced.complete(&mut readings);
        let shown = readings.iter().map(|(channel, reading)| (channel, reading.unit.as_deref().unwrap_or("-")));
        shown.map(|(channel, unit)| format!("{channel} {unit}")).collect()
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
