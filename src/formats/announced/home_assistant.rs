//! Home Assistant's MQTT discovery: a message for each sensor, or one for a device. Keys have a long and a short name.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Announcement, AvailabilityTopic, Details, Role};
use crate::value;
use sensorctl_values::reading::{Meaning, SeriesKind};

/// Maximum availability topics per sensor, and keys per template.
const TOPICS_MAX: usize = 4;
const KEYS_MAX: usize = 8;

/// The sensors in a discovery message. `platform` is the second level of its topic.
pub(super) fn sensors(platform: &str, config: &Value) -> Vec<Announcement> {
    let root = Component { own: config, device: config };
    let Some(components) = root.get(["components", "cmps"]).and_then(Value::as_object) else {
        return root.sensor(platform).into_iter().collect();
    };
    components.values().filter_map(|own| Component { own, device: config }.sensor("sensor")).collect()
}

/// The settings of a sensor, and those that it inherits.
struct Component<'a> {
    own: &'a Value,
    device: &'a Value,
}

impl<'a> Component<'a> {
    fn get(&self, names: [&str; 2]) -> Option<&'a Value> {
        [self.own, self.device].into_iter().find_map(|config| names.iter().find_map(|name| config.get(name)))
    }

    fn text(&self, names: [&str; 2]) -> Option<&'a str> {
        self.get(names)?.as_str()
    }

    /// `~` at either end stands for the base topic.
    fn topic(&self, text: &str) -> String {
        match (self.text(["~", "~"]), text.strip_prefix('~'), text.strip_suffix('~')) {
            (Some(base), Some(rest), _) => format!("{base}{rest}"),
            (Some(base), _, Some(rest)) => format!("{rest}{base}"),
            _ => text.to_owned(),
        }
    }

    fn sensor(&self, platform: &str) -> Option<Announcement> {
        let topic = self.topic(self.text(["state_topic", "stat_t"])?);
        let keys = self.text(["value_template", "val_tpl"]).map_or(Some(Vec::new()), selected_keys);
        let expiry = self.get(["expire_after", "exp_aft"]).and_then(|seconds| word(seconds).parse::<u64>().ok());
        let platform = self.text(["platform", "p"]).unwrap_or(platform);
        let role = match (self.text(["entity_category", "ent_cat"]), platform) {
            (Some("config"), _) => Role::Setting,
            (_, "sensor" | "binary_sensor") => Role::Sensor,
            _ => Role::Control,
        };

        let details = Details {
            role: Some(role),
            meaning: if platform == "binary_sensor" { self.meaning() } else { None },
            unit: self.text(["unit_of_measurement", "unit_of_meas"]).map(str::to_owned),
            quantity: self.quantity().map(str::to_owned),
            // A reading stays valid for two intervals.
            interval: expiry
                .filter(|seconds| *seconds > 0)
                .map(|seconds| Duration::from_secs((seconds / 2).min(86_400))),
            kind: (self.text(["state_class", "stat_cla"]) == Some("total_increasing")).then_some(SeriesKind::Counter),
            availability: self.availability(),
            needs_one_online: self.text(["availability_mode", "avty_mode"]) == Some("any"),
            ..Details::default()
        };

        let message = keys.map(|keys| keys.into_iter().rev().fold(json!(0), |inner, key| json!({ key: inner })));
        Some(Announcement { topic, message: message.unwrap_or_default(), details })
    }

    /// The device class. A temperature among the diagnostics is that of the device itself.
    fn quantity(&self) -> Option<&'a str> {
        let is_diagnostic = self.text(["entity_category", "ent_cat"]) == Some("diagnostic");
        Some(match self.text(["device_class", "dev_cla"])? {
            "temperature" if is_diagnostic => "device_temperature",
            "carbon_dioxide" => "co2",
            class => class,
        })
    }

    fn meaning(&self) -> Option<Meaning> {
        meaning(self.quantity()?, self.get(["payload_on", "pl_on"]).unwrap_or(&Value::Bool(true)))
    }

    fn availability(&self) -> Vec<AvailabilityTopic> {
        let listed = match self.get(["availability", "avty"]) {
            Some(Value::Array(list)) => list.iter().take(TOPICS_MAX).collect(),
            one => Vec::from_iter(one),
        };
        let listed = listed.into_iter().filter_map(|own| {
            self.availability_topic(&Self { own, device: own }, ["topic", "t"], ["value_template", "val_tpl"])
        });
        let single =
            self.availability_topic(self, ["availability_topic", "avty_t"], ["availability_template", "avty_tpl"]);
        listed.chain(single).collect()
    }

    /// The availability topic in `config`, which has it and its template under these keys.
    fn availability_topic(&self, config: &Self, topic: [&str; 2], template: [&str; 2]) -> Option<AvailabilityTopic> {
        const OFFLINE: [&str; 2] = ["payload_not_available", "pl_not_avail"];
        let (keys, words) = match config.text(template) {
            Some(text) => match condition(text) {
                Some((path, words)) => (keys_of(path)?, Some(words)),
                None => (selected_keys(text)?, None),
            },
            None => (Vec::new(), None),
        };

        Some(AvailabilityTopic {
            topic: Some(self.topic(config.text(topic)?)).filter(|topic| is_topic(topic))?,
            path: keys.join("."),
            words,
            offline: config.get(OFFLINE).or(self.get(OFFLINE)).map_or_else(|| "offline".to_owned(), word),
        })
    }
}

/// What 1 stands for in a binary sensor of this class, which is open or wet when it sends `on`.
pub(super) fn meaning(class: &str, on: &Value) -> Option<Meaning> {
    let on = word(on);
    let is_inverted = value::switch(&on).or(on.parse().ok())? == 0.0;
    match class {
        "door" | "garage_door" | "opening" | "window" => {
            Some(if is_inverted { Meaning::Closed } else { Meaning::Open })
        }
        "moisture" if !is_inverted => Some(Meaning::Wet),
        _ => None,
    }
}

/// Whether this is a valid topic without wildcards.
fn is_topic(text: &str) -> bool {
    (1..=512).contains(&text.len()) && !text.contains(['+', '#']) && !text.contains(char::is_control)
}

/// A JSON value as the text of an MQTT payload.
pub(super) fn word(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Whether a template's `if` takes a value for true.
pub(super) fn is_true(value: &Value) -> bool {
    !(value.is_null() || *value == false || *value == 0 || *value == "")
}

/// The path and the two words of a template such as `{{'online' if value_json.value else 'offline'}}`.
fn condition(template: &str) -> Option<(&str, [String; 2])> {
    let (if_true, rest) = template.trim().strip_circumfix("{{", "}}")?.split_once(" if ")?;
    let (path, if_false) = rest.split_once(" else ")?;
    Some((path.trim(), [if_true, if_false].map(|word| word.trim().trim_matches(['\'', '"']).to_owned())))
}

/// The keys that a template selects. `None` if it computes a value, since the unit is then not that of the number in
/// the message.
fn selected_keys(template: &str) -> Option<Vec<&str>> {
    let mut steps = template.trim().strip_circumfix("{{", "}}")?.split('|').map(str::trim);
    let path = steps.next()?;
    if steps.all(keeps_value) { keys_of(path) } else { None }
}

/// Whether a template's filter leaves the quantity of a value as it is.
fn keeps_value(filter: &str) -> bool {
    let (name, arguments) = filter.split_once('(').unwrap_or((filter, ")"));
    let ends = arguments.find(')') == Some(arguments.len().saturating_sub(1));
    ends && ["float", "int", "round", "default", "is_defined"].contains(&name.trim())
}

/// The keys of a path such as `value_json.a['b']`.
fn keys_of(path: &str) -> Option<Vec<&str>> {
    if path == "value" {
        return Some(Vec::new());
    }
    let keys = path.strip_prefix("value_json")?.split(['.', '[', ']', '\'', '"']).filter(|key| !key.is_empty());
    let keys: Vec<&str> = keys.collect();

    let allowed_marks = if path.ends_with(']') { "_-:" } else { "_" };
    let are_valid = keys.iter().all(|key| key.chars().all(|c| c.is_alphanumeric() || allowed_marks.contains(c)));
    (keys.len() <= KEYS_MAX && are_valid).then_some(keys)
}
