//! What Home Assistant has to know of a value to show it: its MQTT discovery.
//!
//! Each entity has its own retained message. An empty one removes the entity.

use serde_json::{Map, Value, json};

use crate::outputs::published::REFRESH_INTERVAL;
use sensorctl_core::fusion::kind::Kind;
use sensorctl_core::id::Hash;

/// Maximum number of gateways in an entity's availability list. More than these rarely fail at once.
const GATEWAYS_MAX: usize = 10;

/// A value without a new message for this long is unavailable: a broker that lost power has published no will.
const EXPIRE_AFTER_S: u64 = 3 * REFRESH_INTERVAL.as_secs();

/// Something that Home Assistant shows.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entity {
    /// The topic of its value.
    pub topic: String,
    /// The display name.
    pub name: String,
    /// The unit of its value.
    pub unit: Option<String>,
    /// What kind of quantity it is.
    pub kind: Kind,
    /// Whether its value is a difference.
    pub is_difference: bool,
    /// True for the binary sensor that shows whether a sensor is rejected.
    pub is_rejection_flag: bool,
    /// True for the binary sensor that shows whether an alarm is firing.
    pub is_alarm: bool,
    /// True while its sensors are dead, or nobody knows its state.
    pub is_unavailable: bool,
}

/// The device that holds all entities of a cluster.
pub(super) struct Device<'a> {
    /// The topic prefix.
    pub prefix: &'a str,
    /// The cluster's name.
    pub cluster: &'a str,
    /// Home Assistant's discovery prefix.
    pub discovery: &'a str,
}

impl Device<'_> {
    /// The device's stable id in Home Assistant.
    pub(super) fn id(&self) -> String {
        format!("sensorctl-{}", short(self.prefix))
    }

    /// The filter that matches all discovery topics of this device.
    pub(super) fn topics(&self) -> String {
        format!("{}/+/{}/+/config", self.discovery, self.id())
    }

    /// The discovery topic and payload of an entity. It is available while one of `gateways` is online.
    pub(super) fn announce<'b>(&self, entity: &Entity, gateways: impl Iterator<Item = &'b str>) -> (String, String) {
        let id = entity.id();
        let component = if entity.is_rejection_flag || entity.is_alarm { "binary_sensor" } else { "sensor" };
        let topic = format!("{}/{component}/{}/{id}/config", self.discovery, self.id());
        let status = |gateway| json!({"topic": format!("{}/status/{gateway}", self.prefix)});
        let mut config = json!({
            "name": entity.name,
            "unique_id": format!("{}-{id}", self.id()),
            "state_topic": entity.topic,
            "availability": gateways.take(GATEWAYS_MAX).map(status).collect::<Vec<_>>(),
            "availability_mode": "any",
            "expire_after": EXPIRE_AFTER_S,
            "device": {
                "identifiers": [self.id()],
                "name": format!("sensorctl {}", self.cluster),
                "manufacturer": "sensorctl",
            },
            "origin": {"name": "sensorctl", "sw_version": env!("CARGO_PKG_VERSION")},
        });
        let fields = config.as_object_mut().expect("the value was built as an object");
        if entity.is_rejection_flag {
            fields.extend(rejection_flag())
        } else if entity.is_alarm {
            fields.extend(alarm(entity))
        } else {
            fields.extend(value(entity))
        }
        if entity.is_unavailable {
            // Any listed topic can make the entity available, so remove the gateways' topics.
            fields
                .insert("availability".into(), json!([{ "topic": entity.topic, "value_template": "{{ 'offline' }}" }]));
        }
        (topic, config.to_string())
    }
}

impl Entity {
    /// Stays the same for as long as the topic does.
    fn id(&self) -> String {
        format!("{}{}", short(&self.topic), if self.is_rejection_flag { "-doubt" } else { "" })
    }
}

fn rejection_flag() -> Map<String, Value> {
    let fields = json!({
        "device_class": "problem",
        "entity_category": "diagnostic",
        "value_template": "{{ 'ON' if value_json.not_believed else 'OFF' }}",
    });
    fields.as_object().cloned().unwrap_or_default()
}

fn alarm(entity: &Entity) -> Map<String, Value> {
    let fields = json!({
        "device_class": "problem",
        "json_attributes_topic": entity.topic,
        "value_template": "{{ 'ON' if value_json.ringing else 'OFF' }}",
    });
    fields.as_object().cloned().unwrap_or_default()
}

fn value(entity: &Entity) -> Map<String, Value> {
    let mut fields = Map::new();
    fields.insert("json_attributes_topic".into(), entity.topic.clone().into());
    fields.insert("value_template".into(), "{{ value_json.value }}".into());
    let state_class = if entity.kind == Kind::Counter { "total_increasing" } else { "measurement" };
    fields.insert("state_class".into(), state_class.into());
    if let Some(unit) = &entity.unit {
        fields.insert("unit_of_measurement".into(), unit.clone().into());
        let mut class = class_of(unit, &entity.name, entity.kind);
        // Home Assistant would show a difference of 1 °C as 33.8 °F. Its older versions reject `temperature_delta`.
        class.take_if(|class| *class == "temperature" && entity.is_difference);
        fields.extend(class.map(|class| ("device_class".to_owned(), class.into())));
    }
    fields
}

/// The device class of a quantity, if certain. Home Assistant rejects a unit that does not match the class, but accepts
/// any unit without a class.
fn class_of(unit: &str, name: &str, kind: Kind) -> Option<&'static str> {
    let name = name.to_lowercase();
    let mentions = |words: &[&str]| words.iter().any(|word| name.contains(word));
    match (kind, unit) {
        (Kind::Counter, "Wh" | "kWh" | "MWh") => Some("energy"),
        (Kind::Counter, _) => None,
        (_, "°C" | "°F" | "K") => Some("temperature"),
        (_, "%") if mentions(&["humid", "/rh"]) => Some("humidity"),
        (_, "%") if mentions(&["battery"]) => Some("battery"),
        (_, "%") if mentions(&["moist", "soil"]) => Some("moisture"),
        (_, "Pa" | "hPa" | "kPa" | "mbar" | "bar" | "psi") => Some("pressure"),
        (_, "ppm") if mentions(&["co2"]) => Some("carbon_dioxide"),
        (_, "lx") => Some("illuminance"),
        (_, "W" | "kW") => Some("power"),
        (_, "V" | "mV") => Some("voltage"),
        (_, "A" | "mA") => Some("current"),
        (_, "Hz" | "kHz" | "MHz" | "GHz") => Some("frequency"),
        _ => None,
    }
}

/// A short id for a name, since Home Assistant restricts the characters in its topics.
fn short(name: &str) -> String {
    Hash::of(name.as_bytes()).to_string().chars().take(12).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entity(name: &str, unit: &str, is_rejection_flag: bool) -> Entity {
        let topic = format!("sensorctl/lab/fused/{name}/main");
        Entity {
            topic,
            name: name.into(),
            unit: Some(unit.into()),
            kind: Kind::Amount,
            is_rejection_flag,
            ..Entity::default()
        }
    }

    #[test]
    fn an_entity_has_all_fields_that_home_assistant_requires() {
        let device = Device { prefix: "sensorctl/lab", cluster: "lab", discovery: "homeassistant" };
        let (topic, config) = device.announce(&entity("temp", "°C", false), ["gw-1", "gw-2"].into_iter());
        let config: Value = serde_json::from_str(&config).unwrap();
        assert!(topic.starts_with(&format!("homeassistant/sensor/{}/", device.id())), "{topic}");
        assert_eq!(config["expire_after"], 180);
        assert_eq!(config["device_class"], "temperature");
        assert_eq!(config["availability"][1]["topic"], "sensorctl/lab/status/gw-2");
        let (other, rejection_flag) = device.announce(&entity("temp", "°C", true), [].into_iter());
        let rejection_flag: Value = serde_json::from_str(&rejection_flag).unwrap();
        assert_ne!(rejection_flag["unique_id"], config["unique_id"]);
        assert!(other.contains("/binary_sensor/"), "{other}");
    }

    #[test]
    fn a_dead_sensor_is_unavailable_whichever_gateway_is_online_and_an_alarm_is_a_problem() {
        let device = Device { prefix: "sensorctl/lab", cluster: "lab", discovery: "homeassistant" };
        let config = |entity: Entity| -> Value {
            serde_json::from_str(&device.announce(&entity, ["gw-1"].into_iter()).1).unwrap()
        };
        let dead = config(Entity { is_unavailable: true, ..entity("temp", "°C", false) });
        assert_eq!(
            dead["availability"],
            json!([{ "topic": dead["state_topic"], "value_template": "{{ 'offline' }}" }])
        );
        assert_eq!(config(Entity { is_alarm: true, ..Entity::default() })["device_class"], "problem");
    }

    #[test]
    fn a_temperature_difference_has_no_class_that_would_add_a_zero_point() {
        let fields = value(&Entity { is_difference: true, ..entity("spread", "°C", false) });
        assert_eq!((fields.get("device_class"), &fields["unit_of_measurement"]), (None, &json!("°C")));
    }

    #[test]
    fn a_device_class_is_set_only_for_its_units() {
        assert_eq!(class_of("%", "humidity", Kind::Amount), Some("humidity"));
        assert_eq!(class_of("%", "cpu/load", Kind::Amount), None);
        assert_eq!(class_of("furlong", "odd", Kind::Amount), None);
        assert_eq!(class_of("kWh", "meter", Kind::Counter), Some("energy"));
    }
}
