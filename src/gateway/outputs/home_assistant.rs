//! What Home Assistant has to know of a value to show it: its MQTT discovery.
//!
//! Each entity has its own retained message. An empty one removes the entity.

use std::sync::Arc;

use serde_json::{Map, Value, json};

use crate::outputs::published::REFRESH_INTERVAL;
use sensorctl_fusion::kind::Kind;
use sensorctl_values::id::Hash;
use sensorctl_values::reading::Meaning;

/// Maximum number of gateways in an entity's availability list. More than these rarely fail at once.
const GATEWAYS_MAX: usize = 10;

/// A value without a new message for this long is unavailable: a broker that lost power has published no will.
const EXPIRE_AFTER_S: u64 = 3 * REFRESH_INTERVAL.as_secs();

/// Something that Home Assistant shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
    /// What its sensors state that they measure.
    pub quantity: Option<Arc<str>>,
    pub shows: Shows,
    /// Whether Home Assistant has the same value in another entity.
    pub is_copy: bool,
    /// True while its sensors are dead, or nobody knows its state.
    pub is_unavailable: bool,
}

/// What an entity shows of its topic. All but the value are binary sensors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Shows {
    #[default]
    Value,
    /// Whether any of its sensors is open, wet or on.
    State(Meaning),
    /// Whether a sensor is rejected.
    Rejection,
    /// Whether an alarm is firing.
    Alarm,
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

    /// Whether a discovery topic is one of this device.
    pub(super) fn has(&self, topic: &str) -> bool {
        topic.rsplit('/').nth(2) == Some(&self.id())
    }

    /// Where an entity is announced.
    pub(super) fn discovery_topic(&self, entity: &Entity) -> String {
        let component = if entity.shows == Shows::Value { "sensor" } else { "binary_sensor" };
        format!("{}/{component}/{}/{}/config", self.discovery, self.id(), entity.id())
    }

    /// The discovery topic and payload of an entity. It is available while one of `gateways` is online.
    pub(super) fn announce<'b>(&self, entity: &Entity, gateways: impl Iterator<Item = &'b str>) -> (String, String) {
        let id = entity.id();

        let availability: Vec<_> = gateways
            .take(GATEWAYS_MAX)
            .map(|gateway| json!({"topic": format!("{}/status/{gateway}", self.prefix)}))
            .collect();
        let mut config = json!({
            "name": entity.name,
            "unique_id": format!("{}-{id}", self.id()),
            "state_topic": entity.topic,
            "availability": availability,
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
        fields.extend(match entity.shows {
            Shows::Value => value(entity),
            Shows::State(meaning) => state(meaning),
            Shows::Rejection => rejection_flag(),
            Shows::Alarm => alarm(entity),
        });
        if entity.is_copy {
            fields.insert("enabled_by_default".into(), false.into());
        }
        if entity.is_unavailable {
            // Any listed topic can make the entity available, so remove the gateways' topics.
            fields
                .insert("availability".into(), json!([{ "topic": entity.topic, "value_template": "{{ 'offline' }}" }]));
        }

        (self.discovery_topic(entity), config.to_string())
    }
}

impl Entity {
    /// Stays the same for as long as the topic does.
    fn id(&self) -> String {
        let suffix = match self.shows {
            Shows::Value | Shows::Alarm => "",
            Shows::State(_) => "-state",
            Shows::Rejection => "-doubt",
        };
        format!("{}{suffix}", short(&self.topic))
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

/// The value of an estimate is the number of its sensors that are 1.
fn state(meaning: Meaning) -> Map<String, Value> {
    let (class, comparison) = match meaning {
        Meaning::Open => (Some("opening"), "> 0"),
        Meaning::Closed => (Some("opening"), "< value_json.get('used', 1)"),
        Meaning::Wet => (Some("moisture"), "> 0"),
        Meaning::Total | Meaning::Other => (None, "> 0"),
    };
    let template =
        format!("{{{{ None if value_json.value is none else 'ON' if value_json.value {comparison} else 'OFF' }}}}");
    let mut fields = Map::from_iter([("value_template".to_owned(), template.into())]);
    fields.extend(class.map(|class| ("device_class".to_owned(), class.into())));
    fields
}

fn value(entity: &Entity) -> Map<String, Value> {
    let mut fields = Map::new();
    fields.insert("json_attributes_topic".into(), entity.topic.clone().into());
    fields.insert("value_template".into(), "{{ value_json.value }}".into());
    // Home Assistant takes angles and meters only with its own spelling of their units.
    let (state_class, unit) = match (entity.kind, entity.unit.as_deref()) {
        (Kind::Direction, None | Some("°" | "deg")) => ("measurement_angle", Some("°")),
        (Kind::Counter, Some("m3")) => ("total_increasing", Some("m³")),
        (Kind::Counter, Some("l")) => ("total_increasing", Some("L")),
        (Kind::Counter, unit) => ("total_increasing", unit),
        (_, unit) => ("measurement", unit),
    };
    fields.insert("state_class".into(), state_class.into());
    if let Some(unit) = unit {
        fields.insert("unit_of_measurement".into(), unit.into());
        let stated = entity.quantity.as_deref().and_then(|quantity| class_of(unit, quantity, entity.kind));
        let mut class = stated.or_else(|| class_of(unit, &entity.name, entity.kind));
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
        (Kind::Counter, "Wh" | "kWh" | "MWh" | "MJ" | "GJ") => Some("energy"),
        (Kind::Counter, "m³" | "ft³") if mentions(&["gas"]) => Some("gas"),
        (Kind::Counter, "m³" | "ft³" | "L" | "gal") if mentions(&["water", "liter"]) => Some("water"),
        (Kind::Counter, "mm" | "in") if mentions(&["rain", "precipitation"]) => Some("precipitation"),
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
            shows: if is_rejection_flag { Shows::Rejection } else { Shows::Value },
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
        assert_eq!(config(Entity { shows: Shows::Alarm, ..Entity::default() })["device_class"], "problem");
    }

    #[test]
    fn a_temperature_difference_has_no_class_that_would_add_a_zero_point() {
        let fields = value(&Entity { is_difference: true, ..entity("spread", "°C", false) });
        assert_eq!((fields.get("device_class"), &fields["unit_of_measurement"]), (None, &json!("°C")));
    }

    #[test]
    fn meters_and_directions_have_the_classes_of_their_statistics() {
        for (name, unit, kind, class, state_class) in [
            ("gas/total", "m3", Kind::Counter, Some("gas"), "total_increasing"),
            ("water/total", "l", Kind::Counter, Some("water"), "total_increasing"),
            ("water/level", "L", Kind::Amount, None, "measurement"),
            ("vane", "°", Kind::Direction, None, "measurement_angle"),
        ] {
            let fields = Value::from(value(&Entity { kind, ..entity(name, unit, false) }));
            assert_eq!((fields["device_class"].as_str(), &fields["state_class"]), (class, &json!(state_class)));
        }
    }

    #[test]
    fn a_copy_keeps_its_id_and_a_binary_sensor_has_another() {
        let device = Device { prefix: "sensorctl/lab", cluster: "lab", discovery: "homeassistant" };
        let number = entity("contact", "", false);
        let copy = Entity { is_copy: true, ..number.clone() };
        let binary = Entity { shows: Shows::State(Meaning::Closed), ..number.clone() };
        assert_eq!([&copy, &binary].map(|it| it.id() == short(&number.topic)), [true, false]);
        let is_disabled = |entity| device.announce(entity, [].into_iter()).1.contains(r#""enabled_by_default":false"#);
        assert_eq!([&number, &copy].map(is_disabled), [false, true]);
    }

    #[test]
    fn a_device_class_is_set_only_for_its_units() {
        assert_eq!(class_of("%", "humidity", Kind::Amount), Some("humidity"));
        assert_eq!(class_of("%", "cpu/load", Kind::Amount), None);
        assert_eq!(class_of("furlong", "odd", Kind::Amount), None);
        assert_eq!(class_of("kWh", "meter", Kind::Counter), Some("energy"));
    }
}
